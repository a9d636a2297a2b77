"""Probe whether the proxy answers."""

from holdfast.core.contract.context import Context
from holdfast.core.contract.probes import LOCAL_REQUEST_TIMEOUT_S, Probe, http_request
from holdfast.engines.edge.tlsproxy.build import RUN_DIR, UNIT
from holdfast.engines.edge.tlsproxy.readings import read_liveness


def probes(_context: Context) -> tuple[Probe, ...]:
    """Return a probe that reaches no application: those have probes of their own."""
    request = http_request("http://localhost/", address=f"{RUN_DIR}/live.sock")
    return (Probe("live", request, read_liveness, (UNIT,), LOCAL_REQUEST_TIMEOUT_S),)
