"""The data of a leader that is restored on its own host: it is kept aside until the cluster has accepted the restore.

Its folder is named for that restore, and the dcs knows which restores were accepted. So after any crash the member
knows which data it must start with.
"""

from pathlib import Path

from holdfast.host import files
from holdfast.host.restored_copies import require_room
from holdfast.host.waiting import FOREVER

from .dcs import Dcs
from .restore_note import RestoreNote
from .sessions import run


def folder_of(data: Path, note: RestoreNote) -> Path:
    """Return where the data is kept during a restore."""
    return data.with_name(f"{data.name}.before-{note.since}")


def kept(data: Path) -> list[Path]:
    """Return the folder that is kept aside, if there is one."""
    return list(data.parent.glob(f"{data.name}.before-*"))


def set_aside(data: Path, note: RestoreNote) -> None:
    """Move a stopped server's data out of the way, if there is room for as much again. Raises Failed, OSError."""
    size = run("du", "--summarize", "--bytes", "--exclude=pg_wal", data, timeout_s=FOREVER).checked()
    require_room(data, int(size.split()[0]))
    files.move(data, folder_of(data, note))


def settle(data: Path, dcs: Dcs) -> None:
    """Remove what is kept aside if its restore was accepted, and else put it back. Raises DcsError, OSError."""
    for folder in kept(data):
        if folder in (folder_of(data, each) for each in dcs.past_restores()):
            files.remove(folder)
        else:
            files.remove(data)
            files.move(folder, data)
