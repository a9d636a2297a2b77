"""What a preflight finds."""

from collections.abc import Iterable
from dataclasses import asdict, dataclass, replace
from enum import StrEnum, auto
from typing import Any

from holdfast.model.grouping import grouped


class Check(StrEnum):
    """What a finding is about. Programs go by this, never by its text."""

    LOGIN = auto()
    SYSTEM = auto()
    ARCHITECTURE = auto()
    IDENTITY = auto()
    CONTAINER = auto()
    MEMORY = auto()
    DISK = auto()
    MOUNT = auto()
    FLUSH = auto()
    CLOCK = auto()
    DNS = auto()
    PACKAGES = auto()
    SERVICES = auto()
    TAKEOVER = auto()
    PORTS = auto()
    ADDRESS = auto()
    VIP = auto()
    REACH = auto()
    VRRP = auto()
    MTU = auto()
    DELAY = auto()
    LOSS = auto()
    UNCHECKED = auto()


@dataclass(frozen=True, slots=True)
class Obstacle:
    """Something that is wrong with some hosts, and what to do. ``refuses``: no apply begins; else it is a warning."""

    check: Check
    hosts: tuple[str, ...]
    what: str
    remedy: str
    refuses: bool


def refusal(check: Check, host: str, what: str, remedy: str) -> Obstacle:
    """Return what is certain to break the apply or the cluster. A time that was measured never is."""
    return Obstacle(check, (host,), what, remedy, refuses=True)


def warning(check: Check, host: str, what: str, remedy: str) -> Obstacle:
    """Return what may do harm, or may have been meant."""
    return Obstacle(check, (host,), what, remedy, refuses=False)


def merged(obstacles: Iterable[Obstacle]) -> tuple[Obstacle, ...]:
    """Return each obstacle once, with all hosts that have it; refusals first, and causes before their effects."""
    same = grouped((replace(each, hosts=()), host) for each in obstacles for host in each.hosts)
    found = (replace(each, hosts=tuple(sorted(set(hosts)))) for each, hosts in same.items())
    return tuple(sorted(found, key=lambda each: (not each.refuses, list(Check).index(each.check), each.hosts)))


@dataclass(frozen=True, slots=True)
class Preflight:
    """The result. ``examined``: the hosts that are new. ``set_up``: those that were left alone."""

    examined: tuple[str, ...]
    set_up: tuple[str, ...]
    obstacles: tuple[Obstacle, ...]

    @property
    def refuses(self) -> bool:
        """Whether something has to be mended before an apply."""
        return any(each.refuses for each in self.obstacles)

    def as_json(self) -> dict[str, Any]:
        """Return the result as stable JSON data (``schema_version`` 1)."""
        return {"schema_version": 1} | asdict(self)
