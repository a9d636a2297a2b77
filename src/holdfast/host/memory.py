"""This host's memory, and each layer's share of it: memory [LAYER]"""

import re
import sys
from contextlib import suppress
from pathlib import Path

from holdfast.host import records
from holdfast.model.memory_budget import CLAIMS_FILE, LIMIT_FILE, Claim, divide_memory

MEMINFO = Path("/proc/meminfo")
# Limit file → its unit in bytes. A container sees its own cgroup (version 2 or 1) at the root.
LIMITS = {
    Path("/sys/fs/cgroup/memory.max"): 1,
    Path("/sys/fs/cgroup/memory/memory.limit_in_bytes"): 1,
    Path(LIMIT_FILE): 2**20,
}
# Version 1.0.0 gave this much to every engine, and its hosts have no claims file.
FALLBACK_MB = 256


def total_mb() -> int:
    """Return the memory that this host may use, in MiB. Raises OSError."""
    sizes_bytes = [int(re.findall(r"MemTotal:\s*(\d+)", MEMINFO.read_text())[0]) * 1024]
    for path, unit_bytes in LIMITS.items():
        # Missing, or "max".
        with suppress(OSError, ValueError):
            sizes_bytes.append(int(path.read_text()) * unit_bytes)
    return min(sizes_bytes) // 2**20


def shares_mb() -> dict[str, int]:
    """Return the share of each layer on this host, in MiB. Raises OSError."""
    return divide_memory(total_mb(), records.read_or(dict[str, Claim], Path(CLAIMS_FILE), {}))


def share_mb(layer: str) -> int:
    """Return the share of one layer, in MiB. Raises OSError."""
    return shares_mb().get(layer, FALLBACK_MB)


def main(layer: str = "") -> None:
    """Print one share as a number, or all as the facts of a probe."""
    if layer:
        print(share_mb(layer))
        return
    print(f"memory={total_mb()} MB")
    for name, size_mb in shares_mb().items():
        print(f"memory for {name}={size_mb} MB")


if __name__ == "__main__":
    main(*sys.argv[1:])
