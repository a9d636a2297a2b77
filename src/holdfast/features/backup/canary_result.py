"""Whether an attacker could delete off-site backups, as tested with a canary file."""

from dataclasses import dataclass
from enum import StrEnum


class Verdict(StrEnum):
    """The outcome of a canary test.

    ``LOCKED`` means that the file could not be deleted, but only because of an object lock that will expire.
    """

    DELETABLE = "deletable"
    LOCKED = "locked"
    PROTECTED = "protected"
    UNKNOWN = "unknown"


@dataclass(frozen=True, slots=True)
class Canary:
    """The result of trying to delete a small file in an off-site storage with the credentials that ``host`` has.

    ``place`` names the storage, and ``why`` explains the verdict. ``accepted`` is true if the cluster file accepts
    that the storage's backups can be deleted. The field names are keys of the JSON output.
    """

    place: str
    host: str
    verdict: Verdict
    why: str
    accepted: bool = False

    @property
    def problem(self) -> str:
        """Why `holdfast backup check` fails; "" if the backups are protected, or the risk is accepted."""
        if self.accepted or self.verdict is Verdict.PROTECTED:
            return ""
        remedy = "protect it, or accept that with `deletable: true` among its options"
        return f"{self.place} is not known to be safe from deletion (verdict `{self.verdict}`): {remedy}"
