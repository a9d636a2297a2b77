"""Install the service that judges what customers get, and exports the verdict as metrics."""

import json
from collections.abc import Iterator
from dataclasses import asdict
from urllib.parse import urlsplit

from holdfast.common.domains import covers
from holdfast.common.grouping import group_by_key
from holdfast.core.contract.context import Context, Neighbour
from holdfast.core.contract.hooks.monitoring import Check
from holdfast.core.contract.kinds import HttpTerms
from holdfast.core.contract.parts import Effect, File, Package, Part, escape_marks, running_unit
from holdfast.core.contract.programs import NODE, code_digest, code_digest_file
from holdfast.core.contract.templates import render
from holdfast.engines.metrics.prometheus.build import EXPORTER_PORT, FOLDER, REQUESTS_PORT, SERVER_PORT, TLS
from holdfast.engines.metrics.prometheus.spec import MetricsOptions, server_hosts

UNIT = "prometheus-requests.service"
SETTINGS = f"{FOLDER}/requests.json"
TEXTFILE = "/var/lib/prometheus/node-exporter/requests.prom"


def build_judging_parts(context: Context, neighbours: tuple[Neighbour, ...]) -> Iterator[Part]:
    """Yield the service of one host. See `RequestsSettings` in `service/requests.py` for the settings."""
    spec, is_judge = context.spec, context.host.name in server_hosts(context.spec, context.layer)
    checks = MetricsOptions.of(context.layer).checks if is_judge else ()
    traffic = next((neighbour.traffic for neighbour in neighbours if neighbour.traffic), None)
    edges = sorted({host for layer in spec.of_kind("edge") for host in layer.hosts})
    # An address that a provider routes may not be reachable from inside.
    has_own_vip = spec.edge.vip and not spec.edge.moved_by_provider
    settings = {
        "address": context.host.address,
        "port": REQUESTS_PORT,
        "exporter_port": EXPORTER_PORT,
        "tls": TLS,
        "textfile": TEXTFILE,
        "examine_argv": (NODE, "prometheus", "examine"),
        "traffic": asdict(traffic) if traffic else {},
        "is_judge": is_judge,
        "hosts": {host.name: host.address for host in spec.hosts},
        "edges": edges,
        "has_other_site": bool(spec.sites),
        "entrances": [spec.edge.vip] if has_own_vip else [spec.host(name).address for name in edges],
        "checks": [check.model_dump() | {"application": _find_application(context, check)} for check in checks],
        "servers": _list_servers(context) if is_judge else {},
        "prometheus": f"{context.host.name}:{SERVER_PORT}" if is_judge else "",
    }
    collector_digest = code_digest(traffic.function.partition(":")[0]) if traffic else ""
    yield from [Package("curl")] if checks else []
    yield File(SETTINGS, escape_marks(json.dumps(settings, indent=1)) + "\n", unit=UNIT, effect=Effect.RESTART)
    yield code_digest_file(UNIT, "prometheus requests", settings=collector_digest)
    yield from running_unit(UNIT, render(__package__, "requests.service.j2", node=NODE, settings=SETTINGS))


def _list_servers(context: Context) -> dict[str, list[str]]:
    """Return the hosts of each application that serves on several at once. A single instance moves as a whole."""
    bindings = (binding for binding in context.bindings_of(HttpTerms) if not binding.offer.terms.is_single)
    hosts = group_by_key((binding.server.component, binding.server.host) for binding in bindings)
    return {name: sorted(set(hosts[name])) for name in sorted(hosts) if len(set(hosts[name])) > 1}


def _find_application(context: Context, check: Check) -> str:
    """Return the application that serves a URL. As at the edge, exact domains and longer paths come first."""
    url = urlsplit(check.url)

    def rank(terms: HttpTerms) -> tuple[bool, bool, int]:
        is_served = covers(terms.domains, url.hostname or "") and f"{url.path}/".startswith(f"{terms.path}/")
        return is_served, url.hostname in terms.domains, len(terms.path)

    best = max(context.bindings_of(HttpTerms), key=lambda binding: rank(binding.offer.terms), default=None)
    return best.server.component if best else ""
