"""The disk of a folder: how full it is, and whether it still takes writes."""

import errno
import math
import os
import signal
import tempfile
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Unpack

from holdfast.host import commands
from holdfast.host.errors import Failed
from holdfast.host.peers import background
from holdfast.host.waiting import FOREVER, polls
from holdfast.model.thresholds import BACKUPS_REFUSED_PERCENT, UPLOADS_REFUSED_PERCENT

MIB = 2**20
# With less than the first a database is about to get stuck. It starts only with the second, so that it does not flap.
# (A dcs member that dies of a full disk frees 61 MiB.)
FULL_MIB, ROOM_MIB = 16, 128
FULL_INODES = 100
# A small write is flushed this often. It is quick if that takes less than a second.
WRITE_EVERY_S, QUICK_S = 2.0, 1.0
# Without a quick write for the first time, a disk is in doubt; after the second, it is stalled. (A rotating disk
# under a drill's load has pauses of 3 s.)
DOUBT_S, STALLED_S = 4.0, 7.0
# No look counts for more: a machine that was paused must not blame its disk.
SLICE_S = 1.0
# How often the disk of a repository is looked at while a backup runs.
WATCH_S = 0.5
NO_BACKUPS = f"its disk is over {BACKUPS_REFUSED_PERCENT} % full, and the rest is kept for databases: make room there"


class NoRoom(Failed):
    """A backup was refused or cut off, so that it would not fill a disk."""


def used_percent(folder: Path) -> float:
    """Return how much of a folder's disk is used, as df(1) counts it. Raises OSError."""
    found = os.statvfs(_existing(folder))
    used = found.f_blocks - found.f_bfree
    return 100 * used / max(1, used + found.f_bavail)


def lacks_room(folder: Path, least_mib: int = ROOM_MIB) -> str:
    """Say that a folder's disk is full; "" if users other than root can write so much to it. Raises OSError."""
    found = os.statvfs(_existing(folder))
    if (left_mib := found.f_bavail * found.f_frsize // MIB) < least_mib:
        return f"its disk is full: {left_mib} MB are left"
    # Some file systems count no inodes.
    return "its disk is full: no inodes are left" if found.f_files and found.f_favail < FULL_INODES else ""


def refuses_backups(folder: Path, from_percent: float = BACKUPS_REFUSED_PERCENT) -> str:
    """Say why a folder takes no backups; "" if it does. Raises OSError."""
    return NO_BACKUPS if used_percent(folder) >= from_percent else ""


def refuses_copy(folder: Path, size_bytes: int = 0) -> str:
    """Say why a folder takes no copy of that size; "" if it does. Raises OSError."""
    found = os.statvfs(_existing(folder))
    used = found.f_blocks - found.f_bfree
    room_bytes = ((used + found.f_bavail) * UPLOADS_REFUSED_PERCENT // 100 - used) * found.f_frsize
    if size_bytes < room_bytes:
        return ""
    lacking = f"{(size_bytes - room_bytes) // MIB + 1:,} MB"
    return f"the disk lacks {lacking} for the copy: all over {UPLOADS_REFUSED_PERCENT} % is kept for production"


def run_backup(
    argv: commands.Argv, timeout_s: commands.Limit, refusal: Callable[[], str], **options: Unpack[commands.Options]
) -> commands.Result:
    """Run a command as `commands.run` does, and interrupt it as soon as there is a ``refusal``. Raises NoRoom."""
    ended, why = threading.Event(), refusal()

    def watch(pid: int) -> None:
        nonlocal why
        while not ended.wait(WATCH_S):
            if (found := refusal()) and not ended.is_set():
                why = found
                with suppress(ProcessLookupError):
                    os.kill(pid, signal.SIGTERM)
                return

    if not why:
        result = commands.run(argv, timeout_s, on_start=lambda pid: background(watch, pid), **options)
        ended.set()
        if result.ok or not why:
            return result
    raise NoRoom(why)


def _existing(folder: Path) -> Path:
    return next(each for each in (folder, *folder.parents) if each.exists())


class DiskMonitor:
    """Flushes a small write every few seconds, in a thread of its own: a disk that hangs holds that thread for ever.

    Its owner calls `tick` at least once a second.
    """

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._ticked_s = math.inf
        self.slow_for_s = 0.0

    def start(self) -> None:
        """Begin to write."""
        background(self._write)

    def tick(self, now_s: float) -> None:
        """Count the time since the last quick write; ``now_s`` is monotonic."""
        self.slow_for_s += min(max(0.0, now_s - self._ticked_s), SLICE_S)
        self._ticked_s = now_s

    def fault(self, after_s: float = STALLED_S) -> str:
        """Say what is wrong with the disk: it is full, or has been slow for so long. "" for nothing."""
        if self.slow_for_s >= after_s:
            return f"its disk has not flushed a small write in time for {self.slow_for_s:.0f} s"
        try:
            return lacks_room(self._folder, FULL_MIB)
        except OSError as error:
            return f"its disk fails: {error.strerror}"

    def _write(self) -> None:
        # A disk that is full has no room for the file, and one that has failed takes no write: then it is made again.
        for _ in polls(FOREVER, WRITE_EVERY_S):
            try:
                with tempfile.TemporaryFile(dir=_existing(self._folder), buffering=0) as file:
                    self._overwrite(file.fileno())
            except OSError as error:
                # A refusal says nothing of its speed; an I/O error counts as no write.
                if error.errno not in (errno.EIO, errno.EROFS):
                    self.slow_for_s = 0.0

    def _overwrite(self, descriptor: int) -> None:
        # In place, so that it waits for the disk alone and not for the journal of the file system.
        for _ in polls(FOREVER, WRITE_EVERY_S):
            begun_s = time.monotonic()
            os.pwrite(descriptor, os.urandom(4096), 0)
            os.fdatasync(descriptor)
            if time.monotonic() - begun_s < QUICK_S:
                self.slow_for_s = 0.0
