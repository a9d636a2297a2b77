"""Limits: resources that can run out, and expiry dates.

Health probes report them in `Reading.facts`, under these keys:

- ``share of NAME``: the used share of a resource, from 0 to 1.
- ``days left for NAME``: the days until that resource runs out, if its trend continues (`host/limits.py`).
- ``days until NAME ends``: the days until a fixed date.
- ``days_left``: the days until the first of the host's internal certificates expires.
"""

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass

from holdfast.core.contract.warnings import Code, CodedWarning

# The thresholds for a warning. They are early because some remedies take planning, such as a wider type for the IDs
# of a large table.
NEAR_SHARE, NEAR_DAYS = 0.75, 30
# In a sorted list, a limit with this many days left ranks equal to a resource that is half used.
_HALF_USED_DAYS = 30


@dataclass(frozen=True, slots=True)
class Limit:
    """One limit. ``share`` is None for a fixed date, and ``days_left`` is None for a resource without a trend."""

    name: str
    share: float | None = None
    days_left: int | None = None
    host: str = ""

    @property
    def nearness(self) -> float:
        """How near the limit is, for sorting: from 0 (far away) to 1 (reached)."""
        by_time = 0.0 if self.days_left is None else _HALF_USED_DAYS / (_HALF_USED_DAYS + max(0, self.days_left))
        return max(self.share or 0.0, by_time)

    def describe(self) -> str:
        """Return a text such as "ids of shop.orders.id on b: 81 % used, about 12 days left"."""
        name = f"{self.name} on {self.host}" if self.host else self.name
        if self.share is None:
            return f"{name}: {max(0, self.days_left or 0)} days left"
        trend = "" if self.days_left is None else f", about {self.days_left} days left"
        return f"{name}: {int(min(self.share, 1.0) * 100)} % used{trend}"


def read_limits(facts: Mapping[str, str], host: str = "") -> Iterator[Limit]:
    """Yield the limits among a member's facts."""
    for fact, value in facts.items():
        if fact.startswith("share of "):
            name = fact.removeprefix("share of ")
            days_left = facts.get(f"days left for {name}")
            yield Limit(name, float(value), None if days_left is None else int(days_left), host)
        elif fact.startswith("days until ") and fact.endswith(" ends"):
            yield Limit(fact.removeprefix("days until ").removesuffix(" ends"), days_left=int(value), host=host)
        elif fact == "days_left":
            yield Limit("internal certificates", days_left=int(value), host=host)


def list_limits(facts_of_members: Iterable[tuple[str, Mapping[str, str]]]) -> list[Limit]:
    """Return a cluster's limits, the nearest first, given each member's host and facts. Each name appears once."""
    limits = (limit for host, facts in facts_of_members for limit in read_limits(facts, host))
    nearest: dict[str, Limit] = {}
    for limit in sorted(limits, key=lambda candidate: -candidate.nearness):
        nearest.setdefault(limit.name, limit)
    return list(nearest.values())


def warn_of_limits(facts: Mapping[str, str], near_share: float = NEAR_SHARE) -> Iterator[CodedWarning]:
    """Yield a warning for each resource that has reached ``near_share``, or runs out within `NEAR_DAYS`."""
    for limit in read_limits(facts):
        if (limit.share or 0.0) >= near_share or (limit.days_left is not None and limit.days_left <= NEAR_DAYS):
            yield Code.LIMIT_NEAR, limit.describe()
