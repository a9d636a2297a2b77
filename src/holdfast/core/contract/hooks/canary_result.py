"""Whether an attacker could delete off-site backups, as tested with a canary file."""

from dataclasses import dataclass
from enum import StrEnum

# A protected storage is tried again after this time; any other one each hour.
TRUSTED_FOR_S = 7 * 86400


class Verdict(StrEnum):
    """The outcome of a canary test.

    ``LOCKED`` means that the file could not be deleted, but only because of an object lock that will expire.
    """

    DELETABLE = "deletable"
    LOCKED = "locked"
    PROTECTED = "protected"
    UNKNOWN = "unknown"


@dataclass(frozen=True, slots=True)
class CanaryRecord:
    """A server's last test of a storage, at the Unix time ``at_s``. ``digest`` covers the settings and the keys."""

    verdict: Verdict
    why: str
    at_s: float
    digest: str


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
