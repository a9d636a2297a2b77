"""Synchronous writes: every change that a brick has acknowledged is on its disk.

Applications do not call fsync on uploads, and GlusterFS has no option to call it for them. So the brick gets the
attribute ``S`` of chattr(1). The kernel then writes every change to the disk at once, and new files and directories
inherit the attribute.
"""

import errno
import fcntl
import os
import struct
from pathlib import Path

from holdfast.host import disks, files
from holdfast.host.errors import HostError

from .facts import INTERNAL_PREFIX

MOUNTS = Path("/proc/self/mountinfo")
# From linux/fs.h.
GET_FLAGS, SET_FLAGS = 0x80086601, 0x40086602
SYNC, NO_ATIME = 0x08, 0x80
# NO_ATIME is used only to record that the work is done: the top directory gets it once everything below has SYNC.
COMPLETE_FLAGS = SYNC | NO_ATIME
UNSUPPORTED_ERRNOS = (errno.ENOTTY, errno.EOPNOTSUPP)
_OPEN_FLAGS = os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK


def make_synchronous(root: Path) -> None:
    """Set the attribute ``S`` on a directory tree, except `.glusterfs`. Follows no link below ``root``."""
    if not needs_attribute(root):
        return
    root = root.resolve()
    add_flags(str(root), SYNC)
    for _, folders, names, descriptor in os.fwalk(root):
        if INTERNAL_PREFIX in folders and os.path.samestat(os.fstat(descriptor), root.stat()):
            # This folder holds GlusterFS's index. Changes to it reach the disk anyway, because the next synchronous
            # write of a file commits the file system's whole journal. A separate flush would only cost time.
            folders.remove(INTERNAL_PREFIX)
        for name in (*folders, *names):
            add_flags(name, SYNC, descriptor)
    files.flush(root)
    add_flags(str(root), COMPLETE_FLAGS)


def needs_attribute(root: Path) -> bool:
    """Return whether `make_synchronous` has work to do; it has none on a file system without such attributes."""
    descriptor = os.open(root, os.O_RDONLY)
    try:
        return _read_flags(descriptor) & COMPLETE_FLAGS != COMPLETE_FLAGS
    except OSError as error:
        if error.errno in UNSUPPORTED_ERRNOS:
            return False
        raise
    finally:
        os.close(descriptor)


def file_system_type(path: Path) -> str:
    """Return the type of the file system that a path is on, or "" if that file system has no device of its own."""
    return _read_mount(path)[0]


def _read_mount(path: Path) -> tuple[str, list[str]]:
    """Return the `file_system_type` of a path, and the options of that file system."""
    device_id = path.stat().st_dev
    mounts = (line.split() for line in MOUNTS.read_text().splitlines())
    device = f"{os.major(device_id)}:{os.minor(device_id)}"
    # In each line, the third field is the device. The type follows the separator "-", and the options come last.
    matches = ((fields[fields.index("-") + 1], fields[-1].split(",")) for fields in mounts if fields[2] == device)
    return next(matches, ("", []))


def require_durable(brick: Path) -> None:
    """Raise HostError if a brick, which need not exist yet, could lose acknowledged writes in a power cut."""
    folder = next(path for path in (brick, *brick.parents) if path.exists())
    kind, options = _read_mount(folder)
    if (kind != "ext4" or "nobarrier" in options) and not Path(disks.SIMULATED_DISK_MARKER).exists():
        fault = "mounted with nobarrier" if kind == "ext4" else f"on {kind or 'a file system'} instead of ext4"
        raise HostError(
            f"{folder} is {fault}, so a power cut could lose acknowledged uploads. Use servers that have ext4 with "
            f"default options there; to accept the loss, write `any_file_system: true` in the layer {brick.name}"
        )


def _read_flags(descriptor: int) -> int:
    (flags,) = struct.unpack("i", fcntl.ioctl(descriptor, GET_FLAGS, bytes(4)))
    return int(flags)


def add_flags(name: str, flags: int, dir_fd: int | None = None) -> None:
    """Add inode flags to a file. Does nothing for a link, a pipe, a socket, or a file that has been deleted."""
    try:
        descriptor = os.open(name, _OPEN_FLAGS, dir_fd=dir_fd)
        try:
            if (current_flags := _read_flags(descriptor)) & flags != flags:
                fcntl.ioctl(descriptor, SET_FLAGS, struct.pack("i", current_flags | flags))
        finally:
            os.close(descriptor)
    except OSError as error:
        if error.errno not in (errno.ENOENT, errno.ELOOP, errno.ENXIO, *UNSUPPORTED_ERRNOS):
            raise
