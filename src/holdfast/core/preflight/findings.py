"""The findings of a preflight, the check of new servers before they are set up.

These findings are called *obstacles*. Each is either a *refusal*, which blocks `holdfast apply`, or a warning.
"""

from collections.abc import Iterable
from dataclasses import dataclass, replace
from enum import StrEnum, auto
from typing import Any

from holdfast.common.finding import Finding, Severity, merge_hosts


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
    MAIL = auto()
    UNCHECKED = auto()


def refusal(check: Check, hosts: str | tuple[str, ...], problem: str, remedy: str) -> Finding:
    """Return a finding that blocks the apply, for a problem that is certain to break the apply or the cluster.

    A measured duration, such as a slow flush or round trip, must never lead to a refusal.
    """
    return replace(warning(check, hosts, problem, remedy), severity=Severity.HIGH)


def warning(check: Check, hosts: str | tuple[str, ...], problem: str, remedy: str) -> Finding:
    """Return a finding that does not block the apply, for a condition that may do harm but may be intentional."""
    return Finding(problem, remedy=remedy, hosts=(hosts,) if isinstance(hosts, str) else hosts, check=check)


def merge_obstacles(obstacles: Iterable[Finding]) -> tuple[Finding, ...]:
    """Merge equal findings of different hosts; sort refusals first, and causes before their effects."""
    # `Check` lists causes before their effects.
    order: list[str] = list(Check)
    merged = merge_hosts(obstacles)
    return tuple(sorted(merged, key=lambda finding: (-finding.severity, order.index(finding.check), finding.hosts)))


@dataclass(frozen=True, slots=True)
class Preflight:
    """The result of a preflight. Only new hosts are examined; ``existing_hosts`` are already set up."""

    examined_hosts: tuple[str, ...]
    existing_hosts: tuple[str, ...]
    obstacles: tuple[Finding, ...]

    @property
    def blocks_apply(self) -> bool:
        """Whether an obstacle must be fixed before an apply."""
        return any(obstacle.fails_preflight for obstacle in self.obstacles)

    def as_json(self) -> dict[str, Any]:
        """Return the result as stable JSON data (``schema_version`` 1)."""
        obstacles = [
            {
                "check": obstacle.check,
                "hosts": obstacle.hosts,
                "what": obstacle.message,
                "remedy": obstacle.remedy,
                "refuses": obstacle.fails_preflight,
            }
            for obstacle in self.obstacles
        ]
        return {
            "schema_version": 1,
            "examined": self.examined_hosts,
            "set_up": self.existing_hosts,
            "obstacles": obstacles,
        }
