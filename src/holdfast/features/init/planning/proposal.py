"""The result of planning: a load estimate, alternatives with their prices, and a verdict."""

from dataclasses import dataclass

from holdfast.features.init.planning.answers import Answers, Loss
from holdfast.features.init.planning.parsers import Hardware
from holdfast.features.init.planning.prices import Prices, ServerClass
from holdfast.features.init.planning.units import HOUR_S

# Pairs of an item, such as "disks", and its monthly price.
Costs = tuple[tuple[str, int], ...]


@dataclass(frozen=True, slots=True)
class Load:
    """The load that the servers must carry at the end of the planning horizon.

    - ``planned_per_s``: the requests per second in the busiest minutes of the busiest day.
    - ``data_gb``, ``uploads_gb`` and ``bucket_gb``: the sizes of the databases, of the uploads on disks, and of the
      uploads in object storage.
    - ``logs_gb``: the size of the logs for the whole retention period.
    """

    planned_per_s: float
    data_gb: float
    uploads_gb: float
    bucket_gb: float
    logs_gb: int


@dataclass(frozen=True, slots=True)
class ServerGroup:
    """A group of identical servers.

    - ``role``: their purpose; "" if all servers do the same work.
    - ``need``: the minimum hardware for each server.
    """

    count: int
    role: str
    server: ServerClass
    need: Hardware

    def __str__(self) -> str:
        noun = "servers" if self.count > 1 else "server"
        servers = f"{self.count} {self.role} {noun}" if self.role else f"{self.count} {noun}"
        hardware = f"{self.server.processors} processors, {self.server.memory_gb} GB of memory"
        return f"{servers} with {hardware} and {self.need.disk_gb:,} GB of disk"


@dataclass(frozen=True, slots=True)
class Alternative:
    """One way to run the application: a single server, or a cluster of some size.

    - ``sizes``: the servers that are needed, in groups of the same size.
    - ``outage_s``: the outage after one server fails; infinite if it lasts until that server is back.
    - ``downtime_s``: the total downtime in a typical year, including outages of the whole site.
    - ``data_loss``: how much data a server's failure may destroy; None if it destroys all data.
    - ``labour_hours``: the hours of work per month.
    - ``missed_goals``: the goals that are not met, as (question key, reason).
    """

    name: str
    sizes: tuple[ServerGroup, ...]
    costs: Costs
    outage_s: float
    downtime_s: float
    data_loss: Loss | None
    labour_hours: int
    missed_goals: tuple[tuple[str, str], ...] = ()

    @property
    def monthly_price(self) -> int:
        """The monthly price, excluding wages."""
        return sum(price for _, price in self.costs)

    def monthly_with_wages(self, prices: Prices) -> float:
        """Return the monthly price including wages."""
        return self.monthly_price + self.labour_hours * prices.hour

    def has_little_margin(self, answers: Answers) -> bool:
        """Return whether a manual repair would miss the outage goal if it took 50 % longer than estimated.

        An outage of an hour or more is taken to be a manual repair.
        """
        return self.outage_s >= HOUR_S and 1.5 * self.outage_s > answers.outage_s


@dataclass(frozen=True, slots=True)
class Refusal:
    """A reason why Holdfast does not fit.

    - ``key``: the key of the question whose answer causes the refusal.
    - ``reason``: a clause that states the reason.
    - ``advice``: whole sentences that say what to do instead.
    """

    key: str
    reason: str
    advice: str


@dataclass(frozen=True, slots=True)
class Proposal:
    """The outcome of planning.

    - ``cluster``: the cluster that the cluster file describes; None if no cluster can be built.
    - ``alternatives``: all compared ways to run the application, including that cluster, cheapest first.
    - ``refusals``: the reasons why Holdfast does not fit the user's needs; empty if it fits.
    """

    answers: Answers
    prices: Prices
    load: Load
    cluster: Alternative | None = None
    alternatives: tuple[Alternative, ...] = ()
    refusals: tuple[Refusal, ...] = ()
