"""Probe whether the edge answers on its public port, and when its certificate expires."""

from functools import partial

from holdfast.core.contract.context import Context
from holdfast.core.contract.probes import LOCAL_REQUEST_TIMEOUT_S, Probe, http_request
from holdfast.engines.edge.nginx.build import LOCAL_NAME, UNIT, served_certificate_path
from holdfast.engines.edge.nginx.readings import read_status_page
from holdfast.engines.edge.nginx.spec import NginxOptions


def probes(context: Context) -> tuple[Probe, ...]:
    """Return the probe that requests the status page through the public port, with an internal host name."""
    # The certificate is not verified, because one that the user supplies does not cover `LOCAL_NAME`.
    request = http_request(f"https://{LOCAL_NAME}/status", address="127.0.0.1", ca_file=None)
    is_user_supplied = bool(NginxOptions.of(context.layer).certificate)
    read = partial(read_status_page, certificate=served_certificate_path(context), is_user_supplied=is_user_supplied)
    return (Probe("front", request, read, (UNIT,), LOCAL_REQUEST_TIMEOUT_S),)
