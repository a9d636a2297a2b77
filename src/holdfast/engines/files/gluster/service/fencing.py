"""Kill the holders of lock files when this host has lost a lock.

GlusterFS refuses writes to the file whose lock is lost. A *lock file* guards other files, and those writes would
succeed. The client waits 3 s before it connects to a brick again, and the holder is killed in that time.

Neither the kernel nor the client tells which file or process a lock belongs to. So every process that has a lock file
open is killed.
"""

import ctypes
import os
import signal
import stat
import struct
import threading
from collections import Counter
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from holdfast.host import interruptions

from .facts import read_settings
from .file_locks import read_lasting_locks

# The applications on this host that use the shared folder.
APPLICATIONS_FILE = Path("/etc/glusterfs/applications")
POLL_S = 0.5
NAMED_PROCESSES = 5
LOCK_FILE_SUFFIXES = (".lock", ".lck", ".pid")
# From statx(2). The structure's fields are the mode, the size, and the major and minor number of the device.
AT_FDCWD, AT_STATX_DONT_SYNC, STATX_TYPE_AND_SIZE = -100, 0x4000, 0x201
STATX = struct.Struct("=28xH10xQ88xII112x")
LIBC = ctypes.CDLL(None)


@dataclass(frozen=True)
class Client:
    """The process that has mounted the shared folder, and the number of that mount's device."""

    process: Path
    device: int

    def read_sockets(self) -> set[str]:
        """Return the names of the client's sockets; none if it has ended."""
        return {target for _, target in list_open_files(self.process) if target.startswith("socket:")}


def list_open_files(process: Path) -> Iterator[tuple[str, str]]:
    """Yield the link of each file that a process has open, and its target."""
    with suppress(OSError), os.scandir(process / "fd") as links:
        for link in links:
            with suppress(OSError):
                yield link.path, os.readlink(link.path)  # noqa: PTH115 (this runs twice a second)


def list_processes() -> Iterator[Path]:
    """Return the folders of all processes."""
    return Path("/proc").glob("[0-9]*")


def find_client(mount_point: str) -> Client | None:
    """Return the client, or None if the folder is not mounted."""
    mounts = [line.split() for line in Path("/proc/self/mountinfo").read_text(errors="replace").splitlines()]
    devices = [os.makedev(*map(int, fields[2].split(":"))) for fields in mounts if fields[4] == mount_point]
    for process in list_processes() if devices else ():
        with suppress(OSError):
            argv = os.fsdecode((process / "cmdline").read_bytes()).rstrip("\0").split("\0")
            if (argv[0], argv[-1]) == ("/usr/sbin/glusterfs", mount_point) and process.stat().st_uid == 0:
                return Client(process, devices[-1])
    return None


def is_lock_file(link: str, target: str, device: int) -> bool:
    """Return whether an open file is on the device, and is empty or has the name of a lock file."""
    buffer = ctypes.create_string_buffer(STATX.size)
    # os.stat would ask the bricks, which are out of reach. This takes what the kernel remembers.
    if LIBC.statx(AT_FDCWD, os.fsencode(link), AT_STATX_DONT_SYNC, STATX_TYPE_AND_SIZE, buffer):
        return False
    mode, size_bytes, major, minor = STATX.unpack(buffer.raw)
    is_shared_file = os.makedev(major, minor) == device and stat.S_ISREG(mode) and "/.meta/graphs/" not in target
    return is_shared_file and (not size_bytes or target.endswith(LOCK_FILE_SUFFIXES))


def kill_lock_file_holders(device: int) -> list[str]:
    """Kill the processes that have a lock file open, and return their descriptions."""
    descriptions = []
    for process in list_processes():
        open_files = ((link, target) for link, target in list_open_files(process) if target.startswith("/"))
        if path := next((target for link, target in open_files if is_lock_file(link, target, device)), ""):
            with suppress(OSError):
                name = os.fsdecode((process / "comm").read_bytes()).strip()
                # SIGTERM would let the process write its results.
                os.kill(int(process.name), signal.SIGKILL)
                descriptions.append(f"{name!a} with {Path(path).name!a}")
    return descriptions


def report(subject: str, text: str) -> None:
    """Leave a note for the journal and for `holdfast status`."""
    applications = APPLICATIONS_FILE.read_text().split()
    if not applications:
        print(text, flush=True)
    for application in applications:
        interruptions.record(application, subject, text)


def fence(client: Client) -> None:
    """Kill the holders of lock files, and report them."""
    if killed := kill_lock_file_holders(client.device):
        text = f"this host has lost locks on shared files, so it killed {', '.join(killed[:NAMED_PROCESSES])}"
        report("lock-files", text)


def count_losses() -> Counter[str] | None:
    """Count the locks that the client has ever lost, by description; None if it does not answer.

    It does not answer while it reaches no majority of the bricks.
    """
    try:
        return Counter(description for (description, _), lock in read_lasting_locks().items() if lock.is_lost)
    except OSError:
        return None


def guard(client: Client, stopping: threading.Event) -> None:
    """Watch one client until it ends, or until ``stopping`` is set."""
    known_losses, has_answered = count_losses() or Counter[str](), True
    checked_sockets, previous_sockets = set[str](), set[str]()
    while sockets := client.read_sockets():
        # Asking the client costs time, and leaks a little of its memory, so it is asked only when a connection has
        # changed: twice, because it closes the socket before it marks the files.
        if not (has_answered and sockets == previous_sockets == checked_sockets):
            losses, checked_sockets = count_losses(), previous_sockets
            # Nobody has got a lock while the client did not answer, so the fence at the start of that time is enough.
            if has_answered and (losses is None or losses - known_losses):
                fence(client)
            if losses and losses - known_losses:
                report("file-lock", "a lock on a shared file was lost, so its holder's writes fail")
            has_answered = losses is not None
            known_losses = known_losses if losses is None else losses
        previous_sockets = sockets
        if stopping.is_set():
            return
        stopping.wait(POLL_S)
    # All locks end with the client.
    fence(client)


def fence_lost_locks() -> None:
    """Watch the mount until SIGTERM."""
    stopping, mount_point = threading.Event(), read_settings().mount_point
    signal.signal(signal.SIGTERM, lambda *_: stopping.set())
    while not stopping.is_set():
        if client := find_client(mount_point):
            guard(client, stopping)
        stopping.wait(POLL_S)
