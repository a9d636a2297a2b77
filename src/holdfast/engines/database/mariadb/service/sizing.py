"""The server variables that depend on this member's memory and disk. They are computed when the server starts."""

import shutil
from collections.abc import Mapping

from holdfast.host import memory
from holdfast.host.disks import MIB

from .facts import DATA, GaleraFacts

# Disk limits for the binlog and for temporary tables. Each limit rises from its base value to its maximum as the
# free disk space grows. The binlog never gets more than a tenth of the disk.
BASE_BINLOG_MB, MAX_BINLOG_MB = 4096, 65536
BASE_TEMP_TABLES_MB, MAX_TEMP_TABLES_MB = 2048, 65536


def compute_variables(share_mb: int, disk_mb: int, free_mb: int) -> dict[str, str]:
    """Return the variables, given the member's share of the memory and the size and free space of its data disk."""
    binlog_mb = min(disk_mb // 10, max(BASE_BINLOG_MB, free_mb // 10), MAX_BINLOG_MB)
    temp_tables_mb = min(max(BASE_TEMP_TABLES_MB, free_mb // 16), MAX_TEMP_TABLES_MB)
    return {
        "innodb_buffer_pool_size": str(share_mb * MIB),
        "max_binlog_total_size": str(binlog_mb * MIB),
        "innodb_temp_data_file_path": f"ibtmp1:12M:autoextend:max:{temp_tables_mb}M",
    }


def measure_variables(facts: GaleraFacts) -> dict[str, str]:
    """Return `compute_variables` for this host as it is now. Raises OSError."""
    disk = shutil.disk_usage(DATA)
    return compute_variables(memory.read_share_mb(facts.layer), disk.total // MIB, disk.free // MIB)


def server_options(variables: Mapping[str, str], configured: Mapping[str, str]) -> list[str]:
    """Return ``variables`` as command line options, except those already ``configured`` in option files."""
    return [f"--{name.replace('_', '-')}={value}" for name, value in variables.items() if name not in configured]
