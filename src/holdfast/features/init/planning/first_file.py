"""Generate an initial cluster file, with comments for first-time users."""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import lru_cache
from hashlib import sha256
from ipaddress import IPv4Address, IPv4Network
from itertools import chain, count
from string import ascii_lowercase

from holdfast.common.errors import UsageError
from holdfast.config.errors import SpecError
from holdfast.config.first_layers import port_slot_of
from holdfast.config.options.wireguard import is_public
from holdfast.config.parse import parse
from holdfast.config.spec import Spec
from holdfast.core.contract.templates import render
from holdfast.features.init.planning.answers import Answers, App, Hosting, Loss, SecondPlace
from holdfast.features.init.planning.proposal import ServerGroup
from holdfast.features.init.planning.reading import interpret_answers
from holdfast.features.init.planning.size import MAX_PLANNED_CONNECTIONS, connections_needed, estimate_load
from holdfast.features.init.planning.software import DEFAULT_DATABASE, MYSQL, OLD_PHP, Database
from holdfast.features.init.planning.units import DAY_S, slugify

# The number of servers needed to tolerate one failure and two failures, respectively.
MIN_SERVERS, SERVERS_FOR_TWO_FAILURES = 3, 5
# The RTO that every engine meets with its default settings.
USUAL_RTO_S = 30.0
_LAB_PREFIX, _LAB_STANDBY_PREFIX = "10.77.0", "10.78.0"
LAB_VIP = f"{_LAB_PREFIX}.100"
BACKUP_KEY_FILE = "backup.key"
TOKEN_FILE = "provider.token"  # noqa: S105 (a file name, not a token)
# These answers are used if the user gives none.
DEFAULT_ANSWERS = interpret_answers({"software": "python", "uploads": "none", "hosting": "own"})
# The source folder for each `Software.sample`, in a cluster with one application. The default is the sample's name.
_APP_FOLDERS = {"python": "app", "php": "site", "static": "site"}
# The start of the comment in which `add_stamp` writes the file's checksum.
_STAMP = "\n# `holdfast init` may rewrite this file until you edit or apply it: "


@dataclass(frozen=True, slots=True)
class Servers:
    """The servers of a new cluster.

    - ``hosts`` and ``standby``: the addresses by host name, at the main site and at the standby site.
    - ``vip``: the floating address; "" for none.
    - ``public``: the public addresses by host name.
    - ``subnet``: the network of the main site, if the user gave one.
    """

    hosts: Mapping[str, str]
    vip: str = ""
    standby: Mapping[str, str] = field(default_factory=dict)
    public: Mapping[str, str] = field(default_factory=dict)
    subnet: str = ""

    @property
    def network(self) -> IPv4Network:
        """The network of the main site. By default it is the first host's /24.

        If the hosts do not fit into that /24, the smallest private network that contains them all is chosen, because
        clouds give each zone its own subnet.
        """
        if self.subnet:
            return IPv4Network(self.subnet)
        addresses = [IPv4Address(address) for address in self.hosts.values()]
        candidates = [IPv4Network((addresses[0], bits), strict=False) for bits in (24, 16, 12, 8)]
        for network in candidates:
            if network.is_private and all(address in network for address in addresses):
                return network
        return candidates[0]

    @property
    def in_lab(self) -> bool:
        """Whether these are the local test machines (the lab) that are used if the user names no servers."""
        return self == lab_servers(len(self.hosts), len(self.standby))

    @property
    def tunnelled(self) -> bool:
        """Whether the servers have no private network, and so need WireGuard."""
        return all(map(is_public, self.hosts.values()))

    def check_against(self, answers: Answers) -> None:
        """Check these servers against the answers.

        Raises UsageError if the servers contradict the answers, or if they lack the floating address that is needed
        to send visitors to another server after a failure.
        """
        hosting, has_several_hosts = answers.hosting, len(self.hosts) > 1
        if answers.servers not in (0, len(self.hosts)):
            raise UsageError(f"you named {len(self.hosts)} servers, but your answers specify {answers.servers}")
        if bool(self.standby) != (answers.second_place is SecondPlace.STANDBY):
            raise UsageError("a second site needs both the answer second_place=standby and --standby ADDRESS")
        if has_several_hosts and not self.vip and (hosting is Hosting.OWN or hosting.provider):
            raise UsageError("give a floating address with --vip, or add -a hosting=rented to use a load balancer")
        if self.vip and not (hosting is Hosting.OWN or hosting.provider):
            raise UsageError("--vip needs -a hosting= set to own, Hetzner or DigitalOcean (docs/how-to/announce.md)")
        if has_several_hosts and self.tunnelled and not self.vip and hosting is not Hosting.VPS:
            raise UsageError("give the servers' private addresses, or add -a hosting=VPS if they have none")


def lab_servers(count: int, standby: int = 0) -> Servers:
    """Return ``count`` lab machines in the main site and ``standby`` machines in a second site."""
    names = ascii_lowercase if count <= len(ascii_lowercase) else [f"s{number + 1:02}" for number in range(count)]
    standby_hosts = {f"standby{number + 1}": f"{_LAB_STANDBY_PREFIX}.{11 + number}" for number in range(standby)}
    return Servers({names[number]: f"{_LAB_PREFIX}.{11 + number}" for number in range(count)}, LAB_VIP, standby_hosts)


def app_folders(answers: Answers) -> dict[str, App]:
    """Return the applications, keyed by folder name."""
    apps = [app for app in answers.apps for _ in range(app.count)]
    if len(apps) == 1:
        sample = apps[0].software.sample
        return {_APP_FOLDERS.get(sample, sample): apps[0]}
    # A name such as "WordPress with WooCommerce" is shortened to its last word.
    names = [slugify(app.name.split()[-1] if app.software.has_fixed_needs else app.name) for app in apps]
    folders = {}
    for index, name in enumerate(names):
        number = names[: index + 1].count(name)
        folders[f"{name}-{number}" if names.count(name) > 1 else name] = apps[index]
    return folders


def first_file(
    name: str,
    servers: Servers,
    answers: Answers = DEFAULT_ANSWERS,
    sizes: Sequence[ServerGroup] = (),
    layers: str = "",
    edge_options: Sequence[str] = (),
) -> str:
    """Return the text of a cluster file. Its opening comment lists the ``sizes`` of the servers.

    ``layers`` is the text of all layers but the edge. By default they follow from the answers.
    ``edge_options`` are further options of the edge, each as "key: value".
    """
    load = estimate_load(answers)
    apps = app_folders(answers)
    database_by_app = _name_database_layers(answers, apps)
    databases = {layer: apps[folder].database for folder, layer in database_by_app.items()}
    placement = place_layers(servers, bool(databases))
    text = render(
        __package__,
        "cluster.yaml.j2",
        name=name,
        servers=servers,
        answers=answers,
        planned=answers is not DEFAULT_ANSWERS,
        sizes=sizes,
        apps=apps,
        database_by_app=database_by_app,
        databases=databases,
        folders={name: _list_data_folders(app, answers) for name, app in apps.items()},
        caches=sorted({cache for app in answers.apps for cache in answers.caches(app)}),
        layers=layers,
        edge_options=edge_options,
        on={kind: f"hosts: [{', '.join(hosts)}]" if hosts else "" for kind, hosts in placement.items()},
        app_host=next(iter(placement["app"] or servers.hosts)),
        backup_hosts=backup_hosts(list(servers.hosts), bool(databases)),
        known={"default": DEFAULT_DATABASE, "mysql": MYSQL, "old_php": OLD_PHP, "token": TOKEN_FILE},
        connections=min(connections_needed(answers), MAX_PLANNED_CONNECTIONS),
        logs={"days": round(answers.logs_s / DAY_S), "gb": min(load.logs_gb, 999_999)},
        standby_vip=f", vip: {_LAB_STANDBY_PREFIX}.100" if servers.in_lab and len(servers.standby) > 1 else "",
        rto_s=min(USUAL_RTO_S, answers.outage_s) if sizes else USUAL_RTO_S,
        # Unlike the default, an explicit `protection` also holds at a standby site of one server.
        needs_second_copy=answers.loss is Loss.NEVER and len(servers.hosts) > 1,
    )
    return _resolve_layer_clashes(text) if answers.app_count > 1 else text


def _list_data_folders(app: App, answers: Answers) -> list[str]:
    """Return the folders that an application writes to; for an image, their paths in the container."""
    sample = app.software.sample
    # A static site has uploads only if they cannot belong to another application.
    has_uploads = answers.has_uploads and (
        sample != "static" or {app.software} == {other.software for other in answers.apps}
    )
    uploads = {"wordpress": "wp-content/uploads", "static": "public/uploads", "container": "/data"}.get(
        sample, "uploads"
    )
    folders = (app.layout.folders or uploads).split(", ") if has_uploads else []
    if app.has_sqlite and sample == "container":
        return folders or [uploads]
    return list(dict.fromkeys((*folders, "data"))) if app.has_sqlite else folders


def _name_database_layers(answers: Answers, apps: Mapping[str, App]) -> dict[str, str]:
    """Return the name of each application's database layer, by the application's folder."""
    first_layers: dict[Database, str] = {}
    layers: dict[str, str] = {}
    for folder, app in apps.items():
        if not app.database.engine:
            continue
        if app.database not in first_layers:
            # The first layer must be called "database", because drills measure the layer of that name.
            name = name_database_layer(slugify(app.database.name), layers.values()) if layers else "database"
            first_layers[app.database] = layers[folder] = name
        elif app.database is MYSQL and not answers.shares_mysql:
            layers[folder] = name_database_layer(f"{folder[:18]}-db", layers.values())
        else:
            layers[folder] = first_layers[app.database]
    return layers


def name_database_layer(name: str, other_layers: Iterable[str]) -> str:
    """Return ``name``, with a number appended if one of the other database layers would have the same ports."""
    taken_slots = set(map(port_slot_of, other_layers))
    candidates = chain((name,), (f"{name}{number}" for number in count(2)))
    return next(candidate for candidate in candidates if port_slot_of(candidate) not in taken_slots)


def _resolve_layer_clashes(text: str) -> str:
    """Return the cluster file ``text`` with layers renamed until no two of them get the same ports or user IDs.

    Ports and user IDs are derived from a hash of the layer's name, so two different names can clash.
    """
    try:
        spec_of(text)
    except SpecError as error:
        # The error for a clash says "the same", and points to the line that begins the layer.
        lines = text.splitlines()
        clashing_lines = {lines[problem.line - 1] for problem in error.problems if "the same" in problem.message}
        if layer_line := max((line for line in clashing_lines if line.endswith(":")), default=""):
            # Append "b" to the layer's name, which changes its hash.
            renamed_line = f"{layer_line.removesuffix(':')}b:\n    # The suffix b avoids a clash of port numbers."
            return _resolve_layer_clashes(text.replace(f"\n{layer_line}\n", f"\n{renamed_line}\n"))
    return text


def place_layers(servers: Servers, has_database: bool) -> dict[str, list[str]]:
    """Return the `hosts` option for each kind of layer; an empty list means all hosts.

    With more than five servers, the database gets three dedicated servers. More replicas would only add load on the
    leader. With four servers, the database runs on three, because four copies tolerate no more failures than three.
    """
    hosts_by_kind: dict[str, list[str]] = {"app": [], "database": [], "files": [], "cache": []}
    for names in (list(servers.hosts), list(servers.standby)):
        app_hosts = names[MIN_SERVERS:] if has_database and len(names) > SERVERS_FOR_TWO_FAILURES else names
        copies = SERVERS_FOR_TWO_FAILURES if len(names) == SERVERS_FOR_TWO_FAILURES else MIN_SERVERS
        hosts_by_kind["app"] += app_hosts
        hosts_by_kind["database"] += names[:copies]
        hosts_by_kind["files"] += app_hosts[:MIN_SERVERS]
        hosts_by_kind["cache"] += app_hosts[:copies]
    all_hosts = [*servers.hosts, *servers.standby]
    return {kind: [] if hosts == all_hosts else hosts for kind, hosts in hosts_by_kind.items()}


def backup_hosts(names: list[str], has_database: bool) -> list[str]:
    """Return the hosts that the backup layer chooses by default.

    The generated file lists these hosts explicitly as a backup destination. Their repositories then stay in place
    when the user adds a bucket as another destination.
    """
    if not has_database:
        return sorted(names)[:2]
    database_hosts = names if len(names) == SERVERS_FOR_TWO_FAILURES else names[:MIN_SERVERS]
    return sorted(database_hosts)[-2:]


@lru_cache(maxsize=32)
def spec_of(text: str) -> Spec:
    """Parse a generated cluster file, whose application sources need not exist yet. Raises SpecError."""
    return parse(text, "cluster.yaml", read_source=lambda *_: "0" * 64)


def add_stamp(text: str, stamp: str = _STAMP) -> str:
    """Append a checksum line, by which `is_unedited` detects later edits."""
    return f"{text}{stamp}{sha256(text.encode()).hexdigest()[:12]}\n"


def is_unedited(text: str, stamp: str = _STAMP) -> bool:
    """Return whether ``text`` is unchanged since `add_stamp` produced it."""
    return text == add_stamp(text.rpartition(stamp)[0], stamp)
