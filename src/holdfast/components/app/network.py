"""The network of an application: its ports, its internal services, and the namespaces of its containers."""

from collections.abc import Iterator

from holdfast.components.app.spec import AppOptions, app_name, listen_port_of, port_of
from holdfast.model.component import Context, Need
from holdfast.model.parts import File
from holdfast.model.programs import LIBRARY
from holdfast.model.services import TCP_HEALTH, LocalServiceTerms, ServiceTerms, services_of
from holdfast.model.spec import Layer, Spec
from holdfast.model.sql import SqlTerms
from holdfast.model.templates import render
from holdfast.model.terms import CacheTerms, LocalCacheTerms, LocalSqlTerms

CONTAINER_PROGRAM = f"{LIBRARY}/container"
NETWORK_PACKAGES = ("iproute2", "nftables", "passt", "procps")
# Fails on a server that cannot give a container its network, before the running container is stopped.
TUN_CHECK = "{ test -c /dev/net/tun || ! echo 'containers need the device /dev/net/tun' >&2; }"
# Every container has these addresses. RFC 7335 reserves them for use inside a host, so they hide no real machine.
_ADDRESS, _GATEWAY = "192.0.0.2", "192.0.0.1"
# A port inside containers, just above the ephemeral ports.
_SPARE_PORT = 61000
_LOCAL = "127.0.0.1"


def container_program(context: Context, podman: str) -> File:
    """Return the program that runs the command ``podman`` in a network namespace of its own."""
    text = render(
        __package__,
        "container.sh.j2",
        podman=podman,
        host_address=context.host.address,
        address=_ADDRESS,
        gateway=_GATEWAY,
        spare_port=_SPARE_PORT,
    )
    return File(CONTAINER_PROGRAM, text, mode=0o755)


def podman_run_command(context: Context, *, is_web_server: bool) -> str:
    """Return the command that takes the place of ``podman run``.

    A container reaches those ports of the host's loopback address that the firewall allows to the application.
    The web server's port is published on the host. In other containers, that port leads to this host's web server.
    """
    user, port, host_port = app_name(context.layer), listen_port_of(context.layer), port_of(context.layer)
    allowance = next(entry for entry in context.egress.allowed if entry.untrusted.user.name == user)
    routes = {route: str(route) for address, route in allowance.endpoints if address == _LOCAL}
    for default_port, route in _default_port_routes(context):
        if default_port not in (0, port):
            routes.setdefault(default_port, f"{default_port}:{route}")
    if is_web_server and port in routes:
        routes[port] = f"{_SPARE_PORT}:{port}"
    elif not is_web_server:
        routes.setdefault(port, f"{port}:{host_port}")
    published = f"{host_port}:{port}" if is_web_server else "none"
    return f"{CONTAINER_PROGRAM} run {user} {published} {','.join(routes.values()) or 'none'}"


def _default_port_routes(context: Context) -> Iterator[tuple[int, int]]:
    """Yield the default port of each database and cache that the application uses without TLS, and its route.

    Many images have a variable for their database's host, but none for its port.
    """
    options = AppOptions.of(context.layer)
    databases = {binding.need.layer: binding.offer.terms for binding in context.bindings_of(SqlTerms)}
    for route in () if options.database_tls else context.bindings_of(LocalSqlTerms):
        yield databases[route.need.layer].default_port, route.offer.terms.plain_ports[0]
    caches = {binding.need.layer: binding.offer.terms for binding in context.bindings_of(CacheTerms)}
    for cache_route in () if options.cache_tls else context.bindings_of(LocalCacheTerms):
        yield caches[cache_route.need.layer].default_port, cache_route.offer.port


def service_needs(spec: Spec, layer: Layer) -> Iterator[Need]:
    """Yield an application's needs for its internal services. They start first, unless they need it in turn."""
    for service in services_of(spec, layer):
        yield Need(LocalServiceTerms.kind, service.name, scope="here")
        yield Need(ServiceTerms.kind, service.name, connects=False, starts_first=not _uses(spec, service, layer))


def _uses(spec: Spec, client: Layer, service: Layer) -> bool:
    """Return whether ``client`` uses ``service``, directly or through other services."""
    used = list(services_of(spec, client))
    for layer in used:
        used += (other for other in services_of(spec, layer) if other not in used)
    return service in used


def service_variables(context: Context) -> dict[str, str]:
    """Return the variables, such as SEARCH_PORT, that point to the application's internal services."""
    variables: dict[str, str] = {}
    for route in context.bindings_of(LocalServiceTerms):
        prefix, port = route.need.layer.upper().replace("-", "_"), route.offer.port
        variables |= {f"{prefix}_HOST": _LOCAL, f"{prefix}_PORT": str(port)}
        if AppOptions.of(context.spec.layers[route.need.layer]).health != TCP_HEALTH:
            variables[f"{prefix}_URL"] = f"http://{_LOCAL}:{port}"
    return variables


def check_network(spec: Spec, layer: Layer) -> Iterator[tuple[str, str, str]]:
    """Yield the option, the message and the hint for each error in an application's ports and clients."""
    options = AppOptions.of(layer)
    if (port := port_of(layer)) < 1024:
        yield "port", f"port {port} needs root, and the application runs unprivileged", "choose a port above 1023"
    if options.host_port and not options.image:
        yield "host_port", "only an image has two ports", "write `port` instead"
    if options.clients:
        yield from _check_service(spec, layer)
    elif options.health == TCP_HEALTH:
        hint = "write a path such as /, or make this an internal service with `clients`"
        yield "health", "the edge checks applications with an HTTP request", hint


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
        # An application may connect to its own port on any host. Clashes on one host are reported for all layers.
        if port_of(other) == port_of(layer) and not {*other.hosts} & {*layer.hosts}:
            message = f"{other.name} has port {port_of(layer)} too, and so could reach this service"
            yield options.port_option, message, f"set `{options.port_option}` to another port"
