"""The parsed answers to `holdfast init`, which describe what a business needs.

Each member of a `Choice` below has a name and a description, which the menu shows. The words after a colon in the
description are examples. The user can type an example instead of the name. A description that begins with the colon
consists only of examples.
"""

from collections.abc import Mapping
from dataclasses import dataclass

from holdfast.features.init.planning.choices import Choice
from holdfast.features.init.planning.parsers import Hardware, Money, Traffic
from holdfast.features.init.planning.software import (
    CACHE_DESCRIPTION,
    EXTENSIONS,
    LAYOUTS,
    MYSQL,
    SQLITE,
    Database,
    FolderLayout,
    Software,
)
from holdfast.features.init.planning.units import YEAR_S

_IT_STAFF = "IT team, IT guy, IT staff, IT person, IT people, IT department, technician, outsourced, agency"
_IT_STAFF += ", IT man, IT firm, MSP"


class Business(Choice):
    """What the application is for."""

    SHOP = "shop", "people buy: online shop, shopping, webshop, store, e-commerce, tickets, book, booking, hotel"
    WHOLESALE = "wholesale", "regular customers log in and order: B2B shop"
    SITE = "site", "people read: website, blog, news, newspaper, magazine, library, university, school website"
    ASSOCIATION = "association", "a site for members: club, charity"
    SERVICE = "service", "people log in and work, learn or play: web application, SaaS, API, e-learning, school, tool"
    RECORDS = "records", "staff work all day with confidential data: clinic, hospital, law firm, notary"
    OTHER = "other", "none of these; the plan assumes 20 requests per visit"


class Extra(Choice):
    """A service that applications need in addition to a database."""

    QUEUE = "queue", "a queue for background jobs: background jobs, worker, Celery, Sidekiq"
    CACHE = "cache", CACHE_DESCRIPTION
    MAIL = "mail", "sending mail: email, e-mail, SMTP, contact form, mailing, newsletter"
    CRON = "cron", ": scheduled jobs, scheduler, nightly"
    STAGING = "staging", "a copy on which to try updates: test site, test copy, test system, test environment"
    WEBSOCKETS = "WebSockets", "these work without any setup: WebSocket, server-sent events"
    CDN = "CDN", "in front of the site: Cloudflare, Fastly, CloudFront, Akamai"
    OTHER = "other", "a service that Holdfast does not run: Elasticsearch, OpenSearch, Solr, RabbitMQ, Kafka"
    NONE = "none", ": no, nothing"


class Loss(Choice):
    """How much confirmed data may be lost when a server fails. The members are ordered from most loss to least."""

    DAY = "day", "up to a day's changes: yesterday, last night's backup, nightly backup, daily backup"
    HOUR = "hour", "the last minute of the database, and the last hour of uploads"
    SECONDS = "seconds", "the very last changes"
    NONE = "none", ": nothing, zero, no loss, no data loss, can't lose, cannot lose, must not lose"
    NEVER = "never", "the same as 'none', but writes stop whenever no second server can store them"


class Staff(Choice):
    """Who administers the servers."""

    NOBODY = "nobody", "nobody here can run a Linux server: no one, none, none of us, no IT, no IT staff, no IT team"
    PART_TIME = (
        "part-time",
        "somebody who knows Linux, but is not there every day: volunteer, freelancer, friend, student",
    )
    DEVELOPER = (
        "developer",
        "somebody who knows Linux, but has other daily work: me, I do, myself, us, dev, engineer, CTO, team",
    )
    ADMINISTRATOR = "administrator", f"somebody whose job is to run servers: admin, sysadmin, DevOps, {_IT_STAFF}"
    TEAM = "on call", "several people, day and night: team on call, 24/7"


class Hosting(Choice):
    """Who provides the servers."""

    HETZNER = "Hetzner", ": Hetzner Cloud"
    DIGITALOCEAN = "DigitalOcean", ": Digital Ocean"
    RENTED = (
        "rented",
        "with a private network and a load balancer: rent, provider, cloud, cheapest, OVH, Scaleway, Linode, IONOS",
    )
    VPS = "VPS", "rented servers with local disks and public addresses only: dedicated"
    HYPERSCALER = "hyperscaler", "Amazon, Microsoft or Google: AWS, Azure, Google Cloud, GCP"
    OWN = "own", "yours: donated, on premises, on-prem, in-house, office, server room, colocation, Proxmox, VMware"
    SHARED = "shared", "web space without root access: shared hosting"

    @property
    def provider(self) -> str:
        """The provider's name in the edge's option `announce`; "" if Holdfast cannot move its floating addresses."""
        return self.lower() if self in (Hosting.HETZNER, Hosting.DIGITALOCEAN) else ""


class Storage(Choice):
    """Where uploads are kept."""

    FOLDERS = "folders", "on the cluster's disks: disk, local, server"
    BUCKET = "object storage", "rented, if the application supports it: S3, bucket"


class Origin(Choice):
    """Where the site runs today, which determines how its data is migrated."""

    SERVER = (
        "server",
        "you have root access over SSH, so the site can stay online while it moves: SSH, root, VPS, own server",
    )
    HOSTED = "hosted", "you can only get a dump: shared hosting, managed hosting, web space, dump"
    NEW = "new", "there is nothing to move: none, nowhere, nothing"


class SecondPlace(Choice):
    """What the user wants at a second location, in case the first is destroyed."""

    BACKUPS = "backups", ": backup, off-site backups"
    STANDBY = "standby", "backups, and servers that can take over: second site"
    NONE = "none", ": no, nothing"


@dataclass(frozen=True, slots=True)
class App:
    """One or more applications of the same software. ``name`` is the name that the user chose from the menu."""

    name: str
    count: int
    software: Software
    database: Database

    @property
    def layout(self) -> FolderLayout:
        """The application's folder layout; the default layout for an unknown product."""
        return LAYOUTS.get(self.name, FolderLayout())

    @property
    def has_sqlite(self) -> bool:
        """Whether the application keeps its data in SQLite, and so runs on one host with local folders."""
        return self.database is SQLITE

    def __str__(self) -> str:
        return f"{self.count} {self.name}" if self.count > 1 else self.name


@dataclass(frozen=True, slots=True)
class Answers:
    """All parsed answers. A field's name is the key of a question in `QUESTIONS`, plus the unit if there is one.

    - ``trust``: "yes" if the owners of all applications agree to share a database server.
    - ``peak_traffic``: the peak, if the user gave it as an amount of traffic rather than as a multiple.
    - ``peak``: the traffic on the busiest day, as a multiple of today's usual traffic.
    - ``growth``: the traffic a year from now, as a multiple of today's.
    - ``horizon_s``: how long the disks must last.
    - ``data_growth_gb`` and ``uploads_growth_gb``: the growth per year.
    - ``outage_s``: the longest acceptable outage after a server failure.
    - ``downtime_s``: the acceptable total downtime per year; infinite if there is no goal.
    - ``logs_s``: how long logs must be kept.
    - ``page_ms``: the processor time that one request takes.
    - ``servers``: the number of servers that the user wants; 0 for as many as needed.
    - ``existing``: the number of servers that the user already has. ``existing_size`` is their hardware, if known.
    - ``texts``: the text that the user gave, by question key. The answers to all other questions are assumed.
    - ``unused_parts``: the parts of answers that do not affect the plan, as (key, text).
    """

    business: Business
    apps: tuple[App, ...]
    trust: str
    extras: tuple[Extra, ...]
    traffic: Traffic
    peak_traffic: Traffic | None
    peak: float
    growth: float
    horizon_s: float
    data_gb: float
    data_growth_gb: float
    uploads_gb: float
    uploads_growth_gb: float
    outage_s: float
    downtime_s: float
    origin: Origin
    loss: Loss
    staff: Staff
    hosting: Hosting
    second_place: SecondPlace
    budget: Money | None
    servers: int
    logs_s: float
    page_ms: float
    existing: int
    existing_size: Hardware | None
    storage: Storage
    name: str
    notes: str
    texts: Mapping[str, str]
    unused_parts: tuple[tuple[str, str], ...] = ()

    def __str__(self) -> str:
        descriptions = []
        for app in self.apps:
            name = str(app).replace("other", "unnamed software")
            descriptions.append(f"{name} with {app.database}" if app.database.engine or app.has_sqlite else name)
        return ", ".join(descriptions)

    def caches(self, app: App) -> list[str]:
        """Return the names of the cache layers that an application uses. PHP needs a cache for its sessions."""
        layers = []
        if Extra.CACHE in self.extras or app.software.sample == "php":
            layers.append("cache")
        if Extra.QUEUE in self.extras and not app.software.has_fixed_needs:
            layers.append("queue")
        return layers

    @property
    def traffic_horizon_s(self) -> float:
        """The planning horizon for processors: one year, unless the user gave a horizon."""
        return self.horizon_s if "horizon" in self.texts else YEAR_S

    @property
    def app_count(self) -> int:
        """The total number of applications."""
        return sum(app.count for app in self.apps)

    @property
    def databases(self) -> tuple[Database, ...]:
        """The distinct databases that run in the cluster."""
        return tuple(dict.fromkeys(app.database for app in self.apps if app.database.engine))

    @property
    def has_sqlite(self) -> bool:
        """Whether any application uses SQLite."""
        return any(app.has_sqlite for app in self.apps)

    @property
    def mysql_app_count(self) -> int:
        """The number of applications that use MySQL, the only engine that cannot isolate them in one layer."""
        return sum(app.count for app in self.apps if app.database is MYSQL)

    @property
    def shares_mysql(self) -> bool:
        """Whether several applications share one layer of MySQL, which they do only if the user allows it."""
        return self.mysql_app_count > 1 and self.trust == "yes"

    @property
    def extra_mysql_layers(self) -> int:
        """The number of MySQL layers beyond the first."""
        return 0 if self.shares_mysql else max(0, self.mysql_app_count - 1)

    @property
    def fits_web_host(self) -> bool:
        """Whether an ordinary web hosting company could run all applications."""
        return all(app.software.fits_web_host and "queue" not in self.caches(app) for app in self.apps)

    @property
    def extensions(self) -> list[str]:
        """The database extensions that any answer names."""
        return [name for word, name in EXTENSIONS.items() if word in " ".join(self.texts.values()).lower()]

    @property
    def cdn_share(self) -> float:
        """The share of requests that a CDN is assumed to answer. It cannot cache pages that are personal."""
        return 0.8 if Extra.CDN in self.extras and self.business in (Business.SITE, Business.ASSOCIATION) else 0.0

    @property
    def uploads_share_on_disk(self) -> float:
        """The share of uploads that is on the servers. Even with object storage, PHP keeps about 5 % on disk."""
        if self.storage is Storage.FOLDERS:
            return 1
        return 0.05 if any(app.software.fits_web_host for app in self.apps) else 0.0

    @property
    def has_uploads(self) -> bool:
        """Whether an application keeps files on the servers."""
        size_gb = (self.uploads_gb + self.uploads_growth_gb) * self.uploads_share_on_disk
        return size_gb > 0 or any(app.layout.folders for app in self.apps)

    @property
    def has_data(self) -> bool:
        """Whether the servers store any data that could be lost."""
        return bool(self.databases) or self.has_sqlite or self.has_uploads
