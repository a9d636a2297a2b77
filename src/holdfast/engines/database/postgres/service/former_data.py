"""When a restore runs on the leader, keep the former data until the cluster has accepted the restored data.

The former data is moved to a folder that is named after the restore. The dcs (Patroni's distributed
configuration store) records which restores were accepted. So after a crash, this host can tell whether to start with
the former data or with the restored data.
"""

from pathlib import Path

from holdfast.host import files
from holdfast.host.restored_copies import require_free_space
from holdfast.host.waiting import FOREVER

from .dcs import Dcs
from .restore_note import RestoreRecord
from .sessions import run


def former_data_path(data: Path, restore: RestoreRecord) -> Path:
    """Return the folder that holds the former data during a restore."""
    return data.with_name(f"{data.name}.before-{restore.planned_at}")


def list_former_data(data: Path) -> list[Path]:
    """Return the folders that hold former data."""
    return list(data.parent.glob(f"{data.name}.before-*"))


def set_aside(data: Path, restore: RestoreRecord) -> None:
    """Move a stopped server's data aside, if there is free space for a second copy. Raises HostError, OSError."""
    du_output = run("du", "--summarize", "--bytes", "--exclude=pg_wal", data, timeout_s=FOREVER).stdout_or_raise()
    require_free_space(data, int(du_output.split()[0]))
    files.move(data, former_data_path(data, restore))


def settle_former_data(data: Path, dcs: Dcs) -> None:
    """Delete the former data if the cluster has accepted the restore, and otherwise move the former data back.

    Raises DcsError, OSError.
    """
    for folder in list_former_data(data):
        if folder in (former_data_path(data, restore) for restore in dcs.past_restores()):
            files.remove(folder)
        else:
            files.remove(data)
            files.move(folder, data)
