"""The network of an application: its ports, its internal services, and the namespaces of its containers."""

from collections.abc import Iterator

from holdfast.config.spec import Layer, Spec
from holdfast.core.contract.context import Context, Need
from holdfast.core.contract.kinds import CacheTerms, LocalCacheTerms, LocalSqlTerms, PooledSqlTerms
from holdfast.core.contract.parts import File
from holdfast.core.contract.programs import LIBRARY
from holdfast.core.contract.services import (
    TCP_HEALTH,
    LocalServiceTerms,
    ServiceProxyTerms,
    ServiceTerms,
    services_of,
)
from holdfast.core.contract.sql import SqlTerms
from holdfast.core.contract.templates import render
from holdfast.engines.app.spec import AppOptions, app_name, listen_port_of, port_of

CONTAINER_PROGRAM = f"{LIBRARY}/container"
NETWORK_PACKAGES = ("iproute2", "nftables", "passt", "procps")
# A shell command that fails if the server lacks the TUN device, which a container's network needs. It runs before
# a restart, so that a working container is not stopped on such a server.
TUN_CHECK = "{ test -c /dev/net/tun || ! echo 'containers need the device /dev/net/tun' >&2; }"
# Every container has these addresses. RFC 7335 reserves them for use inside a host, so they hide no real machine.
_CONTAINER_ADDRESS, _CONTAINER_GATEWAY = "192.0.0.2", "192.0.0.1"
# If a container listens on a port that must also be forwarded to the host, the forwarding uses this port instead.
# It is just above the range of ephemeral ports.
_SPARE_PORT = 61000
_LOOPBACK = "127.0.0.1"


def container_program(context: Context, podman: str) -> File:
    """Return the program that runs the command ``podman`` in a network namespace of its own."""
    text = render(
        __package__,
        "container.sh.j2",
        podman=podman,
        host_address=context.host.address,
        address=_CONTAINER_ADDRESS,
        gateway=_CONTAINER_GATEWAY,
        spare_port=_SPARE_PORT,
    )
    return File(CONTAINER_PROGRAM, text, mode=0o755)


def podman_run_command(context: Context, *, is_web_server: bool) -> str:
    """Return the command that takes the place of ``podman run``.

    Inside the container, some loopback ports are forwarded to the host: those that the firewall allows the
    application to use. The web server's container publishes its port on the host. In the application's other
    containers, such as workers, the same port is forwarded to this host's web server.
    """
    user, listen_port, host_port = app_name(context.layer), listen_port_of(context.layer), port_of(context.layer)
    allowance = next(entry for entry in context.egress.allowed if entry.untrusted.user.name == user)
    # For each port in the container, its forwarding rule: PORT, or CONTAINER_PORT:HOST_PORT if the two differ.
    forwards = {port: str(port) for address, port in allowance.endpoints if address == _LOOPBACK}
    for default_port, router_port in _default_port_routes(context, is_web_server=is_web_server):
        if default_port not in (0, listen_port):
            forwards.setdefault(default_port, f"{default_port}:{router_port}")
    if is_web_server and listen_port in forwards:
        forwards[listen_port] = f"{_SPARE_PORT}:{listen_port}"
    elif not is_web_server:
        forwards.setdefault(listen_port, f"{listen_port}:{host_port}")
    published = f"{host_port}:{listen_port}" if is_web_server else "none"
    return f"{CONTAINER_PROGRAM} run {user} {published} {','.join(forwards.values()) or 'none'}"


def _default_port_routes(context: Context, *, is_web_server: bool) -> Iterator[tuple[int, int]]:
    """Yield (default port, port on the host) for each database and cache whose TLS the cluster file turns off.

    The default port must work too, because many images let the user configure a database's host but not its port.
    It is not taken unasked, because an image may have a server of its own there.
    """
    options = AppOptions.of(context.layer)
    if options.database_tls is False:
        databases = {binding.need.layer: binding.offer.terms for binding in context.bindings_of(SqlTerms)}
        for route in context.bindings_of(LocalSqlTerms):
            leader_port, _replica_port = route.offer.terms.plain_ports
            if is_web_server and (poolers := context.bindings_of(PooledSqlTerms)):
                leader_port = poolers[0].offer.port
            yield databases[route.need.layer].default_port, leader_port
    if options.cache_tls is False:
        caches = {binding.need.layer: binding.offer.terms for binding in context.bindings_of(CacheTerms)}
        for cache_route in context.bindings_of(LocalCacheTerms):
            yield caches[cache_route.need.layer].default_port, cache_route.offer.port


def service_needs(spec: Spec, layer: Layer) -> Iterator[Need]:
    """Yield an application's dependencies on internal services, which are applications that it is a client of.

    A service starts before the application, unless the service also depends on the application. It starts after its
    own TLS proxy, so that the routers already use the port on which a drain waits for their connections.
    """
    if AppOptions.of(layer).clients:
        yield Need(ServiceProxyTerms.kind, layer.name, scope="here", optional=True, connects=False)
    for service in services_of(spec, layer):
        yield Need(LocalServiceTerms.kind, service.name, scope="here")
        yield Need(
            ServiceTerms.kind, service.name, connects=False, starts_first=not _depends_on(spec, service, layer)
        )


def _depends_on(spec: Spec, client: Layer, service: Layer) -> bool:
    """Return whether ``client`` uses ``service``, directly or through other services."""
    dependencies = list(services_of(spec, client))
    # The loop also visits the entries that it appends.
    for layer in dependencies:
        dependencies += (other for other in services_of(spec, layer) if other not in dependencies)
    return service in dependencies


def service_variables(context: Context) -> dict[str, str]:
    """Return the variables, such as SEARCH_PORT, that point to the application's internal services."""
    variables: dict[str, str] = {}
    for route in context.bindings_of(LocalServiceTerms):
        prefix, port = route.need.layer.upper().replace("-", "_"), route.offer.port
        variables |= {f"{prefix}_HOST": _LOOPBACK, f"{prefix}_PORT": str(port)}
        if AppOptions.of(context.spec.layers[route.need.layer]).health != TCP_HEALTH:
            variables[f"{prefix}_URL"] = f"http://{_LOOPBACK}:{port}"
    return variables


def check_network(spec: Spec, layer: Layer) -> Iterator[tuple[str, str, str]]:
    """Yield the option, the message and the hint for each error in an application's ports and clients."""
    options = AppOptions.of(layer)
    if (port := port_of(layer)) < 1024:
        yield "port", f"port {port} needs root, and the application runs unprivileged", "choose a port above 1023"
    if options.host_port and not options.image:
        yield "host_port", "only an image has a separate host port", "write `port` instead"
    if options.clients:
        yield from _check_service(spec, layer)


def _check_service(spec: Spec, layer: Layer) -> Iterator[tuple[str, str, str]]:
    options, others = AppOptions.of(layer), [other for other in spec.of_kind("app") if other != layer]
    names = [other.name for other in others]
    for client in options.clients:
        if client not in names:
            hint = f"write {' or '.join(names)}" if names else "add the application that uses this service"
            yield "clients", f"there is no other application called {client!r}", hint
    for key in ("domains", "path", "page_cache_s", "closed_until_import"):
        if getattr(options, key):
            yield key, "an internal service is not behind the edge", f"remove `{key}` or `clients`"
    for other in others:
        # The firewall lets an application connect to its own port number on any host, so another application with
        # this port could reach the service. If the two share a host, the general check for port clashes reports it.
        if port_of(other) == port_of(layer) and not {*other.hosts} & {*layer.hosts}:
            message = f"{other.name} has port {port_of(layer)} too, and so could reach this service"
            yield options.port_option, message, f"set `{options.port_option}` to another port"
