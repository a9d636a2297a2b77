"""Spec: the contents of ``cluster.yaml``, validated and completed with defaults."""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace
from ipaddress import IPv4Network
from typing import Self
from zlib import crc32

from pydantic import Field

from holdfast.common.debian import STABLE, Debian
from holdfast.common.grouping import group_by_key
from holdfast.config.fields import AppDomain, Section
from holdfast.config.options.data_folders import DataFolderOptions
from holdfast.config.options.edge import SharedEdgeOptions
from holdfast.config.options.mail import MailDomains, MailMode, MailService
from holdfast.config.options.promises import Promises, SitePromises
from holdfast.config.options.ssh import Ssh
from holdfast.core.contract.hooks.live_import import LiveImport
from holdfast.core.contract.hooks.survivor import LostHost
from holdfast.core.contract.memory_budget import MemoryOptions
from holdfast.state.rotation import Phase
from holdfast.state.staging_copies import Staging

# The value of an application's option `cache` that selects no cache.
NO_CACHE = "none"
LAB_COPY_HEADING = "# Written by holdfast lab copy. The next copy overwrites it.\n"


class Options(Section, MemoryOptions):
    """Base of every engine's options: the keys of a layer besides ``engine`` and ``hosts``."""

    @classmethod
    def of(cls, layer: "Layer") -> Self:
        """Return a layer's options, or the defaults if they are not of this class."""
        return layer.options if isinstance(layer.options, cls) else cls()

    def with_defaults_of_1_0(self) -> Self:
        """Return the options with the defaults of Holdfast 1.0, for a layer that was set up by that version."""
        return self

    def for_debian(self, _debian: Debian) -> Self:
        """Return the options, completed with the defaults for the given release of Debian."""
        return self

    def hosts_with_files(self, _spec: "Spec", _hosts: tuple[str, ...]) -> tuple[str, ...]:
        """Return the layer's hosts that have files to back up."""
        return ()

    def fails_over_early(self, _spec: "Spec", _hosts: tuple[str, ...]) -> bool:
        """Return whether a dead leader is replaced before its lease expires, given the layer's hosts at one site."""
        return False

    def fences_leader(self, _spec: "Spec", _hosts: tuple[str, ...]) -> bool:
        """Return whether a watcher blocks the clients of a cut-off leader, given the layer's hosts at one site."""
        return False

    def hosts_with_own_backups(self, _hosts: tuple[str, ...]) -> tuple[str, ...]:
        """Return the layer's hosts on which the engine makes its own backups, and needs repositories for them."""
        return ()

    @property
    def chosen_port(self) -> int:
        """The port on the hosts that the cluster file gives an application; 0 if it gives none."""
        return 0

    @property
    def needs_dcs(self) -> bool:
        """Whether the layer's hosts need a `dcs` layer to elect a leader, or to choose where a program runs."""
        return False

    @property
    def can_be_pooled(self) -> bool:
        """Whether a database works with the option ``database_pooling`` of applications."""
        return False

    @property
    def has_standard_tls_url(self) -> bool:
        """Whether a database's clients agree on how a URL asks for verified TLS."""
        return True

    @property
    def has_wal(self) -> bool:
        """Whether the engine offers a write-ahead log to backups."""
        return False


class EdgeOptions(SharedEdgeOptions, Options):
    """Options that every engine of the edge layer has."""


class ApplicationOptions(DataFolderOptions, Options):
    """Options that every engine of applications has: its domains, files, cache and mail."""

    domains: tuple[AppDomain, ...] = Field(
        default=(),
        description="The application's DNS names, or wildcards such as '*.example.org'; other names get a 404. If "
        "there is only one application, you may omit this; it then answers to any name.",
    )
    cache: str = Field(
        default="",
        description="Cache layer that the application uses, or `none`. By default it uses all cache layers. Other "
        "applications cannot reach its cached data, unless the cache is sharded.",
    )
    mail: MailMode = "send"
    mail_domains: MailDomains = ()

    def hosts_with_files(self, spec: "Spec", hosts: tuple[str, ...]) -> tuple[str, ...]:
        """Return the hosts that back up files. If all folders are shared, the first two hosts are enough."""
        if len(self.shared_files(spec)) == len(self.kept_folders):
            return hosts[:2] if self.kept_folders else ()
        return hosts

    def shared_files(self, spec: "Spec") -> dict[str, str]:
        """Map each directory that all hosts share to the layer of kind ``files`` that stores it."""
        return {folder: layer.name for layer in spec.of_kind("files") for folder in self.shareable_folders}

    def uses_cache(self, cache: str) -> bool:
        """Return whether the application uses the named cache layer."""
        return self.cache in ("", cache)

    def lacks_tls(self, _service: "Layer") -> bool:
        """Return whether the application may connect to a database or a cache without TLS."""
        return False

    def is_pooled(self, _database: "Layer") -> bool:
        """Return whether the application's web process connects to a database through a pooler."""
        return False

    @property
    def queues_jobs(self) -> bool:
        """Whether the application queues jobs for programs that run beside its web server."""
        return False

    @property
    def longest_job_s(self) -> float:
        """The longest time that a restart waits for one of the application's jobs."""
        return 0.0


class ShardedOptions(Options):
    """Base for sharded engines: there is no leader, and clients connect to all servers."""


@dataclass(frozen=True, slots=True)
class Site:
    """One of two sites, each with a complete cluster. ``vip``: its floating address, "" for none.

    ``standby`` is true for the site that starts as a copy of the other one. It does not tell which site is in charge
    now; only the servers know that.
    """

    name: str
    network: IPv4Network
    vip: str
    standby: bool


@dataclass(frozen=True, slots=True)
class Host:
    """One server: its name, its IPv4 address, its failure domain (rack, room, power feed), and its site if any.

    - ``address``: the only address that engines use.
    - ``public``: its internet address; "" if unknown. Behind 1:1 NAT, no interface of the server has that address.
    - ``ssh``: the address that the operator connects to. If it is "", ``public`` is used, or else ``address``.
    - ``host_key``: the fingerprint of its SSH host key, if the cluster file gives one.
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
        """The address for visitors: the public one if known, else ``address``."""
        return self.public or self.address


@dataclass(frozen=True, slots=True)
class Layer:
    """One layer of the stack: its name, kind, engine and hosts, and the engine's options.

    ``owner`` names the application to which a cache layer belongs; see `config/cache_per_app.py`.
    """

    name: str
    kind: str
    engine: str
    hosts: tuple[str, ...]
    options: Options
    owner: str = ""
    port_shift: int = 0

    @property
    def name_in_file(self) -> str:
        """The layer's name as written in the cluster file: ``cache`` for the per-application layer ``cache.news``."""
        return self.name.partition(".")[0]

    def with_vip(self, vip: str) -> "Layer":
        """Return this layer with the floating address ``vip`` ("" for none). Only an edge layer is affected."""
        if not isinstance(self.options, EdgeOptions):
            return self
        return replace(self, options=self.options.model_copy(update={"vip": vip or None}))

    def name_hash(self, limit: int) -> int:
        """Hash the layer's name to a number below ``limit``. Adding or removing other layers does not change it."""
        return crc32(self.name.encode()) % limit

    def port_index(self, limit: int) -> int:
        """Return the layer's position in a range of ``limit`` default ports; see `config/options/ports.py`."""
        return (self.name_hash(limit) + self.port_shift) % limit


@dataclass(frozen=True, slots=True)
class Source:
    """A directory or file beside the cluster file that is part of the design. ``digest`` identifies its content."""

    name: str
    path: str
    digest: str
    runtime_packages: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class Spec:
    """A whole ``cluster.yaml``. Hosts and layers are sorted by name, so the order of keys never matters.

    - ``wireguard``: whether the hosts' addresses lie inside a tunnel between their public addresses.
    - ``drills_stop_s``: a drill is stopped if no write succeeds for this long.
    - ``patch_every``: the schedule of automatic package updates, such as "Sun 03:00"; "" for none.
    - ``implied``: the settings of cluster-wide safety that the file leaves to their defaults, such as "patch.every".
    - ``sources``: the directories that layers refer to.
    - ``secret_variables``: for each layer, the names of the variables that operators have set.
    - ``imported_layers``: the applications that no longer wait for an import, and are therefore open to visitors.
    - ``settled_apps``: the applications that ran before Holdfast asked about their installers.
    - ``live_imports``: by application, the imports that are replicating from an old server.
    - ``first_layers``: by engine, the layer that has the standard paths and ports; see `config/first_layers.py`.
    - ``has_mixed_backups``: whether a version before 1.0 has stored database backups in the repository of files.
    - ``sites``: either none or two; the standby is the last.
    - ``site`` and ``other_site``: set only if `at` has narrowed the spec to one site. Components get such a spec.
    - ``site_number``: the number of this site, or of the first site if the spec covers both. Use the number in the
      names of stored data: unlike `Site.standby`, it stays the same when the other site is removed.
    - ``standby_number``: the number of the standby site.
    """

    name: str
    network: IPv4Network
    hosts: tuple[Host, ...]
    layers: Mapping[str, Layer]
    promises: Promises
    ssh: Ssh
    debian: Debian = STABLE
    drills_allowed: bool = False
    drills_stop_s: float = 120.0
    drills_pages_per_s: int = 10
    patch_every: str = ""
    implied: frozenset[str] = frozenset()
    wireguard: bool = False
    time_servers: tuple[str, ...] = ()
    mail: MailService | None = None
    sources: Mapping[str, Source] = field(default_factory=dict)
    secret_variables: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    imported_layers: tuple[str, ...] = ()
    settled_apps: tuple[str, ...] = ()
    live_imports: Mapping[str, LiveImport] = field(default_factory=dict)
    first_layers: Mapping[str, str] = field(default_factory=dict)
    has_mixed_backups: bool = False
    stagings: Mapping[str, Staging] = field(default_factory=dict)
    lost_hosts: tuple[LostHost, ...] = ()
    rotation: Phase = Phase.NONE
    sites: tuple[Site, ...] = ()
    site_promises: SitePromises = field(default_factory=SitePromises)
    site_number: int = 1
    standby_number: int = 2
    site: Site | None = None
    other_site: "Spec | None" = None

    def at(self, site: str) -> "Spec":
        """Return one site as a cluster of its own, with its hosts, network and address. "" returns this spec."""
        if not site or (self.site and self.site.name == site):
            return self
        if self.other_site:
            # The requested site is ``other_site``, so swap the two specs.
            return replace(self.other_site, other_site=replace(self, other_site=None))
        specs = {candidate.name: self._restrict_to(candidate) for candidate in self.sites}
        requested_spec = specs.pop(site)
        _, other_spec = specs.popitem()
        return replace(requested_spec, other_site=other_spec)

    def _restrict_to(self, site: Site) -> "Spec":
        hosts = {host.name: host for host in self.hosts if host.site == site.name}
        layers = {
            name: replace(layer.with_vip(site.vip), hosts=tuple(host for host in layer.hosts if host in hosts))
            for name, layer in self.layers.items()
        }
        site_hosts = tuple(hosts.values())
        number = self.standby_number if site.standby else self.site_number
        return replace(self, network=site.network, hosts=site_hosts, layers=layers, site=site, site_number=number)

    @property
    def by_site(self) -> tuple["Spec", ...]:
        """One spec per site; just this spec if it has no sites or already describes a single site."""
        return tuple(self.at(site.name) for site in self.sites) if self.sites and not self.site else (self,)

    def host(self, name: str) -> Host:
        """Return the host of that name, at either site. Raises KeyError when there is none."""
        for host in self.hosts:
            if host.name == name:
                return host
        if self.other_site:
            return self.other_site.host(name)
        raise KeyError(name)

    def of_kind(self, kind: str) -> tuple[Layer, ...]:
        """Return the layers of a kind, sorted by name."""
        return tuple(layer for layer in self.layers.values() if layer.kind == kind)

    def caches_of(self, application: Layer) -> tuple[Layer, ...]:
        """Return the caches that an application owns; a layer that is simply named ``cache`` comes first."""
        caches = (layer for layer in self.of_kind("cache") if layer.owner == application.name)
        return tuple(sorted(caches, key=lambda layer: (layer.name_in_file != layer.kind, layer.name)))

    def hosts_of(self, kind: str) -> tuple[str, ...]:
        """Return the names of all hosts that have a layer of a kind, sorted."""
        return tuple(sorted({host for layer in self.of_kind(kind) for host in layer.hosts}))

    def choose_pair(self, hosts: tuple[str, ...]) -> tuple[str, ...]:
        """Choose two of ``hosts``, and return them sorted.

        They are in different zones if possible. Hosts without a database are preferred.
        """
        database_hosts = self.hosts_of("database")
        hosts_without_database = [host for host in hosts if host not in database_hosts]
        hosts_with_database = [host for host in hosts if host in database_hosts]
        first, *others = (*hosts_without_database, *reversed(hosts_with_database))
        # Hosts in the zone of the first one sort last.
        others.sort(key=lambda host: self.host(host).zone == self.host(first).zone)
        return tuple(sorted((first, *others[:1])))

    def spread_over_zones(self, chosen: Iterable[str], others: Iterable[str], count: int) -> tuple[str, ...]:
        """Extend ``chosen`` to ``count`` hosts from ``others``, preferring unused zones. The result is sorted."""
        selected = set(chosen)
        candidates = set(others) - selected
        while len(selected) < count and (unselected := candidates - selected):
            used_zones = {self.host(name).zone for name in selected}
            selected.add(min(unselected, key=lambda name: (self.host(name).zone in used_zones, name)))
        return tuple(sorted(selected))

    def majority_zone(self, hosts: tuple[str, ...]) -> tuple[str, list[str]] | None:
        """Return the zone with a majority of ``hosts``, and its hosts; None if there is none, or only one host."""
        zones = group_by_key((self.host(name).zone, name) for name in hosts)
        for zone, names in zones.items():
            if len(hosts) > 1 and len(names) > len(hosts) / 2:
                return zone, names
        return None

    @property
    def edge(self) -> EdgeOptions:
        """The options of the edge layer; the defaults (no floating address) if there is no such layer."""
        edge_options = (layer.options for layer in self.of_kind("edge"))
        return next((options for options in edge_options if isinstance(options, EdgeOptions)), EdgeOptions())

    @property
    def domains(self) -> tuple[str, ...]:
        """The domains of all applications, of their staging copies and of the edge's redirects, sorted."""
        names = {name for layer in self.of_kind("app") for name in ApplicationOptions.of(layer).domains}
        names.update(self.edge.own_domains)
        return tuple(sorted(names | {staging.domain for staging in self.stagings.values() if staging.domain}))


@dataclass(frozen=True, slots=True)
class Problem:
    """An error in a spec: its location (a path of keys), a message, and what to write instead.

    ``on_key``: the last key itself is wrong, not its value.
    """

    path: tuple[str | int, ...]
    message: str
    hint: str = ""
    on_key: bool = False
