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
    """Requests a second in the busiest minutes of the busiest day: today, and at the planning horizon.

    ``factors``: the steps from the answer to these figures, as (figure, meaning).
    ``data_gb``, ``uploads_gb``, ``bucket_gb``: as far ahead as disks are planned. ``logs_gb``: all that are kept.
    """

    today_per_s: float
    planned_per_s: float
    factors: tuple[tuple[str, str], ...]
    data_gb: float
    uploads_gb: float
    bucket_gb: float
    logs_gb: int

    @property
    def habits(self) -> list[str]:
        """The factors that guess how people behave, such as "8 requests per visit"."""
        return [f"{it.lstrip('× ')} {what}" for it, what in self.factors if what.startswith(("requests", "visits"))]


@dataclass(frozen=True, slots=True)
class Size:
    """So many servers of one size. ``role``: what they are for, "" if all servers do the same.

    ``capacity_per_s``: the requests that they serve with one server dead, if one may be. ``reasons``: (what, why).
    ``need``: the least that each must have. ``today_gb``: the disk that today's data would need.
    """

    count: int
    role: str
    server: ServerClass
    capacity_per_s: float
    reasons: tuple[tuple[str, str], ...]
    need: Hardware
    today_gb: float

    def __str__(self) -> str:
        servers = " ".join(filter(None, (str(self.count), self.role, "servers" if self.count > 1 else "server")))
        has = f"{self.server.processors} processors, {self.server.memory_gb} GB of memory"
        return f"{servers} with {has} and {self.need.disk_gb:,} GB of disk"


@dataclass(frozen=True, slots=True)
class Alternative:
    """One way to run the application.

    ``costs``: (item, price a month). ``outage_s``: after one server has died; infinite if it must come back.
    ``downtime_s``: in a usual year, with the outages of the place. ``survives``, ``work``: a sentence or two each.
    ``hours``: of work a month. ``misses``: the goals that it does not meet, as (key of the question, why).
    ``loses``: the strictest goal for a dead server's data that it meets; None if all data is lost.
    """

    name: str
    sizes: tuple[Size, ...]
    costs: Costs
    outage_s: float
    downtime_s: float
    loses: Loss | None
    survives: str
    work: str
    hours: int
    by_holdfast: bool = False
    misses: tuple[tuple[str, str], ...] = ()

    @property
    def monthly(self) -> int:
        """Its price a month, without wages."""
        return sum(price for _, price in self.costs)

    def with_work(self, prices: Prices) -> float:
        """Return its price a month with wages."""
        return self.monthly + self.hours * prices.hour

    def tight(self, answers: Answers) -> bool:
        """Tell whether a repair would miss the goal if it took half as long again, as repairs by hand do."""
        return self.outage_s >= HOUR_S and 1.5 * self.outage_s > answers.outage_s


@dataclass(frozen=True, slots=True)
class Change:
    """Other answers, by key, and what they ask of the customer."""

    words: str
    answers: Mapping[str, str]

    def __add__(self, other: "Change") -> "Change":
        return Change(f"{self.words}; {other.words}", {**self.answers, **other.answers})


@dataclass(frozen=True, slots=True)
class Remedy:
    """A change that was planned, and the cluster that then meets all goals."""

    change: Change
    cluster: Alternative


@dataclass(frozen=True, slots=True)
class Refusal:
    """The question at which Holdfast does not fit, why (a clause), what would (sentences), and changes to try."""

    key: str
    because: str
    instead: str
    changes: tuple[Change, ...] = ()


@dataclass(frozen=True, slots=True)
class Proposal:
    """All that follows from the answers. Without ``refusals`` it fits, and its ``remedies`` save money.

    ``cluster``: the one in the cluster file, if any can be built. ``alternatives`` include it, the cheapest first.
    ``off_peak``: the same cluster, sized for the time between rare peaks, if that saves much.
    """

    answers: Answers
    prices: Prices
    load: Load
    cluster: Alternative | None = None
    alternatives: tuple[Alternative, ...] = ()
    advice: tuple[str, ...] = ()
    off_peak: Alternative | None = None
    refusals: tuple[Refusal, ...] = ()
    remedies: tuple[Remedy, ...] = ()
