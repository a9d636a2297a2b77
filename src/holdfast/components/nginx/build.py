"""The edge of one edge host."""

import re
from dataclasses import asdict

from holdfast.components.nginx import listeners
from holdfast.components.nginx.listeners import FOLDER, HTTP_PORT, HTTPS_PORT
from holdfast.components.nginx.relay import PURPOSE, relay_of, with_relay
from holdfast.components.nginx.spec import NginxOptions, names_of
from holdfast.model.component import FIREWALL_TABLES, Binding, Context, Declaration, Drain, Need, Offer
from holdfast.model.domains import is_wildcard
from holdfast.model.logs import SENSITIVE_PATH
from holdfast.model.parts import (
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
    value,
)
from holdfast.model.spec import Host, Layer, Spec
from holdfast.model.staging import VISITOR, StagingTerms
from holdfast.model.templates import render
from holdfast.model.terms import BalancerTerms, EntryTerms, HttpTerms, LogFileTerms, PublicCertificateTerms
from holdfast.model.thresholds import BACKUPS_REFUSED_PERCENT, DISK_NEARLY_FULL_PERCENT, UPLOADS_REFUSED_PERCENT

UNIT, USER = "nginx.service", "www-data"
CONFIG = "/etc/nginx/nginx.conf"
CERTIFICATE, KEY = "/etc/nginx/tls/edge.crt", "/etc/nginx/tls/edge.key"
# Before the name of a staging copy.
PASSWORDS = "/etc/nginx/htpasswd-"
RELOAD, RESTART = "/usr/local/lib/holdfast/edge-reload", "/usr/local/lib/holdfast/edge-restart"
VISITORS, HOLD = f"{FOLDER}/visitors.nft", f"{FOLDER}/restart.nft"
# Limits of a restart: for requests in flight to finish, and for new connections to wait.
DRAIN_S, HOLD_S = 2, 5
# A mark: a reload or restart is about to come.
CLOSING = "/run/holdfast-edge/closing"
# The first exists while this host's disk has no room for uploads. The second grows by a byte with each upload.
NO_ROOM, UPLOADED = "/run/holdfast-edge/no-room", "/run/holdfast-uploaded"
ROOM, ROOM_UNIT = "/usr/local/lib/holdfast/edge-room", "nginx-room"
# A name of our own on the public port: it proves that port, and takes no path from the application.
LOCAL_NAME = "edge.holdfast.internal"
# On this host only: where nothing is known, so that a copy is asked for.
NOWHERE_PORT = 7903
# How each request stands in the log: a JSON object a line.
ACCESS_LOG = LogFileTerms(
    name="http",
    path="/var/log/nginx/access.log",
    unit=UNIT,
    time="at",
    text="{method} {host}{uri} {status} in {seconds} s for {client}",
)
LOG_SETTINGS, LOG_UNIT = "/etc/logrotate.d/nginx", "nginx-logrotate"
# The log is rotated at the first size; all its files together are cut down to the second.
LOG_FILE_MB, LOGS_MB = 100, 500
# A reload gives transfers so long, and a stream may be silent for an hour.
FINISH_S, STREAM_S = 300, 3600
# What pages are made of: see nginx.conf.
FILES = ("code", "picture", "unsaid")
UPLOADS_BYTES, UPLOADS_MIN = 4 * 1024**3, 8
# Bodies of up to this size fit into a tenth of the memory of a server with 2 GB.
IN_MEMORY_BYTES = 128 * 1024**2
UNITS = {"k": 1024, "m": 1024**2, "g": 1024**3}
# So many reloads may have workers that finish at the same time.
OLD_RELOADS = 4


def declare(spec: Spec, layer: Layer, _host: Host) -> Declaration:
    """Open to everybody on 443 and 80; reaches the applications through the balancers of the edge hosts."""
    # What proves from its own host that the public port works, and the unit that must outlive its users.
    terms = EntryTerms(LOCAL_NAME, "/live", HTTP_PORT, unit=UNIT, certificate=CERTIFICATE, key=KEY)
    entries = (Offer(terms, HTTPS_PORT, public=True), Offer(terms, HTTP_PORT, public=True))
    # Without an application nginx is still a sound server: it answers 502 until the first is there.
    public = Need("public-certificate", optional=True, flow=False)
    copies = (Need("staging", first=False, optional=True),) if spec.stagings else ()
    needs = (Need("http", first=False, flow=False), Need("balancer", first=False), public, *copies)
    offers, admissions = (*entries, Offer(ACCESS_LOG, NOWHERE_PORT)), listeners.admissions(NginxOptions.of(layer))
    declared = Declaration(offers, needs, ports=(NOWHERE_PORT,), user=USER, admissions=admissions)
    return with_relay(declared) if spec.sites else declared


def drain_host(_context: Context) -> Drain:
    """Tell clients not to keep their connections: these would break when the floating address moves."""
    return Drain(("install", "-D", "--mode=644", "/dev/null", CLOSING), ("rm", "-f", CLOSING), settle_s=2.0)


def build(context: Context) -> tuple[Part, ...]:
    """Return the parts of one edge host."""
    options = NginxOptions.of(context.layer)
    reload = render(__package__, "reload.sh.j2", closing=CLOSING, old_reloads=OLD_RELOADS, visitors=VISITORS)
    drop_in = render(__package__, "nginx.service.j2", reload=RELOAD, visitors=VISITORS, restart=RESTART)
    return (
        Package("nginx"),
        # So that no client takes all connections.
        Package("nftables"),
        # For a reload, which looks for old workers.
        Package("procps"),
        *_upload_limit(),
        *_log_rotation(),
        *_certificate(context),
        *_relay_identity(context),
        Directory(FOLDER),
        *map(_staging_password, context.bound(StagingTerms)),
        *map(_ipv6, (listeners.of_sites(options), listeners.of_unknown_names(options))),
        _reloading(CONFIG, render(__package__, "nginx.conf.j2", **_values(context, options))),
        _reloading(VISITORS, render(__package__, "visitors.nft.j2", options=options, ports=(HTTPS_PORT, HTTP_PORT))),
        *_restart(options),
        File(RELOAD, reload, mode=0o755),
        systemd_drop_in(UNIT, drop_in),
        Unit(UNIT, verify=("/usr/sbin/nginx", "-t", "-q")),
    )


def _restart(options: NginxOptions) -> tuple[Part, ...]:
    words = {"closing": CLOSING, "restart": HOLD, "drain_s": DRAIN_S, "local_name": LOCAL_NAME, "unit": UNIT}
    return (
        Link(f"{FIREWALL_TABLES}/visitors.nft", VISITORS),
        File(HOLD, render(__package__, "restart.nft.j2", ports=listeners.public_ports(options), hold_s=HOLD_S)),
        File(RESTART, render(__package__, "restart.sh.j2", **words), mode=0o755),
    )


def _ipv6(server: listeners.Listeners) -> File:
    return _reloading(server.ipv6_file, render(__package__, "listen.conf.j2", listeners=server.ports))


def _staging_password(copy: Binding[StagingTerms]) -> File:
    """Read at each request. It is random, so a hash would add nothing."""
    line = f"{VISITOR}:{{PLAIN}}{value(copy.offer.terms.secret)}\n"
    return File(f"{PASSWORDS}{copy.server.component}", line, group=USER, mode=0o640, sensitive=True)


def _upload_limit() -> tuple[Part, ...]:
    """Return what looks at the disk after each upload: a timer alone would let gigabytes through."""
    limits = {"uploads_until": UPLOADS_REFUSED_PERCENT, "small_until": DISK_NEARLY_FULL_PERCENT}
    script = render(__package__, "room.sh.j2", no_room=NO_ROOM, uploaded=UPLOADED, **limits)
    return (
        File(ROOM, script, mode=0o755),
        File(f"/etc/systemd/system/{ROOM_UNIT}.service", render(__package__, "room.service.j2", program=ROOM)),
        *running_unit(f"{ROOM_UNIT}.path", render(__package__, "room.path.j2", uploaded=UPLOADED)),
    )


def _log_rotation() -> tuple[Part, ...]:
    """Return what limits the access log: visitors make it grow, on the disk of the database."""
    words = {
        "file_mb": LOG_FILE_MB,
        "log": ACCESS_LOG.path,
        "settings": LOG_SETTINGS,
        "tight": BACKUPS_REFUSED_PERCENT,
        "room": ROOM,
    }
    return (
        Package("logrotate"),
        File(LOG_SETTINGS, render(__package__, "logrotate.j2", all_mb=LOGS_MB, user=USER, unit=UNIT, **words)),
        File(f"/etc/systemd/system/{LOG_UNIT}.service", render(__package__, "logrotate.service.j2", **words)),
        *running_unit(f"{LOG_UNIT}.timer", render(__package__, "logrotate.timer.j2")),
    )


def _values(context: Context, options: NginxOptions) -> dict[str, object]:
    return {
        "options": options,
        "routes": routes(context),
        "anything": anything(context),
        "closed": sorted({each.server.component for each in context.bound(HttpTerms) if each.offer.terms.closed}),
        "copies": context.bound(StagingTerms),
        "passwords": PASSWORDS,
        "nowhere_port": NOWHERE_PORT,
        "closing": CLOSING,
        "no_room": NO_ROOM,
        "uploaded": UPLOADED,
        "hosts": sorted({each.host.name for each in context.bound(HttpTerms)}),
        "stream_s": STREAM_S,
        **_balancers(context),
        **_page_caches(context),
        "files": FILES,
        "names": sorted({domain for each in context.bound(HttpTerms) for domain in each.offer.terms.domains}),
        "strict": not anything(context) and not options.http_proxies,
        "sites": listeners.of_sites(options),
        "unknown_names": listeners.of_unknown_names(options),
        "uploads": uploads(options),
        "on_disk": largest_body_bytes(options) > IN_MEMORY_BYTES,
        "below": below,
        "sensitive_path": SENSITIVE_PATH,
        "edges": [each.address for each in context.peers if each != context.host],
        "relay": relay_of(context),
        "finish_s": FINISH_S,
        "local_name": LOCAL_NAME,
        **_shown(context),
    }


def _balancers(context: Context) -> dict[str, object]:
    """Return where the balancer of this host is, and those of others."""
    found = context.bound(BalancerTerms)
    own = next(each for each in found if each.host == context.host)
    others = [(each.host.address, each.offer.port) for each in found if each != own]
    return {"balancers": others, "sockets": own.offer.terms.sockets, "changing": own.offer.terms.changing}


def _page_caches(context: Context) -> dict[str, object]:
    """Return the lifetime of cached pages by application, and the distinct ones: nginx needs a location for each."""
    lifetimes_s = {app.server.component: app.offer.terms.page_cache_s for app in context.bound(HttpTerms)}
    enabled = {application: lifetime_s for application, lifetime_s in lifetimes_s.items() if lifetime_s}
    return {"page_caches": enabled, "page_lifetimes_s": sorted(set(enabled.values()))}


def _shown(context: Context) -> dict[str, object]:
    """Return the certificate that visitors see, and where the edge hosts find what its authority asks for."""
    public = {each.host.name: each for each in context.bound(PublicCertificateTerms)}
    own = public.get(context.host.name)
    if own is None:
        return {"certificate": CERTIFICATE, "key": KEY, "challenges": ""}
    return asdict(own.offer.terms)


def certificate(context: Context) -> str:
    """Return the file of the certificate that visitors see."""
    return str(_shown(context)["certificate"])


def routes(context: Context) -> tuple[tuple[str, str], ...]:
    """Return how a request's name and path lead to an application: patterns, wildcards last, long paths first."""
    found = {
        (binding.offer.terms.path, domain, binding.server.component)
        for binding in context.bound(HttpTerms)
        for domain in binding.offer.terms.domains
    }
    ordered = sorted(found, key=lambda each: (is_wildcard(each[1]), -len(each[0]), each))
    return tuple((_route(domain, path), name) for path, domain, name in ordered)


def _route(domain: str, path: str) -> str:
    pattern = below(domain + path)
    return pattern.replace(r"\*", "[^./]+", 1) if is_wildcard(domain) else pattern


def below(path: str) -> str:
    """Return the pattern of a path and all that is below it."""
    return f"^{re.escape(path.rstrip('/'))}(/|$)"


def uploads(options: NginxOptions) -> int:
    """Return how many large uploads one client may have under way, and all together on the disk: 4 GB, or some."""
    return max(UPLOADS_MIN, min(UPLOADS_BYTES // largest_body_bytes(options), options.connections_per_client))


def largest_body_bytes(options: NginxOptions) -> int:
    """Return the size of the largest request; 4 GB where there is no limit."""
    found = re.fullmatch(r"(\d+)([kmg])", options.max_body_size)
    return int(found[1]) * UNITS[found[2]] if found else UPLOADS_BYTES


def anything(context: Context) -> str:
    """Return the application that answers to any name: the one that has none of its own; "" when there is none."""
    return next((each.server.component for each in context.bound(HttpTerms) if not each.offer.terms.domains), "")


def _reloading(path: str, content: str, mode: int = 0o644) -> File:
    return File(path, content, mode=mode, unit=UNIT, effect=Effect.RELOAD, sensitive=mode == 0o600)


def _certificate(context: Context) -> tuple[Part, ...]:
    options = NginxOptions.of(context.layer)
    declared = _users_own(options) if options.certificate else (_cluster_made(context),)
    name = "edge/own" if options.certificate else "pki/edge"
    return (
        *declared,
        _reloading(CERTIFICATE, value(f"{name}.crt")),
        _reloading(KEY, value(f"{name}.key"), mode=0o600),
    )


def _relay_identity(context: Context) -> tuple[Part, ...]:
    if not (relay := relay_of(context)):
        return ()
    own = f"pki/{PURPOSE}/{context.host.name}"
    return (
        _reloading(relay.certificate, value(f"{own}.crt")),
        _reloading(relay.key, value(f"{own}.key"), mode=0o600),
        _reloading(relay.authority, value(f"pki/ca/{PURPOSE}.crt")),
    )


def _users_own(options: NginxOptions) -> tuple[Part, ...]:
    return (Secret("edge/own.crt", file=options.certificate), Secret("edge/own.key", file=options.key))


def _addresses(site: Spec) -> tuple[str, ...]:
    own = tuple(at for each in map(site.host, site.hosts_of("edge")) for at in (each.address, each.public) if at)
    return (site.entry.vip, *own) if site.entry.vip else own


def _cluster_made(context: Context) -> Certificate:
    names = names_of(context.spec, context.layer)
    sites = [context.spec.at(each.name) for each in context.spec.sites] or [context.spec]
    addresses = tuple(dict.fromkeys(address for site in sites for address in _addresses(site)))
    # The short name is for people only, and X.509 allows 64 characters.
    common = next(name for name in (*names, context.spec.name) if len(name) <= 64)
    # One certificate for all edge hosts: a client must see the same one whoever holds the address.
    return Certificate("pki/edge", common, (*names, LOCAL_NAME), addresses, browsers=True)
