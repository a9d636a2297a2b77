"""A machine's disk: a file system of its own in one file, so that a full disk never fills this computer's.

It is mounted in the machine's private mount namespace and goes with it; the kernel then gives the loop device back.
Where that cannot be done the machine lives in a plain directory, its disk cannot be filled, and a power cut
loses nothing.
"""

import fcntl
import os
import struct
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from holdfast.host.waiting import holds_within
from holdfast.lab.computer import LABS, program, run
from holdfast.lab.plan import LabError

DEFAULT_SIZE_GB = 8
IMAGE = "disk.img"
SNAPSHOT = "snapshot.img"
MOUNT = "disk"
RELEASED_WITHIN_S = 10.0
POLL_S = 0.02
# From linux/ext4.h: EXT4_IOC_SHUTDOWN with EXT4_GOING_FLAGS_NOLOGFLUSH, which writes neither data nor the journal.
SHUTDOWN, NO_LOG_FLUSH = 0x8004587D, struct.pack("I", 2)

# Runs in the machine's mount namespace, before its root is made. Arguments: the machine's directory, then the command
# to become. A disk that its last start still holds must not be opened twice: wait for that, 10 s at most.
MOUNT_DISK = """
set -eu
exec >"$1/console.log" 2>&1 </dev/null
tries=0
while [ -n "$(losetup --associated "$1/disk.img")" ] && [ $tries -lt 500 ]; do
  sleep 0.02
  tries=$((tries + 1))
done
mount -t ext4 -o loop "$1/disk.img" "$1/disk"
if [ ! -d "$1/disk/upper" ]; then
  rm -rf "$1/disk/new"
  cp -a "$1/upper" "$1/disk/new"
  mkdir -p "$1/disk/work"
  sync --file-system "$1/disk"
  mv "$1/disk/new" "$1/disk/upper"
fi
if [ -d "$1/upper/etc/systemd/network" ]; then
  mkdir -p "$1/disk/upper/etc/systemd/network"
  cp -a "$1/upper/etc/systemd/network/10-host0.network" "$1/disk/upper/etc/systemd/network/"
fi
cp -a --remove-destination "$1/upper/etc/resolv.conf" "$1/disk/upper/etc/resolv.conf"
sync --file-system "$1/disk"
shift
exec "$@"
"""


def obstacle() -> str:
    """Why machines cannot have disks of their own here, "" when they can."""
    if not program("mkfs.ext4"):
        return "this computer has no `mkfs.ext4` command: apt-get install e2fsprogs"
    if not Path("/dev/loop-control").exists():
        return "this computer has no loop devices"
    known = "ext4" in Path("/proc/filesystems").read_text().split()
    return "" if known else "the kernel of this computer does not know ext4"


def make(place: Path, size_gb: int) -> None:
    """Make an empty disk in a machine's directory, where that can be done. Raises LabError.

    The file is sparse: it takes only the space that the machine has written.
    """
    if obstacle():
        return
    (place / MOUNT).mkdir()
    with (place / IMAGE).open("wb") as file:
        file.truncate(size_gb * 2**30)
    # Empty tables are written when they are needed: making a disk takes less than a tenth of a second so.
    lazy = "lazy_itable_init=1,lazy_journal_init=1,nodiscard"
    run(["mkfs.ext4", "-q", "-F", "-m", "0", "-E", lazy, str(place / IMAGE)])


def is_own(place: Path) -> bool:
    """Whether a machine has a disk of its own."""
    return (place / IMAGE).exists()


def layers(place: Path) -> tuple[Path, Path]:
    """Where what a machine writes is kept, and the directory that the overlay needs beside it."""
    base = place / MOUNT if is_own(place) else place
    return base / "upper", base / "work"


def plain(place: Path) -> Path:
    """Where a machine has folders that are no overlay: some engines need a file system as it is."""
    return layers(place)[0].parent


def launcher(place: Path) -> tuple[str, ...]:
    """The words before a command that needs the machine's disk mounted."""
    return ("sh", "-c", MOUNT_DISK, "holdfast-lab", str(place)) if is_own(place) else ()


@contextmanager
def opened(place: Path, supervisor: int) -> Iterator[int | None]:
    """Open a machine's disk where its supervisor has it mounted; None when that has just ended."""
    try:
        descriptor = os.open(f"/proc/{supervisor}/root{place / MOUNT}", os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW)
    except (FileNotFoundError, ProcessLookupError):
        yield None
        return
    try:
        yield descriptor
    finally:
        os.close(descriptor)


def shut_down(descriptor: int, place: Path) -> None:
    """Stop the file system of a machine at once: all that it has not written to its disk is lost.

    Raises LabError for any file system but the one on that machine's loop device: it could be this computer's own.
    """
    if not _lies_on_disk(descriptor, place):
        raise LabError(f"refused to shut down a file system that is not on {place / IMAGE}")
    fcntl.ioctl(descriptor, SHUTDOWN, NO_LOG_FLUSH)


def _lies_on_disk(descriptor: int, place: Path) -> bool:
    """An open file holds its file system, and that its device: the answer stays true until the file is closed."""
    number = os.fstat(descriptor).st_dev
    return place.is_relative_to(LABS) and device(place) == f"{os.major(number)}:{os.minor(number)}"


def snapshot(place: Path) -> None:
    """Save the disk of a machine that is off, replacing its previous snapshot. Raises LabError."""
    _copy_image(place, IMAGE, SNAPSHOT)


def revert(place: Path) -> None:
    """Reset the disk of a machine that is off to its snapshot, which stays. Raises LabError."""
    _copy_image(place, SNAPSHOT, IMAGE)


def _copy_image(place: Path, source: str, target: str) -> None:
    if not (place / source).exists():
        raise LabError(f"machine {place.name} has no {source}")
    if not holds_within(lambda: not device(place), RELEASED_WITHIN_S, POLL_S):
        raise LabError(f"the disk of machine {place.name} is still in use")
    # Not flushed: that would stall the disks of the other machines.
    draft = place / f"{target}.tmp"
    run(["cp", "--sparse=always", str(place / source), str(draft)])
    draft.rename(place / target)


def wait_released(lab: str) -> None:
    """Wait until no disk of a lab is in use. Raises LabError when that does not come about."""
    if not holds_within(lambda: not in_use(lab), RELEASED_WITHIN_S, POLL_S):
        raise LabError(f"{', '.join(in_use(lab))} is still in use though its machine is off")


def in_use(lab: str) -> list[str]:
    """The disks of a lab that the kernel has open."""
    return [path for path in _devices() if path.startswith(f"{LABS / lab}/")]


def device(place: Path) -> str:
    """The number of the block device that a machine's disk is now ("7:1"), "" for one that is not in use."""
    return _devices().get(str(place / IMAGE), "")


def _devices() -> dict[str, str]:
    """Return the number of each loop device in use, by its file."""
    found = {}
    for path in Path("/sys/block").glob("loop*/loop/backing_file"):
        try:
            found[path.read_text().strip()] = (path.parents[1] / "dev").read_text().strip()
        except OSError:
            continue
    return found
