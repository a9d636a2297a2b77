"""When a command runs as root in a user's folder, make that user the owner of the files that the command creates.

Python's audit events report every file that this process creates. So no command has to track its outputs, and files
that root has put into the folder for other reasons are left alone.
"""

import os
import stat
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

# This repeats `state.vault.FOLDER`, because importing that module would slow down the start of every command.
STATE_FOLDER = ".holdfast"


@contextmanager
def files_owned_by_user() -> Iterator[None]:
    """When the ``with`` block ends, change the owner of the files that were created in it.

    The new owner is the user who called sudo or, without sudo, the owner of the current folder. Nothing is done
    unless this process runs as root and the new owner is not root.

    A state folder (`.holdfast`) changes owner with all its contents, because a killed command or Holdfast 1.0.0 may
    have left files in it that belong to root.
    """
    uid, gid = _new_owner() if os.geteuid() == 0 else (0, 0)
    if not uid:
        yield
        return
    # An existing state folder is included only if the current folder is the user's own. In a shared folder such as
    # /tmp, the state folder may rightly belong to root.
    created_paths = {Path(STATE_FOLDER).absolute()} if Path().stat().st_uid == uid else set()

    def record_created_path(event: str, arguments: tuple[Any, ...]) -> None:
        with suppress(OSError):
            if path := _created_path(event, arguments):
                # For a path inside a state folder, record that whole folder.
                state_folder = next((folder for folder in path.parents if folder.name == STATE_FOLDER), None)
                created_paths.add(state_folder or path)

    sys.addaudithook(record_created_path)
    try:
        yield
    finally:
        for path in sorted(created_paths):
            # This fails for temporary files, which are gone by now, and on file systems that have no owners.
            with suppress(OSError):
                _chown_tree(path, uid, gid)


def _new_owner() -> tuple[int, int]:
    cwd_stat = Path().stat()
    return int(os.environ.get("SUDO_UID") or cwd_stat.st_uid), int(os.environ.get("SUDO_GID") or cwd_stat.st_gid)


def _created_path(event: str, arguments: tuple[Any, ...]) -> Path | None:
    """Return the absolute path that the audited call is about to create, or None."""
    # ``folder_fd`` is the call's ``dir_fd``: the folder to which ``name`` is relative, or -1 for the current folder.
    match event, arguments:
        case "open", (name, _, flags) if flags & os.O_CREAT and not isinstance(name, int):
            folder_fd = -1
        case "os.mkdir", (name, _, folder_fd):
            pass
        case "os.rename" | "os.symlink", (_, name, *_, folder_fd):
            pass
        case _:
            return None
    path = Path(f"/proc/self/fd/{folder_fd}" if folder_fd >= 0 else "", os.fsdecode(name))
    # Only a rename puts a new file in the place of an existing one.
    if event != "os.rename" and os.path.lexists(path):
        return None
    return path.parent.resolve() / path.name


def _chown_tree(path: Path, uid: int, gid: int) -> None:
    """Make ``uid`` the owner of a file or tree, if that user could have created it. Symlinks are not followed."""

    def change_owner(name: str, folder_fd: int) -> None:
        file_stat = os.stat(name, dir_fd=folder_fd, follow_symlinks=False)
        # Skip a file that has several hard links, because the user may have linked a system file into the folder.
        if file_stat.st_uid == 0 and (stat.S_ISDIR(file_stat.st_mode) or file_stat.st_nlink == 1):
            os.chown(name, uid, gid, dir_fd=folder_fd, follow_symlinks=False)

    parent_fd = os.open(path.parent, os.O_RDONLY | os.O_DIRECTORY)
    try:
        parent_stat = os.fstat(parent_fd)
        is_world_writable = parent_stat.st_mode & stat.S_IWOTH
        if parent_stat.st_uid != uid and not (is_world_writable and "SUDO_UID" in os.environ):
            return
        if stat.S_ISDIR(os.stat(path.name, dir_fd=parent_fd, follow_symlinks=False).st_mode):
            for _, folders, names, folder_fd in os.fwalk(path.name, topdown=False, dir_fd=parent_fd):
                for name in (*folders, *names):
                    change_owner(name, folder_fd)
        change_owner(path.name, parent_fd)
    finally:
        os.close(parent_fd)
