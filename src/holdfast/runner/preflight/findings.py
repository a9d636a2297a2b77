"""The findings of a preflight."""

from collections.abc import Iterable
from dataclasses import asdict, dataclass, replace
from enum import StrEnum, auto
from typing import Any

from holdfast.model.grouping import group_by_key


class Check(StrEnum):
    """The subject of a finding. Programs rely on this value, never on the finding's text."""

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
    """A problem (``what``) on some hosts, with its remedy. ``refuses`` blocks an apply; otherwise it is a warning."""

    check: Check
    hosts: tuple[str, ...]
    what: str
    remedy: str
    refuses: bool


def refusal(check: Check, host: str, problem: str, remedy: str) -> Obstacle:
    """Return an obstacle that is certain to break the apply or the cluster. Never use it for a measured duration."""
    return Obstacle(check, (host,), problem, remedy, refuses=True)


def warning(check: Check, host: str, problem: str, remedy: str) -> Obstacle:
    """Return an obstacle that may do harm, but may also be intentional."""
    return Obstacle(check, (host,), problem, remedy, refuses=False)


def merge_obstacles(obstacles: Iterable[Obstacle]) -> tuple[Obstacle, ...]:
    """Merge equal obstacles of different hosts; sort refusals first, and causes before their effects."""
    hosts_by_obstacle = group_by_key(
        (replace(obstacle, hosts=()), host) for obstacle in obstacles for host in obstacle.hosts
    )
    combined = (replace(obstacle, hosts=tuple(sorted(set(hosts)))) for obstacle, hosts in hosts_by_obstacle.items())
    return tuple(
        sorted(
            combined, key=lambda obstacle: (not obstacle.refuses, list(Check).index(obstacle.check), obstacle.hosts)
        )
    )


@dataclass(frozen=True, slots=True)
class Preflight:
    """The result of a preflight. ``examined`` lists the new hosts, ``set_up`` those that were skipped."""

    examined: tuple[str, ...]
    set_up: tuple[str, ...]
    obstacles: tuple[Obstacle, ...]

    @property
    def refuses(self) -> bool:
        """Whether an obstacle must be fixed before an apply."""
        return any(obstacle.refuses for obstacle in self.obstacles)

    def as_json(self) -> dict[str, Any]:
        """Return the result as stable JSON data (``schema_version`` 1)."""
        return {"schema_version": 1} | asdict(self)
