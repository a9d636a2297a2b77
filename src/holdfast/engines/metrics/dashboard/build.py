"""The parts of the web console. Its server is socket-activated, and runs only while the console is in use."""

import json
from collections.abc import Iterable
from dataclasses import asdict

from holdfast.config.new_defaults import NewDefault
from holdfast.config.spec import Host, Layer, Spec
from holdfast.core.contract.context import Context, Declaration, Need, Neighbour, Offer
from holdfast.core.contract.hooks.monitoring import PAGE_PORT, MetricsTerms, MonitoringOptions, Page, WebConsole
from holdfast.core.contract.kinds import AlertsTerms, LogStoreTerms, MetricsStoreTerms, PageTerms, Terms
from holdfast.core.contract.parts import (
    PICTURE,
    RUNBOOK,
    Certificate,
    Directory,
    Effect,
    File,
    Package,
    Part,
    Secret,
    User,
    running_unit,
    value_mark,
)
from holdfast.core.contract.programs import LIBRARY, NODE, code_digest_file
from holdfast.core.contract.sql import database_account
from holdfast.core.contract.templates import render

NAME = "dashboard"
# The port on localhost at which the console is reached through an SSH tunnel.
LOCAL_PORT = 8442
FOLDER = f"/etc/{NAME}"
SERVICE, SOCKET = f"{NAME}.service", f"{NAME}.socket"
CERTIFICATE, SESSION_KEY_SECRET = f"pki/{NAME}", f"{NAME}/sessions"
STATIC_FILES = ("index.html", "page.css", "login.js", "page.js", "views.js", "charts.js")


def place(spec: Spec, layer: Layer) -> tuple[str, ...]:
    """Return the hosts that serve the console: the monitoring hosts that store metrics, and all edge hosts.

    The edge hosts are included so that the console can be reached at the floating address.
    """
    edges = (host for edge in spec.of_kind("edge") for host in edge.hosts)
    return tuple(sorted({*spec.choose_pair(layer.hosts), *edges})) if layer.hosts else ()


def new_defaults(_spec: Spec, _layer: Layer) -> Iterable[NewDefault]:
    """Yield what users notice of the console's new login."""
    yield NewDefault("the console's login uses no cookie", "everybody must log in again", "", since=(2, 1))


def page_of(layer: Layer) -> Page:
    """Return the console's options, which the cluster file has under ``page``."""
    return MonitoringOptions.of(layer).page


def password_secret_name(user: str) -> str:
    """Return the name of the secret that holds a user's password."""
    return f"{NAME}/user/{user}"


def web_console(context: Context) -> WebConsole:
    """Return the settings for `holdfast show console`: the local port, and the secret with each user's password."""
    return WebConsole(LOCAL_PORT, {user: password_secret_name(user) for user in page_of(context.layer).users})


def declare(_spec: Spec, layer: Layer, _host: Host) -> Declaration:
    """Declare which monitoring services the console queries. None of them has to start first."""
    needs = (
        Need("metrics-store", starts_first=False),
        Need("alerts", starts_first=False),
        Need("log-store", starts_first=False, optional=True),
        Need("metrics", starts_first=False, connects=False),
    )
    offers = (Offer(PageTerms(), PAGE_PORT, public=True),) if page_of(layer).public else ()
    return Declaration(offers, needs, ports=(LOCAL_PORT,), identities=("metrics",))


def build(context: Context) -> tuple[Part, ...]:
    """Return the parts of one host."""
    host, page = context.host.name, page_of(context.layer)
    return (
        Package("python3"),
        Package("libjs-bootstrap5"),
        Package("libjs-chart.js"),
        User(NAME),
        Directory(FOLDER),
        _restarting_file(f"{FOLDER}/ca.crt", value_mark("pki/ca.crt")),
        _private_file(
            "client.pem", f"{value_mark(f'pki/metrics/{host}.crt')}\n{value_mark(f'pki/metrics/{host}.key')}\n"
        ),
        *(_certificate_parts(context) if page.public else ()),
        Secret(SESSION_KEY_SECRET, length=48),
        *(Secret(password_secret_name(user), length=24) for user in page.users),
        _private_file("settings.json", _settings_json(context, page)),
        # These two files hold no secrets. They are private only so that `holdfast plan` omits their long diffs.
        _private_file("topology.svg", value_mark(PICTURE)),
        _private_file("runbook.html", value_mark(RUNBOOK)),
        code_digest_file(SOCKET, "dashboard"),
        Directory(f"{LIBRARY}/{NAME}"),
        *(_restarting_file(f"{LIBRARY}/{NAME}/{name}", render(__package__, f"{name}.j2")) for name in STATIC_FILES),
        *_unit_parts(page),
    )


def list_members(context: Context, members: tuple[Neighbour, ...]) -> tuple[Part, ...]:
    """Return the file with what the console needs to know of the design, to judge the site as `status` does."""
    site = {
        # A member without probes has no metrics.
        "members": sorted((each.member.component, each.member.host) for each in members if each.probes),
        "vital": sorted({each.member.component for each in members if each.vital}),
        "violations": {each.member.component: asdict(each.violations) for each in members if each.violations},
        "has_vip": bool(context.spec.edge.vip),
        "has_sites": bool(context.spec.sites),
    }
    return (_restarting_file(f"{FOLDER}/site.json", json.dumps(site, sort_keys=True) + "\n"),)


def _private_file(name: str, content: str) -> File:
    return File.private(f"{FOLDER}/{name}", content, NAME, SOCKET, Effect.RESTART)


def _restarting_file(path: str, content: str) -> File:
    """Return a file that restarts the console when it changes."""
    return File(path, content, unit=SOCKET, effect=Effect.RESTART)


def _certificate_parts(context: Context) -> Iterable[Part]:
    """Yield the console's certificate, which is valid for each of its hosts and for the floating address."""
    spec = context.spec
    floating_addresses = (spec.edge.vip,) if spec.edge.vip else ()
    hosts = place(spec, context.layer)
    addresses = (*floating_addresses, *(spec.host(name).address for name in hosts))
    yield Certificate(CERTIFICATE, spec.name, (*hosts, *spec.domains), addresses, for_browsers=True)
    yield _private_file("page.pem", f"{value_mark(f'{CERTIFICATE}.crt')}\n{value_mark(f'{CERTIFICATE}.key')}\n")


def _settings_json(context: Context, page: Page) -> str:
    """Return the settings as JSON: what the console shows, and which servers it queries, local ones first."""

    def servers(kind: type[Terms]) -> list[str]:
        bindings = sorted(context.bindings_of(kind), key=lambda binding: binding.host != context.host)
        return [f"{binding.host.name}:{binding.offer.port}" for binding in bindings]

    # All members that offer metrics on the same port have the same charts and limits, so keep one for each port.
    terms_by_port = {binding.offer.port: binding.offer.terms for binding in context.bindings_of(MetricsTerms)}
    metrics = terms_by_port.values()
    log_stores = context.bindings_of(LogStoreTerms)
    settings = {
        "cluster": context.spec.name,
        "hosts": {host.name: host.zone for host in context.spec.hosts},
        "applications": {layer.name: _describe_application(layer.name) for layer in context.spec.of_kind("app")},
        "figures": servers(MetricsStoreTerms),
        "alerts": servers(AlertsTerms),
        "receiver": context.bindings_of(AlertsTerms)[0].offer.terms.receiver,
        "logs": {"servers": servers(LogStoreTerms), "user": log_stores[0].offer.terms.user} if log_stores else {},
        "log_password": value_mark(log_stores[0].offer.terms.secret) if log_stores else "",
        "charts": [[chart.title, chart.unit, chart.expression] for terms in metrics for chart in terms.charts],
        "limits": [[limit.title, limit.usage_expression] for terms in metrics for limit in terms.limits],
        "users": {user: value_mark(password_secret_name(user)) for user in page.users},
        # A site does not hear of the other one's logouts, so it must not accept its sessions.
        "sessions": value_mark(SESSION_KEY_SECRET) + context.host.site,
    }
    return json.dumps(settings, indent=1, ensure_ascii=False) + "\n"


def _describe_application(name: str) -> dict[str, str]:
    """Return an application's database, and a regular expression for all of its systemd units."""
    prefix = "app" if name == "app" else f"app-{name}"
    units = f"^{prefix}(-(instance|single|scheduler|(worker|job)-.+))?[.]service$"
    return {"database": database_account(name), "units": units}


def _unit_parts(page: Page) -> Iterable[Part]:
    service = render(__package__, "dashboard.service.j2", name=NAME, node=NODE, folder=FOLDER)
    yield File(f"/etc/systemd/system/{SERVICE}", service)
    ports = (PAGE_PORT,) if page.public else ()
    socket = render(__package__, "dashboard.socket.j2", ports=ports, local_port=LOCAL_PORT)
    yield from running_unit(SOCKET, socket)
