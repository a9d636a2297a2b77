"""Run probes on a server in parallel."""

import os
from concurrent.futures import ThreadPoolExecutor

from holdfast.runner.onhost.processes import run
from holdfast.runner.onhost.protocol import Data

# One probe per processor, plus one that may be waiting for I/O. More probes would compete for the kernel's locks on
# shared libraries, which delays the start of every other process, however urgent: by 0.3 s with eight probes on two
# processors.
MAX_PARALLEL_PROBES = min(8, (os.cpu_count() or 1) + 1)


def answer(request: Data, low_priority: bool = False) -> Data:
    """Run probes and return their outputs by key.

    ``low_priority`` runs them at low priority, for a caller that has not lowered its own.
    """
    probes = request["probes"]
    with ThreadPoolExecutor(max_workers=MAX_PARALLEL_PROBES) as pool:
        outputs = pool.map(lambda probe: run(probe["argv"], probe["timeout_s"], low_priority=low_priority), probes)
    return {
        probe["key"]: {"exit_code": result.exit_code, "stdout": result.stdout, "stderr": result.stderr}
        for probe, result in zip(probes, outputs, strict=True)
    }
