"""Choose the hosts that run HAProxy (the *router*), and build its configuration and its systemd unit.

On an edge host, where visitors connect, the router balances their requests among the application servers. On an
application's host, it provides local ports that lead to the databases, caches and internal services.
"""

from collections.abc import Iterator
from dataclasses import dataclass
from itertools import combinations

from holdfast.config.options.ports import CACHE_ROUTE_SLOTS
from holdfast.config.spec import ApplicationOptions, Host, Layer, Problem, ShardedOptions, Spec
from holdfast.core.contract.context import Binding, Context, Declaration, Need, Offer, T
from holdfast.core.contract.hooks.monitoring import MetricsTerms, OwnMetricsTerms, ScrapeRouteTerms
from holdfast.core.contract.kinds import PATIENT_ADDRESS, CacheTerms, HttpTerms, LocalCacheTerms, LocalSqlTerms, Terms
from holdfast.core.contract.parts import (
    Directory,
    Effect,
    File,
    Package,
    Part,
    Step,
    Unit,
    User,
    systemd_drop_in,
    value_mark,
)
from holdfast.core.contract.services import LocalServiceTerms, ServiceOptions
from holdfast.core.contract.sql import SqlTerms
from holdfast.core.contract.templates import render
from holdfast.core.contract.thresholds import sessions_per_host
from holdfast.engines.edge.haproxy import admission, modes, relays, services, web
from holdfast.engines.edge.haproxy.alerts import ALERTS, CHARTS, RECORDS
from holdfast.engines.edge.headers import HEADER_SPELLINGS, RESERVED_HEADERS, STICKY_COOKIE
from holdfast.engines.edge.priority import autogroup_drop_in

LEADER_PORT, REPLICA_PORT, CACHE_PORT, METRICS_PORT = 5000, 5001, 5002, 8405
# The default database and the default cache are the layers named `database` and `cache`. They get the ports above.
# A database with a custom name gets a pair of ports from the following range, derived from the name.
FIRST_DATABASE_PORT, PORT_PAIR_COUNT = 7000, 200
# A relay adds TLS for applications that lack it (see `relays.py`). The default database's relay listens on
# RELAY_PORT. The relays of other databases get ports from FIRST_RELAY_PORT upwards.
RELAY_PORT, FIRST_RELAY_PORT = 5003, 27000
# A cache with a custom name gets one port from this range, derived from the name.
FIRST_CACHE_PORT = 20000
# The limit on visitors' connections, which leaves capacity for database and cache sessions.
MAX_WEB_CONNECTIONS = 16384
UNIT = "haproxy.service"
CONFIG = "/etc/haproxy/haproxy.cfg"
TLS_DIR = "/etc/haproxy/tls"
SESSIONS_PROGRAM = "/etc/haproxy/sessions.lua"
SERVERS_PROGRAM = "/etc/haproxy/servers.lua"
MODES_PROGRAM = "/etc/haproxy/modes.lua"
HEADERS_PROGRAM = "/etc/haproxy/headers.lua"
SERVICES_PROGRAM = "/etc/haproxy/services.lua"
# Where a process marks the servers that it has taken down, and that path inside its chroot.
DOWN_DIR, CHROOT_DOWN_DIR = "/var/lib/haproxy/down", "/down"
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


@dataclass(frozen=True, slots=True)
class Cache:
    """The values that the configuration template needs for one cache.

    - ``suffix``: the suffix of its backend's name, or "" for the default cache.
    - ``remote_servers``: the other site's servers, which are used only while none of ``servers`` is open.
    - ``checks``: the steps of the health check, each a text to send and the expected response.
    """

    suffix: str
    port: int
    servers: list[Binding[CacheTerms]]
    remote_servers: list[Binding[CacheTerms]]
    checks: list[tuple[str, str]]

    @property
    def has_plain_clients(self) -> bool:
        """Whether the router must encrypt the sessions of clients that lack TLS."""
        return any(server.offer.terms.has_plain_clients for server in self.servers)


@dataclass(frozen=True, slots=True)
class Database:
    """The values that the configuration template needs for one database.

    - ``suffix``: the suffix of its backends' names, or "" for the default database.
    - ``servers``: this site's servers. If all of them take writes, they are tried in this order.
    - ``remote_servers``: the other site's servers, which are used only while one of them is the leader.
    - ``max_sessions``: how many sessions this host may open on each server.
    - ``has_pooler``: whether an application on this host uses it through a pooler.
    """

    suffix: str
    leader_port: int
    replica_port: int
    terms: SqlTerms
    servers: list[Binding[SqlTerms]]
    remote_servers: list[Binding[SqlTerms]]
    max_sessions: int
    has_pooler: bool


def place(spec: Spec, _layer: Layer) -> tuple[str, ...]:
    """Return the edge hosts. If there is an edge layer or anything to route to, also return the application hosts."""
    has_routes = spec.of_kind("database") or _caches(spec) or services.used_services(spec)
    app_hosts = spec.hosts_of("app") if has_routes else ()
    scraped_hosts = (host for layer in _scraped_applications(spec) for host in layer.hosts)
    return tuple(sorted({*app_hosts, *scraped_hosts, *web.place(spec)}))


def _scraped_applications(spec: Spec) -> list[Layer]:
    return [layer for layer in spec.of_kind("app") if ServiceOptions.of(layer).metrics]


def ports_of(layer: Layer) -> tuple[int, int]:
    """Return the local ports for the leader of a database, and for its replicas."""
    if layer.name == layer.kind:
        return LEADER_PORT, REPLICA_PORT
    leader_port = FIRST_DATABASE_PORT + 2 * layer.name_hash(PORT_PAIR_COUNT)
    return leader_port, leader_port + 1


def relay_ports_of(layer: Layer) -> tuple[int, int]:
    """Return the local leader and replica ports for clients without TLS."""
    leader_port = RELAY_PORT if layer.name == layer.kind else FIRST_RELAY_PORT + 2 * layer.name_hash(PORT_PAIR_COUNT)
    return leader_port, leader_port + 1


def cache_port_of(layer: Layer) -> int:
    """Return the local port for the primary of a cache."""
    return CACHE_PORT if layer.name == layer.kind else FIRST_CACHE_PORT + layer.port_index(CACHE_ROUTE_SLOTS)


def check(spec: Spec, _layer: Layer) -> Iterator[Problem]:
    """Reject databases, caches and internal services whose names result in the same ports."""
    # A database's other ports follow from its leader port, so only that one is compared.
    ports = [(layer, ports_of(layer)[0]) for layer in spec.of_kind("database")]
    ports += [(layer, cache_port_of(layer)) for layer in _caches(spec)]
    ports += [(layer, services.route_port_of(layer)) for layer in services.used_services(spec)]
    for (first, first_port), (second, second_port) in combinations(ports, 2):
        if first_port == second_port:
            subject, path = f"layers {first.name} and {second.name}", ("layers", second.owner or second.name)
            message = f"{subject} would have the same ports, which are derived from their names"
            yield Problem(path, message, "give the new layer another name", on_key=True)


def _used_databases(spec: Spec, host: str) -> tuple[Layer, ...]:
    """Return the databases that applications of a host may use."""
    return spec.of_kind("database") if host in spec.hosts_of("app") else ()


def _caches(spec: Spec, host: str = "") -> tuple[Layer, ...]:
    """Return the caches that are not sharded; with ``host``, only those that the host's applications use."""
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
        offers.append(Offer(LocalSqlTerms(replica_port, relay_ports, UNIT), leader_port, layer=layer.name))
        needs.append(Need("sql", layer.name, optional=True))
        if spec.sites:
            needs.append(Need("sql", layer.name, scope="other site", optional=True))
        ports += (replica_port, *relay_ports)
    for layer in _caches(spec, host.name):
        offers.append(Offer(LocalCacheTerms(UNIT), cache_port_of(layer), layer=layer.name))
        needs.append(Need("cache", layer.name, optional=True))
        if spec.sites:
            needs.append(Need("cache", layer.name, scope="other site", optional=True))
    for layer in services.used_services(spec, host.name):
        port = services.route_port_of(layer)
        offers.append(Offer(LocalServiceTerms(), port, layer=layer.name, unauthenticated=True))
        # The service's own port stays open too: during an update, the firewall changes before the routers do.
        needs += (Need("service", layer.name, starts_first=False), Need("service-proxy", layer.name, optional=True))
    if spec.of_kind("metrics"):
        offers.append(Offer(MetricsTerms(ALERTS, RECORDS, CHARTS), METRICS_PORT))
    for layer in _scraped_applications(spec):
        if host.name in layer.hosts:
            offers.append(Offer(ScrapeRouteTerms(f"/app/{layer.name}"), METRICS_PORT, layer=layer.name))
            needs.append(Need("own-metrics", layer.name, scope="here", starts_first=False))
    web_declaration = web.declare(spec, host)
    return Declaration(
        (*offers, *web_declaration.offers),
        (*needs, *web_declaration.needs),
        web_declaration.peers,
        tuple(ports),
        user=web.USER,
        identities=web_declaration.identities,
    )


def can_drain(context: Context) -> bool:
    """Return whether this host's router chooses among the servers of an application or an internal service."""
    return web.is_edge(context.spec, context.host) or bool(services.used_services(context.spec, context.host.name))


def build(context: Context) -> tuple[Part, ...]:
    """Return the parts of one host's router."""
    is_edge = web.is_edge(context.spec, context.host)
    has_metrics = bool(context.spec.of_kind("metrics"))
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
        Directory(DOWN_DIR, owner=web.USER, group=web.USER, mode=0o700),
        _tls_file("ca.crt", value_mark("pki/ca.crt")),
        *((_certificate_file(context.host),) if is_edge or has_metrics else ()),
        *((_tls_file("clients.crt", value_mark("pki/ca/metrics.crt")),) if has_metrics else ()),
        File(SESSIONS_PROGRAM, _render_sessions_lua(context), unit=UNIT, effect=Effect.RELOAD),
        *((_servers_lua_file(context),) if context.spec.of_kind("edge") else ()),
        *((_services_lua_file(),) if services.used_services(context.spec, context.host.name) else ()),
        *((*modes.mode_parts(context), _modes_lua_file(), _headers_lua_file()) if is_edge else ()),
        *(admission.admission_parts(context, UNIT) if is_edge else ()),
        *(_drain_parts() if can_drain(context) else ()),
        File(CONFIG, _render_configuration(context), mode=0o600, unit=UNIT, effect=Effect.RELOAD, sensitive=True),
        systemd_drop_in(UNIT, drop_in),
        autogroup_drop_in(UNIT),
        Unit(UNIT, verify=("haproxy", "-c", "-q", "-f", CONFIG)),
        *_relay_parts(context),
        *((undrain_step,) if can_drain(context) else ()),
    )


def _relay_parts(context: Context) -> Iterator[Part]:
    subcommands = {binding.need.layer: binding.offer.terms.relay for binding in context.bindings_of(SqlTerms)}
    if layers := relays.relayed_databases(context.spec, context.host.name):
        yield User(relays.USER)
    for layer in layers:
        routes = dict(zip(relay_ports_of(layer), ports_of(layer), strict=True))
        yield from relays.relay_parts(layer, subcommands[layer.name], routes)


def _drain_parts() -> tuple[Part, ...]:
    """Return the programs that drain application servers."""
    leave_script = render(__package__, "leave.sh.j2", sockets=web.SOCKETS)
    drain_script = render(__package__, "drain.sh.j2", drained=web.DRAINED_DIR, releases=web.RELEASES_DIR)
    return (
        # The scripts use ss to wait until connections have ended.
        Package("iproute2"),
        File(web.LEAVE_PROGRAM, leave_script, mode=0o755),
        File(web.DRAIN_PROGRAM, drain_script, mode=0o755),
    )


def _tls_file(name: str, content: str, *, is_secret: bool = False) -> File:
    mode = 0o600 if is_secret else 0o644
    return File(f"{TLS_DIR}/{name}", content, mode=mode, unit=UNIT, effect=Effect.RELOAD, sensitive=is_secret)


def _certificate_file(host: Host) -> File:
    """Return the certificate for the metrics endpoint, and for the requests of other edge hosts."""
    pem = f"{value_mark(f'pki/host/{host.name}.crt')}\n{value_mark(f'pki/host/{host.name}.key')}\n"
    return _tls_file("host.pem", pem, is_secret=True)


def _leader_connect_ms(spec: Spec) -> int:
    return CROSS_SITE_CONNECT_MS if spec.sites else CONNECT_TIMEOUT_MS


def _render_sessions_lua(context: Context) -> str:
    # The checks of servers other than the leader are normally paused. They resume for just long enough to run once.
    check_window_ms = _leader_connect_ms(context.spec) + 10
    databases = list(routed_databases(context))
    shared_farms = [f"sql_replicas{database.suffix}" for database in databases]
    shared_farms += [f"sql_leader{database.suffix}" for database in databases if database.terms.all_write]
    return _render(
        context,
        "sessions.lua.j2",
        check_window_ms=check_window_ms,
        down_dir=CHROOT_DOWN_DIR,
        shared_farms=shared_farms,
        has_pooler=any(database.has_pooler for database in databases),
    )


def _render(context: Context, template: str, **values: object) -> str:
    """Render a template with ``values``, and with the values that several templates have in common."""
    is_edge = web.is_edge(context.spec, context.host)
    return render(
        __package__,
        template,
        is_edge=is_edge,
        tls=TLS_DIR,
        web_connections=MAX_WEB_CONNECTIONS if is_edge else 0,
        health_port=web.HEALTH_PORT,
        sockets=web.SOCKETS,
        check_s=CHECK_TIMEOUT_S,
        wait_ms=LEADER_WAIT_MS,
        # When a server goes down, close its sessions only after all pending attempts to connect to it have timed out.
        close_delay_ms=_leader_connect_ms(context.spec) + 50,
        quoted=_quote_for_haproxy,
        **values,
    )


def _servers_lua_file(context: Context) -> File:
    edges = [context.spec.host(name).address for name in context.spec.hosts_of("edge")]
    text = _render(
        context,
        "servers.lua.j2",
        drained_dir=web.CHROOT_DRAINED_DIR,
        releases_dir=web.CHROOT_RELEASES_DIR,
        departures=web.CHROOT_DEPARTURES,
        edges=edges,
        fixed_places=admission.fixed_places(context),
        has_leaders=bool(context.spec.of_kind("database") or _caches(context.spec)),
    )
    return File(SERVERS_PROGRAM, text, unit=UNIT, effect=Effect.RELOAD)


def _modes_lua_file() -> File:
    text = render(__package__, "modes.lua.j2", modes_dir=modes.CHROOT_MODES_DIR, hold_s=modes.HOLD_S)
    return File(MODES_PROGRAM, text, unit=UNIT, effect=Effect.RELOAD)


def _headers_lua_file() -> File:
    text = render(__package__, "headers.lua.j2", reserved_headers=RESERVED_HEADERS)
    return File(HEADERS_PROGRAM, text, unit=UNIT, effect=Effect.RELOAD)


def _services_lua_file() -> File:
    text = render(__package__, "services.lua.j2", drained_dir=web.CHROOT_DRAINED_DIR)
    return File(SERVICES_PROGRAM, text, unit=UNIT, effect=Effect.RELOAD)


def _render_configuration(context: Context) -> str:
    return _render(
        context,
        "haproxy.cfg.j2",
        sessions_program=SESSIONS_PROGRAM,
        servers_program=SERVERS_PROGRAM,
        modes_program=MODES_PROGRAM,
        headers_program=HEADERS_PROGRAM,
        services_program=SERVICES_PROGRAM,
        services=list(services.routes(context, CONNECT_TIMEOUT_MS)),
        connect_ms=CONNECT_TIMEOUT_MS,
        cross_site_connect_ms=CROSS_SITE_CONNECT_MS,
        statistics=STATISTICS_SOCKET,
        metrics=f"{context.host.address}:{METRICS_PORT}" if context.spec.of_kind("metrics") else "",
        scraped=context.bindings_of(OwnMetricsTerms),
        databases=list(routed_databases(context)),
        patient_address=PATIENT_ADDRESS,
        caches=[_cache(context, layer) for layer in _caches(context.spec, context.host.name)],
        header_spellings=HEADER_SPELLINGS,
        pass_key=value_mark(admission.PASS_KEY),
        web=_render_web_configuration(context) if context.spec.of_kind("edge") else "",
    )


def _render_web_configuration(context: Context) -> str:
    hosts = dict(sorted((server.host.name, server.host.address) for server in context.bindings_of(HttpTerms)))
    return _render(
        context,
        "web.cfg.j2",
        address=context.host.address,
        web_port=web.WEB_PORT,
        applications=web.applications(context),
        hosts=hosts,
        sticky_cookie=STICKY_COOKIE,
        old_sites=modes.old_sites(context),
        **admission.TEMPLATE_VALUES,
    )


def _cache(context: Context, layer: Layer) -> Cache:
    bindings = [binding for binding in context.bindings_of(CacheTerms) if binding.need.layer == layer.name]
    exchanges = bindings[0].offer.terms.checks if bindings else ()
    checks = [(_quote_for_haproxy(f"{request}\r\n"), _quote_for_haproxy(response)) for request, response in exchanges]
    suffix = "" if layer.name == layer.kind else f"-{layer.name}"
    return Cache(suffix, cache_port_of(layer), *_split_by_site(context, bindings), checks)


def _split_by_site(context: Context, bindings: list[Binding[T]]) -> tuple[list[Binding[T]], list[Binding[T]]]:
    """Return the bindings to this site's servers, and those to the other site's."""
    return (
        [binding for binding in bindings if binding.host.site == context.host.site],
        [binding for binding in bindings if binding.host.site != context.host.site],
    )


def routed_databases(context: Context) -> Iterator[Database]:
    """Yield the databases that this host routes to."""
    for layer in context.spec.of_kind("database"):
        if bindings := [binding for binding in context.bindings_of(SqlTerms) if binding.need.layer == layer.name]:
            terms = bindings[0].offer.terms
            suffix = "" if layer.name == layer.kind else f"-{layer.name}"
            if terms.all_write:
                # Prefer the server on this host.
                bindings.sort(key=lambda binding: binding.host != context.host)
            servers, remote_servers = _split_by_site(context, bindings)
            session_limit = sessions_per_host(terms.max_sessions, len(context.spec.hosts_of("app")))
            local_apps = (app for app in context.spec.of_kind("app") if context.host.name in app.hosts)
            has_pooler = any(ApplicationOptions.of(app).is_pooled(layer) for app in local_apps)
            yield Database(suffix, *ports_of(layer), terms, servers, remote_servers, session_limit, has_pooler)


def _quote_for_haproxy(text: str) -> str:
    """Return a text as a double-quoted, escaped word of HAProxy's configuration."""
    escaped = text.replace("\\", "\\\\").replace('"', '\\"').replace("$", "\\$")
    return '"' + escaped.replace("\r", "\\r").replace("\n", "\\n") + '"'
