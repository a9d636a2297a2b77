"""The parameters that depend on a member's memory and free disk space. All sizes are in MiB.

Disk limits are powers of two, so that they seldom change.
"""

import json
from pathlib import Path

from holdfast.host import files, memory
from holdfast.host.disks import MIB

from .facts import MemberFacts

MIN_SLOT_LIMIT_MB = 64
MIN_TEMP_LIMIT_MB, USUAL_TEMP_LIMIT_MB = 16, 5120
MIN_WAL_MB, USUAL_WAL_MB, MAX_WAL_MB = 256, 2048, 8192


def _floor_power_of_two(number: int) -> int:
    """Round down to a power of two."""
    return 1 << (max(number, 1).bit_length() - 1)


def slot_limit_mb(wal_bytes: int, free_bytes: int) -> int:
    """Return the limit on the WAL that replication slots retain: at most a third of the space available to WAL.

    The rest is left for the tables and for further WAL: PostgreSQL enforces the limit only at the next checkpoint.
    """
    return max(MIN_SLOT_LIMIT_MB, _floor_power_of_two((wal_bytes + free_bytes) // MIB // 3))


def wal_size_mb(wal_bytes: int, free_bytes: int) -> int:
    """Return ``max_wal_size``: `USUAL_WAL_MB`, or a sixteenth of the space available to WAL if that is more.

    On a small disk, the size is reduced to `slot_limit_mb`. It always lies between `MIN_WAL_MB` and `MAX_WAL_MB`.
    """
    preferred_mb = max(USUAL_WAL_MB, _floor_power_of_two((wal_bytes + free_bytes) // MIB // 16))
    return max(MIN_WAL_MB, min(slot_limit_mb(wal_bytes, free_bytes), preferred_mb, MAX_WAL_MB))


def temp_limit_mb(free_bytes: int) -> int:
    """Return the limit for one process's temporary files.

    The limit is `USUAL_TEMP_LIMIT_MB`, or an eighth of the free space if that is more. On a small disk, it is reduced
    to a quarter of the free space, so that the three processes of a parallel query cannot fill the disk.
    """
    quarter_mb = _floor_power_of_two(max(free_bytes // MIB // 4, MIN_TEMP_LIMIT_MB))
    return min(quarter_mb, max(USUAL_TEMP_LIMIT_MB, quarter_mb // 2))


def memory_parameters_mb(buffers_mb: int, total_mb: int, max_connections: int) -> dict[str, int]:
    """Return the memory parameters that match shared buffers of ``buffers_mb`` on a host with ``total_mb``."""
    return {
        "effective_cache_size": max(1024, min(3 * buffers_mb, total_mb * 3 // 4)),
        # If all sessions sort at once, together they use as much memory as the shared buffers.
        "work_mem": min(max(4, buffers_mb // max_connections), 64),
        # Each of the three autovacuum workers may use this much.
        "maintenance_work_mem": min(max(64, buffers_mb // 8), 1024),
    }


def write_local_config(facts: MemberFacts) -> None:
    """Write the folder from which Patroni reads its configuration. Raises OSError.

    The folder holds a link to Patroni's configuration file, and a second file with this host's ``shared_buffers``.
    Unlike the other parameters, ``shared_buffers`` is not set by ALTER SYSTEM, because a clone or a restore could
    then carry the value to a host with less memory.
    """
    # Settings written by Holdfast 1.0.0 lack ``patroni_file``. Nothing needs to be done then, because that version's
    # systemd unit does not use the folder.
    if not facts.patroni_file:
        return
    folder = Path(facts.runtime_dir, "config")
    parameters = {"shared_buffers": f"{memory.read_share_mb(facts.layer)}MB"}
    files.make_folder(folder)
    files.link(folder / "member.yml", facts.patroni_file)
    files.replace(folder / "memory.yml", json.dumps({"postgresql": {"parameters": parameters}}) + "\n")
