#!/usr/bin/python3 -Es
"""base-reserve check|settle|usage: room on every disk with data, taken by a file that nobody needs.

When a disk is full, the file goes: engines start again, and there is time to remove something. When there is room
again, the file is recreated. ``check`` says what is due, and what fills the disk; it exits 0 when nothing is.
``usage`` says at any time what fills each disk.
"""

import os
import sys
from collections.abc import Iterable, Sequence
from contextlib import suppress
from glob import glob
from pathlib import Path

from holdfast.host import commands
from holdfast.host.mounts import DISKS, file_systems

MOUNTS = Path("/proc/self/mounts")
# On the disk of the ledger, which an apply has to write.
HOME = Path("/var/lib/holdfast/reserve")
DATA = "/var/lib/"
# There podman mounts what is on another disk already, and takes it away again.
CONTAINERS = "/var/lib/containers"
MIB = 2**20
MOST_MIB = 1024
# Of a disk: the reserve; and what of it is left free when the disk counts as full.
SHARE, LEFT = 20, 4
# So much room, in reserves, lets one be made: it must not fill the disk itself.
ROOMY = 3
DU_TIMEOUT_S = 12.0
DELETED = " (deleted)"
# They hold nine of ten files, so looking at them takes longest, and fill no disk.
PROGRAMS = ("/usr/lib", "/usr/share")


def reserves(mounts: str) -> list[Path]:
    """Return the path of each reserve: one at home, and one on every disk that is mounted where engines keep data."""
    data = [where for where, kind in file_systems(mounts).items() if where.startswith(DATA) and kind in DISKS]
    others = sorted({Path(where) for where in data if not where.startswith(CONTAINERS)})
    return [HOME, *(where / ".holdfast-reserve" for where in others if not HOME.is_relative_to(where))]


def size_mib(total_mib: int) -> int:
    """Return how large the reserve of a disk is."""
    return min(MOST_MIB, total_mib // SHARE)


def due(total_mib: int, free_mib: int, there: bool) -> str:
    """Return what is due on a disk: ``release``, ``make``, or nothing."""
    size = size_mib(total_mib)
    if there:
        return "release" if free_mib < size // LEFT else ""
    return "make" if free_mib >= ROOMY * size else ""


def mounted_below(folder: Path, mounts: str) -> list[str]:
    """Return where other disks are mounted below a folder."""
    return [each for each in file_systems(mounts) if folder in Path(each).parents]


def heaviest(sizes: Iterable[tuple[int, str]], most: int = 3) -> list[tuple[int, str]]:
    """Return the deepest folders and files of a list of heavy ones (MiB, path): not those that only hold another."""
    known = sorted(sizes, reverse=True)
    deepest = [
        (size, path)
        for size, path in known
        if not any(each.startswith(f"{path.rstrip('/')}/") for _, each in known if each != path)
    ]
    return deepest[:most]


def deleted_files(folder: Path, skipped: Sequence[str], least_mib: int) -> list[tuple[int, str]]:
    """Return large files below a folder that are deleted but still open, which du cannot see, as (MiB, words)."""
    found: dict[int, tuple[int, str]] = {}
    for link in glob("/proc/[0-9]*/fd/*"):  # noqa: PTH207 (Path.glob fails when a process ends meanwhile)
        with suppress(OSError):
            path = Path(link).readlink()
            here = path.is_relative_to(folder) and not any(map(path.is_relative_to, skipped))
            if here and path.name.endswith(DELETED) and not str(path).startswith("/memfd:"):
                facts, name = Path(link).stat(), str(path).removesuffix(DELETED)
                words = f"{name}, deleted but held open by process {link.split('/')[2]}"
                found.setdefault(facts.st_ino, (facts.st_blocks * 512 // MIB, words))
    return [each for each in found.values() if each[0] >= least_mib]


def what_fills(folder: Path, total_mib: int) -> str:
    """Return in words what takes most of a disk, "" when it is not known in time; under a tenth nothing is named."""
    # Not `-x`: on an overlay each file seems to be on another disk than its folder.
    skipped, least_mib = (*PROGRAMS, *mounted_below(folder, MOUNTS.read_text())), max(total_mib // 10, 1)
    argv = ["du", "-am", f"--threshold={least_mib}M", *(f"--exclude={each}" for each in skipped), str(folder)]
    # By timeout(1), which leaves us what du has found until then.
    done = commands.run(["timeout", f"{DU_TIMEOUT_S:g}", *argv], 2 * DU_TIMEOUT_S)
    found = [(int(size), path) for size, _, path in (line.partition("\t") for line in done.stdout.splitlines())]
    found += deleted_files(folder, skipped, least_mib)
    named = ", ".join(f"{path} ({size} MB)" for size, path in heaviest(found) if path != str(folder))
    return named or ("" if done.timed_out else "many small files")


def disk_of(path: Path) -> tuple[Path, int, int]:
    """Return where the disk of a file is mounted, its size and what is free for everybody (MiB)."""
    where = next(each for each in path.parents if each.is_mount())
    room = os.statvfs(path.parent)
    return where, room.f_blocks * room.f_frsize // MIB, room.f_bavail * room.f_frsize // MIB


def check(paths: Sequence[Path]) -> str:
    """Return in words what is due on all disks, "" when nothing is."""
    notes = []
    for path in paths:
        where, total, free = disk_of(path)
        match due(total, free, path.exists()):
            case "release":
                most = what_fills(where, total)
                notes.append(
                    f"the disk of {where} is full: {free} of {total} MB left; "
                    f"{most and f'most is in {most}; '}remove something"
                )
            case "make":
                notes.append(f"{size_mib(total)} MB of the disk of {where} are kept for a day when it is full")
    return "; ".join(notes)


def usage(paths: Sequence[Path]) -> str:
    """Return a line for each disk: how much is left, and what takes most of it."""
    return "\n".join(
        f"{where}: {free} of {total} MB left; most is in {what_fills(where, total - free) or 'an unknown place'}"
        for where, total, free in map(disk_of, paths)
    )


def settle(paths: Sequence[Path]) -> None:
    """Do what is due."""
    for path in paths:
        _, total, free = disk_of(path)
        match due(total, free, os.path.lexists(path)):
            case "release":
                path.unlink()
            case "make":
                # An engine may own the folder: "x" writes to nothing that is there, and follows no link.
                with path.open("xb") as file:
                    os.posix_fallocate(file.fileno(), 0, size_mib(total) * MIB)


if __name__ == "__main__":
    PATHS = reserves(MOUNTS.read_text())
    if sys.argv[1:] == ["settle"]:
        settle(PATHS)
    elif sys.argv[1:] == ["usage"]:
        print(usage(PATHS))
    elif WORDS := check(PATHS):
        sys.exit(WORDS)
