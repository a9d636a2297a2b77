"""Run probes on a server in parallel."""

from holdfast.host.probe_runner import run_probes
from holdfast.runner.onhost.protocol import Data


def answer(request: Data) -> Data:
    """Run probes and return their answers by key."""
    return run_probes(request["probes"], scale_timeout=True)
