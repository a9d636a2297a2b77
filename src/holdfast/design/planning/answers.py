"""What a business needs: the answers to `holdfast init`, as they were understood."""

from collections.abc import Mapping
from dataclasses import dataclass
from enum import StrEnum

from holdfast.design.planning.choices import Choice
from holdfast.design.planning.software import CACHE_WORDS, MYSQL, Database, Software
from holdfast.design.planning.units import amount


class Business(Choice):
    """What the application is for."""

    SHOP = "shop", "the public buys or books: online shop, tickets, hotel"
    WHOLESALE = "wholesale", "regular customers log in and order: B2B shop"
    SITE = "site", "people read a few pages: website, blog, news, library, university"
    ASSOCIATION = "association", "a site for members: club, charity"
    SERVICE = "service", "people log in and work, learn or play: web application, SaaS, API, e-learning"
    RECORDS = "records", "staff work all day with confidential data: clinic, law firm, notary"
    OTHER = "other", "none of these; planned with 20 requests a visit"


class Extra(Choice):
    """What applications need beside a database."""

    QUEUE = "queue", "a queue for background jobs: workers, Celery, Sidekiq"
    CACHE = "cache", CACHE_WORDS
    MAIL = "mail", "sending mail: email"
    STAGING = "staging", "a copy on which to try updates"
    OTHER = "other", "a service that Holdfast does not run: Elasticsearch, RabbitMQ, Kafka"
    NONE = "none", ": no, nothing"


class Loss(Choice):
    """How much confirmed data the death of a server may cost, from most to least."""

    DAY = "day", "all since last night's backup"
    HOUR = "hour", "the last minute of the database, and the last hour of uploads"
    SECONDS = "seconds", "the very last changes"
    NONE = "none", ": nothing, zero"
    NEVER = "never", "like none, and saving stops while there is no second copy"


class Staff(Choice):
    """Who looks after the servers."""

    NOBODY = "nobody", "nobody here can run a Linux server"
    PART_TIME = "part-time", "somebody who knows Linux, but is not there every day: volunteer"
    DEVELOPER = "developer", "somebody who knows Linux, beside other daily work: me"
    ADMINISTRATOR = "administrator", "somebody whose daily job it is: admin, IT guy, IT department, agency"
    TEAM = "team", "several people, day and night: team on call"


class Hosting(Choice):
    """Whose servers they are."""

    HETZNER = "Hetzner", ": Hetzner Cloud"
    DIGITALOCEAN = "DigitalOcean"
    RENTED = "rented", "any provider with a private network and a load balancer: cloud, OVH, Scaleway"
    VPS = "VPS", "any rented servers that have public addresses only: dedicated"
    HYPERSCALER = "hyperscaler", "Amazon, Microsoft or Google: AWS, Azure, Google Cloud"
    OWN = "own", "your own or donated hardware: on premises, colocation, Proxmox, VMware"
    SHARED = "shared", "web space without root access: shared hosting"

    @property
    def provider(self) -> str:
        """Its name under `announce`, if Holdfast can have it move a floating address."""
        return self.lower() if self in (Hosting.HETZNER, Hosting.DIGITALOCEAN) else ""


class SecondPlace(Choice):
    """What another place is wanted for."""

    BACKUPS = "backups", ": off-site backups"
    STANDBY = "standby", "also servers that can take over"
    NONE = "none"


class Counted(StrEnum):
    """What people count to say how busy they are."""

    VISITS = "visits"
    ORDERS = "orders"
    PAGES = "pages"
    REQUESTS = "requests"
    ONLINE = "users at once"


@dataclass(frozen=True, slots=True)
class Traffic:
    """The load on a usual day. A rate per hour, minute or second is that of the day's busy time."""

    count: float
    counted: Counted
    period_s: float

    def __str__(self) -> str:
        period = amount(self.period_s)
        named = {"1 s": "a second", "1 hour": "an hour", "7 days": "a week", "30 days": "a month"}
        period = named.get(period, f"a {period[2:]}" if period.startswith("1 ") else f"in {period}")
        return f"{self.count:,.15g} {self.counted}" + f" {period}" * (self.counted is not Counted.ONLINE)


@dataclass(frozen=True, slots=True)
class Money:
    """An amount a month. ``currency``: its ISO code, "" for that of the price table."""

    amount: float
    currency: str

    def __str__(self) -> str:
        return f"{self.amount:,.0f} {self.currency}".strip()


@dataclass(frozen=True, slots=True)
class App:
    """So many applications of one kind, under the name by which they were picked."""

    name: str
    count: int
    software: Software
    database: Database

    def __str__(self) -> str:
        return f"{self.count} {self.name}" if self.count > 1 else self.name


@dataclass(frozen=True, slots=True)
class Answers:
    """All answers. ``given``: key → text of those that somebody gave; all others are assumptions.

    ``peak``: the busiest day, and ``growth``: a year from now, as multiples of today's usual traffic. The growth of
    data is per year. ``outage_s``: the longest outage after the death of a server. ``downtime_s``: all outages of a
    year together, infinite without a goal. ``servers``: 0 for as many as it takes. ``rush``: the peak, if it was
    given as traffic. ``unused``: the words that play no part in the plan, as (key, words).
    """

    business: Business
    apps: tuple[App, ...]
    trust: str
    extras: tuple[Extra, ...]
    traffic: Traffic
    rush: Traffic | None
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
    existing: int
    name: str
    notes: str
    given: Mapping[str, str]
    unused: tuple[tuple[str, str], ...] = ()

    def __str__(self) -> str:
        names = ((str(it).replace("other", "unnamed software"), it.database) for it in self.apps)
        return ", ".join(f"{name} with {database}" if database.engine else name for name, database in names)

    def caches(self, app: App) -> list[str]:
        """Return the layers of kind cache that an application uses. PHP keeps its sessions in one."""
        cache = Extra.CACHE in self.extras or (app.software.sample == "php" and not app.software.fixed)
        return ["cache"] * cache + ["queue"] * (Extra.QUEUE in self.extras and not app.software.fixed)

    @property
    def app_count(self) -> int:
        """How many applications there are."""
        return sum(each.count for each in self.apps)

    @property
    def databases(self) -> tuple[Database, ...]:
        """Those that run in the cluster."""
        return tuple(dict.fromkeys(each.database for each in self.apps if each.database.engine))

    @property
    def shares_mysql(self) -> bool:
        """Whether several applications use the one engine that cannot isolate them."""
        return sum(each.count for each in self.apps if each.database is MYSQL) > 1

    @property
    def hosted(self) -> bool:
        """Whether an ordinary web host could run it all."""
        return all(each.software.hosted and "queue" not in self.caches(each) for each in self.apps)

    @property
    def has_uploads(self) -> bool:
        """Whether the application keeps files outside its database."""
        return self.uploads_gb + self.uploads_growth_gb > 0

    @property
    def has_data(self) -> bool:
        """Whether the servers keep anything that could be lost."""
        return bool(self.databases) or self.has_uploads
