"""Load balancing: the application servers that an edge host chooses from, and the health that each host reports."""

from dataclasses import dataclass

from holdfast.common.grouping import group_by_key
from holdfast.config.spec import Host, Spec
from holdfast.core.contract.context import Binding, Context, Declaration, Drain, Need, Offer, Peer
from holdfast.core.contract.kinds import BalancerTerms, HttpTerms, TlsProxyTerms
from holdfast.core.contract.member import Member
from holdfast.core.contract.parts import escape_marks
from holdfast.core.contract.services import ANY_ANSWER_PATH, TCP_HEALTH
from holdfast.engines.edge.haproxy import modes

# The port on which a host reports the health of its applications.
HEALTH_PORT = 7902
# The port on which the balancer accepts requests from other edge hosts.
WEB_PORT = 7906
USER = "haproxy"
# The path prefix of the Unix sockets through which the local edge proxy sends requests to the balancer. A request on
# the general socket may go to any server. Each application host also has a socket that prefers that host's server.
SOCKETS = "/run/haproxy/web"
DRAIN_PROGRAM = "/usr/local/lib/holdfast/edge-drain"
LEAVE_PROGRAM = "/usr/local/lib/holdfast/edge-leave"
RUN_DIR = "/run/holdfast-edge"
# Where `RUN_DIR` is mounted inside the balancer's chroot, and the path of `DRAINED_DIR` as the balancer sees it.
CHROOT_RUN_DIR, CHROOT_DRAINED_DIR = "/var/lib/haproxy/edge", "/edge/drained"
# Marker files: a server gets no new requests while a file with its name exists here.
DRAINED_DIR = f"{RUN_DIR}/drained"
# During a release, each server that has been changed has a file here with the name of its release.
RELEASES_DIR, CHROOT_RELEASES_DIR = f"{RUN_DIR}/releases", "/edge/releases"
# See `BalancerTerms`.
DEPARTURES, CHROOT_DEPARTURES = f"{RUN_DIR}/departures", "/edge/departures"
# Sends the command in $0 to the balancer. A failure is ignored, because a stopped balancer needs no draining.
_ADMIN_SCRIPT = 'echo "$0" | socat - UNIX-CONNECT:/run/haproxy/admin.sock || true'


@dataclass(frozen=True, slots=True)
class Application:
    """An application as the template `web.cfg.j2` sees it.

    - ``health``, ``health_host``: the path and the Host header of its health check.
    - ``checks_only_port``: whether an open port counts as healthy, as long as the application does not hang.
    - ``servers``: its servers, by the names that `servers_by_name` gives them.
    - ``local_server``: its server on this host, or None.
    - ``tls_port``: the port that leads to each of its servers through TLS; 0 if requests are not encrypted.
    - ``is_single``: whether only one of its servers runs at a time.
    - ``is_cgi``, ``is_sticky``: see `HttpTerms`.
    """

    name: str
    health: str
    health_host: str
    checks_only_port: bool
    servers: dict[str, Binding[HttpTerms]]
    local_server: Binding[HttpTerms] | None
    tls_port: int
    is_single: bool
    is_cgi: bool
    is_sticky: bool


def place(spec: Spec) -> tuple[str, ...]:
    """Return the edge hosts, which balance requests, and the application hosts, which report their health."""
    return (*spec.hosts_of("edge"), *spec.hosts_of("app")) if spec.of_kind("edge") else ()


def is_edge(spec: Spec, host: Host) -> bool:
    """Return whether a host accepts visitors' connections."""
    return host.name in spec.hosts_of("edge")


def declare(spec: Spec, host: Host) -> Declaration:
    """Declare which application servers this host needs.

    An edge host needs all servers. Any other host needs only the servers that it runs, to check their health.
    """
    if not spec.of_kind("edge"):
        return Declaration()
    peers = (Peer(HEALTH_PORT, "application health checks"),)
    # The TLS proxies start first, so that all of them listen before any balancer uses them.
    if not is_edge(spec, host):
        local_servers = Need("http", scope="here", starts_first=False, optional=True)
        return Declaration(needs=(local_servers, Need("tls-proxy", scope="here", optional=True)), peers=peers)
    # The balancer starts before the applications. Until the first one runs, visitors get a 502.
    offer = Offer(BalancerTerms(SOCKETS, modes.MODES_DIR, DEPARTURES), WEB_PORT, unauthenticated=True)
    needs = (Need("http", starts_first=False), Need("tls-proxy", optional=True))
    maintenance_peer = Peer(modes.PORT, "maintenance switches", between_sites=True)
    return Declaration((offer,), needs, (*peers, maintenance_peer), identities=(modes.TLS_IDENTITY,))


def servers_by_name(context: Context) -> dict[str, Binding[HttpTerms]]:
    """Return every application server by its name: ``HOST``, or ``APP.HOST`` if there are several applications."""
    bindings = context.bindings_of(HttpTerms)
    has_several_apps = len({binding.server.component for binding in bindings}) > 1
    return {
        f"{binding.server.component}.{binding.host.name}" if has_several_apps else binding.host.name: binding
        for binding in bindings
    }


def applications(context: Context) -> list[Application]:
    """Return the applications that this host balances or checks, sorted by name."""
    servers = group_by_key(
        (server.server.component, (name, server)) for name, server in servers_by_name(context).items()
    )
    tls_ports = _tls_ports(context)
    return [_application(context, app, dict(servers[app]), tls_ports.get(app, 0)) for app in sorted(servers)]


def _application(context: Context, app: str, servers: dict[str, Binding[HttpTerms]], tls_port: int) -> Application:
    local_server = next((server for server in servers.values() if server.host == context.host), None)
    terms = (local_server or next(iter(servers.values()))).offer.terms
    is_tcp = terms.health == TCP_HEALTH
    health, health_host = escape_marks(ANY_ANSWER_PATH if is_tcp else terms.health), escape_marks(terms.health_host)
    return Application(
        app,
        health,
        health_host,
        is_tcp,
        servers,
        local_server,
        tls_port,
        terms.is_single,
        terms.is_cgi,
        terms.is_sticky,
    )


def _tls_ports(context: Context) -> dict[str, int]:
    offers = (proxy.offer for proxy in context.bindings_of(TlsProxyTerms)) if context.spec.edge.app_tls else ()
    return {offer.layer: offer.port for offer in offers if offer.terms.target == HttpTerms.kind}


def drain(context: Context, server: Member) -> Drain | None:
    """Return the commands that drain and undrain one application server on this edge host, without a reload.

    Returns None if ``server`` is not an application, or this is not an edge host.
    """
    for name, binding in servers_by_name(context).items():
        if binding.server == server and is_edge(context.spec, context.host):
            port = _tls_ports(context).get(server.component, binding.offer.port)
            address = f"{binding.host.address}:{port}"
            source = context.spec.sources.get(server.component)
            undrain_argv = (DRAIN_PROGRAM, "back", name, *((source.digest,) if source else ()))
            return Drain((DRAIN_PROGRAM, "out", name, address), undrain_argv, settle_s=0)
    return None


def drain_host(context: Context) -> Drain | None:
    """Return the commands that make all edge hosts stop and resume sending new requests to this host.

    Requests in progress continue. `web.cfg.j2` defines two health checks for each local application, named "first"
    and "second". The drain disables both, so that this host reports the application as down to the edge hosts.
    """
    names = [application.name for application in applications(context) if application.local_server]

    def admin_command(state: str, hang_check: str) -> tuple[str, ...]:
        commands = [
            f"set server here_{name}/{check} state {state}" for name in names for check in ("first", "second")
        ]
        # A server that is stopping refuses checks while it finishes its requests, and does not hang.
        commands += [f"{hang_check} health hang_{name}/only" for name in names]
        return ("sh", "-c", _ADMIN_SCRIPT, "; ".join(commands))

    return Drain(admin_command("maint", "disable"), admin_command("ready", "enable")) if names else None
