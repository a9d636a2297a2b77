"""The local routes through which applications reach internal services."""

from collections.abc import Iterator
from dataclasses import dataclass

from holdfast.config.options.ports import APP_ROUTE_SLOTS
from holdfast.config.spec import Layer, Spec
from holdfast.core.contract.context import Binding, Context, Drain
from holdfast.core.contract.member import Member
from holdfast.core.contract.parts import escape_marks
from holdfast.core.contract.services import (
    HANDSHAKE_TIMEOUT_MS,
    TCP_HEALTH,
    ServiceProxyTerms,
    ServiceTerms,
    services_of,
)
from holdfast.engines.edge.haproxy import web

# A route gets one port from this range, derived from the name of its service.
FIRST_PORT = 28000
# How long a new connection waits for a server. The wait is longer for a service that runs as a single instance,
# because after a failure that instance must first be started on another host.
WAIT_MS, SINGLE_INSTANCE_WAIT_MS = 5000, 30000


@dataclass(frozen=True, slots=True)
class Server:
    """The way to one server: its ADDRESS:PORT, and the host that its certificate must name; "" without TLS."""

    endpoint: str
    tls_host: str = ""


@dataclass(frozen=True, slots=True)
class Route:
    """The values that the template of HAProxy's configuration needs for one route.

    - ``health``: the path of the health check, or "" if a server only has to accept connections.
    - ``wait_ms``: how long a new connection waits for a server.
    - ``connect_ms``: the time for one attempt to connect, which includes a TLS handshake.
    - ``servers``: the servers, by their names in the configuration.
    """

    name: str
    port: int
    health: str
    wait_ms: int
    connect_ms: int
    servers: dict[str, Server]


def route_port_of(service: Layer) -> int:
    """Return the local port that leads to an internal service."""
    return FIRST_PORT + service.port_index(APP_ROUTE_SLOTS)


def used_services(spec: Spec, host: str = "") -> tuple[Layer, ...]:
    """Return the internal services; with ``host``, only those that the host's applications use."""
    clients = (layer for layer in spec.of_kind("app") if not host or host in layer.hosts)
    names = {service.name for client in clients for service in services_of(spec, client)}
    return tuple(spec.layers[name] for name in sorted(names))


def routes(context: Context, plain_connect_ms: int) -> Iterator[Route]:
    """Yield the routes of this host. ``plain_connect_ms`` is the time for connecting without TLS."""
    for layer in used_services(context.spec, context.host.name):
        bindings = [binding for binding in context.bindings_of(ServiceTerms) if binding.need.layer == layer.name]
        terms = bindings[0].offer.terms
        health = "" if terms.health == TCP_HEALTH else escape_marks(terms.health)
        servers = {_server_name(binding.server): _way_to(context, binding) for binding in bindings}
        wait_ms = SINGLE_INSTANCE_WAIT_MS if terms.is_single else WAIT_MS
        connect_ms = HANDSHAKE_TIMEOUT_MS if any(server.tls_host for server in servers.values()) else plain_connect_ms
        yield Route(layer.name, route_port_of(layer), health, wait_ms, connect_ms, servers)


def _way_to(context: Context, server: Binding[ServiceTerms]) -> Server:
    """Return the way through the server's TLS proxy, if it has one and is on another host."""
    if context.spec.edge.app_tls and server.host != context.host:
        for proxy in context.bindings_of(ServiceProxyTerms):
            if (proxy.host, proxy.need.layer) == (server.host, server.need.layer):
                return Server(f"{server.host.address}:{proxy.offer.port}", server.host.name)
    return Server(f"{server.host.address}:{server.offer.port}")


def _server_name(server: Member) -> str:
    return f"{server.component}.{server.host}"


def drain(context: Context, server: Member) -> Drain | None:
    """Return the commands that drain and undrain a server of an internal service, or of another application."""
    for binding in context.bindings_of(ServiceTerms):
        if binding.server == server:
            name, address = _server_name(server), _way_to(context, binding).endpoint
            return Drain((web.DRAIN_PROGRAM, "out", name, address), (web.DRAIN_PROGRAM, "back", name), settle_s=0)
    return web.drain(context, server)
