"""Synchronous writes: what a brick has acknowledged is on its disk.

Programs for uploads do not call fsync, and the engine has no option to do it for them. So the kernel does: every
change to a file or directory with the attribute ``S`` of chattr(1) waits for the disk, and new ones inherit it.
"""

import errno
import fcntl
import os
import struct
from pathlib import Path

from holdfast.host import files

from .facts import INTERNAL

# From linux/fs.h.
GET_FLAGS, SET_FLAGS = 0x80086601, 0x40086602
SYNC, NO_ATIME = 0x08, 0x80
# The top directory gets the second flag last: it tells that everything below has the first.
COMPLETE = SYNC | NO_ATIME
UNSUPPORTED = (errno.ENOTTY, errno.EOPNOTSUPP)
_READ = os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK


def make_synchronous(top: Path) -> None:
    """Give a directory and all in it the attribute, but for the engine's own index. Follows no link below it."""
    if not needs_attribute(top):
        return
    top = top.resolve()
    add_flags(str(top), SYNC)
    for _, folders, names, descriptor in os.fwalk(top):
        if INTERNAL in folders and os.path.samestat(os.fstat(descriptor), top.stat()):
            # The journal has it on the disk with the next file; waiting for it too would only cost time.
            folders.remove(INTERNAL)
        for name in (*folders, *names):
            add_flags(name, SYNC, descriptor)
    files.flush(top)
    add_flags(str(top), COMPLETE)


def needs_attribute(top: Path) -> bool:
    """Tell whether `make_synchronous` has work to do; it has none on a file system without such attributes."""
    descriptor = os.open(top, os.O_RDONLY)
    try:
        return _flags(descriptor) & COMPLETE != COMPLETE
    except OSError as error:
        if error.errno in UNSUPPORTED:
            return False
        raise
    finally:
        os.close(descriptor)


def file_system(path: Path) -> str:
    """Return the type of the file system that a path is on, "" for one without a device of its own."""
    number = path.stat().st_dev
    mounts = (line.split() for line in Path("/proc/self/mountinfo").read_text().splitlines())
    device = f"{os.major(number)}:{os.minor(number)}"
    return next((words[words.index("-") + 1] for words in mounts if words[2] == device), "")


def _flags(descriptor: int) -> int:
    return int(struct.unpack("i", fcntl.ioctl(descriptor, GET_FLAGS, bytes(4)))[0])


def add_flags(name: str, flags: int, folder: int | None = None) -> None:
    """Add flags to a file. Links, pipes and sockets have none, and a file may have been deleted meanwhile."""
    try:
        descriptor = os.open(name, _READ, dir_fd=folder)
        try:
            if (had := _flags(descriptor)) & flags != flags:
                fcntl.ioctl(descriptor, SET_FLAGS, struct.pack("i", had | flags))
        finally:
            os.close(descriptor)
    except OSError as error:
        if error.errno not in (errno.ENOENT, errno.ELOOP, errno.ENXIO, *UNSUPPORTED):
            raise
