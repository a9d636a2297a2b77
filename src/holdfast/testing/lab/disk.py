"""A machine's disk: a file system in an image file, so that filling it never fills this computer's disk.

The disk is mounted in the machine's private mount namespace. When that namespace ends, the kernel releases the loop
device. If this computer does not support disk images, the machine uses a plain directory instead. Fault tests then
cannot fill the machine's disk, and a simulated power cut loses no data.

A machine's root is an overlay file system. Its *upper* directory, which receives all writes, is on this disk.
"""

import fcntl
import os
import struct
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from holdfast.host.waiting import holds_within
from holdfast.testing.lab.computer import LABS, find_program, run, run_unchecked, script_argv
from holdfast.testing.lab.plan import LabError

DEFAULT_SIZE_GB = 8
# The names of the disk image, its snapshot and its mount point in a machine's directory.
IMAGE = "disk.img"
SNAPSHOT = "snapshot.img"
MOUNT = "disk"
RELEASE_TIMEOUT_S = 10.0
POLL_S = 0.02
# From linux/ext4.h: EXT4_IOC_SHUTDOWN with EXT4_GOING_FLAGS_NOLOGFLUSH, which writes neither data nor the journal.
SHUTDOWN_IOCTL, NO_LOG_FLUSH = 0x8004587D, struct.pack("I", 2)

# Runs in the machine's mount namespace, before its root is mounted. Arguments: the machine's directory, then the
# command to exec. The image must not be attached twice, so wait up to 10 s for the previous boot to release it.
# The lab prepares a machine's files in the directory "upper" beside the image. The first boot copies all of them onto
# the disk. Later boots copy only the network configuration and resolv.conf.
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


def unsupported_reason() -> str:
    """Return the reason why this computer cannot use disk images, or "" if it can."""
    if not find_program("mkfs.ext4"):
        return "this computer has no `mkfs.ext4` command: run apt-get install e2fsprogs"
    if not Path("/dev/loop-control").exists():
        return "this computer has no loop devices"
    if "ext4" in Path("/proc/filesystems").read_text().split():
        return ""
    # The kernel loads the module at the first mount.
    has_module = find_program("modprobe") and run_unchecked(["modprobe", "--dry-run", "ext4"]).returncode == 0
    return "" if has_module else "the kernel of this computer does not support ext4"


def create_image(machine_dir: Path, size_gb: int) -> None:
    """Create an empty disk image in a machine's directory, if supported. Raises LabError.

    The file is sparse: it takes only the space that the machine has written.
    """
    if unsupported_reason():
        return
    (machine_dir / MOUNT).mkdir()
    with (machine_dir / IMAGE).open("wb") as file:
        file.truncate(size_gb * 2**30)
    # With lazy initialization, creating a disk takes less than a tenth of a second.
    lazy_options = "lazy_itable_init=1,lazy_journal_init=1,nodiscard"
    run(["mkfs.ext4", "-q", "-F", "-m", "0", "-E", lazy_options, str(machine_dir / IMAGE)])


def has_image(machine_dir: Path) -> bool:
    """Return whether a machine has a disk image."""
    return (machine_dir / IMAGE).exists()


def overlay_dirs(machine_dir: Path) -> tuple[Path, Path]:
    """Return the upper and work directories of a machine's overlay. The upper one receives the machine's writes."""
    base = machine_dir / MOUNT if has_image(machine_dir) else machine_dir
    return base / "upper", base / "work"


def plain_dir(machine_dir: Path) -> Path:
    """Return the directory for a machine's data outside the overlay.

    Some engines cannot keep their data on an overlay file system.
    """
    upper_dir, _ = overlay_dirs(machine_dir)
    return upper_dir.parent


def mount_prefix(machine_dir: Path) -> tuple[str, ...]:
    """Return the argv prefix that mounts the machine's disk before running a command."""
    return script_argv(MOUNT_DISK, str(machine_dir)) if has_image(machine_dir) else ()


@contextmanager
def open_mount(machine_dir: Path, nspawn_pid: int) -> Iterator[int | None]:
    """Open the mount point of a machine's disk, in the mount namespace of the machine's nspawn process.

    Yields a file descriptor, or None if that process has just exited.
    """
    try:
        descriptor = os.open(
            f"/proc/{nspawn_pid}/root{machine_dir / MOUNT}", os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW
        )
    except (FileNotFoundError, ProcessLookupError):
        yield None
        return
    try:
        yield descriptor
    finally:
        os.close(descriptor)


def shut_down(descriptor: int, machine_dir: Path) -> None:
    """Shut down a machine's file system immediately, losing all data not yet written to its disk.

    Raises LabError unless the file system is on that machine's loop device. This check prevents shutting down a file
    system of this computer by mistake.
    """
    if not _is_on_machine_disk(descriptor, machine_dir):
        raise LabError(f"refused to shut down a file system that is not on {machine_dir / IMAGE}")
    fcntl.ioctl(descriptor, SHUTDOWN_IOCTL, NO_LOG_FLUSH)


def _is_on_machine_disk(descriptor: int, machine_dir: Path) -> bool:
    """Return whether an open file is on the machine's loop device.

    The answer stays valid while the file is open, because the device cannot be detached until the file is closed.
    """
    device_number = os.fstat(descriptor).st_dev
    return (
        machine_dir.is_relative_to(LABS)
        and loop_device_number(machine_dir) == f"{os.major(device_number)}:{os.minor(device_number)}"
    )


def snapshot(machine_dir: Path) -> None:
    """Save a stopped machine's disk, replacing the previous snapshot. Raises LabError."""
    _copy_image(machine_dir, IMAGE, SNAPSHOT)


def revert(machine_dir: Path) -> None:
    """Restore a stopped machine's disk from its snapshot, and keep the snapshot. Raises LabError."""
    _copy_image(machine_dir, SNAPSHOT, IMAGE)


def _copy_image(machine_dir: Path, source: str, target: str) -> None:
    if not (machine_dir / source).exists():
        raise LabError(f"machine {machine_dir.name} has no {source}")
    if not holds_within(lambda: not loop_device_number(machine_dir), RELEASE_TIMEOUT_S, POLL_S):
        raise LabError(f"the disk of machine {machine_dir.name} is still in use")
    # The copy is not flushed, because that would stall the disks of the other machines.
    temp_image = machine_dir / f"{target}.tmp"
    run(["cp", "--sparse=always", str(machine_dir / source), str(temp_image)])
    temp_image.rename(machine_dir / target)


def wait_released(lab: str) -> None:
    """Wait until no disk of a lab is in use. Raises LabError on timeout."""
    if not holds_within(lambda: not images_in_use(lab), RELEASE_TIMEOUT_S, POLL_S):
        raise LabError(f"disks are still in use although their machines are off: {', '.join(images_in_use(lab))}")


def images_in_use(lab: str) -> list[str]:
    """Return the paths of a lab's disk images that are attached to a loop device."""
    return [path for path in _loop_devices() if path.startswith(f"{LABS / lab}/")]


def loop_device_number(machine_dir: Path) -> str:
    """Return the device number of a machine's disk, such as "7:1", or "" if the disk is not attached."""
    return _loop_devices().get(str(machine_dir / IMAGE), "")


def _loop_devices() -> dict[str, str]:
    """Map the backing file of each loop device in use to its device number."""
    devices = {}
    for path in Path("/sys/block").glob("loop*/loop/backing_file"):
        try:
            devices[path.read_text().strip()] = (path.parents[1] / "dev").read_text().strip()
        except OSError:
            continue
    return devices
