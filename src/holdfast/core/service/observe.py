"""Run health probes on a server in parallel."""

from holdfast.core.service.protocol import Data
from holdfast.core.service.requests import ObserveRequest
from holdfast.host.probe_runner import MAX_PARALLEL_PROBES, run_probes


def answer(request: ObserveRequest) -> Data:
    """Run the request's ``probes``, and return the output of each under that probe's key."""
    max_parallel = request.get("max_parallel", MAX_PARALLEL_PROBES)
    return run_probes(request["probes"], scale_timeout=True, max_parallel=max_parallel)
