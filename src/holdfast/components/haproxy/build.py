"""The local router: its hosts, offers, configuration and unit."""

from collections.abc import Iterable, Iterator
from dataclasses import dataclass

from holdfast.components.haproxy import relays, web
from holdfast.components.haproxy.alerts import ALERTS, CHARTS, RECORDS
from holdfast.model.component import Binding, Context, Declaration, Need, Offer
from holdfast.model.monitoring import MetricsTerms
from holdfast.model.parts import Directory, Effect, File, Package, Part, Step, Unit, User, systemd_drop_in, value_mark
from holdfast.model.spec import Host, Layer, Problem, ShardedOptions, Spec
from holdfast.model.sql import HttpCheck, SqlTerms
from holdfast.model.templates import render
from holdfast.model.terms import CacheTerms, LocalCacheTerms, LocalSqlTerms, Terms

LEADER_PORT, REPLICA_PORT, CACHE_PORT, METRICS_PORT = 5000, 5001, 5002, 8405
# The default database and the default cache are the layers that are named after their kind. They get the ports above.
# A database with a custom name gets one of these pairs of ports, derived from the name.
FIRST_DATABASE_PORT, PORT_PAIRS = 7000, 200
# A relay adds TLS for applications that lack it (see `relays.py`). RELAY_PORT leads through the relay to the leader
# of the default database. The ports for the relays of databases with custom names begin at FIRST_RELAY_PORT.
RELAY_PORT, FIRST_RELAY_PORT = 5003, 27000
# A cache with a custom name gets one port from this range, derived from the name.
FIRST_CACHE_PORT, CACHE_PORTS = 20000, 6000
# The limit on visitors' connections, which leaves capacity for database and cache sessions.
WEB_CONNECTIONS = 16384
UNIT = "haproxy.service"
CONFIG = "/etc/haproxy/haproxy.cfg"
TLS_DIR = "/etc/haproxy/tls"
SESSIONS_PROGRAM = "/etc/haproxy/sessions.lua"
SERVERS_PROGRAM = "/etc/haproxy/servers.lua"
STATISTICS_SOCKET = "/run/haproxy/statistics.sock"
# The connect timeout can be short: within a site, connecting takes 1 ms, and a dead host does not answer at all.
CONNECT_TIMEOUT_MS = 250
# The connect timeout for the leader's backend if there are two sites. HAProxy counts a check's TLS handshake as part
# of connecting, so connecting takes three round trips between the sites.
CROSS_SITE_CONNECT_MS = 1000
# How long a check waits for its answer, once it is connected.
CHECK_TIMEOUT_S = 2
# How long a new connection waits for a leader. This is longer than a database or a cache takes to fail over.
LEADER_WAIT_MS = 5000
# The number of sessions that each database server keeps free for its own programs, backups and administrators.
RESERVED_SESSIONS = 10
# The lowest session limit that a host gets. A typical connection pool needs this many sessions.
MIN_SESSIONS = 10


@dataclass(frozen=True, slots=True)
class Server:
    """One server of a backend, for the template."""

    name: str
    address: str
    port: int


@dataclass(frozen=True, slots=True)
class Cache:
    """A cache, for the template.

    - ``suffix``: the suffix of its backend's name, or "" for the default cache.
    - ``checks``: the steps of the health check, each a text to send and the expected response.
    """

    suffix: str
    port: int
    servers: list[Server]
    checks: list[tuple[str, str]]


@dataclass(frozen=True, slots=True)
class Database:
    """A database, for the template.

    - ``suffix``: the suffix of its backends' names, or "" for the default database.
    - ``leader``, ``replica``: the checks that tell whether a server has that role.
    - ``all_write``: whether every server takes writes. The servers are then tried in the order of the list.
    - ``remote_servers``: the other site's servers, which are used only while one of them is the leader.
    - ``max_sessions``: how many sessions this host may open on each server.
    """

    suffix: str
    leader_port: int
    replica_port: int
    servers: list[Server]
    leader: HttpCheck
    replica: HttpCheck
    all_write: bool
    remote_servers: list[Server]
    max_sessions: int


def place(spec: Spec, _layer: Layer) -> tuple[str, ...]:
    """Return the edge hosts. If there is a database, a cache or an edge, also return the application hosts."""
    app_hosts = spec.hosts_of("app") if spec.of_kind("database") or _caches(spec) else ()
    return tuple(sorted({*app_hosts, *web.place(spec)}))


def ports_of(layer: Layer) -> tuple[int, int]:
    """Return the local ports for the leader of a database, and for its replicas."""
    if layer.name == layer.kind:
        return LEADER_PORT, REPLICA_PORT
    leader_port = FIRST_DATABASE_PORT + 2 * layer.name_hash(PORT_PAIRS)
    return leader_port, leader_port + 1


def relay_ports_of(layer: Layer) -> tuple[int, int]:
    """Return the local leader and replica ports for clients without TLS."""
    leader_port = RELAY_PORT if layer.name == layer.kind else FIRST_RELAY_PORT + 2 * layer.name_hash(PORT_PAIRS)
    return leader_port, leader_port + 1


def cache_port_of(layer: Layer) -> int:
    """Return the local port for the primary of a cache."""
    return CACHE_PORT if layer.name == layer.kind else FIRST_CACHE_PORT + layer.name_hash(CACHE_PORTS)


def check(spec: Spec, _layer: Layer) -> tuple[Problem, ...]:
    """Reject databases and caches whose names result in the same ports."""
    ports = [(layer, ports_of(layer)[0]) for layer in spec.of_kind("database")]
    ports += [(layer, cache_port_of(layer)) for layer in _caches(spec)]
    return tuple(
        Problem(
            ("layers", layer.owner or layer.name),
            f"layers {other.name} and {layer.name} would have the same ports, which are derived from their names",
            "give the new layer another name",
            on_key=True,
        )
        for index, (layer, port) in enumerate(ports)
        for other, other_port in ports[:index]
        if port == other_port
    )


def _used_databases(spec: Spec, host: str) -> tuple[Layer, ...]:
    """Return the databases that applications of a host may use."""
    return spec.of_kind("database") if host in spec.hosts_of("app") else ()


def _caches(spec: Spec, host: str = "") -> tuple[Layer, ...]:
    """Return the caches that have a leader; with ``host``, only those that the host's applications use."""
    if host and host not in spec.hosts_of("app"):
        return ()
    caches = (layer for layer in spec.of_kind("cache") if not isinstance(layer.options, ShardedOptions))
    # A cache that belongs to one application is used only on that application's hosts.
    return tuple(layer for layer in caches if not host or not layer.owner or host in spec.layers[layer.owner].hosts)


def declare(spec: Spec, _layer: Layer, host: Host) -> Declaration:
    """Declare a need for every database, cache and application server, and offer local routes to them."""
    offers: list[Offer[Terms]] = []
    needs: list[Need] = []
    ports: list[int] = []
    for layer in _used_databases(spec, host.name):
        leader_port, replica_port = ports_of(layer)
        relay_ports = relay_ports_of(layer) if layer in relays.relayed_databases(spec, host.name) else ()
        offers.append(Offer(LocalSqlTerms(replica_port, relay_ports), leader_port, layer=layer.name))
        needs.append(Need("sql", layer.name, optional=True))
        if spec.sites:
            needs.append(Need("sql", layer.name, scope="other site", optional=True))
        ports += (replica_port, *relay_ports)
    for layer in _caches(spec, host.name):
        offers.append(Offer(LocalCacheTerms(), cache_port_of(layer), layer=layer.name))
        needs.append(Need("cache", layer.name, optional=True))
    if spec.of_kind("metrics"):
        offers.append(Offer(MetricsTerms(ALERTS, RECORDS, CHARTS), METRICS_PORT))
    web_declaration = web.declare(spec, host)
    return Declaration(
        (*offers, *web_declaration.offers),
        (*needs, *web_declaration.needs),
        web_declaration.peers,
        tuple(ports),
        user=web.USER,
    )


def build(context: Context) -> tuple[Part, ...]:
    """Return the parts of one host's router."""
    is_edge = web.is_edge(context.spec, context.host)
    leave_program = web.LEAVE_PROGRAM if is_edge else ""
    drop_in = render(
        __package__, "haproxy.service.j2", run=web.RUN_DIR, inside=web.CHROOT_RUN_DIR, leave=leave_program
    )
    # An interrupted apply may have left a server drained. With this step, the next apply undrains it first.
    undrain_step = Step("all servers in use", (web.DRAIN_PROGRAM, "back-all"), (web.DRAIN_PROGRAM, "none-out"))
    return (
        Package("haproxy"),
        Package("curl"),
        Directory(TLS_DIR, mode=0o700),
        _tls_file("ca.crt", value_mark("pki/ca.crt")),
        *(_metrics_tls_files(context.host.name) if context.spec.of_kind("metrics") else ()),
        File(SESSIONS_PROGRAM, _render_sessions_lua(context.spec), unit=UNIT, effect=Effect.RELOAD),
        *((_servers_lua_file(context),) if context.spec.of_kind("edge") else ()),
        *(_drain_parts() if is_edge else ()),
        File(CONFIG, _configuration(context), mode=0o600, unit=UNIT, effect=Effect.RELOAD, sensitive=True),
        systemd_drop_in(UNIT, drop_in),
        Unit(UNIT, verify=("haproxy", "-c", "-q", "-f", CONFIG)),
        *_relay_parts(context),
        *((undrain_step,) if is_edge else ()),
    )


def _relay_parts(context: Context) -> Iterator[Part]:
    subcommands = {binding.need.layer: binding.offer.terms.relay for binding in context.bindings_of(SqlTerms)}
    if layers := relays.relayed_databases(context.spec, context.host.name):
        yield User(relays.USER)
    for layer in layers:
        routes = dict(zip(relay_ports_of(layer), ports_of(layer), strict=True))
        yield from relays.relay_parts(layer, subcommands[layer.name], routes)


def _servers_lua_file(context: Context) -> File:
    spec = context.spec
    edges = [spec.host(name).address for name in spec.hosts_of("edge")]
    is_edge = web.is_edge(spec, context.host)
    text = render(
        __package__,
        "servers.lua.j2",
        marks=web.CHROOT_DRAINED_DIR,
        edge=is_edge,
        edges=edges,
        health_port=web.HEALTH_PORT,
    )
    return File(SERVERS_PROGRAM, text, unit=UNIT, effect=Effect.RELOAD)


def _drain_parts() -> tuple[Part, ...]:
    """Return the programs that drain application servers."""
    leave_script = render(__package__, "leave.sh.j2", sockets=web.SOCKETS)
    drain_script = render(__package__, "drain.sh.j2", drained=web.DRAINED_DIR, changing=web.CHANGING_FLAG)
    return (
        # The scripts use ss to wait until connections have ended.
        Package("iproute2"),
        File(web.LEAVE_PROGRAM, leave_script, mode=0o755),
        File(web.DRAIN_PROGRAM, drain_script, mode=0o755),
    )


def _tls_file(name: str, content: str, *, is_secret: bool = False) -> File:
    mode = 0o600 if is_secret else 0o644
    return File(f"{TLS_DIR}/{name}", content, mode=mode, unit=UNIT, effect=Effect.RELOAD, sensitive=is_secret)


def _metrics_tls_files(host: str) -> tuple[File, ...]:
    """Return the certificate of the metrics endpoint, and the CA of its clients. Health checks need neither."""
    pem = f"{value_mark(f'pki/host/{host}.crt')}\n{value_mark(f'pki/host/{host}.key')}\n"
    return _tls_file("host.pem", pem, is_secret=True), _tls_file("clients.crt", value_mark("pki/ca/metrics.crt"))


def _render_sessions_lua(spec: Spec) -> str:
    connect_ms = CROSS_SITE_CONNECT_MS if spec.sites else CONNECT_TIMEOUT_MS
    # Two waits of sessions.lua slightly exceed the connect timeout:
    # - "connect_ms" after a server went down, no connection attempt to it is in progress any more. The program then
    #   closes that server's sessions.
    # - The checks of the servers that are not the leader are normally paused. The program resumes them for
    #   "glance_ms" at a time, which is long enough to check each server once.
    timings = {"wait_ms": LEADER_WAIT_MS, "connect_ms": connect_ms + 50, "glance_ms": connect_ms + 10}
    return render(__package__, "sessions.lua.j2", check_s=CHECK_TIMEOUT_S, **timings)


def _configuration(context: Context) -> str:
    return render(
        __package__,
        "haproxy.cfg.j2",
        tls=TLS_DIR,
        sessions_program=SESSIONS_PROGRAM,
        connect_ms=CONNECT_TIMEOUT_MS,
        far_connect_ms=CROSS_SITE_CONNECT_MS,
        check_s=CHECK_TIMEOUT_S,
        wait_ms=LEADER_WAIT_MS,
        statistics=STATISTICS_SOCKET,
        metrics=f"{context.host.address}:{METRICS_PORT}" if context.spec.of_kind("metrics") else "",
        databases=list(routed_databases(context)),
        quoted=_quote_for_haproxy,
        caches=[_cache(context, layer) for layer in _caches(context.spec, context.host.name)],
        servers_program=SERVERS_PROGRAM,
        spellings=web.HEADER_SPELLINGS,
        web_connections=WEB_CONNECTIONS if web.is_edge(context.spec, context.host) else 0,
        web=_web_configuration(context) if context.spec.of_kind("edge") else "",
    )


def _web_configuration(context: Context) -> str:
    applications = web.applications(context)
    servers = (server for application in applications for server in application.servers)
    return render(
        __package__,
        "web.cfg.j2",
        quoted=_quote_for_haproxy,
        address=context.host.address,
        health_port=web.HEALTH_PORT,
        web_port=web.WEB_PORT,
        web_connections=WEB_CONNECTIONS,
        sockets=web.SOCKETS,
        edge=web.is_edge(context.spec, context.host),
        applications=applications,
        hosts=dict(sorted((server.host, server.address) for server in servers)),
    )


def _cache(context: Context, layer: Layer) -> Cache:
    bindings = tuple(binding for binding in context.bindings_of(CacheTerms) if binding.need.layer == layer.name)
    exchanges = bindings[0].offer.terms.checks if bindings else ()
    checks = [(_quote_for_haproxy(f"{request}\r\n"), _quote_for_haproxy(response)) for request, response in exchanges]
    suffix = "" if layer.name == layer.kind else f"-{layer.name}"
    return Cache(suffix, cache_port_of(layer), _servers(bindings), checks)


def routed_databases(context: Context) -> Iterator[Database]:
    """Yield the databases that this host routes to."""
    for layer in context.spec.of_kind("database"):
        if bindings := [binding for binding in context.bindings_of(SqlTerms) if binding.need.layer == layer.name]:
            terms = bindings[0].offer.terms
            suffix = "" if layer.name == layer.kind else f"-{layer.name}"
            if terms.all_write:
                bindings.sort(key=lambda binding: binding.host != context.host)
            servers = _servers(binding for binding in bindings if binding.host.site == context.host.site)
            remote_servers = _servers(binding for binding in bindings if binding.host.site != context.host.site)
            session_limit = sessions_per_host(terms.max_sessions, len(context.spec.hosts_of("app")))
            yield Database(
                suffix,
                *ports_of(layer),
                servers,
                terms.leader,
                terms.replica,
                terms.all_write,
                remote_servers,
                session_limit,
            )


def sessions_per_host(max_sessions: int, host_count: int) -> int:
    """Return the session limit of each host, so that together they stay within a database server's limit."""
    return max(MIN_SESSIONS, (max_sessions - RESERVED_SESSIONS) // host_count)


def _servers(bindings: Iterable[Binding[Terms]]) -> list[Server]:
    return [Server(binding.host.name, binding.host.address, binding.offer.port) for binding in bindings]


def _quote_for_haproxy(text: str) -> str:
    """Return a text as a double-quoted, escaped word of HAProxy's configuration."""
    escaped = text.replace("\\", "\\\\").replace('"', '\\"').replace("$", "\\$")
    return '"' + escaped.replace("\r", "\\r").replace("\n", "\\n") + '"'
