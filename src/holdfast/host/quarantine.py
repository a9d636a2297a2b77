"""A quarantine is a folder that keeps the old data after a repair, in case the repair was wrong.

A quarantine is on the same file system as the data. Each repair adds one *entry*, a numbered folder. When one is
added, the oldest entries are deleted until the rest fit the limits below. The newest entry always stays, so a
quarantine exceeds `MAX_DISK_PERCENT` of its disk only if that entry alone is larger.
"""

import os
import re
import shutil
import time
from contextlib import suppress
from pathlib import Path

from holdfast.host import disks, files
from holdfast.host.errors import HostError

MAX_DISK_PERCENT = 10
MAX_ENTRIES = 20
# An entry's name is a sequence number and a time. Entries are sorted by the number, because a clock can go back.
_ENTRY_NAME = re.compile(r"\d{6}-\d{8}T\d{6}Z")
# The unit of `st_blocks`.
_BLOCK_BYTES = 512


class NoSpaceError(HostError):
    """The disk cannot hold both the old data and its replacement."""


def default_path(data_path: Path) -> Path:
    """Return the default path of a data directory's quarantine."""
    return data_path.with_name(f"{data_path.name}.damaged")


def move_in(data_path: Path, quarantine: Path) -> Path:
    """Move a file or directory into a new entry of a quarantine, and return its new path.

    The repair is expected to write a replacement of the same size. If that replacement would not fit on the disk even
    after all older entries were deleted, this raises NoSpaceError and changes nothing. Raises OSError if the data
    cannot be moved.
    """
    needed_bytes = disk_usage_bytes(data_path)
    reclaimable_bytes = sum(disk_usage_bytes(entry) for entry in list_entries(quarantine))
    if refusal := disks.find_copy_obstacle(quarantine, needed_bytes - reclaimable_bytes):
        raise NoSpaceError(f"cannot keep a copy of {data_path} during the repair: {refusal}")
    target = add_entry(quarantine) / data_path.name
    files.move(data_path, target)
    trim(quarantine, needed_bytes)
    return target


def add_entry(quarantine: Path) -> Path:
    """Create an empty entry that only the caller can read. Call `trim` after filling it. Raises OSError."""
    entries = list_entries(quarantine)
    number = int(entries[-1].name.partition("-")[0]) + 1 if entries else 1
    entry = quarantine / f"{number:06}-{time.strftime('%Y%m%dT%H%M%SZ', time.gmtime())}"
    files.make_folder(entry, 0o700)
    return entry


def list_entries(quarantine: Path) -> list[Path]:
    """Return the entries of a quarantine, oldest first. Anything else in the folder is ignored."""
    return sorted(path for path in quarantine.glob("*") if _ENTRY_NAME.fullmatch(path.name))


def limit_bytes(quarantine: Path) -> int:
    """Return the size above which a quarantine's oldest entries are deleted. Raises OSError."""
    return shutil.disk_usage(quarantine).total * MAX_DISK_PERCENT // 100


def trim(quarantine: Path, needed_bytes: int = 0) -> None:
    """Delete the oldest entries to meet the limits and to make room for ``needed_bytes``. Raises OSError."""
    sizes = {entry: disk_usage_bytes(entry) for entry in list_entries(quarantine)}
    for entry in list(sizes)[:-1]:
        within_limits = len(sizes) <= MAX_ENTRIES and sum(sizes.values()) <= limit_bytes(quarantine)
        if within_limits and not disks.find_copy_obstacle(quarantine, needed_bytes):
            return
        files.remove(entry)
        del sizes[entry]


def disk_usage_bytes(path: Path) -> int:
    """Return the space that a file or directory occupies. Links are not followed. Raises OSError."""
    blocks = path.lstat().st_blocks
    if path.is_dir():
        for _, folder_names, file_names, descriptor in os.fwalk(path):
            for name in (*folder_names, *file_names):
                with suppress(FileNotFoundError):
                    blocks += os.lstat(name, dir_fd=descriptor).st_blocks
    return blocks * _BLOCK_BYTES
