"""Check how full a folder's disk is, and whether it still accepts writes."""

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

from holdfast.core.contract.thresholds import BACKUPS_REFUSED_PERCENT, UPLOADS_REFUSED_PERCENT
from holdfast.host import commands
from holdfast.host.errors import HostError
from holdfast.host.peers import run_in_background
from holdfast.host.waiting import FOREVER, polls

MIB = 2**20
# Exists in a lab machine that has no disk image, and so uses whatever file system the lab's computer has.
SIMULATED_DISK_MARKER = "/etc/holdfast-lab-without-disk"
# With less free space than this, a database will soon be unable to write.
FULL_MIB = 16
# The free space that a stopped database needs to start again. It must exceed the 61 MiB that the configuration
# store (dcs) releases when it crashes on a full disk. Otherwise that crash would look as if someone had freed space.
START_FREE_MIB = 128
# With fewer free inodes than this, a disk counts as full.
FULL_INODES = 100
# A small write is flushed every WRITE_EVERY_S, and counts as quick if it takes less than QUICK_WRITE_S.
WRITE_EVERY_S, QUICK_WRITE_S = 2.0, 1.0
# A disk counts as suspect after SUSPECT_AFTER_S without a quick write, and as stalled after STALLED_AFTER_S. A
# healthy rotating disk can pause for 3 s under heavy load.
SUSPECT_AFTER_S, STALLED_AFTER_S = 4.0, 7.0
# The most that one `DiskMonitor.tick` adds to the time without a quick write. The limit keeps a pause of the whole
# machine from being mistaken for a slow disk.
MAX_TICK_S = 1.0
# How often the backup disk is checked while a backup runs.
BACKUP_WATCH_INTERVAL_S = 0.5
BACKUPS_REFUSED_MESSAGE = (
    f"the backup disk is over {BACKUPS_REFUSED_PERCENT} % full, and the rest is kept for databases: free some space"
)


class BackupSpaceError(HostError):
    """A backup was refused or interrupted to keep it from filling a disk."""


def used_percent(folder: Path) -> float:
    """Return how much of a folder's disk is used, as df(1) counts it. Raises OSError."""
    stats = os.statvfs(_find_existing_ancestor(folder))
    used_blocks = stats.f_blocks - stats.f_bfree
    return 100 * used_blocks / max(1, used_blocks + stats.f_bavail)


def describe_full_disk(folder: Path, min_free_mib: int = START_FREE_MIB) -> str:
    """Return a message if a folder's disk is too full for non-root users to write, else "". Raises OSError."""
    stats = os.statvfs(_find_existing_ancestor(folder))
    if (free_mib := stats.f_bavail * stats.f_frsize // MIB) < min_free_mib:
        return f"its disk is full: {free_mib} MB are left"
    # A file system without a fixed number of inodes reports 0 in f_files.
    return "its disk is full: no inodes are left" if stats.f_files and stats.f_favail < FULL_INODES else ""


def find_backup_obstacle(folder: Path, limit_percent: float = BACKUPS_REFUSED_PERCENT) -> str:
    """Return the reason why a folder cannot accept a backup, or "" if it can. Raises OSError."""
    return BACKUPS_REFUSED_MESSAGE if used_percent(folder) >= limit_percent else ""


def find_copy_obstacle(folder: Path, size_bytes: int = 0) -> str:
    """Return the reason why a copy of ``size_bytes`` does not fit in a folder, or "" if it does. Raises OSError.

    The copy fits only if the folder's disk stays below `UPLOADS_REFUSED_PERCENT`.
    """
    stats = os.statvfs(_find_existing_ancestor(folder))
    used_blocks = stats.f_blocks - stats.f_bfree
    allowed_blocks = (used_blocks + stats.f_bavail) * UPLOADS_REFUSED_PERCENT // 100
    available_bytes = (allowed_blocks - used_blocks) * stats.f_frsize
    if size_bytes < available_bytes:
        return ""
    shortfall = f"{(size_bytes - available_bytes) // MIB + 1:,} MB"
    return f"the disk lacks {shortfall} for the copy: space above {UPLOADS_REFUSED_PERCENT} % is kept for production"


def run_backup(
    argv: commands.Argv,
    timeout_s: commands.Limit,
    find_obstacle: Callable[[], str],
    **options: Unpack[commands.Options],
) -> commands.Result:
    """Run a backup command as `commands.run` does, but stop it if its disk gets too full.

    ``find_obstacle`` is polled, and returns the reason to stop or "". Raises BackupSpaceError with that reason.
    """
    backup_ended, reason = threading.Event(), find_obstacle()

    def watch(pid: int) -> None:
        nonlocal reason
        while not backup_ended.wait(BACKUP_WATCH_INTERVAL_S):
            if (new_reason := find_obstacle()) and not backup_ended.is_set():
                reason = new_reason
                with suppress(ProcessLookupError):
                    os.kill(pid, signal.SIGTERM)
                return

    if not reason:
        result = commands.run(argv, timeout_s, on_start=lambda pid: run_in_background(watch, pid), **options)
        backup_ended.set()
        # `watch` has set ``reason`` if it stopped the command.
        if result.ok or not reason:
            return result
    raise BackupSpaceError(reason)


def _find_existing_ancestor(folder: Path) -> Path:
    return next(path for path in (folder, *folder.parents) if path.exists())


class DiskMonitor:
    """Detects a slow or hung disk by flushing a small write every few seconds.

    The writes run in a separate thread, because a hung disk blocks them forever. The caller must call `tick` at least
    once a second. ``slow_for_s`` is the time since the last quick write.
    """

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._last_tick_s = math.inf  # This makes the first tick add no time.
        self.slow_for_s = 0.0

    def start(self) -> None:
        """Start the writer thread."""
        run_in_background(self._write_forever)

    def tick(self, now_s: float) -> None:
        """Add the time since the last tick to ``slow_for_s``. ``now_s`` comes from the monotonic clock."""
        self.slow_for_s += min(max(0.0, now_s - self._last_tick_s), MAX_TICK_S)
        self._last_tick_s = now_s

    def describe_fault(self, after_s: float = STALLED_AFTER_S) -> str:
        """Return a message if the disk is full, failing, or has been slow for ``after_s``; else ""."""
        if self.slow_for_s >= after_s:
            return f"its disk has not flushed a test write in under {QUICK_WRITE_S:g} s for {self.slow_for_s:.0f} s"
        try:
            return describe_full_disk(self._folder, FULL_MIB)
        except OSError as error:
            return f"its disk fails: {error.strerror}"

    def _write_forever(self) -> None:
        # Creating or writing the test file fails on a full or broken disk. Keep trying, each time with a new file.
        for _ in polls(FOREVER, WRITE_EVERY_S):
            try:
                with tempfile.TemporaryFile(dir=_find_existing_ancestor(self._folder), buffering=0) as file:
                    self._overwrite_forever(file.fileno())
            except OSError as error:
                # After EIO or EROFS, the time without a quick write keeps growing. Other errors, such as a full
                # disk, do not indicate a slow disk.
                if error.errno not in (errno.EIO, errno.EROFS):
                    self.slow_for_s = 0.0

    def _overwrite_forever(self, descriptor: int) -> None:
        # Overwrite in place, so that the flush waits only for the disk and not for the file system's journal.
        for _ in polls(FOREVER, WRITE_EVERY_S):
            started_s = time.monotonic()
            os.pwrite(descriptor, os.urandom(4096), 0)
            os.fdatasync(descriptor)
            if time.monotonic() - started_s < QUICK_WRITE_S:
                self.slow_for_s = 0.0
