"""base-reserve check|settle|usage: reserve space on every disk with data, in the form of a placeholder file.

When a disk is full, the file is deleted, so that engines can start again and there is time to clean up. When there is
enough free space again, the file is recreated.

`settle` deletes or creates the files as needed. `check` prints what `settle` would do, and exits with 0 if nothing is
due. `usage` prints what fills each disk.
"""

import os
import sys
from collections.abc import Iterable, Sequence
from contextlib import suppress
from glob import glob
from pathlib import Path

from holdfast.host import commands
from holdfast.host.mounts import DISK_FILE_SYSTEMS, parse_file_systems

MOUNTS = Path("/proc/self/mounts")
# This reserve is on the same disk as Holdfast's list of installed files, which every apply has to write.
MAIN_RESERVE = Path("/var/lib/holdfast/reserve")
DATA_PREFIX = "/var/lib/"
# Podman's mounts below this folder get no reserve. They are temporary, and are not disks of their own.
CONTAINERS_FOLDER = "/var/lib/containers"
MIB = 2**20
RESERVE_MAX_MIB = 1024
# The reserve takes 1/20 of its disk. The disk counts as full when its free space is less than 1/4 of the reserve.
DISK_DIVISOR, FULL_DIVISOR = 20, 4
# A reserve is created only if the free space is at least this many times the reserve's size. Otherwise the reserve
# itself could fill the disk.
MIN_FREE_FACTOR = 3
DU_TIMEOUT_S = 12.0
DELETED_SUFFIX = " (deleted)"
# du skips these folders: they hold most of the files and take longest to scan, but never fill a disk.
PROGRAM_FOLDERS = ("/usr/lib", "/usr/share")


def reserve_paths(mounts: str) -> list[Path]:
    """Return the path of each reserve: `MAIN_RESERVE`, and one on every disk mounted where engines keep data."""
    paths = [MAIN_RESERVE]
    for mount_point, file_system in sorted(parse_file_systems(mounts).items()):
        holds_data = mount_point.startswith(DATA_PREFIX) and not mount_point.startswith(CONTAINERS_FOLDER)
        if holds_data and file_system in DISK_FILE_SYSTEMS and not MAIN_RESERVE.is_relative_to(mount_point):
            paths.append(Path(mount_point, ".holdfast-reserve"))
    return paths


def reserve_size_mib(total_mib: int) -> int:
    """Return how large the reserve of a disk is."""
    return min(RESERVE_MAX_MIB, total_mib // DISK_DIVISOR)


def due_action(total_mib: int, free_mib: int, has_reserve: bool) -> str:
    """Return the action for a disk's reserve file: "release" to delete it, "make" to create it, or "" for none."""
    size_mib = reserve_size_mib(total_mib)
    if has_reserve:
        return "release" if free_mib < size_mib // FULL_DIVISOR else ""
    return "make" if free_mib >= MIN_FREE_FACTOR * size_mib else ""


def mounted_below(folder: Path, mounts: str) -> list[str]:
    """Return where other disks are mounted below a folder."""
    return [mount_point for mount_point in parse_file_systems(mounts) if folder in Path(mount_point).parents]


def largest_leaves(sizes: Iterable[tuple[int, str]], limit: int = 3) -> list[tuple[int, str]]:
    """Return the largest of the (MiB, path) pairs, leaving out folders that contain another listed path."""
    largest_first = sorted(sizes, reverse=True)
    leaves = [
        (size_mib, path)
        for size_mib, path in largest_first
        if not any(other.startswith(f"{path.rstrip('/')}/") for _, other in largest_first if other != path)
    ]
    return leaves[:limit]


def deleted_files(folder: Path, skipped_folders: Sequence[str], min_mib: int) -> list[tuple[int, str]]:
    """Return (MiB, description) of large files below a folder that are deleted but still open. du misses those."""
    by_inode: dict[int, tuple[int, str]] = {}
    for link in glob("/proc/[0-9]*/fd/*"):  # noqa: PTH207 (Path.glob fails when a process ends meanwhile)
        with suppress(OSError):
            path = Path(link).readlink()
            is_on_disk = path.is_relative_to(folder) and not any(map(path.is_relative_to, skipped_folders))
            if is_on_disk and path.name.endswith(DELETED_SUFFIX) and not str(path).startswith("/memfd:"):
                file_stat, name = Path(link).stat(), str(path).removesuffix(DELETED_SUFFIX)
                description = f"{name}, deleted but held open by process {link.split('/')[2]}"
                by_inode.setdefault(file_stat.st_ino, (file_stat.st_blocks * 512 // MIB, description))
    return [(size_mib, description) for size_mib, description in by_inode.values() if size_mib >= min_mib]


def describe_usage(folder: Path, total_mib: int) -> str:
    """Describe the largest paths below ``folder`` that each take at least a tenth of ``total_mib``.

    Returns "" if du timed out before it found any.
    """
    # `du -x` is not used: on an overlay file system, each file seems to be on a different device than its folder.
    skipped_folders, min_mib = (*PROGRAM_FOLDERS, *mounted_below(folder, MOUNTS.read_text())), max(total_mib // 10, 1)
    options = ("-am", f"--threshold={min_mib}M", *(f"--exclude={path}" for path in skipped_folders))
    # Use timeout(1), which preserves the output that du has printed so far.
    result = commands.run(["timeout", f"{DU_TIMEOUT_S:g}", "du", *options, str(folder)], 2 * DU_TIMEOUT_S)
    rows = (line.partition("\t") for line in result.stdout.splitlines())
    sizes = [(int(size_mib), path) for size_mib, _, path in rows]
    sizes += deleted_files(folder, skipped_folders, min_mib)
    summary = ", ".join(f"{path} ({size_mib} MB)" for size_mib, path in largest_leaves(sizes) if path != str(folder))
    if summary or result.timed_out:
        return summary
    return "many small files"


def measure_disk(path: Path) -> tuple[Path, int, int]:
    """Return the mount point, total MiB and free MiB of a file's disk. Space that only root may use is not free."""
    mount_point = next(parent for parent in path.parents if parent.is_mount())
    stats = os.statvfs(path.parent)
    return mount_point, stats.f_blocks * stats.f_frsize // MIB, stats.f_bavail * stats.f_frsize // MIB


def describe_due_actions(paths: Sequence[Path]) -> str:
    """Describe the actions that are due on all disks, or return "" if there are none."""
    messages = []
    for path in paths:
        mount_point, total_mib, free_mib = measure_disk(path)
        match due_action(total_mib, free_mib, path.exists()):
            case "release":
                usage = describe_usage(mount_point, total_mib)
                detail = f"most space is used by {usage}; " if usage else ""
                messages.append(
                    f"the disk of {mount_point} is full: {free_mib} of {total_mib} MB left; {detail}free up space"
                )
            case "make":
                messages.append(
                    f"{reserve_size_mib(total_mib)} MB of the disk of {mount_point} will be reserved for emergencies"
                )
    return "; ".join(messages)


def describe_disks(paths: Sequence[Path]) -> str:
    """Return a line for each disk: how much is left, and what takes most of it."""
    return "\n".join(
        f"{mount_point}: {free_mib} of {total_mib} MB left; "
        f"most space is used by {describe_usage(mount_point, total_mib - free_mib) or 'unidentified files'}"
        for mount_point, total_mib, free_mib in map(measure_disk, paths)
    )


def adjust_reserves(paths: Sequence[Path]) -> None:
    """Release or create each reserve as needed."""
    for path in paths:
        _, total_mib, free_mib = measure_disk(path)
        match due_action(total_mib, free_mib, os.path.lexists(path)):
            case "release":
                path.unlink()
            case "make":
                # An engine's user may have planted a symlink here. Mode "x" neither follows it nor overwrites a file.
                with path.open("xb") as file:
                    os.posix_fallocate(file.fileno(), 0, reserve_size_mib(total_mib) * MIB)


if __name__ == "__main__":
    PATHS = reserve_paths(MOUNTS.read_text())
    if sys.argv[1:] == ["settle"]:
        adjust_reserves(PATHS)
    elif sys.argv[1:] == ["usage"]:
        print(describe_disks(PATHS))
    elif MESSAGE := describe_due_actions(PATHS):
        sys.exit(MESSAGE)
