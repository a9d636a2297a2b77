"""The key `patch`: the schedule of security updates."""

from typing import Annotated

from pydantic import Field

from holdfast.config.fields import Section, matching

_DAY = "(Mon|Tue|Wed|Thu|Fri|Sat|Sun)"
NEVER = "never"
_WEEKLY = matching(
    f"(({_DAY}(,{_DAY})* )?([01][0-9]|2[0-3]):[0-5][0-9]|{NEVER})?", f"a time such as Sun 03:00 or 03:00, or {NEVER}"
)


class PatchEntry(Section):
    """When the servers install security updates by themselves."""

    every: Annotated[str, _WEEKLY] = Field(
        default="Sun 03:00",
        description="Days and time in UTC: `Sun 03:00`, `Tue,Fri 04:30`, or `03:00` for every day. With `never`, "
        "only `holdfast host patch` installs updates.",
    )
