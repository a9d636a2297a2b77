"""Probe whether the edge answers on its public port, and when its certificate expires."""

from functools import partial

from holdfast.core.contract.context import Context
from holdfast.core.contract.hooks.inspection import Inspection, Stage
from holdfast.core.contract.kinds import HttpTerms
from holdfast.core.contract.probes import LOCAL_REQUEST_TIMEOUT_S, Call, Probe, call_of, http_request
from holdfast.engines.edge.nginx.build import ACCESS_LOG, LOCAL_NAME, UNIT, served_certificate_path
from holdfast.engines.edge.nginx.inspection import read_edge
from holdfast.engines.edge.nginx.listeners import HTTP_PORT, HTTPS_PORT
from holdfast.engines.edge.nginx.readings import read_status_page
from holdfast.engines.edge.nginx.spec import NginxOptions


def probes(context: Context) -> tuple[Probe, ...]:
    """Return the probe that requests the status page through the public port, with an internal host name."""
    # The certificate is not verified, because one that the user supplies does not cover `LOCAL_NAME`.
    request = http_request(f"https://{LOCAL_NAME}/status", address="127.0.0.1", ca_file=None)
    is_user_supplied = bool(NginxOptions.of(context.layer).certificate)
    read = partial(read_status_page, certificate=served_certificate_path(context), is_user_supplied=is_user_supplied)
    return (Probe("front", request, read, (UNIT,), LOCAL_REQUEST_TIMEOUT_S),)


def traffic(context: Context, sample_bytes: int) -> Call:
    """Return the collector that counts the requests in the access log."""
    hosts = {host.address: host.name for host in context.spec.hosts}
    options = {
        "path": ACCESS_LOG.path,
        "hosts_by_address": hosts,
        "sample_bytes": sample_bytes,
        "applications": sorted({binding.server.component for binding in context.bindings_of(HttpTerms)}),
        "certificate": served_certificate_path(context),
    }
    return Call(f"{__package__}.service.traffic:collect", options)


def requests(context: Context, application: str, position: tuple[int, ...]) -> Call:
    """Return the collector that lists an application's requests in the access log."""
    hosts = {host.address: host.name for host in context.spec.hosts}
    options = {"path": ACCESS_LOG.path, "hosts_by_address": hosts, "application": application, "position": position}
    return Call(f"{__package__}.service.requests:collect", options)


def inspections(context: Context) -> tuple[Inspection, ...]:
    """Return the inspection of the public ports."""
    collect = Call(f"{__package__}.service.inspection:collect", {"ports": (HTTPS_PORT, HTTP_PORT)})
    return (Inspection(Stage.EDGE, collect, call_of(read_edge, host=context.host.name, port=HTTPS_PORT)),)
