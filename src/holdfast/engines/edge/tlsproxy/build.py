"""Choose the hosts and ports of the TLS proxy, and build its configuration and its systemd unit."""

from collections.abc import Iterator

from holdfast.config.new_defaults import NewDefault
from holdfast.config.options.ports import APP_TLS_SLOTS
from holdfast.config.spec import Host, Layer, Spec
from holdfast.core.contract.context import Context, Declaration, Need, Offer
from holdfast.core.contract.kinds import HttpTerms, Terms, TlsProxyTerms
from holdfast.core.contract.parts import Directory, Effect, File, Package, Part, Unit, systemd_unit, value_mark
from holdfast.core.contract.services import ServiceOptions, ServiceProxyTerms, ServiceTerms, services_of
from holdfast.core.contract.templates import render
from holdfast.engines.edge.headers import HEADER_SPELLINGS
from holdfast.engines.edge.priority import autogroup_drop_in
from holdfast.state.staging_copies import StagingTerms

UNIT, USER = "tlsproxy.service", "haproxy"
FOLDER, RUN_DIR = "/etc/tlsproxy", "/run/tlsproxy"
CONFIG = f"{FOLDER}/proxy.cfg"
# Each application gets a port from this range, which lies above the ephemeral ports. Its staging copy gets the next.
FIRST_PORT = 61100
UNDELIVERED_RESPONSE = "HTTP/1.1 425 Too Early\nContent-Length: 0\nConnection: close\n\n"


def _public_applications(spec: Spec) -> list[Layer]:
    return [layer for layer in spec.of_kind("app") if not ServiceOptions.of(layer).clients]


def _is_edge_exposed(spec: Spec) -> bool:
    """Return whether visitors' requests cross a network on which they could be read."""
    hosts = {host for layer in _public_applications(spec) for host in layer.hosts}
    return not spec.wireguard and any(host != edge for host in hosts for edge in spec.hosts_of("edge"))


def _exposed_services(spec: Spec) -> list[Layer]:
    """Return the internal services whose traffic crosses a network on which it could be read."""
    names = {
        service.name
        for client in spec.of_kind("app")
        for service in services_of(spec, client)
        if len({*client.hosts, *service.hosts}) > 1
    }
    return [] if spec.wireguard else [spec.layers[name] for name in sorted(names)]


def _proxied_applications(spec: Spec) -> list[Layer]:
    """Return the applications that need the proxy. Public ones come first, so that no service moves their ports."""
    public_applications = _public_applications(spec) if _is_edge_exposed(spec) else []
    return [*sorted(public_applications, key=lambda layer: layer.name), *_exposed_services(spec)]


def place(spec: Spec, _layer: Layer) -> tuple[str, ...]:
    """Return the applications' hosts, unless no traffic leaves its host or WireGuard encrypts it already.

    The option `app_tls` does not matter here: the firewall would close these ports before routers stop using them.
    """
    return tuple(sorted({host for layer in _proxied_applications(spec) for host in layer.hosts}))


def ports_by_application(spec: Spec) -> dict[str, int]:
    """Return the port that leads to each application. It is derived from the name; a taken one is skipped."""
    ports: dict[str, int] = {}
    for layer in _proxied_applications(spec):
        pair = layer.port_index(APP_TLS_SLOTS)
        while FIRST_PORT + 2 * pair in ports.values():
            pair = (pair + 1) % APP_TLS_SLOTS
        ports[layer.name] = FIRST_PORT + 2 * pair
    return ports


def new_defaults(spec: Spec, _layer: Layer) -> Iterator[NewDefault]:
    """Name the encryption, if the file leaves it to the default."""
    edges = spec.of_kind("edge")
    old_line = f"layers.{edges[0].name}.app_tls: false" if edges else ""
    if _is_edge_exposed(spec) and "app_tls" not in spec.edge.model_fields_set:
        effect = "that takes some processor time, and applications see their own host as the sender of a request"
        yield NewDefault("requests from the edge to applications are encrypted", effect, old_line)
    if (services := _exposed_services(spec)) and spec.edge.app_tls:
        ports = ports_by_application(spec)
        port_list = ", ".join(f"{ports[layer.name]} ({layer.name})" for layer in services)
        effect = f"hosts reach them on port {port_list}, and a service sees its own host as the sender"
        # `app_tls: false` would also end the encryption that the edge has had before.
        yield NewDefault("traffic to internal services on other hosts is encrypted", effect, "", since=(2, 1))


def declare(spec: Spec, _layer: Layer, host: Host) -> Declaration:
    """Offer a port for each application, staging copy and internal service on this host."""
    offers: list[Offer[Terms]] = []
    needs: list[Need] = []
    for name, port in ports_by_application(spec).items():
        if host.name not in spec.layers[name].hosts:
            continue
        if ServiceOptions.of(spec.layers[name]).clients:
            # A kind of its own, because every edge host may connect to those of the kind "tls-proxy".
            offers.append(Offer(ServiceProxyTerms(), port, layer=name, unauthenticated=True))
            needs.append(Need(ServiceTerms.kind, name, scope="here", starts_first=False))
            continue
        offers.append(Offer(TlsProxyTerms(HttpTerms.kind), port, layer=name, unauthenticated=True))
        needs.append(Need(HttpTerms.kind, name, scope="here", starts_first=False))
        if (staging := spec.stagings.get(name)) and staging.domain and staging.host == host.name:
            offers.append(Offer(TlsProxyTerms(StagingTerms.kind), port + 1, layer=name, unauthenticated=True))
            needs.append(Need(StagingTerms.kind, name, scope="here", starts_first=False, optional=True))
    return Declaration(tuple(offers), tuple(needs), user=USER)


def build(context: Context) -> tuple[Part, ...]:
    """Return the parts of one host's proxy."""
    ports = ports_by_application(context.spec)
    web_routes: dict[str, tuple[int, int]] = {}
    service_routes: dict[str, tuple[int, int]] = {}
    for binding in context.bindings:
        offset = 1 if binding.offer.kind == StagingTerms.kind else 0
        routes = service_routes if binding.offer.kind == ServiceTerms.kind else web_routes
        routes[binding.server.component] = (ports[binding.need.layer] + offset, binding.offer.port)
    values = {"folder": FOLDER, "run": RUN_DIR, "config": CONFIG, "user": USER, "address": context.host.address}
    config = render(
        __package__,
        "proxy.cfg.j2",
        web_routes=web_routes,
        service_routes=service_routes,
        header_spellings=HEADER_SPELLINGS,
        **values,
    )
    identity = f"pki/host/{context.host.name}"
    pem = f"{value_mark(f'{identity}.crt')}\n{value_mark(f'{identity}.key')}\n"
    return (
        Package("haproxy", UNIT),
        Directory(FOLDER),
        File.private(f"{FOLDER}/host.pem", pem, USER, UNIT, Effect.RELOAD),
        File(f"{FOLDER}/listening.lua", render(__package__, "listening.lua.j2"), unit=UNIT, effect=Effect.RELOAD),
        File(f"{FOLDER}/undelivered.http", UNDELIVERED_RESPONSE, unit=UNIT, effect=Effect.RELOAD),
        File(CONFIG, config, unit=UNIT, effect=Effect.RELOAD),
        systemd_unit(UNIT, render(__package__, "proxy.service.j2", **values)),
        autogroup_drop_in(UNIT),
        Unit(UNIT, verify=("haproxy", "-c", "-q", "-f", CONFIG)),
    )
