"""Decide what each Compose service becomes: a public application, an internal service, a worker, or nothing."""

import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from holdfast.common.errors import KnownError
from holdfast.common.grouping import group_by_key
from holdfast.features.init.compose.addresses import addresses_in
from holdfast.features.init.compose.report import Report
from holdfast.features.init.compose.services import Service
from holdfast.features.init.compose.stores import OTHER_DATABASE, PROXY
from holdfast.features.init.compose.variables import COOLIFY_ADDRESS

_HEALTH_URL = re.compile(r"(?:localhost|127\.0\.0\.1|0\.0\.0\.0)(?::(\d+))?(/[\w./?=&%-]*)?(?![\w:$])")
_USUAL_HTTP_PORTS = (80, 8080, 3000, 8000)
# Published ports that the edge cannot use: SSH, mail, DNS and HTTPS.
_NON_HTTP_PORTS = {22, 2222, 25, 53, 465, 587, 993, 443, 8443, 9443}


class HealthUrl(NamedTuple):
    """The port and the path that a health check requests."""

    port: int
    path: str


@dataclass(slots=True, eq=False)
class Application:
    """The services that become one layer: ``main`` listens on ``port``, and ``helpers`` run the same image.

    ``port`` is 0 if it is unknown. An application without a ``domain`` is an internal service.
    """

    main: Service
    helpers: list[Service] = field(default_factory=list)
    port: int = 0
    layer: str = ""
    domain: str = ""

    @property
    def services(self) -> tuple[Service, ...]:
        """All services of this application."""
        return (self.main, *self.helpers)

    @property
    def is_private(self) -> bool:
        """Whether Compose publishes its port on the loopback address only."""
        return self.port in self.main.private_ports

    def uses(self, target: Service) -> bool:
        """Return whether this application depends on or addresses ``target``, a service that is not its own."""
        return target not in self.services and any(
            service.depends_on(target) or addresses_in(service.environment, target) for service in self.services
        )


def find_applications(services: Sequence[Service], report: Report) -> tuple[list[Application], list[Application]]:
    """Return the public applications and the internal ones. ``services`` excludes databases and caches."""
    proxies = [service for service in services if PROXY.fullmatch(service.program)]
    if len(proxies) == len(services):
        # A web server with no other service behind it is not a proxy, but the application itself.
        proxies = []
    for proxy in proxies:
        report.add(
            proxy.name, "the edge replaces this proxy. Its rules, certificates and static files are not carried over"
        )
    databases = [service for service in services if OTHER_DATABASE.fullmatch(service.program)]
    for database in databases:
        reason = f"left out: Holdfast cannot replicate or back up {database.program}. Run it elsewhere"
        report.add(database.name, reason, is_obstacle=True)
    remaining = [service for service in services if service not in (*proxies, *databases)]
    groups = group_by_key((str(service.keys.get("build") or service.image), service) for service in remaining)
    candidates = [app for group in groups.values() for app in _split_group(group, services)]
    public = _choose_public(candidates, proxies)
    for app in (app for app in public if app.is_private):
        report.add(f"{app.main.name}.ports", "was reachable from the server only, but is now a public site")
    reached = list(public)
    # Find the applications that the public ones use, directly or indirectly. The list grows during the loop.
    for client in reached:
        reached += [app for app in candidates if app not in reached and app.port and client.uses(app.main)]
    for app in (app for app in candidates if app not in reached):
        is_connected = any(
            other.uses(app.main) or any(app.uses(service) for service in other.services) for other in reached
        )
        is_needed = is_connected and not runs_once(app.main, services)
        reason = "left out: no application refers to it. To keep it, add it as an internal service"
        if app.is_private:
            reason, is_needed = "left out: it was published on the loopback address only, so it gets no domain", False
        elif not app.port:
            reason = "left out: it names no port, and it cannot be a worker because no application uses its image"
        for service in app.services:
            report.add(service.name, reason, is_obstacle=is_needed)
    return public, reached[len(public) :]


def _split_group(group: Sequence[Service], services: Sequence[Service]) -> Iterator[Application]:
    """Yield the applications among the services of one image. Services that nobody connects to are helpers."""
    entry_points = [service for service in services if service.ports or _find_routes(service)]
    servers: list[Service] = []
    # Services that run the image's default command come first, because they are more likely to be servers.
    for service in sorted(group, key=lambda service: bool(service.command)):
        # A worker often has a copy of the web server's variables and labels, so only a new route counts.
        has_own_route = _find_routes(service).difference(*map(_find_routes, servers))
        if service.ports or has_own_route or _list_addressed_ports(service, entry_points):
            servers.append(service)
    if not servers:
        # Prefer a service that keeps running, and then one that has a port.
        servers = [min(group, key=lambda service: (runs_once(service, services), not _find_port(service, services)))]
    helpers = [service for service in group if service not in servers]
    # All helpers go to the first server, which is an entry point if possible.
    for server in sorted(servers, key=lambda service: service not in entry_points):
        yield Application(server, helpers, _find_port(server, services))
        helpers = []


def _choose_public(candidates: Sequence[Application], proxies: Sequence[Service]) -> list[Application]:
    """Return the applications that visitors reach.

    An application with a published port is not public if it is the backend of another application. One on the
    loopback address is public only if there is no other site: a proxy on the old server then stood before it.
    Raises KnownError if several could be that site.
    """
    published = [
        app
        for app in candidates
        if (app.main.ports and not app.is_private) or any(proxy.depends_on(app.main) for proxy in proxies)
    ]
    published = [app for app in published if app.port or not app.main.ports]
    routed = [app for app in candidates if _find_routes(app.main)]

    def is_backend(app: Application) -> bool:
        return any(
            addresses_in(other.main.environment, app.main) for other in (*routed, *published) if other is not app
        )

    public = [app for app in candidates if app in routed or (app in published and not is_backend(app))]
    if public:
        return public
    # No application is clearly public, so choose the most likely one.
    if published:
        return published[:1]
    unused = [app for app in candidates if not any(other.uses(app.main) for other in candidates)]
    if private := [app for app in unused or candidates if app.is_private]:
        sites = [app for app in unused if "build" in app.main.keys and app.port] or private
        if len(sites) > 1:
            names = " and ".join(app.main.name for app in sites)
            raise KnownError(f"{names} are published on the loopback address only: remove it from the site's `ports`")
        return sites
    if unused:
        return [next((app for app in unused if app.port), unused[0])]
    return list(candidates[:1])


def runs_once(service: Service, services: Sequence[Service]) -> bool:
    """Return whether a service prepares something and then exits."""
    conditions = (other.keys.get("depends_on", {}).get(service.name) or {} for other in services)
    is_awaited = any(entry.get("condition") == "service_completed_successfully" for entry in conditions)
    has_setup_name = re.search(r"(^|[-_])(init|migrat\w+|setup)($|[-_])", service.name)
    return is_awaited or bool(has_setup_name) or service.keys.get("restart") == "no"


def health_url(service: Service) -> HealthUrl | None:
    """Return the port and the path that a service's health check requests; None if it does not use HTTP."""
    test = service.keys.get("healthcheck", {}).get("test", "")
    text = test if isinstance(test, str) else " ".join(test)
    match = max(_HEALTH_URL.finditer(text), key=lambda match: len(match[0]), default=None)
    is_http = re.search("curl|wget|http://", text) and "https://" not in text
    # The URL may go on with a private value.
    is_http = is_http and not (match and re.match(r"\S*«", text[match.start() :]))
    return HealthUrl(int(match[1] or 80), match[2] or "/") if match and is_http else None


def _find_routes(service: Service) -> set[str]:
    """Return the labels and variables by which a service asks Traefik, Caddy, nginx-proxy or Coolify for a domain."""
    labels = (label for label in service.keys.get("labels", ()) if re.match(r"traefik\.http\.routers|caddy$", label))
    variables = (name for name in service.environment if name == "VIRTUAL_HOST" or COOLIFY_ADDRESS.fullmatch(name))
    return {*labels, *(f"{name}={service.environment[name]}" for name in variables)}


def _list_addressed_ports(service: Service, services: Sequence[Service]) -> list[str]:
    """Return the port of each address of ``service`` in other services' variables; "" where none is given."""
    ports = []
    for client in (client for client in services if client is not service):
        for name, match in addresses_in(client.environment, service).items():
            sibling_port = client.environment.get(re.sub("HOST(NAME)?$", "PORT", name), "")
            ports.append(match["port"] or sibling_port)
    return ports


def _find_port(service: Service, services: Sequence[Service]) -> int:
    """Return the port that a service most probably serves on; 0 if it is unknown."""
    labels, health = service.keys.get("labels", {}), health_url(service)
    health_port = health.port if health else None
    published = [port for port in service.ports if port not in _NON_HTTP_PORTS]
    published.sort(
        key=lambda port: (port != health_port, port in service.private_ports, port not in _USUAL_HTTP_PORTS)
    )
    # The most reliable sources come first.
    candidates = (
        *(match["port"] for name in service.environment if (match := COOLIFY_ADDRESS.fullmatch(name))),
        *(text for label, text in labels.items() if label.endswith(".loadbalancer.server.port")),
        service.environment.get("VIRTUAL_PORT"),
        *published,
        *_list_addressed_ports(service, services),
        health_port,
        *(entry.removesuffix("/tcp") for entry in service.keys.get("expose", ())),
        service.environment.get("PORT"),
    )
    return next((int(str(port)) for port in candidates if re.fullmatch("[0-9]{1,5}", str(port))), 0)
