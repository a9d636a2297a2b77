"""The result of planning: a load estimate, alternatives with their prices, and a verdict."""

from dataclasses import dataclass
from enum import StrEnum

from holdfast.design.planning.answers import Answers
from holdfast.design.planning.prices import Prices, ServerClass


@dataclass(frozen=True, slots=True)
class Load:
    """Requests a second in the busiest minutes of the busiest day: today, and in a year.

    ``factors``: the steps from the answer to these figures, as (figure, meaning).
    ``data_gb``, ``uploads_gb``: in three years. ``logs_gb``: for as long as logs are kept.
    """

    today_per_s: float
    planned_per_s: float
    factors: tuple[tuple[str, str], ...]
    data_gb: float
    uploads_gb: float
    logs_gb: int


@dataclass(frozen=True, slots=True)
class Size:
    """So many servers of one size. ``role``: what they are for, "" if all servers do the same.

    ``capacity_per_s``: the requests that they serve with as many servers dead as may be. ``reasons``: (what, why).
    """

    count: int
    role: str
    server: ServerClass
    disk_gb: int
    capacity_per_s: float
    reasons: tuple[tuple[str, str], ...]

    def __str__(self) -> str:
        servers = " ".join(filter(None, (str(self.count), self.role, "servers" if self.count > 1 else "server")))
        has = f"{self.server.processors} processors, {self.server.memory_gb} GB of memory"
        return f"{servers} with {has} and {self.disk_gb:,} GB of disk"


class Kind(StrEnum):
    """Ways to run an application. Holdfast builds the last two."""

    HOSTED = "hosted"
    SPARE = "spare"
    MANAGED = "managed"
    CLUSTER = "cluster"
    TWO_SITES = "two sites"


@dataclass(frozen=True, slots=True)
class Alternative:
    """One way to run the application.

    ``costs``: (item, price a month). ``outage_s``: after one server has died; infinite if it must come back.
    ``downtime_s``: in a usual year, with the outages of the place. ``survives``, ``work``: a sentence or two each.
    ``hours``: of work a month. ``misses``: the goals that it does not meet, as (key of the question, why).
    """

    kind: Kind
    name: str
    sizes: tuple[Size, ...]
    costs: tuple[tuple[str, int], ...]
    outage_s: float
    downtime_s: float
    loses_data: bool
    survives: str
    work: str
    hours: int
    misses: tuple[tuple[str, str], ...] = ()

    @property
    def by_holdfast(self) -> bool:
        """Whether Holdfast builds it."""
        return self.kind in (Kind.CLUSTER, Kind.TWO_SITES)

    @property
    def monthly(self) -> int:
        """Its price a month, without wages."""
        return sum(price for _, price in self.costs)

    def with_work(self, prices: Prices) -> float:
        """Return its price a month with wages."""
        return self.monthly + self.hours * prices.hour


@dataclass(frozen=True, slots=True)
class Refusal:
    """Why Holdfast does not fit (a clause that follows "because"), and what would (sentences)."""

    because: str
    instead: str


@dataclass(frozen=True, slots=True)
class Proposal:
    """All that follows from the answers.

    ``cluster``: the one in the cluster file; None if no server is large enough. ``alternatives`` include it, the
    cheapest first. Without ``refusals`` it fits. ``advice``: what to know before deciding, in sentences.
    ``assumptions``: the answers that nobody gave, as (key, value).
    """

    answers: Answers
    prices: Prices
    load: Load
    cluster: Alternative | None
    alternatives: tuple[Alternative, ...]
    refusals: tuple[Refusal, ...]
    advice: tuple[str, ...]
    assumptions: tuple[tuple[str, str], ...]
