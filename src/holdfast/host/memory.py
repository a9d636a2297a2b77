"""Determine this host's memory, and the share of it that each layer (a database, cache or application) gets.

This module can also be run on a server, as ``holdfast-node host memory LAYER``.
"""

import re
import sys
from contextlib import suppress
from pathlib import Path

from holdfast.core.contract.memory_budget import CLAIMS_FILE, LIMIT_FILE, Claim, divide_memory
from holdfast.host import records

MEMINFO = Path("/proc/meminfo")
# The files that may hold a memory limit, each with its conversion factor to bytes. Inside a container, the root of
# /sys/fs/cgroup (version 2 or 1) is the container's own cgroup.
LIMIT_FILES = {
    Path("/sys/fs/cgroup/memory.max"): 1,
    Path("/sys/fs/cgroup/memory/memory.limit_in_bytes"): 1,
    Path(LIMIT_FILE): 2**20,
}
# `CLAIMS_FILE` lists the memory that each layer asks for. A layer that it does not list gets FALLBACK_MB. Hosts set
# up by Holdfast 1.0.0 have no such file, and that version gave this much to every layer.
FALLBACK_MB = 256


def read_total_mb() -> int:
    """Return the memory that this host may use, in MiB. Raises OSError."""
    physical_kib = int(re.findall(r"MemTotal:\s*(\d+)", MEMINFO.read_text())[0])
    sizes_bytes = [physical_kib * 1024]
    for path, unit_bytes in LIMIT_FILES.items():
        # The file may be missing, or contain "max" for no limit.
        with suppress(OSError, ValueError):
            sizes_bytes.append(int(path.read_text()) * unit_bytes)
    return min(sizes_bytes) // 2**20


def read_shares_mb() -> dict[str, int]:
    """Return the share of each layer on this host, in MiB. Raises OSError."""
    claims_by_layer = records.read_or(dict[str, Claim], Path(CLAIMS_FILE), default={})
    return divide_memory(read_total_mb(), claims_by_layer)


def read_share_mb(layer: str) -> int:
    """Return the share of one layer, in MiB. Raises OSError."""
    return read_shares_mb().get(layer, FALLBACK_MB)


def main(layer: str) -> None:
    """Print the share of ``layer`` in MiB."""
    print(read_share_mb(layer))


if __name__ == "__main__":
    main(*sys.argv[1:])
