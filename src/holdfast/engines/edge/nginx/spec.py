"""Options of the edge layer, and their validation."""

from collections.abc import Iterator
from ipaddress import ip_network
from typing import Annotated, Literal

from pydantic import Field

from holdfast.common.domains import covers, is_wildcard
from holdfast.common.finding import Finding
from holdfast.config.fields import Domain, Network, UrlPath
from holdfast.config.new_defaults import NewDefault
from holdfast.config.options.floating_address import find_vip_error
from holdfast.config.spec import ApplicationOptions, EdgeOptions, Layer, Problem, Spec
from holdfast.config.validation.command_checks import script_findings
from holdfast.core.contract.context import Context
from holdfast.core.contract.outage import NO_OUTAGE, UNTIL_REPAIRED, Impact, Loss, Outage
from holdfast.engines.edge.nginx import access
from holdfast.engines.edge.nginx.places import Place, RuleOptions
from holdfast.engines.edge.nginx.rules import check_rules

# How soon an external load balancer stops using a dead host, given the health check in docs/how-to/real-servers.md.
# This value is assumed, not measured.
BALANCER_FAILOVER_S = 15.0
# Top-level domains that exist in private networks only.
_PRIVATE_DOMAINS = {"corp", "example", "home", "internal", "intranet", "invalid", "lan", "local", "localhost", "test"}
# Shell commands that do nothing.
_PLACEHOLDER_COMMANDS = ("true", "false", ":", "exit 0", "exit 1")
# The ports that expect the PROXY protocol.
PROXY_HTTPS_PORT, PROXY_HTTP_PORT = 7443, 7080


class NginxOptions(RuleOptions, EdgeOptions):
    """Options of the edge layer served by nginx."""

    server_name: Domain = Field(default="_", description="DNS name that clients use; `_` for any.")
    certificate: str = Field(default="", description="Your own certificate file (PEM, with chain) beside this file.")
    key: str = Field(
        default="",
        description="The private key file of `certificate`. Omit both to get a certificate from the cluster's CA.",
    )
    plain_http: Literal["redirect", "serve"] = Field(
        default="redirect", description="Whether port 80 redirects clients to HTTPS, or serves them unencrypted."
    )
    trusted_proxies: tuple[Network, ...] = Field(
        default=(),
        description="The addresses or networks of load balancers in front of the edge. Their X-Forwarded-For and "
        "X-Forwarded-Proto headers are trusted.",
    )
    proxy_protocol: bool = Field(
        default=False,
        description="Whether the trusted proxies forward TCP connections with the PROXY protocol. They then connect "
        f"to port {PROXY_HTTPS_PORT} for HTTPS and {PROXY_HTTP_PORT} for HTTP, and no X-Forwarded header is trusted.",
    )
    read_timeout_s: int = Field(
        default=60,
        ge=1,
        le=3600,
        description="How many seconds a request waits for the next data from the application. WebSockets and event "
        "streams may be idle for an hour.",
    )
    connections_per_client: int = Field(
        default=2000,
        ge=10,
        le=16000,
        description="The limit on concurrent connections and requests from one client address to one edge host. "
        "Further requests get a 429. A whole office may share one address. Trusted proxies have no limit.",
    )
    requests_per_minute: dict[UrlPath, Annotated[int, Field(ge=1, le=60000)]] = Field(
        default_factory=dict,
        description="The limit on requests per minute from one client address, by path prefix: `{/login: 30}`. "
        "Further requests get a 429. Use it to slow down guessing at an application's own login.",
    )
    hsts_days: int | None = Field(
        default=None,
        ge=0,
        le=730,
        description="Days for which browsers insist on HTTPS (HSTS); 0 makes them stop insisting. The default is 365 "
        "with `acme` or `certificate`, unless `plain_http` is `serve`. Otherwise no HSTS header is sent by default.",
    )

    @property
    def hsts_s(self) -> int | None:
        """The max-age of the HSTS header, in seconds; None if no header is sent."""
        is_trusted_https = bool(self.acme or self.certificate) and self.plain_http == "redirect"
        days = 365 if self.hsts_days is None and is_trusted_https else self.hsts_days
        return None if days is None else days * 86400

    @property
    def visitor_host_header(self) -> str:
        """The host name that clients use: ``server_name`` if it is set, else the default from `EdgeOptions`."""
        return self.server_name if self.server_name != "_" else super().visitor_host_header

    @property
    def own_domains(self) -> tuple[str, ...]:
        """The domains that have redirects."""
        return tuple(place.domain for place in map(Place.parse, self.redirects) if place.domain)

    @property
    def is_behind_balancer(self) -> bool:
        """Whether the edge is behind a load balancer, which is assumed if any proxy is trusted."""
        return bool(self.trusted_proxies)

    @property
    def http_proxies(self) -> tuple[str, ...]:
        """The proxies whose headers are trusted. TCP proxies are not, because they pass on forged headers too."""
        return () if self.proxy_protocol else self.trusted_proxies


def certificate_names(spec: Spec, layer: Layer) -> tuple[str, ...]:
    """Return the names from the cluster file that the certificate must cover."""
    server_name = NginxOptions.of(layer).server_name
    return tuple(dict.fromkeys(spec.domains if server_name == "_" else (server_name, *spec.domains)))


def check(spec: Spec, layer: Layer) -> Iterator[Problem]:
    """Yield the errors in the floating address, the certificate, the ACME challenge and the proxies."""
    options, path = NginxOptions.of(layer), ("layers", layer.name)
    if vip_error := find_vip_error(spec.by_site[0]):
        yield Problem((*path, "vip"), *vip_error)
    yield from check_rules(spec, layer, options)
    yield from access.check_access(spec, layer, options)

    if options.certificate and options.acme:
        yield Problem((*path, "acme"), "`certificate` and `acme` are both given", "leave one of them out")
    elif bool(options.certificate) != bool(options.key):
        given_option, missing_option = ("certificate", "key") if options.certificate else ("key", "certificate")
        hint = "give both, or neither (the cluster's own CA then signs a certificate)"
        yield Problem((*path, given_option), f"`{given_option}` is given without `{missing_option}`", hint)

    if options.acme_account and not options.acme_server:
        hint = "add `acme_server: URL`; Let's Encrypt needs no account"
        yield Problem((*path, "acme_account"), "`acme_account` is given without `acme_server`", hint, on_key=True)

    wildcard = next(filter(is_wildcard, spec.domains), "")
    if options.acme_dns and not options.acme:
        yield Problem((*path, "acme_dns"), "`acme_dns` is given without `acme`", "add `acme: EMAIL`", on_key=True)
    elif options.acme and wildcard and not options.acme_dns:
        message = f"a certificate for {wildcard} requires a DNS challenge"
        yield Problem((*path, "acme"), message, "add `acme_dns: {server: ADDRESS, key: FILE}` or `acme_dns.command`")

    if options.proxy_protocol and not options.trusted_proxies:
        message = "the PROXY protocol is accepted from trusted proxies only, and none is listed"
        yield Problem((*path, "proxy_protocol"), message, "name the load balancer in `trusted_proxies`")


def weaknesses(spec: Spec, layer: Layer) -> Iterator[Finding]:
    """Report a single edge host, several hosts without failover, and options that harm visitors."""
    hosts, options = layer.hosts, NginxOptions.of(layer)
    if len(hosts) == 1:
        yield Finding("one host is the edge: losing it makes the site unreachable", hosts[0], "add a second host")
    elif not options.vip and not options.is_behind_balancer:
        message = "no floating address: clients of an edge host that dies are not redirected to another one"
        remedy = "set `vip` to a floating address; or name a load balancer in `trusted_proxies`"
        yield Finding(message, ", ".join(hosts), remedy)
    yield from access.find_open_names(spec, layer, options)
    yield from access.find_closed_forms(spec, layer, options)
    has_domains = any(ApplicationOptions.of(application).domains for application in spec.of_kind("app"))
    if options.server_name != "_" and has_domains and not covers(spec.domains, options.server_name.lower()):
        message = f"visitors of {options.server_name} get a 404: no application has this domain"
        remedy = "add it to the `domains` of an application, or leave `server_name` out"
        yield Finding(message, f"layers.{layer.name}.server_name", remedy)
    for option, message, remedy in (*_find_insecure_options(spec, layer), *_find_strict_limits(options)):
        yield Finding(message, f"layers.{layer.name}.{option}", remedy)
    announce, dns = options.announce, options.acme_dns
    scripts = {f"announce.{name}": getattr(announce, name, None) for name in ("command", "is_here", "dry_run")}
    for option, script in (*scripts.items(), ("acme_dns.command", dns.command if dns else None)):
        yield from script_findings(script or "", f"layers.{layer.name}.{option}")
    if announce and announce.command and announce.command in (announce.dry_run, announce.is_here):
        message = "`dry_run` or `is_here` is the same as `command`: every host that runs it takes over the traffic"
        yield Finding(message, f"layers.{layer.name}.announce", "make `dry_run` and `is_here` read-only")
    for option in ("announce.command", "announce.is_here"):
        if scripts[option] in _PLACEHOLDER_COMMANDS:
            message = "this command never asks the provider, so traffic stays with a dead host"
            yield Finding(message, f"layers.{layer.name}.{option}", "docs/how-to/announce.md has working commands")


def _find_insecure_options(spec: Spec, layer: Layer) -> Iterator[tuple[str, str, str]]:
    """Yield (option, message, remedy) for options that weaken HTTPS, or let visitors forge their address."""
    options = NginxOptions.of(layer)
    if options.plain_http == "serve" and not options.http_proxies:
        yield "plain_http", "the site, including logins, is also served without encryption", "remove this option"
    for network in map(ip_network, options.trusted_proxies):
        # A public network of /8 or larger cannot be a proxy's: even the largest CDN networks are smaller.
        if network.prefixlen <= 8 and not network.is_private:
            yield "trusted_proxies", f"anybody in {network} can forge a visitor's address", "name only your balancer"
    uses_lets_encrypt = options.acme and not options.acme_server
    lets_encrypt_names = certificate_names(spec, layer) if uses_lets_encrypt else ()
    for name in lets_encrypt_names:
        top_level_domain = name.rpartition(".")[2]
        if top_level_domain in _PRIVATE_DOMAINS or top_level_domain == name or top_level_domain.isdigit():
            message = f"{name} is not a public domain: Let's Encrypt will refuse the certificate"
            yield "acme", message, "use public domains, or replace `acme` with `certificate` and `key`"
    if options.acme.endswith(("@example.com", "@example.net", "@example.org")) and not options.acme_server:
        yield "acme", "Let's Encrypt refuses example addresses", "give your own mail address"
    if options.acme and not certificate_names(spec, layer):
        yield "acme", "there is no name to get a certificate for", "set the application's `domains`"
    if options.acme_server and not options.acme:
        yield "acme_server", "this option has no effect without `acme`", "add `acme: EMAIL`"
    elif "acme-staging" in options.acme_server:
        yield "acme_server", "browsers do not trust the certificates of a staging server", "remove it to go live"


def _find_strict_limits(options: NginxOptions) -> Iterator[tuple[str, str, str]]:
    """Yield (option, message, remedy) for limits that ordinary visitors would hit."""
    if options.requests_per_minute.get("/", 60) < 60:
        message = "the limit for / also counts requests for images and scripts: ordinary visitors get a 429"
        yield "requests_per_minute", message, "limit only paths such as /login"
    if options.connections_per_client < 50:
        yield "connections_per_client", "one browser can exceed this limit, and then gets a 429", "write 200 or more"
    if options.read_timeout_s < 5:
        yield "read_timeout_s", f"every page that takes over {options.read_timeout_s} s fails", "remove this option"
    if options.max_body_size.endswith("k") and int(options.max_body_size[:-1]) < 16:
        yield "max_body_size", f"forms of more than {options.max_body_size} get a 413", "write 1m or more"


def new_defaults(spec: Spec, layer: Layer) -> Iterator[NewDefault]:
    """Yield what version 2.1 has changed at the edge. None of it can be turned off."""
    options = NginxOptions.of(layer)
    effect = "after a release, a tab that is still open gets a 404 for a deleted app.js, but still gets app.4f2a.js"
    yield NewDefault("the edge keeps a deleted file only if its name has a hash", effect, "", since=(2, 1))
    effect = "the application gets more requests for them, unless their names have a hash"
    yield NewDefault("scripts and styles that were loaded with a session are not cached", effect, "", since=(2, 1))
    has_metrics = any(getattr(application.options, "metrics", "") for application in spec.of_kind("app"))
    if has_metrics or any(Place.parse(text).path for text in (*options.passwords, *options.allow)):
        effect = (
            f"a path of over {access.PATH_MAX_BYTES} bytes gets a 414; one that begins with //, or has a backslash, "
            "a ; before a slash, or a character that is encoded twice, gets a 400"
        )
        yield NewDefault("a site with closed paths or `metrics` refuses odd paths", effect, "", since=(2, 1))
    if options.passwords:
        effect = f"after {access.GUESSES_AT_ONCE} wrong ones, an address may try once in {access.GUESS_INTERVAL_S} s"
        yield NewDefault("the edge limits the guessing of passwords", effect, "", since=(2, 1))


def outage(context: Context, loss: Loss) -> Outage:
    """Return the outage that the loss of edge hosts causes.

    The time that the floating address needs to move is not included: the component that moves it reports that.
    """
    options = NginxOptions.of(context.layer)
    if not loss.surviving_hosts:
        return Outage(UNTIL_REPAIRED, "no visitor gets in")
    if options.vip or len(loss.surviving_hosts) == len(context.peers):
        return NO_OUTAGE
    if options.is_behind_balancer:
        reason = "the load balancer still sends visitors to the lost server"
        return Outage(BALANCER_FAILOVER_S, reason, impact=Impact.SOME_VISITORS)
    return Outage(UNTIL_REPAIRED, "nothing redirects visitors away from the lost server", impact=Impact.SOME_VISITORS)
