"""Locks between the processes of one host. They use flock(2), so a lock is released when its holder exits."""

import fcntl
import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import TextIO

from holdfast.host import files
from holdfast.host.errors import TimedOutError
from holdfast.host.waiting import holds_within


class LockBusyError(TimedOutError):
    """Another process held the lock until the timeout."""


@contextmanager
def hold_lock(path: Path, timeout_s: float) -> Iterator[TextIO]:
    """Hold an exclusive lock on a file, and yield the open file. The file is created if it is missing.

    With a timeout of 0, the lock is tried only once. Raises LockBusyError, and the errors of `files.open_path`.
    """
    with files.open_lock_file(path) as file:
        if not holds_within(lambda: _acquire(file), timeout_s, interval_s=0.05):
            raise LockBusyError(f"another process holds the lock {path}")
        yield file


def is_folder_locked(folder: Path) -> bool:
    """Return whether a process holds a shared or an exclusive lock on a folder."""
    descriptor = os.open(folder, os.O_RDONLY)
    try:
        return not _acquire(descriptor)
    finally:
        os.close(descriptor)


def _acquire(file: TextIO | int) -> bool:
    try:
        fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        return False
    return True
