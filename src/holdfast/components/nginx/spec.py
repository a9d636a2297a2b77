"""Options of the edge layer and what can be wrong with them."""

from collections.abc import Iterator
from ipaddress import IPv4Address
from typing import Annotated, Literal

from pydantic import Field

from holdfast.model.component import Context
from holdfast.model.domains import covers, is_wildcard
from holdfast.model.fields import Domain, Network, UrlPath
from holdfast.model.floating_address import UNREACHABLE_HINT, is_reachable
from holdfast.model.note import Note, Topic
from holdfast.model.outage import LASTING, NONE, Impact, Loss, Outage
from holdfast.model.spec import EntryOptions, Finding, Layer, Problem, Spec

# Assumed, not measured: how soon a load balancer drops a dead host, with the check of docs/how-to/real-servers.md.
BALANCER_S = 15.0
PROXY_HTTPS_PORT, PROXY_HTTP_PORT = 7443, 7080


class NginxOptions(EntryOptions):
    """Options of the edge layer served by nginx."""

    server_name: Domain = Field(default="_", description="DNS name that clients use; _ for any.")
    certificate: str = Field(default="", description="Your own certificate file (PEM, with chain) beside this file.")
    key: str = Field(default="", description="Its private key file. Without both the cluster's own CA signs.")
    plain_http: Literal["redirect", "serve"] = Field(
        default="redirect", description="What port 80 does: send clients to HTTPS, or serve them too."
    )
    trusted_proxies: tuple[Network, ...] = Field(
        default=(),
        description="Load balancers in front: addresses or networks whose X-Forwarded-For and -Proto are trusted.",
    )
    proxy_protocol: bool = Field(
        default=False,
        description=f"The trusted proxies pass TCP on, with the PROXY protocol: to port {PROXY_HTTPS_PORT} for HTTPS "
        f"and {PROXY_HTTP_PORT} for HTTP. No X-Forwarded header is trusted then.",
    )
    read_timeout_s: int = Field(
        default=60,
        ge=1,
        le=3600,
        description="Seconds the application may be silent during a request. Streams get an hour.",
    )
    connections_per_client: int = Field(
        default=2000,
        ge=10,
        le=16000,
        description="Concurrent connections and requests per address at an edge host; more get a 429. A whole office "
        "may share one address. Trusted proxies have no limit.",
    )
    requests_per_minute: dict[UrlPath, Annotated[int, Field(ge=1, le=60000)]] = Field(
        default_factory=dict,
        description="Requests per minute and address, by path prefix: {/login: 30}. More get a 429. Use it to slow "
        "down password guessing.",
    )
    hsts_days: int | None = Field(
        default=None,
        ge=0,
        le=730,
        description="Days for which browsers insist on HTTPS (HSTS); 0 clears it. By default 365 with `acme` or your "
        "own certificate, unless plain_http is serve. Otherwise no header is sent.",
    )

    @property
    def hsts_s(self) -> int | None:
        """For how many seconds browsers shall come encrypted only; None to say nothing."""
        known = bool(self.acme or self.certificate) and self.plain_http == "redirect"
        days = 365 if self.hsts_days is None and known else self.hsts_days
        return None if days is None else days * 86400

    @property
    def visited_as(self) -> str:
        """The name that clients use; without one as for every edge."""
        return self.server_name if self.server_name != "_" else super().visited_as

    @property
    def balanced(self) -> bool:
        """One does if the file trusts a proxy."""
        return bool(self.trusted_proxies)

    @property
    def http_proxies(self) -> tuple[str, ...]:
        """The proxies that end TLS and write headers. Those that pass TCP on leave headers as visitors wrote them."""
        return () if self.proxy_protocol else self.trusted_proxies


def names_of(spec: Spec, layer: Layer) -> tuple[str, ...]:
    """Return the names that a certificate must have, as far as the file tells."""
    own = NginxOptions.of(layer).server_name
    return tuple(dict.fromkeys((*((own,) if own != "_" else ()), *spec.domains)))


def check(spec: Spec, layer: Layer) -> tuple[Problem, ...]:
    """Return what is wrong with the floating address, the certificate and the proxies."""
    return (*_address(spec, layer), *_certificate(layer), *_challenge(spec, layer), *_proxies(layer))


def _address(spec: Spec, layer: Layer) -> tuple[Problem, ...]:
    vip = NginxOptions.of(layer).vip
    if vip is None:
        return ()
    path = ("layers", layer.name, "vip")
    address = IPv4Address(vip)
    if not is_reachable(spec.by_site[0]):
        return (Problem(path, f"vip {vip} lies outside the network {spec.network}", UNREACHABLE_HINT),)
    if address in (spec.network.network_address, spec.network.broadcast_address):
        return (Problem(path, f"vip {vip} is the network's own or broadcast address", "take an unused one"),)
    owner = next((host.name for host in spec.hosts if vip in (host.address, host.public)), "")
    message = f"vip {vip} is the address of host {owner}"
    return (Problem(path, message, "the floating address must be one that no host owns"),) if owner else ()


def _certificate(layer: Layer) -> Iterator[Problem]:
    options, path = NginxOptions.of(layer), ("layers", layer.name)
    if options.certificate and options.acme:
        yield Problem((*path, "acme"), "a certificate of your own and acme are both given", "leave one of them out")
    elif bool(options.certificate) != bool(options.key):
        given, missing = ("certificate", "key") if options.certificate else ("key", "certificate")
        hint = "give both, or none (the cluster's own CA then signs)"
        yield Problem((*path, given), f"{given} is given without {missing}", hint)


def _challenge(spec: Spec, layer: Layer) -> Iterator[Problem]:
    options, path = NginxOptions.of(layer), ("layers", layer.name)
    wildcard = next(filter(is_wildcard, spec.domains), "")
    if options.acme_dns and not options.acme:
        yield Problem((*path, "acme_dns"), "acme_dns is given without acme", "add acme: YOUR MAIL", on_key=True)
    elif options.acme and wildcard and not options.acme_dns:
        message = f"an authority signs {wildcard} only after a proof in DNS"
        yield Problem((*path, "acme"), message, "add acme_dns: {server: ADDRESS, key: FILE}, or with a command")


def _proxies(layer: Layer) -> Iterator[Problem]:
    options = NginxOptions.of(layer)
    if options.proxy_protocol and not options.trusted_proxies:
        message = "proxy_protocol is accepted from trusted proxies only, and there is none"
        yield Problem(("layers", layer.name, "proxy_protocol"), message, "name the balancer in trusted_proxies")


def weaknesses(spec: Spec, layer: Layer) -> Iterator[Finding]:
    """Name a single edge, several without an address that moves, and a name that no application has."""
    hosts, options = layer.hosts, NginxOptions.of(layer)
    if len(hosts) == 1:
        yield Finding("one host is the edge: without it no visitor gets in", hosts[0], "add a second host")
    elif not options.vip and not options.balanced:
        what = "no floating address: clients of an edge host that dies are not redirected to another one"
        remedy = "set vip to a floating address; or name a load balancer in trusted_proxies"
        yield Finding(what, ", ".join(hosts), remedy)
    if options.server_name != "_" and spec.domains and not covers(spec.domains, options.server_name.lower()):
        what = f"visitors of {options.server_name} get a 404: no application has this domain"
        remedy = "add it to the domains of an application, or leave server_name out"
        yield Finding(what, f"layers.{layer.name}.server_name", remedy)


def outage(context: Context, loss: Loss) -> Outage:
    """Return what the death of members costs. The move of a floating address is counted where it is made."""
    options = NginxOptions.of(context.layer)
    if not loss.left:
        return Outage(LASTING, "no visitor gets in")
    if options.vip or len(loss.left) == len(context.peers):
        return NONE
    if options.balanced:
        return Outage(BALANCER_S, "the load balancer still sends visitors there", impact=Impact.SOME_VISITORS)
    return Outage(LASTING, "nothing redirects its visitors to another server", impact=Impact.SOME_VISITORS)


def notes(spec: Spec, layer: Layer) -> Iterator[Note]:
    """Yield for the design document how visitors find a working server, and who vouches for the certificate."""
    options = NginxOptions.of(layer)
    if options.vip:
        way = f"Visitors use the floating address {options.vip}, which one of its servers holds at a time."
        network = "The network lets an address move between servers (VRRP). Most clouds do not."
        takes = options.announce.takes if options.announce else ""
        provider = f"Your provider moves the address within {takes} when asked (`announce.takes`)."
        yield Note(Topic.ASSUMPTIONS, provider if options.moved_by_provider else network)
    elif options.balanced:
        way = "Visitors arrive through a load balancer, which you set up at your provider."
        yield Note(
            Topic.ASSUMPTIONS,
            f"The load balancer does not fail, and it drops a dead server within {BALANCER_S:g} s. Set its health "
            "check accordingly: Holdfast neither configures nor tests it.",
        )
    elif len(spec.hosts) == 1:
        way = "Visitors use the server's own address."
    else:
        way = "There is no floating address and no load balancer, so nothing steers visitors away from a dead server."
    yield Note(Topic.ARCHITECTURE, f"The edge, nginx, handles HTTPS. {way}")
    if options.acme:
        yield Note(Topic.SECURITY, "The certificate for HTTPS renews itself (ACME).")
    elif options.certificate:
        yield Note(Topic.SECURITY, "HTTPS uses your own certificate. You must replace it before it expires.")
    elif options.http_proxies:
        yield Note(Topic.SECURITY, "The load balancer must hold the public certificate for HTTPS.")
    else:
        yield Note(
            Topic.RISKS,
            "Browsers will warn visitors, because the cluster signs its own certificate. Before going live, set "
            f"acme or certificate in the layer {layer.name}.",
        )
    if options.plain_http == "serve":
        yield Note(Topic.SECURITY, "The site also answers without encryption, on port 80.")
