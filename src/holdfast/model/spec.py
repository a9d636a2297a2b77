"""Spec: what a person wrote in ``cluster.yaml``, checked and completed with its defaults."""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace
from enum import StrEnum
from ipaddress import IPv4Network
from typing import Self
from zlib import crc32

from pydantic import Field

from holdfast.model.acme import AcmeDns
from holdfast.model.announce import Announce
from holdfast.model.fields import Address, BodySize, Interface, KeptFolders, LocalFolders, Section, SiteName
from holdfast.model.grouping import grouped
from holdfast.model.mail import MailDomains, MailMode, MailService
from holdfast.model.memory_budget import MemoryOptions
from holdfast.model.rotation import Phase
from holdfast.model.ssh import Ssh
from holdfast.model.staging import Staging
from holdfast.model.survivor import LostHost

# What an application names that wants no cache.
NO_CACHE = "none"


class Options(Section, MemoryOptions):
    """Base of every engine's options: the keys of a layer besides ``engine`` and ``hosts``."""

    @classmethod
    def of(cls, layer: "Layer") -> Self:
        """Return the options of a layer; the defaults if it has none of this kind."""
        return layer.options if isinstance(layer.options, cls) else cls()

    def hosts_with_files(self, _spec: "Spec", _hosts: tuple[str, ...]) -> tuple[str, ...]:
        """Return those hosts of a layer on which it has files that belong into backups."""
        return ()

    def fails_over_early(self, _spec: "Spec", _hosts: tuple[str, ...]) -> bool:
        """Tell whether a layer on these hosts of one site has a dead leader deposed before its lease ends."""
        return False

    @property
    def copies_itself(self) -> bool:
        """Whether its engine makes its own backups, and needs repositories for them."""
        return False

    @property
    def needs_dcs(self) -> bool:
        """Whether its hosts agree by a dcs which of them leads, or runs something."""
        return False

    @property
    def has_wal(self) -> bool:
        """Whether it offers a write-ahead log to backups."""
        return False


class EntryOptions(Options):
    """Options that every engine of the edge layer has: the floating address and the interface that carries it.

    ``interface`` may stay empty: the interface that leads to the address's network, or to the internet, is used.
    """

    vip: Address | None = Field(default=None, description="Floating address of the cluster; one edge host holds it.")
    interface: Interface = Field(default="", description="Interface that carries it; by default found by the routes.")
    announce: Announce | None = Field(
        default=None,
        description="Redirects traffic where the network cannot: `{provider, key}` moves the address at `hetzner` or "
        "`digitalocean`, `{command, is_here, dry_run, packages, key}` at any other provider; `takes` is the time "
        "that they need (15s). `{dns, key}` points your domains to the site in charge.",
    )
    acme: str = Field(
        default="",
        pattern=r"^([^@\s]+@[^@\s]+)?$",
        description="Your mail address. With it, one certificate for all domains comes from Let's Encrypt and "
        "renews itself; you agree to its terms.",
    )
    acme_server: str = Field(
        default="", pattern=r"^(https://\S+)?$", description="Another authority: the address of its ACME directory."
    )
    acme_dns: AcmeDns | None = Field(
        default=None,
        description="Proves the domains by DNS instead of port 80, as wildcards require: `{server, key}` for a name "
        "server that takes updates, `{command, packages, key}` for a provider's API.",
    )
    max_body_size: BodySize = Field(
        default="64m",
        description="Largest request body (upload): 512k, 16m, 2g; 0 for any. A larger one is answered with 413.",
    )

    @property
    def moved_by_provider(self) -> bool:
        """Whether a provider routes the floating address, and must be told where."""
        return bool(self.announce and not self.announce.dns)

    @property
    def visited_as(self) -> str:
        """The ``Host`` that a visitor's browser sends, "" when nothing is known of it."""
        return self.vip or ""

    @property
    def balanced(self) -> bool:
        """Whether a load balancer stands in front."""
        return False


class SiteOptions(Options):
    """Options that every engine of applications has: the names under which visitors find one."""

    domains: tuple[SiteName, ...] = Field(
        default=(),
        description="The application's DNS names, or wildcards such as '*.example.org'; other names get a 404. A "
        "single application may omit this to answer to any name.",
    )
    files: KeptFolders = ()
    local: LocalFolders = ()
    cache: str = Field(
        default="",
        description="The cache layer to use, or none. By default it uses all. Other applications cannot reach its "
        "data, unless the cache is sharded.",
    )
    mail: MailMode = "send"
    mail_domains: MailDomains = ()

    def hosts_with_files(self, spec: "Spec", hosts: tuple[str, ...]) -> tuple[str, ...]:
        """Return every host, if the application has such files; the first two when all of them are shared."""
        if len(self.shared_files(spec)) == len(self.files):
            return hosts[:2] if self.files else ()
        return hosts

    def shared_files(self, spec: "Spec") -> dict[str, str]:
        """Return those directories that are the same on all hosts, and the layer of kind files that each is in."""
        shareable = [each for each in self.files if each not in (*self.local, ".")]
        return {each: layer.name for layer in spec.of_kind("files") for each in shareable}

    def uses(self, cache: str) -> bool:
        """Tell whether it uses a layer of kind cache."""
        return self.cache in ("", cache)

    def lacks_tls(self, _database: str) -> bool:
        """Tell whether it speaks to a layer of kind database without TLS."""
        return False

    @property
    def keeps_jobs(self) -> bool:
        """Whether programs beside its web server work off what it keeps for them."""
        return False


class ShardedOptions(Options):
    """Base for engines whose servers share the data out: none leads, and clients speak to all of them."""


class Durability(StrEnum):
    """What a commit waits for, in the field's names (Oracle Data Guard's protection modes)."""

    PERFORMANCE = "performance"
    AVAILABILITY = "availability"
    PROTECTION = "protection"


@dataclass(frozen=True, slots=True)
class Site:
    """One of two sites, each with a complete cluster. ``vip``: its floating address, "" for none.

    ``standby``: it begins as a copy of the other one. Only the servers know which one is in charge now.
    """

    name: str
    network: IPv4Network
    vip: str
    standby: bool


@dataclass(frozen=True, slots=True)
class Host:
    """One server: its name, its IPv4 address, its failure domain (rack, room, power feed), and its site if any.

    Engines use ``address`` only. ``public``: where the internet reaches it, "" if unknown. Behind 1:1 NAT no card of
    the server has that address. ``ssh``: what the operator connects to, "" for the default. ``host_key``: the
    fingerprint of its SSH host key, if that is pinned.
    """

    name: str
    address: str
    zone: str
    site: str = ""
    public: str = ""
    ssh: str = ""
    host_key: str = ""

    @property
    def external_address(self) -> str:
        """Where visitors reach it: the public address, or its only one."""
        return self.public or self.address


@dataclass(frozen=True, slots=True)
class Layer:
    """One layer of the stack: its own name, what it is, its engine, the hosts it runs on, the engine's options.

    ``owner``: the only application that uses it. What the file has as one layer may be one for each application, see
    `design.shares`.
    """

    name: str
    kind: str
    engine: str
    hosts: tuple[str, ...]
    options: Options
    owner: str = ""

    @property
    def written(self) -> str:
        """What it is called in the file."""
        return self.name.partition(".")[0]

    def with_vip(self, vip: str) -> "Layer":
        """Return an edge layer with another floating address ("" for none), and any other layer as it is."""
        if not isinstance(self.options, EntryOptions):
            return self
        return replace(self, options=self.options.model_copy(update={"vip": vip or None}))

    def number_below(self, limit: int) -> int:
        """Return a number that follows from the layer's name: no other layer that comes or goes changes it."""
        return crc32(self.name.encode()) % limit


@dataclass(frozen=True, slots=True)
class Promises:
    """What the owner of the cluster was promised: seconds of outage and loss of acknowledged data."""

    rto_s: float
    rpo_s: float
    durability: Durability


@dataclass(frozen=True, slots=True)
class SitePromises:
    """What the loss of a site may cost: seconds of outage when the operator acts at once, and seconds of data."""

    rto_s: float = 60.0
    rpo_s: float = 5.0


@dataclass(frozen=True, slots=True)
class Source:
    """A directory or file beside the spec that is part of the design, known by the digest of its content."""

    name: str
    path: str
    digest: str


@dataclass(frozen=True, slots=True)
class Spec:
    """A whole ``cluster.yaml``; hosts and layers are sorted by name, so order of keys never matters.

    ``sources``: directories that layers name. ``given``: variables of layers whose values operators have set.
    ``rotation``: how far the replacement of secrets is, as the vault has it. ``wireguard``: the addresses of hosts
    lie inside a tunnel, whose packets travel between their public ones. ``imported``: layers that an import opened.

    ``sites``: none or two, the standby last. Components see one site's part of the file (see `at`): then ``site``
    is that site, and ``other`` the part of the other one. ``site_number``: that of this site, or of the first
    one. A site keeps it when the other one is removed, so whatever outlasts an apply goes by it, not by ``standby``.
    """

    name: str
    network: IPv4Network
    hosts: tuple[Host, ...]
    layers: Mapping[str, Layer]
    promises: Promises
    ssh: Ssh
    drills_allowed: bool = False
    drills_stop_s: float = 120.0
    drills_pages_per_s: int = 10
    patch_every: str = ""
    wireguard: bool = False
    time_servers: tuple[str, ...] = ()
    mail: MailService | None = None
    sources: Mapping[str, Source] = field(default_factory=dict)
    given: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    imported: tuple[str, ...] = ()
    stagings: Mapping[str, Staging] = field(default_factory=dict)
    lost: tuple[LostHost, ...] = ()
    rotation: Phase = Phase.NONE
    sites: tuple[Site, ...] = ()
    site_promises: SitePromises = SitePromises()
    site_number: int = 1
    standby_number: int = 2
    site: Site | None = None
    other: "Spec | None" = None

    def at(self, site: str) -> "Spec":
        """Return one site as a cluster of its own, with its hosts, network and address; the same spec for ""."""
        if not site or (self.site and self.site.name == site):
            return self
        if self.other:
            return replace(self.other, other=replace(self, other=None))
        parts = {each.name: self._only(each) for each in self.sites}
        return replace(parts.pop(site), other=parts.popitem()[1])

    def _only(self, site: Site) -> "Spec":
        hosts = {host.name: host for host in self.hosts if host.site == site.name}
        layers = {
            name: replace(layer.with_vip(site.vip), hosts=tuple(each for each in layer.hosts if each in hosts))
            for name, layer in self.layers.items()
        }
        own, number = tuple(hosts.values()), self.standby_number if site.standby else self.site_number
        return replace(self, network=site.network, hosts=own, layers=layers, site=site, site_number=number)

    @property
    def by_site(self) -> tuple["Spec", ...]:
        """Each site as a cluster of its own; just this spec when it has no sites, or is one."""
        return tuple(self.at(each.name) for each in self.sites) if self.sites and not self.site else (self,)

    def host(self, name: str) -> Host:
        """Return the host of that name, at either site. Raises KeyError when there is none."""
        for host in self.hosts:
            if host.name == name:
                return host
        if self.other:
            return self.other.host(name)
        raise KeyError(name)

    def of_kind(self, kind: str) -> tuple[Layer, ...]:
        """Return the layers of a kind, sorted by name."""
        return tuple(layer for layer in self.layers.values() if layer.kind == kind)

    def caches_of(self, site: Layer) -> tuple[Layer, ...]:
        """Return the caches that belong to one application alone; that which is called just so comes first."""
        own = (layer for layer in self.of_kind("cache") if layer.owner == site.name)
        return tuple(sorted(own, key=lambda layer: (layer.written != layer.kind, layer.name)))

    def hosts_of(self, kind: str) -> tuple[str, ...]:
        """Return the names of all hosts that have a layer of a kind, sorted."""
        return tuple(sorted({host for layer in self.of_kind(kind) for host in layer.hosts}))

    def pair(self, hosts: tuple[str, ...]) -> tuple[str, ...]:
        """Return two of these hosts, sorted: first those without a database, else the last ones; in two zones."""
        databases = self.hosts_of("database")
        free = [host for host in hosts if host not in databases]
        first, *others = (*free, *reversed([host for host in hosts if host in databases]))
        zone = self.host(first).zone
        return tuple(sorted((first, *sorted(others, key=lambda host: self.host(host).zone == zone)[:1])))

    def spread(self, chosen: Iterable[str], others: Iterable[str], count: int) -> tuple[str, ...]:
        """Return the chosen hosts, filled up to ``count`` from others, in new zones where possible; sorted."""
        found = set(chosen)
        rest = set(others) - found
        while len(found) < count and (free := rest - found):
            used = {self.host(name).zone for name in found}
            found.add(min(free, key=lambda name: (self.host(name).zone in used, name)))
        return tuple(sorted(found))

    def majority_zone(self, hosts: tuple[str, ...]) -> tuple[str, list[str]] | None:
        """Return the zone that has more than half of several hosts, and those in it; None without one."""
        zones = grouped((self.host(name).zone, name) for name in hosts)
        return next(((zone, own) for zone, own in zones.items() if 2 * len(own) > len(hosts) > 1), None)

    @property
    def entry(self) -> EntryOptions:
        """Return the options of the edge layer; those of an edge without floating address when there is none."""
        found = (layer.options for layer in self.of_kind("edge"))
        return next((each for each in found if isinstance(each, EntryOptions)), EntryOptions())

    @property
    def domains(self) -> tuple[str, ...]:
        """Return the names of all applications and of their staging copies, sorted."""
        sites = (layer.options for layer in self.layers.values() if isinstance(layer.options, SiteOptions))
        copies = (each.domain for each in self.stagings.values())
        return tuple(sorted({*copies, *(name for site in sites for name in site.domains)}))


@dataclass(frozen=True, slots=True)
class Problem:
    """A fault of a spec: where (path of keys), what is wrong, and what to write instead.

    ``on_key``: the last key itself is wrong, not its value.
    """

    path: tuple[str | int, ...]
    message: str
    hint: str = ""
    on_key: bool = False


@dataclass(frozen=True, slots=True)
class Finding:
    """A weakness of a valid design: what would be lost, where, and the cheapest remedy."""

    what: str
    where: str
    remedy: str
    severity: str = "warning"
