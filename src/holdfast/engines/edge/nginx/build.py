"""Build the parts of nginx on an edge host."""

import re
from collections.abc import Iterator
from dataclasses import asdict, replace
from functools import partial
from http import HTTPStatus
from itertools import chain

from holdfast.common.domains import is_wildcard
from holdfast.config.spec import Host, Layer, Spec
from holdfast.core.contract.context import FIREWALL_TABLES, Binding, Context, Declaration, Drain, Need, Offer
from holdfast.core.contract.hooks.logs import SENSITIVE_PATH
from holdfast.core.contract.kinds import (
    EDGE_CACHE_PROGRAM,
    BalancerTerms,
    EdgeTerms,
    HttpTerms,
    LogFileTerms,
    PublicCertificateTerms,
    Terms,
    TlsProxyTerms,
)
from holdfast.core.contract.member import Member
from holdfast.core.contract.parts import (
    Certificate,
    Directory,
    Effect,
    File,
    Link,
    Package,
    Part,
    Secret,
    Unit,
    running_unit,
    systemd_drop_in,
    value_mark,
)
from holdfast.core.contract.programs import launcher_file
from holdfast.core.contract.templates import MANAGED_HEADER, render
from holdfast.core.contract.thresholds import (
    BACKUPS_REFUSED_PERCENT,
    DISK_NEARLY_FULL_PERCENT,
    UPLOADS_REFUSED_PERCENT,
)
from holdfast.engines.edge.headers import PASS_COOKIE, REMOVED_HEADERS, RESERVED_HEADERS, STICKY_COOKIE, look_alikes
from holdfast.engines.edge.nginx import access, listeners, rules, uploads
from holdfast.engines.edge.nginx.listeners import FOLDER, HTTP_PORT, HTTPS_PORT
from holdfast.engines.edge.nginx.relay import PURPOSE, relay_of, with_relay
from holdfast.engines.edge.nginx.spec import NginxOptions, certificate_names
from holdfast.engines.edge.priority import autogroup_drop_in
from holdfast.state.staging_copies import VISITOR_USER, StagingTerms

UNIT, USER = "nginx.service", "www-data"
CONFIG = "/etc/nginx/nginx.conf"
CERTIFICATE, KEY = "/etc/nginx/tls/edge.crt", "/etc/nginx/tls/edge.key"
# The password file of a staging copy is this prefix followed by the copy's name.
HTPASSWD_PREFIX = "/etc/nginx/htpasswd-"
GUESSES_SCRIPT = f"{FOLDER}/guesses.js"
RELOAD_PROGRAM, RESTART_PROGRAM = "/usr/local/lib/holdfast/edge-reload", "/usr/local/lib/holdfast/edge-restart"
FINISH_PROGRAM = "/usr/local/lib/holdfast/edge-finish"
CONNECTION_LIMIT_RULES, RESTART_HOLD_RULES = f"{FOLDER}/visitors.nft", f"{FOLDER}/restart.nft"
# How long a restart waits for requests in flight.
RESTART_DRAIN_S = 2
# How long new connections may be held back during a restart.
RESTART_HOLD_S = 5
# This file exists while a reload or restart is imminent.
CLOSING_FLAG = "/run/holdfast-edge/closing"
# This file exists while the disk is too full for uploads.
DISK_FULL_FLAG = "/run/holdfast-edge/no-room"
# This file exists while the disk has no space to spare for unfinished uploads.
DISK_TIGHT_FLAG = "/run/holdfast-edge/tight"
# nginx appends a byte to this file for each upload. systemd watches the file, and then checks the free disk space.
UPLOAD_TRIGGER = "/run/holdfast-uploaded"
DISK_CHECK_PROGRAM, DISK_CHECK_UNIT = "/usr/local/lib/holdfast/edge-room", "nginx-room"
# The Host header of health checks. A separate host name keeps their URLs apart from those of the applications.
LOCAL_NAME = "edge.holdfast.internal"
# The port of a local server that answers every request with 404. It is the upstream for requests in which another
# edge host asks for a cached asset. On a 404, nginx serves its cached copy, even a stale one.
NOT_FOUND_PORT = 7903
# The port at which other edge hosts ask for a cached asset, and its certificate with the key.
KEPT_PORT, HOST_CERTIFICATE = 7911, "/etc/nginx/tls/host.pem"
# The port of a local server that encrypts requests for the balancers of other hosts, and the CA that verifies those.
OTHER_BALANCERS_PORT, CLUSTER_CA = 7910, "/etc/nginx/tls/cluster-ca.crt"
# The access log has one JSON object per line.
ACCESS_LOG = LogFileTerms(
    name="http",
    path="/var/log/nginx/access.log",
    unit=UNIT,
    time="at",
    text="{method} {host}{uri} {status} in {seconds} s for {client}",
)
LOG_SETTINGS, LOG_UNIT = "/etc/logrotate.d/nginx", "nginx-logrotate"
# The size at which the log is rotated, and the limit for all log files together.
LOG_FILE_MB, LOGS_MB = 100, 500
# How long transfers may continue after a reload, and how long a stream may be idle.
WORKER_SHUTDOWN_S, STREAM_IDLE_S = 300, 3600
# The kinds of static assets, as nginx.conf names them. The request header Sec-Fetch-Dest decides between "code"
# (scripts, styles and fonts) and "picture". "unsaid" is code that is recognised only by its file extension.
# Each comes with whether its copies are still served after the application has deleted the file.
ASSET_KINDS = (("code", False), ("code", True), ("picture", False), ("unsaid", False), ("unsaid", True))
ASSET_CACHE, PAGE_CACHE = "/var/cache/nginx", "/var/cache/nginx-pages"
# How long the scripts and styles of an earlier release are kept for open tabs.
KEPT_DAYS = 7
# The statuses with which nginx itself answers, other than 401, and a path that only nginx can request.
OWN_STATUSES, OWN_ANSWER_PATH = (308, 400, 403, 404, 405, 413, 414, 421, 429, 507), "/.holdfast-own-answer"
# After a reload, the old workers finish their requests. At most this many generations of old workers keep running.
MAX_OLD_WORKER_SETS = 4

# Renders a template with the values that are the same in every cluster.
_render = partial(
    render,
    __package__,
    user=USER,
    unit=UNIT,
    local_name=LOCAL_NAME,
    closing_flag=CLOSING_FLAG,
    reload=RELOAD_PROGRAM,
    restart=RESTART_PROGRAM,
    connection_limit_rules=CONNECTION_LIMIT_RULES,
    hold_rules=RESTART_HOLD_RULES,
    disk_check_program=DISK_CHECK_PROGRAM,
    disk_full_flag=DISK_FULL_FLAG,
    disk_tight_flag=DISK_TIGHT_FLAG,
    upload_trigger=UPLOAD_TRIGGER,
    file_mb=LOG_FILE_MB,
)


class DetourTerms(Terms):
    """The edge's encrypted way to the balancers of other hosts, for the time that its own balancer is down."""

    kind = "detour"


class KeptAssetsTerms(Terms):
    """An edge host's cached assets, for the edge hosts that lack one."""

    kind = "kept-assets"


def declare(spec: Spec, layer: Layer, _host: Host) -> Declaration:
    """Offer the public ports 443 and 80, and require the load balancers that pass requests to the applications."""
    # `EdgeTerms` tell other components how to check the public port. They also name the unit, so that those
    # components can stop before nginx does.
    terms = EdgeTerms(LOCAL_NAME, "/live", HTTP_PORT, unit=UNIT, certificate=CERTIFICATE, key=KEY)
    public_offers = (Offer(terms, HTTPS_PORT, public=True), Offer(terms, HTTP_PORT, public=True))
    needs = (
        # nginx need not wait for an application: it answers 502 until one is up.
        Need("http", starts_first=False, connects=False),
        Need("balancer", starts_first=False),
        Need(DetourTerms.kind, scope="here"),
        Need(KeptAssetsTerms.kind, starts_first=False),
        Need("public-certificate", optional=True, connects=False),
        *((Need("staging", starts_first=False, optional=True),) if spec.stagings else ()),
        *(Need("tls-proxy", name, optional=True) for name, staging in spec.stagings.items() if staging.domain),
    )
    offers = (*public_offers, Offer(ACCESS_LOG, NOT_FOUND_PORT))
    # Balancers trust what arrives through this port, so only nginx may use it.
    detour = Offer(DetourTerms(), OTHER_BALANCERS_PORT, unauthenticated=True)
    kept_assets = Offer(KeptAssetsTerms(), KEPT_PORT, unauthenticated=True)
    admissions = listeners.admissions(NginxOptions.of(layer))
    declaration = Declaration(
        (*offers, detour, kept_assets), needs, ports=(NOT_FOUND_PORT,), user=USER, admissions=admissions
    )
    return with_relay(declaration) if spec.sites else declaration


def drain(context: Context, server: Member) -> Drain | None:
    """Return a drain that ends the cached copies of an application's responses when one of its servers has changed.

    The last server's change thus ends those that the old release served while the others were changed.
    """
    if all(binding.server != server for binding in context.bindings_of(HttpTerms)):
        return None
    return Drain((), (EDGE_CACHE_PROGRAM, "expire", server.component), settle_s=0)


def drain_host(context: Context) -> Drain | None:
    """Return a drain that turns keep-alive off, and waits for the requests in flight."""
    limit_s = NginxOptions.of(context.layer).read_timeout_s
    return Drain((FINISH_PROGRAM,), ("rm", "-f", CLOSING_FLAG), settle_s=2.0, waits_s=limit_s)


def build(context: Context) -> tuple[Part, ...]:
    """Return the parts of one edge host."""
    options, balancer = NginxOptions.of(context.layer), context.bindings_of(BalancerTerms)[0].offer.terms
    finish_script = _render("finish.sh.j2", sockets=balancer.sockets, limit_s=options.read_timeout_s)
    return (
        Package("nginx"),
        # nftables limits the connections per client.
        Package("nftables"),
        # The reload script uses ps to find old workers.
        Package("procps"),
        *_build_upload_limit(options),
        *_build_log_rotation(balancer.departures),
        *_build_cache_upkeep(),
        *_build_certificate(context),
        _build_host_certificate(context.host),
        *_build_relay_identity(context),
        _file_with_reload(CLUSTER_CA, value_mark("pki/ca.crt")),
        Directory(FOLDER),
        *map(_build_staging_password, context.bindings_of(StagingTerms)),
        *_build_passwords(options),
        *map(_build_ipv6_listeners, (listeners.site_listeners(options), listeners.unknown_name_listeners(options))),
        _file_with_reload(CONFIG, _render("nginx.conf.j2", **_template_values(context, options))),
        _file_with_reload(
            CONNECTION_LIMIT_RULES, _render("visitors.nft.j2", options=options, ports=(HTTPS_PORT, HTTP_PORT))
        ),
        Link(f"{FIREWALL_TABLES}/visitors.nft", CONNECTION_LIMIT_RULES),
        File(
            RESTART_HOLD_RULES,
            _render("restart.nft.j2", ports=listeners.public_ports(options), hold_s=RESTART_HOLD_S),
        ),
        File(RESTART_PROGRAM, _render("restart.sh.j2", drain_s=RESTART_DRAIN_S), mode=0o755),
        File(RELOAD_PROGRAM, _render("reload.sh.j2", max_worker_sets=MAX_OLD_WORKER_SETS), mode=0o755),
        File(FINISH_PROGRAM, finish_script, mode=0o755),
        systemd_drop_in(UNIT, _render("nginx.service.j2")),
        autogroup_drop_in(UNIT),
        Unit(UNIT, verify=("/usr/sbin/nginx", "-t", "-q")),
    )


def _build_ipv6_listeners(server_block: listeners.Listeners) -> File:
    return _file_with_reload(server_block.ipv6_file, _render("listen.conf.j2", listeners=server_block.ports))


def _build_staging_password(staging: Binding[StagingTerms]) -> File:
    """Return a staging copy's htpasswd file.

    A change needs no reload, because nginx reads the file for each request. The password is random, so it needs no
    hashing.
    """
    line = f"{VISITOR_USER}:{{PLAIN}}{value_mark(staging.offer.terms.secret)}\n"
    return File(f"{HTPASSWD_PREFIX}{staging.server.component}", line, group=USER, mode=0o640, sensitive=True)


def _build_passwords(options: NginxOptions) -> Iterator[Part]:
    """Yield the htpasswd files, and the script that limits guessing."""
    if options.password_files:
        script = _render("guesses.js.j2", at_once=access.GUESSES_AT_ONCE, interval_s=access.GUESS_INTERVAL_S)
        yield from (Package("libnginx-mod-http-js"), _file_with_reload(GUESSES_SCRIPT, script))
    for name in sorted(set(options.password_files.values())):
        path = access.password_path(name)
        secret = Secret(f"edge/{path.rpartition('/')[2]}", file=name)
        yield from (secret, File(path, value_mark(secret.name), group=USER, mode=0o640, sensitive=True))


def _build_upload_limit(options: NginxOptions) -> tuple[Part, ...]:
    """Return the parts that check the free disk space after each upload, and refuse uploads if too little is left.

    A timer alone would let gigabytes through between two checks.
    """
    script = _render(
        "room.sh.j2",
        uploads_percent=UPLOADS_REFUSED_PERCENT,
        small_uploads_percent=DISK_NEARLY_FULL_PERCENT,
        reserved_mb=uploads.optional_disk_mb(options),
    )
    return (
        File(DISK_CHECK_PROGRAM, script, mode=0o755),
        File(f"/etc/systemd/system/{DISK_CHECK_UNIT}.service", _render("room.service.j2")),
        *running_unit(f"{DISK_CHECK_UNIT}.path", _render("room.path.j2")),
    )


def _build_cache_upkeep() -> tuple[Part, ...]:
    """Return the program that ends cached copies, and a rule that empties the caches at boot.

    A host that was down may have missed a release or a purge.
    """
    boot_rules = "".join(f"R! {folder}/*\n" for folder in (ASSET_CACHE, PAGE_CACHE))
    launcher = launcher_file(EDGE_CACHE_PROGRAM, "nginx cache", USER, ASSET_CACHE, PAGE_CACHE, str(KEPT_DAYS))
    return (
        Package("python3"),
        # Early, because an application may be changed before the edge.
        replace(launcher, early=True),
        File("/etc/tmpfiles.d/holdfast-edge.conf", MANAGED_HEADER + boot_rules),
    )


def _build_log_rotation(departures: str) -> tuple[Part, ...]:
    """Return the parts that cap the access log. Otherwise visitors could fill the disk, which the database shares."""
    service = _render("logrotate.service.j2", log=ACCESS_LOG.path, settings=LOG_SETTINGS, departures=departures)
    folder = departures.rpartition("/")[0]
    return (
        # nginx may start before the balancer, and does not start without the folder of a log.
        Directory(folder),
        File("/etc/tmpfiles.d/holdfast-departures.conf", f"{MANAGED_HEADER}d {folder}\n"),
        Package("logrotate"),
        File(LOG_SETTINGS, _render("logrotate.j2", all_mb=LOGS_MB, low_space_percent=BACKUPS_REFUSED_PERCENT)),
        File(f"/etc/systemd/system/{LOG_UNIT}.service", service),
        *running_unit(f"{LOG_UNIT}.timer", _render("logrotate.timer.j2")),
    )


def _template_values(context: Context, options: NginxOptions) -> dict[str, object]:
    """Return the values for nginx.conf that `_render` does not supply."""
    applications, balancers = context.bindings_of(HttpTerms), context.bindings_of(BalancerTerms)
    terms_by_app = {app.server.component: app.offer.terms for app in applications}
    # An application without domains serves every host name.
    default_app = next((name for name, terms in terms_by_app.items() if not terms.domains), "")
    page_lifetimes_s = {name: terms.page_cache_s for name, terms in terms_by_app.items() if terms.page_cache_s}
    local_balancer = next(balancer for balancer in balancers if balancer.host == context.host)
    return {
        "options": options,
        "routes": routes(context),
        "default_app": default_app,
        "guesses_script": GUESSES_SCRIPT,
        "staging_copies": context.bindings_of(StagingTerms),
        "staging_tls_ports": _staging_tls_ports(context),
        "cluster_ca": CLUSTER_CA,
        "other_balancers_port": OTHER_BALANCERS_PORT,
        "htpasswd_prefix": HTPASSWD_PREFIX,
        "not_found_port": NOT_FOUND_PORT,
        "kept_port": KEPT_PORT,
        "host_certificate": HOST_CERTIFICATE,
        "hosts": sorted({app.host.name for app in applications}),
        "stream_idle_s": STREAM_IDLE_S,
        "balancers": [(other.host.address, other.offer.port) for other in balancers if other != local_balancer],
        "sockets": local_balancer.offer.terms.sockets,
        "removed_headers": (*REMOVED_HEADERS, *chain(*map(look_alikes, RESERVED_HEADERS))),
        "modes_dir": local_balancer.offer.terms.modes_dir,
        "departures": local_balancer.offer.terms.departures,
        "sticky_cookie": STICKY_COOKIE,
        "pass_cookie": PASS_COOKIE,
        "page_caches": page_lifetimes_s,
        # Only nginx may connect to this port, on any loopback address.
        "page_fetcher": f"127.0.0.2:{OTHER_BALANCERS_PORT}",
        "asset_kinds": ASSET_KINDS,
        "asset_cache": ASSET_CACHE,
        "page_cache": PAGE_CACHE,
        "kept_days": KEPT_DAYS,
        "names": sorted({*chain(*(terms.domains for terms in terms_by_app.values())), *options.own_domains}),
        "rejects_unknown_names": not default_app and not options.http_proxies,
        "site_listeners": listeners.site_listeners(options),
        "unknown_name_listeners": listeners.unknown_name_listeners(options),
        "upload_reserves": uploads.reserves(options),
        "buffers_on_disk": not all(reserve.fits_in_memory for reserve in uploads.reserves(options)),
        "own_answers": _own_answers(options),
        "own_answer_path": OWN_ANSWER_PATH,
        "path_prefix_pattern": path_prefix_pattern,
        "sensitive_path": SENSITIVE_PATH,
        "edges": [host.address for host in context.peers if host != context.host],
        "relay": relay_of(context),
        "worker_shutdown_s": WORKER_SHUTDOWN_S,
        **_certificate_values(context),
        **access.template_values(context.spec, options, terms_by_app),
        **rules.template_values(options),
    }


def _staging_tls_ports(context: Context) -> dict[str, int]:
    """Return, by domain, the port that leads through TLS to a staging copy on another host."""
    return {
        context.spec.stagings[proxy.offer.layer].domain: proxy.offer.port
        for proxy in context.bindings_of(TlsProxyTerms)
        if proxy.offer.terms.target == StagingTerms.kind and proxy.host != context.host
    }


def _certificate_values(context: Context) -> dict[str, object]:
    """Return the paths of the served certificate, its key, and the folder of ACME challenge responses."""
    for binding in context.bindings_of(PublicCertificateTerms):
        if binding.host == context.host:
            return asdict(binding.offer.terms)
    return {"certificate": CERTIFICATE, "key": KEY, "challenges": ""}


def served_certificate_path(context: Context) -> str:
    """Return the path of the certificate that visitors see."""
    return str(_certificate_values(context)["certificate"])


def routes(context: Context) -> tuple[tuple[str, str], ...]:
    """Return (pattern, application) pairs. Each pattern is a regular expression for a request's domain and path.

    nginx tries them in this order. Exact domains come before wildcards, and within each group longer paths are first.
    """
    unique_routes = {
        (binding.offer.terms.path, domain, binding.server.component)
        for binding in context.bindings_of(HttpTerms)
        for domain in binding.offer.terms.domains
    }
    ranked = sorted((is_wildcard(domain), -len(path), path, domain, app) for path, domain, app in unique_routes)
    return tuple((_route_pattern(domain, path), app) for _, _, path, domain, app in ranked)


def _route_pattern(domain: str, path: str) -> str:
    pattern = path_prefix_pattern(domain + path)
    return pattern.replace(r"\*", "[^./]+", 1) if is_wildcard(domain) else pattern


def path_prefix_pattern(path: str) -> str:
    """Return a regular expression that matches a path and everything below it."""
    return f"^{re.escape(path.rstrip('/'))}(/|$)"


def _own_answers(options: NginxOptions) -> dict[int, str]:
    """Return the text of each of nginx's own answers, by status."""
    texts = {status: f"{status} {HTTPStatus(status).phrase}" for status in OWN_STATUSES}
    # Python's phrases for these two differ between its versions.
    return texts | {
        413: f"This is larger than the {options.max_body_size} that this site accepts.",
        414: "414 URI Too Long",
    }


def _file_with_reload(path: str, content: str, mode: int = 0o644) -> File:
    return File(path, content, mode=mode, unit=UNIT, effect=Effect.RELOAD, sensitive=mode == 0o600)


def _build_certificate(context: Context) -> Iterator[Part]:
    options = NginxOptions.of(context.layer)
    secret_name = "edge/own" if options.certificate else "pki/edge"
    if options.certificate:
        yield Secret(f"{secret_name}.crt", file=options.certificate)
        yield Secret(f"{secret_name}.key", file=options.key)
    else:
        yield _cluster_signed_certificate(context)
    yield _file_with_reload(CERTIFICATE, value_mark(f"{secret_name}.crt"))
    yield _file_with_reload(KEY, value_mark(f"{secret_name}.key"), mode=0o600)


def _build_host_certificate(host: Host) -> File:
    pem = "".join(f"{value_mark(f'pki/host/{host.name}.{part}')}\n" for part in ("crt", "key"))
    return _file_with_reload(HOST_CERTIFICATE, pem, mode=0o600)


def _build_relay_identity(context: Context) -> Iterator[Part]:
    if relay := relay_of(context):
        identity = f"pki/{PURPOSE}/{context.host.name}"
        yield _file_with_reload(relay.certificate, value_mark(f"{identity}.crt"))
        yield _file_with_reload(relay.key, value_mark(f"{identity}.key"), mode=0o600)
        yield _file_with_reload(relay.authority, value_mark(f"pki/ca/{PURPOSE}.crt"))


def _edge_addresses(site: Spec) -> Iterator[str | None]:
    yield site.edge.vip
    for host in map(site.host, site.hosts_of("edge")):
        yield from (host.address, host.public)


def _cluster_signed_certificate(context: Context) -> Certificate:
    names = certificate_names(context.spec, context.layer)
    sites = [context.spec.at(site.name) for site in context.spec.sites] or [context.spec]
    addresses = tuple(dict.fromkeys(address for site in sites for address in _edge_addresses(site) if address))
    # The common name is only informative, and X.509 limits it to 64 characters.
    common_name = next(name for name in (*names, context.spec.name) if len(name) <= 64)
    # One certificate for all edge hosts, so that clients see the same one after the address moves.
    return Certificate("pki/edge", common_name, (*names, LOCAL_NAME), addresses, for_browsers=True)
