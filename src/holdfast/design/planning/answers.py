"""What a business needs: the answers to `holdfast init`, as they were understood."""

from collections.abc import Mapping
from dataclasses import dataclass
from enum import StrEnum

from holdfast.design.planning.software import Database, Software
from holdfast.design.planning.units import amount
from holdfast.model.spec import Durability


class Business(StrEnum):
    """What the application is for."""

    SHOP = "shop"
    SITE = "site"
    SERVICE = "service"
    ASSOCIATION = "association"
    RECORDS = "records"

    @property
    def in_words(self) -> str:
        """Its name in a sentence."""
        return {
            Business.SHOP: "an online shop",
            Business.SITE: "a web site",
            Business.SERVICE: "an online service",
            Business.ASSOCIATION: "an association's site",
            Business.RECORDS: "a records system",
        }[self]


class Loss(StrEnum):
    """How much confirmed data the death of a server may cost."""

    SECONDS = "seconds"
    NONE = "none"
    NEVER = "never"

    @property
    def durability(self) -> Durability:
        """What a commit must wait for. Waiting for a replica costs so little that no plan does without it."""
        return Durability.PROTECTION if self is Loss.NEVER else Durability.AVAILABILITY


class Staff(StrEnum):
    """Who looks after the servers."""

    NOBODY = "nobody"
    DEVELOPER = "developer"
    ADMINISTRATOR = "administrator"
    TEAM = "team"


class Hosting(StrEnum):
    """Whose servers they are. Only in a network of one's own can an address float between them."""

    OWN = "own"
    RENTED = "rented"
    HYPERSCALER = "hyperscaler"


class SecondPlace(StrEnum):
    """What another place is wanted for."""

    NONE = "none"
    BACKUPS = "backups"
    STANDBY = "standby"


class Counted(StrEnum):
    """What people count to say how busy they are."""

    VISITS = "visits"
    ORDERS = "orders"
    PAGES = "pages"
    REQUESTS = "requests"


@dataclass(frozen=True, slots=True)
class Traffic:
    """The load on a usual day. A rate per hour, minute or second is that of the day's busy time."""

    count: float
    counted: Counted
    period_s: float

    def __str__(self) -> str:
        period = amount(self.period_s)
        named = {"1 s": "a second", "1 hour": "an hour", "7 days": "a week", "30 days": "a month"}
        return f"{self.count:,.15g} {self.counted} {named.get(period, period.replace('1 ', 'a '))}"


@dataclass(frozen=True, slots=True)
class Money:
    """An amount a month. ``currency``: its ISO code, "" for that of the price table."""

    amount: float
    currency: str

    def __str__(self) -> str:
        return f"{self.amount:,.0f} {self.currency}".strip()


@dataclass(frozen=True, slots=True)
class Answers:
    """All answers. ``given``: key → text of those that somebody gave; all others are assumptions.

    ``peak``: the busiest day, and ``growth``: a year from now, as multiples of today's usual traffic. The growth of
    data is per year. ``outage_s``: the longest outage after the death of a server. ``downtime_s``: all outages of a
    year together, infinite without a goal. ``servers``: 0 for as many as it takes.
    """

    business: Business
    software: Software
    database: Database
    traffic: Traffic
    peak: float
    growth: float
    data_gb: float
    data_growth_gb: float
    uploads_gb: float
    uploads_growth_gb: float
    outage_s: float
    downtime_s: float
    loss: Loss
    staff: Staff
    hosting: Hosting
    second_place: SecondPlace
    budget: Money | None
    servers: int
    logs_s: float
    page_ms: float
    given: Mapping[str, str]

    def __str__(self) -> str:
        database = f" and {self.database}" if self.database.in_cluster else ""
        return f"{self.business.in_words} with {self.software}{database}, at {self.traffic}"

    @property
    def has_uploads(self) -> bool:
        """Whether the application keeps files outside its database."""
        return self.uploads_gb + self.uploads_growth_gb > 0

    @property
    def has_data(self) -> bool:
        """Whether the servers keep anything that could be lost."""
        return self.database.in_cluster or self.has_uploads
