"""Clear the data directory for a full state transfer (SST): galera-tool datadir FACTS transfer|rebuild|seeded

The old data moves to a quarantine folder, unless a restore has made it obsolete. The last argument gives the reason:

transfer  an SST begins. MariaDB's own script is configured not to delete tables, so this program removes them
rebuild   an operator has asked for a new copy, so the old data is deleted if the disk cannot hold both copies
seeded    `seed.py` has filled the database from the backups; the data that it replaced belonged to no cluster

Each step may be interrupted and repeated.
"""

import errno
import sys
from pathlib import Path

from holdfast.host import disks, files, quarantine
from holdfast.host.errors import HostError

from .facts import COPIES, DATA, INCOMPLETE_MARKER_FOLDER, OBSOLETE_DATA_FILE, SST_REFUSED, read_facts

# The next three paths are relative to the data directory. They must lie inside it, because it is a mount point, and
# a file cannot be renamed to a path outside its mount.
QUARANTINE = f"{COPIES.name}/quarantine"
# The old files are collected here, so that they enter the quarantine in one step.
OUTGOING_FOLDER = f"{COPIES.name}/outgoing"
# Exists from the removal of the old data until new data is in place.
CLEARED_MARKER = ".cleared"
_SYSTEM_FOLDERS = ("mysql", "performance_schema", "sys", "#binlog_cache_files")
# These files stay, because a joining server and its SST script are using them.
_IN_USE = ("galera.cache", "grastate.dat", "gvwstate.dat", "sst_in_progress", "wsrep_sst.pid")


def list_contents(data_dir: Path) -> list[Path]:
    """Return the server's own files and folders in a data directory."""
    return [path for path in data_dir.glob("[!.]*") if path.name != "lost+found"]


def has_databases(data_dir: Path) -> bool:
    """Return whether a data directory has more databases than a new installation."""
    return any(path.is_dir() and path.name not in _SYSTEM_FOLDERS for path in list_contents(data_dir))


def list_quarantines(data_dir: Path) -> tuple[str, ...]:
    """Return the quarantine folders that are not empty.

    There are two. One keeps the data replaced by state transfers. The other keeps the writes that only this site
    had when it was declared lost.
    """
    folders = (data_dir / QUARANTINE, data_dir / COPIES.name / "diverged")
    return tuple(str(folder) for folder in folders if quarantine.list_entries(folder))


def check_space(data_dir: Path) -> str:
    """Return why the disk cannot hold a second copy of the data, or "" if it can. Raises OSError."""
    transferred = [path for path in list_contents(data_dir) if path.name not in _IN_USE and path.stem != "binlog"]
    needed_bytes = sum(map(quarantine.disk_usage_bytes, transferred))
    reclaimable_bytes = sum(map(quarantine.disk_usage_bytes, quarantine.list_entries(data_dir / QUARANTINE)))
    return disks.find_copy_obstacle(data_dir, needed_bytes - reclaimable_bytes)


def clear(data_dir: Path, *, keep: bool = True) -> None:
    """Mark a data directory as incomplete; quarantine its contents if ``keep``, else delete them. Raises OSError."""
    files.make_folder(data_dir / INCOMPLETE_MARKER_FOLDER, 0o700)
    outgoing = data_dir / OUTGOING_FOLDER
    # An empty database or an incomplete transfer is not quarantined, because it could push older, real data out of
    # the quarantine.
    if keep and has_databases(data_dir) and not (data_dir / CLEARED_MARKER).exists():
        files.make_folder(outgoing, 0o700)
    for path in list_contents(data_dir):
        if path.name in _IN_USE:
            continue
        if outgoing.exists():
            move_tree(path, outgoing / path.name)
        else:
            files.remove(path)
    if outgoing.exists():
        move_to_quarantine(outgoing, data_dir / QUARANTINE)
    files.replace(data_dir / CLEARED_MARKER, "")


def move_tree(source: Path, target: Path) -> None:
    """Move a file or directory. Raises OSError.

    A directory that cannot be renamed is moved entry by entry. This happens on overlayfs, which cannot rename the
    directories of its lower layer.
    """
    try:
        files.move(source, target)
    except OSError as error:
        if error.errno not in (errno.EXDEV, errno.ENOTEMPTY) or not source.is_dir():
            raise
        files.make_folder(target, 0o700)
        for path in source.iterdir():
            move_tree(path, target / path.name)
        files.remove_empty_folder(source)


def move_to_quarantine(source: Path, folder: Path) -> None:
    """Make a directory the newest entry of the quarantine in ``folder``. Raises OSError."""
    entry = quarantine.add_entry(folder)
    files.move(source, entry)
    quarantine.trim(folder, quarantine.disk_usage_bytes(entry))
    print(f"the replaced data is kept in {entry}", flush=True)


def main(reason: str) -> None:
    """Clear the data for one of the reasons that the module's docstring lists.

    Raises OSError, or NoSpaceError before any change.
    """
    if reason == "transfer":
        keep = has_databases(DATA) and not OBSOLETE_DATA_FILE.exists()
        if keep and (refusal := check_space(DATA)):
            SST_REFUSED.touch()
            raise quarantine.NoSpaceError(f"cannot keep the present data during a state transfer: {refusal}")
        clear(DATA, keep=keep)
    elif reason == "rebuild":
        clear(DATA, keep=not check_space(DATA))
    elif has_databases(COPIES / "former"):
        # `restore.put_in_place` has moved the replaced data into this folder.
        move_to_quarantine(COPIES / "former", DATA / QUARANTINE)


if __name__ == "__main__":
    read_facts(sys.argv[1])
    try:
        main(sys.argv[2])
    except (HostError, OSError) as error:
        sys.exit(str(error))
