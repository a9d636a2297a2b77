"""What lines of a journal mean, and what an outage was, as far as they tell."""

from dataclasses import asdict, dataclass
from datetime import UTC, datetime
from enum import IntEnum
from typing import Any


class Rank(IntEnum):
    """How near a symptom is to the beginning of an outage. Of several the lowest is where it began."""

    # A machine: dead, cut off, or out of something that all on it need.
    MACHINE = 0
    # A process: killed, or refused what it was given.
    PROCESS = 1
    # Something does not answer, and nobody says why.
    SILENCE = 2
    # What engines do about it.
    FOLLOWS = 3
    # What customers saw.
    NOTICED = 4
    # A member that is down, and one that is weakened: the beginning only when nothing else tells one.
    DOWN = 5
    WEAK = 6

    @property
    def begins(self) -> bool:
        """Whether an outage can begin with it."""
        return self not in (Rank.FOLLOWS, Rank.NOTICED)


@dataclass(frozen=True, slots=True)
class Symptom:
    """A kind of log line, and what it means.

    - ``pattern``: a regular expression for its text. Its named groups may stand in ``what``; ``host`` is whom it is
      about, when that is not the host that wrote it.
    - ``what``: a sentence with ``{host}`` and ``{unit}``, who wrote the line. ``remedy``: what to do, "" for nothing.
    - ``unit``: only lines of this systemd unit.
    - ``is_host``: the line says that nobody hears from a host. Its own lines tell whether it was dead, stood still or
      was cut off.
    """

    rank: Rank
    pattern: str
    what: str
    remedy: str = ""
    unit: str = ""
    is_host: bool = False


@dataclass(frozen=True, slots=True, order=True)
class Event:
    """Something that happened; ``line``: the first log line that tells it, ``times``: how often it was told."""

    at: datetime
    host: str
    what: str
    remedy: str
    line: str
    times: int = 1

    def as_json(self) -> dict[str, Any]:
        """Return it as stable JSON data, its moment in UTC."""
        return asdict(self) | {"at": self.at.astimezone(UTC).isoformat(timespec="milliseconds")}


@dataclass(frozen=True, slots=True)
class Diagnosis:
    """An outage: where it began, what else went wrong, what followed, and what customers noticed, each in order."""

    first: Event | None
    others: tuple[Event, ...] = ()
    followed: tuple[Event, ...] = ()
    noticed: tuple[Event, ...] = ()

    def as_json(self) -> dict[str, Any]:
        """Return it as stable JSON data."""
        return {
            "first": self.first and self.first.as_json(),
            "others": [each.as_json() for each in self.others],
            "followed": [each.as_json() for each in self.followed],
            "noticed": [each.as_json() for each in self.noticed],
        }
