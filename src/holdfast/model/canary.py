"""Whether an attacker could delete off-site backups, as tested with a canary file."""

from dataclasses import dataclass
from enum import StrEnum


class Verdict(StrEnum):
    """The outcome of a canary test. ``LOCKED``: the file survived, but only because of a lock that will expire."""

    DELETABLE = "deletable"
    LOCKED = "locked"
    PROTECTED = "protected"
    UNKNOWN = "unknown"


@dataclass(frozen=True, slots=True)
class Canary:
    """The result of trying to delete a small file in a storage with a host's keys. ``why`` explains the verdict."""

    place: str
    host: str
    verdict: Verdict
    why: str
