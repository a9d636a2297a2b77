"""Choose the hosts and ports of the TLS proxy, and build its configuration and its systemd unit."""

from collections.abc import Iterator

from holdfast.config.new_defaults import NewDefault
from holdfast.config.options.ports import APP_TLS_SLOTS
from holdfast.config.spec import Host, Layer, Spec
from holdfast.core.contract.context import Context, Declaration, Need, Offer
from holdfast.core.contract.kinds import HttpTerms, TlsProxyTerms
from holdfast.core.contract.parts import Directory, Effect, File, Package, Part, Unit, systemd_unit, value_mark
from holdfast.core.contract.services import ServiceOptions
from holdfast.core.contract.templates import render
from holdfast.engines.edge.headers import HEADER_SPELLINGS
from holdfast.state.staging_copies import StagingTerms

UNIT, USER = "tlsproxy.service", "haproxy"
FOLDER, RUN_DIR = "/etc/tlsproxy", "/run/tlsproxy"
CONFIG = f"{FOLDER}/proxy.cfg"
# Each application gets a port from this range, which lies above the ephemeral ports. Its staging copy gets the next.
FIRST_PORT = 61100
UNDELIVERED_RESPONSE = "HTTP/1.1 425 Too Early\nContent-Length: 0\nConnection: close\n\n"


def _public_applications(spec: Spec) -> list[Layer]:
    return [layer for layer in spec.of_kind("app") if not ServiceOptions.of(layer).clients]


def place(spec: Spec, _layer: Layer) -> tuple[str, ...]:
    """Return the applications' hosts, unless no request leaves its host or WireGuard encrypts it already.

    The option `app_tls` does not matter here: the firewall would close these ports before the edge stops using them.
    """
    hosts = {host for layer in _public_applications(spec) for host in layer.hosts}
    crosses_network = any(host != edge for host in hosts for edge in spec.hosts_of("edge"))
    return tuple(sorted(hosts)) if crosses_network and not spec.wireguard else ()


def ports_by_application(spec: Spec) -> dict[str, int]:
    """Return the port that leads to each application. It is derived from the name; a taken one is skipped."""
    ports: dict[str, int] = {}
    for layer in sorted(_public_applications(spec), key=lambda layer: layer.name):
        pair = layer.port_index(APP_TLS_SLOTS)
        while FIRST_PORT + 2 * pair in ports.values():
            pair = (pair + 1) % APP_TLS_SLOTS
        ports[layer.name] = FIRST_PORT + 2 * pair
    return ports


def new_defaults(spec: Spec, _layer: Layer) -> Iterator[NewDefault]:
    """Name the encryption, if the file leaves it to the default."""
    if "app_tls" not in spec.edge.model_fields_set:
        effect = "that takes some processor time, and applications see their own host as the sender of a request"
        old_line = f"layers.{spec.of_kind('edge')[0].name}.app_tls: false"
        yield NewDefault("requests from the edge to applications are encrypted", effect, old_line)


def declare(spec: Spec, _layer: Layer, host: Host) -> Declaration:
    """Offer a port for each application and staging copy on this host."""
    offers, needs = [], []
    for name, port in ports_by_application(spec).items():
        if host.name not in spec.layers[name].hosts:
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
    routes = {}
    for binding in context.bindings:
        offset = 1 if binding.offer.kind == StagingTerms.kind else 0
        routes[binding.server.component] = (ports[binding.need.layer] + offset, binding.offer.port)
    values = {"folder": FOLDER, "run": RUN_DIR, "config": CONFIG, "user": USER, "address": context.host.address}
    config = render(__package__, "proxy.cfg.j2", routes=routes, header_spellings=HEADER_SPELLINGS, **values)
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
        Unit(UNIT, verify=("haproxy", "-c", "-q", "-f", CONFIG)),
    )
