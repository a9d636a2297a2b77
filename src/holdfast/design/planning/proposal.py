"""The result of planning: a load estimate, alternatives with their prices, and a verdict."""

from collections.abc import Mapping
from dataclasses import dataclass

from holdfast.design.planning.answers import Answers, Loss
from holdfast.design.planning.parsers import Hardware
from holdfast.design.planning.prices import Prices, ServerClass
from holdfast.design.planning.units import HOUR_S

Costs = tuple[tuple[str, int], ...]


@dataclass(frozen=True, slots=True)
class Load:
    """Requests per second in the busiest minutes of the busiest day, at the planning horizon.

    ``factors``: the steps of the calculation from the answer to this rate, as (figure, meaning).
    ``data_gb``, ``uploads_gb``, ``bucket_gb``: sizes at the horizon for disks. ``logs_gb``: at full retention.
    """

    planned_per_s: float
    factors: tuple[tuple[str, str], ...]
    data_gb: float
    uploads_gb: float
    bucket_gb: float
    logs_gb: int


@dataclass(frozen=True, slots=True)
class Size:
    """A group of identical servers. ``role`` is their purpose, or "" if all servers do the same work.

    ``capacity_per_s``: the requests served with one server down, if that is tolerated. ``need``: the minimum for
    each server.
    """

    count: int
    role: str
    server: ServerClass
    capacity_per_s: float
    need: Hardware

    def __str__(self) -> str:
        servers = " ".join(filter(None, (str(self.count), self.role, "servers" if self.count > 1 else "server")))
        hardware = f"{self.server.processors} processors, {self.server.memory_gb} GB of memory"
        return f"{servers} with {hardware} and {self.need.disk_gb:,} GB of disk"


@dataclass(frozen=True, slots=True)
class Alternative:
    """One way to run the application.

    ``costs``: (item, monthly price). ``outage_s``: after one server fails; infinite if that server must return.
    ``downtime_s``: in a typical year, including site outages. ``hours``: labour per month.
    ``misses``: unmet goals, as (question key, reason).
    ``loses``: the strictest data loss goal that is met when a server fails; None if all data is lost.
    """

    name: str
    sizes: tuple[Size, ...]
    costs: Costs
    outage_s: float
    downtime_s: float
    loses: Loss | None
    hours: int
    by_holdfast: bool = False
    misses: tuple[tuple[str, str], ...] = ()

    @property
    def monthly(self) -> int:
        """The monthly price, excluding wages."""
        return sum(price for _, price in self.costs)

    def monthly_with_wages(self, prices: Prices) -> float:
        """Return the monthly price including wages."""
        return self.monthly + self.hours * prices.hour

    def has_little_margin(self, answers: Answers) -> bool:
        """Return whether a manual repair that overran by 50 %, as is common, would miss the outage goal."""
        return self.outage_s >= HOUR_S and 1.5 * self.outage_s > answers.outage_s


@dataclass(frozen=True, slots=True)
class Change:
    """Changed ``answers`` by question key; ``description`` describes what the customer would have to do."""

    description: str
    answers: Mapping[str, str]

    def __add__(self, other: "Change") -> "Change":
        return Change(f"{self.description}; {other.description}", {**self.answers, **other.answers})


@dataclass(frozen=True, slots=True)
class Remedy:
    """A change verified by planning with it, and the resulting cluster, which meets all goals."""

    change: Change
    cluster: Alternative


@dataclass(frozen=True, slots=True)
class Refusal:
    """Why Holdfast does not fit: the question's key, the reason (a clause), advice (sentences), changes to try."""

    key: str
    reason: str
    advice: str
    changes: tuple[Change, ...] = ()


@dataclass(frozen=True, slots=True)
class Proposal:
    """The outcome of planning. Without ``refusals`` Holdfast fits, and the ``remedies`` are ways to save money.

    ``cluster``: the cluster in the cluster file, if one can be built. ``alternatives`` include it, cheapest first.
    """

    answers: Answers
    prices: Prices
    load: Load
    cluster: Alternative | None = None
    alternatives: tuple[Alternative, ...] = ()
    refusals: tuple[Refusal, ...] = ()
    remedies: tuple[Remedy, ...] = ()
