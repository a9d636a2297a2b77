"""Where the local router sits, what it offers, and the file and unit that make it."""

from collections.abc import Iterable, Iterator
from dataclasses import dataclass

from holdfast.components.haproxy import relays, web
from holdfast.components.haproxy.alerts import ALERTS, CHARTS, RECORDS
from holdfast.model.component import Binding, Context, Declaration, Need, Offer
from holdfast.model.monitoring import MetricsTerms
from holdfast.model.note import Note, Topic
from holdfast.model.parts import Directory, Effect, File, Package, Part, Step, Unit, User, systemd_drop_in, value
from holdfast.model.spec import Host, Layer, Problem, ShardedOptions, Spec
from holdfast.model.sql import HttpCheck, SqlTerms
from holdfast.model.templates import render
from holdfast.model.terms import CacheTerms, LocalCacheTerms, LocalSqlTerms, Terms

LEADER_PORT, REPLICA_PORT, CACHE_PORT, METRICS_PORT = 5000, 5001, 5002, 8405
# Of a database with a name of its own: one of so many pairs, which follows from the name.
FIRST_PORT, PAIRS = 7000, 200
# The same for its relay, if it has one.
RELAY_PORT, FIRST_RELAY_PORT = 5003, 27000
# The same for caches, each with one port.
FIRST_CACHE_PORT, CACHES = 20000, 6000
# Visitors leave room for sessions with the data.
WEB_CONNECTIONS = 16384
UNIT = "haproxy.service"
CONFIG = "/etc/haproxy/haproxy.cfg"
TLS = "/etc/haproxy/tls"
SESSIONS_PROGRAM = "/etc/haproxy/sessions.lua"
SERVERS_PROGRAM = "/etc/haproxy/servers.lua"
STATISTICS = "/run/haproxy/statistics.sock"
# On one site a connection takes 1 ms; a dead host does not answer at all.
CONNECT_MS = 250
# For the leader at two sites. HAProxy counts a check's TLS handshake as connecting: three round trips.
FAR_CONNECT_MS = 1000
# How long a check waits for its answer, once it is connected.
CHECK_S = 2
# Longer than a database or a cache takes to have another leader.
WAIT_MS = 5000
# Left on each database server for its own programs, backups and administrators.
RESERVED_SESSIONS = 10
# Fewer for a host would not hold one usual connection pool.
LEAST_SESSIONS = 10


@dataclass(frozen=True, slots=True)
class Server:
    """One server of a farm, as the template writes it."""

    name: str
    address: str
    port: int


@dataclass(frozen=True, slots=True)
class Cache:
    """A cache as the template writes it: ``own`` is what its farm is called by beside those of others."""

    own: str
    port: int
    servers: list[Server]
    checks: list[tuple[str, str]]


@dataclass(frozen=True, slots=True)
class Database:
    """A database as the template writes it: ``own`` is what its farms are called by beside those of others.

    ``all_write``: every server in the order of the list takes writes. ``far``: those of the other site, which are
    used only while one of them leads. ``sessions``: how many this host may have with one server at a time.
    """

    own: str
    leader_port: int
    replica_port: int
    servers: list[Server]
    leader: HttpCheck
    replica: HttpCheck
    all_write: bool
    far: list[Server]
    sessions: int


def place(spec: Spec, _layer: Layer) -> tuple[str, ...]:
    """Return the hosts of applications that have something to be routed to, and those where visitors are."""
    data = spec.hosts_of("app") if spec.of_kind("database") or _caches(spec) else ()
    return tuple(sorted({*data, *web.place(spec)}))


def ports_of(layer: Layer) -> tuple[int, int]:
    """Return where clients on this host reach the leader of a database, and its replicas."""
    if layer.name == layer.kind:
        return LEADER_PORT, REPLICA_PORT
    first = FIRST_PORT + 2 * layer.number_below(PAIRS)
    return first, first + 1


def relay_ports_of(layer: Layer) -> tuple[int, int]:
    """Return the same for clients without TLS."""
    first = RELAY_PORT if layer.name == layer.kind else FIRST_RELAY_PORT + 2 * layer.number_below(PAIRS)
    return first, first + 1


def cache_port_of(layer: Layer) -> int:
    """Return where clients on this host reach the primary of a cache."""
    return CACHE_PORT if layer.name == layer.kind else FIRST_CACHE_PORT + layer.number_below(CACHES)


def check(spec: Spec, _layer: Layer) -> tuple[Problem, ...]:
    """Refuse databases and caches whose names lead to the same ports."""
    ports = [(layer, ports_of(layer)[0]) for layer in spec.of_kind("database")]
    ports += [(layer, cache_port_of(layer)) for layer in _caches(spec)]
    return tuple(
        Problem(
            ("layers", layer.owner or layer.name),
            f"layers {other.name} and {layer.name} would have the same ports, which follow from their names",
            "give the new one another name",
            on_key=True,
        )
        for number, (layer, port) in enumerate(ports)
        for other, taken in ports[:number]
        if port == taken
    )


def _used_databases(spec: Spec, host: str) -> tuple[Layer, ...]:
    """Return the databases that applications of a host may use."""
    return spec.of_kind("database") if host in spec.hosts_of("app") else ()


def _caches(spec: Spec, host: str = "") -> tuple[Layer, ...]:
    """Return the caches that have a leader, or those of them that applications of a host use."""
    if host and host not in spec.hosts_of("app"):
        return ()
    found = (layer for layer in spec.of_kind("cache") if not isinstance(layer.options, ShardedOptions))
    return tuple(layer for layer in found if not host or not layer.owner or host in spec.layers[layer.owner].hosts)


def notes(spec: Spec, _layer: Layer) -> Iterator[Note]:
    """Yield for the design document how requests are balanced, and how health is checked."""
    if spec.of_kind("edge") and any(layer.hosts[1:] for layer in spec.of_kind("app")):
        yield Note(
            Topic.ARCHITECTURE,
            "HAProxy sends each request to the less busy of two application servers picked at random. It keeps "
            "requesting the application's health path, and skips a server that answers with an error or too late.",
        )


def declare(spec: Spec, _layer: Layer, host: Host) -> Declaration:
    """It uses every ``sql``, ``cache`` and ``http`` server, and offers the right one to its own host."""
    offers: list[Offer[Terms]] = []
    needs: list[Need] = []
    ports: list[int] = []
    for layer in _used_databases(spec, host.name):
        leader_port, replica_port = ports_of(layer)
        plain = relay_ports_of(layer) if layer in relays.relayed(spec, host.name) else ()
        offers.append(Offer(LocalSqlTerms(replica_port, plain), leader_port, layer=layer.name))
        needs.append(Need("sql", layer.name, optional=True))
        if spec.sites:
            needs.append(Need("sql", layer.name, scope="other site", optional=True))
        ports += (replica_port, *plain)
    for layer in _caches(spec, host.name):
        offers.append(Offer(LocalCacheTerms(), cache_port_of(layer), layer=layer.name))
        needs.append(Need("cache", layer.name, optional=True))
    if spec.of_kind("metrics"):
        offers.append(Offer(MetricsTerms(ALERTS, RECORDS, CHARTS), METRICS_PORT))
    sites = web.declare(spec, host)
    return Declaration((*offers, *sites.offers), (*needs, *sites.needs), sites.peers, tuple(ports), user=web.USER)


def build(context: Context) -> tuple[Part, ...]:
    """Return the parts of one host's router."""
    edge = web.is_edge(context.spec, context.host)
    return (
        Package("haproxy"),
        Package("curl"),
        Directory(TLS, mode=0o700),
        _tls_file("ca.crt", value("pki/ca.crt")),
        *(_for_metrics(context.host.name) if context.spec.of_kind("metrics") else ()),
        File(SESSIONS_PROGRAM, _sessions(context.spec), unit=UNIT, effect=Effect.RELOAD),
        *((_servers_program(context),) if context.spec.of_kind("edge") else ()),
        *(_for_visitors() if edge else ()),
        File(CONFIG, _configuration(context), mode=0o600, unit=UNIT, effect=Effect.RELOAD, sensitive=True),
        systemd_drop_in(
            UNIT,
            render(
                __package__, "haproxy.service.j2", run=web.RUN, inside=web.INSIDE, leave=web.LEAVE if edge else ""
            ),
        ),
        Unit(UNIT, verify=("haproxy", "-c", "-q", "-f", CONFIG)),
        *_relays(context),
        # An apply that was cut off may have left a server out of use; the next one puts it back first.
        *((Step("all servers in use", (web.DRAIN, "back-all"), (web.DRAIN, "none-out")),) if edge else ()),
    )


def _relays(context: Context) -> Iterator[Part]:
    programs = {each.need.layer: each.offer.terms.relay for each in context.bound(SqlTerms)}
    if layers := relays.relayed(context.spec, context.host.name):
        yield User(relays.USER)
    for layer in layers:
        routes = dict(zip(relay_ports_of(layer), ports_of(layer), strict=True))
        yield from relays.parts(layer, programs[layer.name], routes)


def _servers_program(context: Context) -> File:
    spec = context.spec
    edges = [spec.host(name).address for name in spec.hosts_of("edge")]
    edge = web.is_edge(spec, context.host)
    text = render(__package__, "servers.lua.j2", marks=web.MARKS, edge=edge, edges=edges, health_port=web.HEALTH_PORT)
    return File(SERVERS_PROGRAM, text, unit=UNIT, effect=Effect.RELOAD)


def _for_visitors() -> tuple[Part, ...]:
    """Return the programs that take application servers out of use."""
    return (
        # For waiting until connections have ended.
        Package("iproute2"),
        File(web.LEAVE, render(__package__, "leave.sh.j2", sockets=web.SOCKETS), mode=0o755),
        File(web.DRAIN, render(__package__, "drain.sh.j2", drained=web.DRAINED, changing=web.CHANGING), mode=0o755),
    )


def _tls_file(name: str, content: str, *, secret: bool = False) -> File:
    mode = 0o600 if secret else 0o644
    return File(f"{TLS}/{name}", content, mode=mode, unit=UNIT, effect=Effect.RELOAD, sensitive=secret)


def _for_metrics(host: str) -> tuple[File, ...]:
    """Return what its own server shows, and whom that lets in. Whoever is checked wants no certificate."""
    own = f"{value(f'pki/host/{host}.crt')}\n{value(f'pki/host/{host}.key')}\n"
    return _tls_file("host.pem", own, secret=True), _tls_file("clients.crt", value("pki/ca/metrics.crt"))


def _sessions(spec: Spec) -> str:
    # A connection that was begun just before has failed by then, too.
    connect_ms = FAR_CONNECT_MS if spec.sites else CONNECT_MS
    # A server that does not lead is asked as often as it may take to connect to it.
    times = {"wait_ms": WAIT_MS, "connect_ms": connect_ms + 50, "glance_ms": connect_ms + 10}
    return render(__package__, "sessions.lua.j2", check_s=CHECK_S, **times)


def _configuration(context: Context) -> str:
    return render(
        __package__,
        "haproxy.cfg.j2",
        tls=TLS,
        sessions_program=SESSIONS_PROGRAM,
        connect_ms=CONNECT_MS,
        far_connect_ms=FAR_CONNECT_MS,
        check_s=CHECK_S,
        wait_ms=WAIT_MS,
        statistics=STATISTICS,
        metrics=f"{context.host.address}:{METRICS_PORT}" if context.spec.of_kind("metrics") else "",
        databases=list(routed_databases(context)),
        quoted=_quoted,
        caches=[_cache(context, layer) for layer in _caches(context.spec, context.host.name)],
        servers_program=SERVERS_PROGRAM,
        spellings=web.SPELLINGS,
        web_connections=WEB_CONNECTIONS if web.is_edge(context.spec, context.host) else 0,
        web=_web(context) if context.spec.of_kind("edge") else "",
    )


def _web(context: Context) -> str:
    applications = web.applications(context)
    return render(
        __package__,
        "web.cfg.j2",
        quoted=_quoted,
        address=context.host.address,
        health_port=web.HEALTH_PORT,
        web_port=web.WEB_PORT,
        web_connections=WEB_CONNECTIONS,
        sockets=web.SOCKETS,
        edge=web.is_edge(context.spec, context.host),
        applications=applications,
        hosts=dict(sorted((server.host, server.address) for each in applications for server in each.servers)),
    )


def _cache(context: Context, layer: Layer) -> Cache:
    bindings = tuple(each for each in context.bound(CacheTerms) if each.need.layer == layer.name)
    checks = [_exchange(*each) for binding in bindings[:1] for each in binding.offer.terms.checks]
    own = "" if layer.name == layer.kind else f"-{layer.name}"
    return Cache(own, cache_port_of(layer), _servers(bindings), checks)


def routed_databases(context: Context) -> Iterator[Database]:
    """Yield the databases that this host leads to."""
    for layer in context.spec.of_kind("database"):
        if bindings := [each for each in context.bound(SqlTerms) if each.need.layer == layer.name]:
            terms = bindings[0].offer.terms
            own = "" if layer.name == layer.kind else f"-{layer.name}"
            if terms.all_write:
                bindings.sort(key=lambda each: each.host != context.host)
            servers = _servers(each for each in bindings if each.host.site == context.host.site)
            far = _servers(each for each in bindings if each.host.site != context.host.site)
            most = share(terms.max_sessions, len(context.spec.hosts_of("app")))
            yield Database(own, *ports_of(layer), servers, terms.leader, terms.replica, terms.all_write, far, most)


def share(max_sessions: int, hosts: int) -> int:
    """Return how many sessions each of so many hosts may have, so that together they do not fill a server."""
    return max(LEAST_SESSIONS, (max_sessions - RESERVED_SESSIONS) // hosts)


def _servers(bindings: Iterable[Binding[Terms]]) -> list[Server]:
    return [Server(binding.host.name, binding.host.address, binding.offer.port) for binding in bindings]


def _exchange(send: str, expect: str) -> tuple[str, str]:
    return _quoted(f"{send}\r\n"), _quoted(expect)


def _quoted(text: str) -> str:
    """Return a text as a double-quoted word of HAProxy's configuration, escapes written out."""
    escaped = text.replace("\\", "\\\\").replace('"', '\\"').replace("$", "\\$")
    return '"' + escaped.replace("\r", "\\r").replace("\n", "\\n") + '"'
