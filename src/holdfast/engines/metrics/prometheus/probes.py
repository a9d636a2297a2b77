"""Probes that check whether a host exports its metrics, and whether its Prometheus and Alertmanager are ready."""

from collections.abc import Callable
from urllib.parse import urlencode

from holdfast.core.contract.context import Context
from holdfast.core.contract.hooks.monitoring import ScrapeRouteTerms
from holdfast.core.contract.probes import LOCAL_REQUEST_TIMEOUT_S, Answer, Probe, Reading, http_request
from holdfast.engines.damaged_data import quarantine_probe
from holdfast.engines.metrics.prometheus.build import (
    ALERTMANAGER_PORT,
    ALERTMANAGER_UNIT,
    EXPORTER_PORT,
    EXPORTER_UNIT,
    SERVER_PORT,
    SERVER_UNIT,
    TLS,
    TSDB,
)
from holdfast.engines.metrics.prometheus.export import problems_query
from holdfast.engines.metrics.prometheus.readings import read_exports, read_http_status, read_refusal
from holdfast.engines.metrics.prometheus.spec import MetricsOptions, server_hosts


def probes(context: Context) -> tuple[Probe, ...]:
    """Return probes that send a cheap HTTP request to every service on the host."""
    base_url = f"https://{context.host.address}"
    if context.host.name not in server_hosts(context.spec, context.layer):
        # This host has no client certificate for metrics, so the exporter is expected to refuse the request.
        request = http_request(f"{base_url}:{EXPORTER_PORT}/", ca_file="/etc/holdfast/ca.crt")
        return (Probe("refusal", request, read_refusal, (EXPORTER_UNIT,), LOCAL_REQUEST_TIMEOUT_S),)

    def http_probe(
        name: str, port: int, path: str, unit: str, read: Callable[[Answer], Reading] = read_http_status
    ) -> Probe:
        request = http_request(f"{base_url}:{port}{path}", ca_file=f"{TLS}/ca.crt", identity=f"{TLS}/client")
        return Probe(name, request, read, (unit,), LOCAL_REQUEST_TIMEOUT_S)

    has_exports = MetricsOptions.of(context.layer).remote_write or context.bindings_of(ScrapeRouteTerms)
    query = f"/api/v1/query?{urlencode({'query': problems_query(context.host.name)})}"
    return (
        http_probe("exporter", EXPORTER_PORT, "/", EXPORTER_UNIT),
        http_probe("server", SERVER_PORT, "/-/ready", SERVER_UNIT),
        http_probe("alerts", ALERTMANAGER_PORT, "/-/ready", ALERTMANAGER_UNIT),
        *((http_probe("exports", SERVER_PORT, query, SERVER_UNIT, read_exports),) if has_exports else ()),
        quarantine_probe(TSDB, SERVER_UNIT),
    )
