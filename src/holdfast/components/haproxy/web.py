"""Balancing the applications: the servers among which an edge host chooses, and what hosts say of their own."""

from dataclasses import dataclass

from holdfast.model.component import Binding, Context, Declaration, Drain, Need, Offer, Peer
from holdfast.model.member import Member
from holdfast.model.parts import literal
from holdfast.model.spec import Host, Spec
from holdfast.model.terms import BalancerTerms, HttpTerms

# Where hosts say how their applications are, and where the edges of other edge hosts come.
HEALTH_PORT, WEB_PORT = 7902, 7906
USER = "haproxy"
# Where the edge of this host comes: one socket for any server, and one for each host of applications.
SOCKETS = "/run/haproxy/web"
DRAIN = "/usr/local/lib/holdfast/edge-drain"
LEAVE = "/usr/local/lib/holdfast/edge-leave"
RUN = "/run/holdfast-edge"
# The same folder in the one that the balancer is shut in, and its marks as the balancer sees them.
INSIDE, MARKS = "/var/lib/haproxy/edge", "/edge/drained"
# Marks: a file named like a server says that nothing new goes there.
DRAINED = f"{RUN}/drained"
# Also a mark: servers are changed one by one, so two releases may be in use.
CHANGING = f"{RUN}/changing"
# A balancer that does not run gets no requests anyway.
_TELL = 'echo "$0" | socat - UNIX-CONNECT:/run/haproxy/admin.sock || true'
# Some programs know headers by this spelling only. The balancer would write all names in small letters.
SPELLINGS = (
    *("Accept", "Accept-Language", "Authorization", "Connection", "Content-Length", "Content-Type", "Cookie", "Host"),
    *("Origin", "Referer", "Sec-Fetch-Dest", "Sec-Fetch-Mode", "Sec-Fetch-Site", "Upgrade", "User-Agent"),
    *("X-Forwarded-For", "X-Forwarded-Host", "X-Forwarded-Proto", "X-Real-IP", "X-Request-ID"),
    *("Cache-Control", "Content-Disposition", "Location", "Set-Cookie", "WWW-Authenticate"),
)


@dataclass(frozen=True, slots=True)
class WebServer:
    """One server of an application. ``name``: its host's, while there is one application."""

    name: str
    host: str
    address: str
    port: int


@dataclass(frozen=True, slots=True)
class Application:
    """An application as the template writes it. ``here``: its server on this host, None where it has none."""

    name: str
    health: str
    health_host: str
    servers: tuple[WebServer, ...]
    here: WebServer | None


def place(spec: Spec) -> tuple[str, ...]:
    """Return the hosts that balance applications, and those that say how theirs are."""
    return (*spec.hosts_of("edge"), *spec.hosts_of("app")) if spec.of_kind("edge") else ()


def is_edge(spec: Spec, host: Host) -> bool:
    """Say whether visitors come in at a host."""
    return host.name in spec.hosts_of("edge")


def declare(spec: Spec, host: Host) -> Declaration:
    """An edge host uses all servers of applications, another one asks its own how they are."""
    if not spec.of_kind("edge"):
        return Declaration()
    peers = (Peer(HEALTH_PORT, "whether applications are well"),)
    if not is_edge(spec, host):
        return Declaration(needs=(Need("http", scope="here", first=False),), peers=peers)
    # Applications come later: until the first is there, visitors get a 502.
    return Declaration(
        (Offer(BalancerTerms(SOCKETS, CHANGING), WEB_PORT, trusting=True),), (Need("http", first=False),), peers
    )


def servers(context: Context) -> dict[str, Binding[HttpTerms]]:
    """Return every application server by the name that it has here: its host's, while there is one application."""
    found = context.bound(HttpTerms)
    several = len({each.server.component for each in found}) > 1
    return {f"{each.server.component}.{each.host.name}" if several else each.host.name: each for each in found}


def applications(context: Context) -> tuple[Application, ...]:
    """Return the applications that this host knows, sorted."""
    known = servers(context)
    return tuple(
        _application(context, [pair for pair in known.items() if pair[1].server.component == name])
        for name in sorted({each.server.component for each in known.values()})
    )


def _application(context: Context, known: list[tuple[str, Binding[HttpTerms]]]) -> Application:
    own = tuple(WebServer(name, each.host.name, each.host.address, each.offer.port) for name, each in known)
    here = next((each for each in own if each.host == context.host.name), None)
    asked = next((each for _, each in known if each.host == context.host), known[0][1])
    terms = asked.offer.terms
    return Application(asked.server.component, literal(terms.health), literal(terms.health_host), own, here)


def drain(context: Context, server: Member) -> Drain | None:
    """Take one application server out of use on this edge host, and put it back. Nothing is reloaded.

    None for what is no application, and on a host that only asks how its own is.
    """
    known = next((each for each in servers(context).items() if each[1].server == server), None)
    if known is None or not is_edge(context.spec, context.host):
        return None
    name, binding = known
    where = f"{binding.host.address}:{binding.offer.port}"
    return Drain((DRAIN, "out", name, where), (DRAIN, "back", name), settle_s=0)


def drain_host(context: Context) -> Drain | None:
    """Have this host tell all edge hosts that its applications want no new requests; what has begun goes on."""
    checks = [f"here_{each.name}/{one}" for each in applications(context) if each.here for one in ("first", "second")]

    def set_to(state: str) -> tuple[str, ...]:
        return ("sh", "-c", _TELL, "; ".join(f"set server {check} state {state}" for check in checks))

    return Drain(set_to("maint"), set_to("ready")) if checks else None
