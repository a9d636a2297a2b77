"""Options that several commands share, and the parsing of their values."""

from datetime import UTC, datetime
from pathlib import Path
from typing import Annotated

import typer

from holdfast.model.errors import UsageError

_FILE_HELP = "The cluster file; - is standard input."
FileOption = Annotated[Path, typer.Option("--file", "-f", envvar="HOLDFAST_FILE", help=_FILE_HELP, show_default=True)]
_APP_HELP = "The application, when the file has several."
AppOption = Annotated[str, typer.Option("--app", help=_APP_HELP, show_default=False)]
TimeoutOption = Annotated[
    float, typer.Option("--timeout", min=1, help="Seconds a changed member may stay unhealthy without progress.")
]
WithoutOption = Annotated[list[str] | None, typer.Option("--without", help="Skip this host. May be repeated.")]
ListsOption = Annotated[
    Path | None,
    typer.Option("--lists", help="Read vulnerability lists from this folder instead of downloading them."),
]
TakeOverOption = Annotated[
    bool,
    typer.Option("--take-over", help="Permanently stop services that conflict with the cluster; their data stays."),
]
SkipPreflightOption = Annotated[
    bool,
    typer.Option("--skip-preflight", help="Do not examine new servers. Use this if one is wrongly refused."),
]
SeedOption = Annotated[
    int | None, typer.Option("--seed", min=0, max=2_147_483_647, help="Repeat the random choices of an earlier run.")
]
FromOption = Annotated[
    str,
    typer.Option(
        "--from", help="Use another site's off-site backups. Give its name, or its number if it was removed."
    ),
]


def parse_time(option: str, text: str, now: datetime) -> datetime:
    """Parse an ISO 8601 time, and return it in UTC. A time without an offset is taken as local time.

    Raises UsageError, which names ``option``, if ``text`` is invalid or the time is after ``now``.
    """
    try:
        moment = datetime.fromisoformat(text)
    except ValueError:
        raise UsageError(
            f"{option} {text}: not a time; write it like '2026-12-18 14:03:00' or '… 14:03:00+01:00'"
        ) from None
    moment = moment.astimezone() if moment.tzinfo is None else moment
    if moment > now:
        raise UsageError(f"{option} {text}: that is in the future; it is {now:%Y-%m-%d %H:%M:%S %Z} now")
    return moment.astimezone(UTC)
