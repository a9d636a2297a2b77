"""What a server tells about itself without a session: postmaster.pid, its processes, and the errors that it logs."""

import os
import re
from pathlib import Path

from holdfast.host.errors import Failed

# Lines of postmaster.pid.
PID_LINE, PORT_LINE = 0, 3
# When a server is told to stop, each of its sessions logs a FATAL too.
_FATAL = re.compile(r"\b(?:FATAL|PANIC|HINT):  (?!terminating |the database system is )(.+)")


def fatal_errors(log: str) -> str:
    """Return why PostgreSQL gave up, in its own words; "" if its log does not say."""
    return "; ".join(dict.fromkeys(_FATAL.findall(log)))


def why_it_ended(log: str) -> str:
    """Return the fatal errors in a server's log, or else its last lines."""
    return fatal_errors(log) or " / ".join(log.splitlines()[-4:]) or "PostgreSQL logged nothing"


def pid_file_number(data: Path, line: int) -> int:
    """Return a number from postmaster.pid. Raises FileNotFoundError."""
    return int((data / "postmaster.pid").read_text().splitlines()[line])


def is_stopping(data: Path) -> bool:
    """Tell whether the postmaster has begun to shut down; from then on it accepts no connection."""
    try:
        return "stopping" in [line.strip() for line in (data / "postmaster.pid").read_text().splitlines()]
    except FileNotFoundError:
        return True


def pidfd(pid: int, data: Path) -> int:
    """Return a descriptor of one of the server's processes.

    Raises FileNotFoundError or ProcessLookupError if it has ended, Failed if it is somebody else's.
    """
    found = os.pidfd_open(pid)
    # The number may date from before a boot and be reused by now; what a descriptor stands for cannot change.
    if not Path(f"/proc/{pid}/cwd").samefile(data):
        raise Failed(f"process {pid} does not belong to the database in {data}")
    return found


def remove_stale_pid_file(data: Path) -> None:
    """Remove postmaster.pid if its postmaster is gone."""
    path = data / "postmaster.pid"
    try:
        with path.open() as file:
            pid = int(file.readline())
    except FileNotFoundError:
        return
    except ValueError:
        pid = 0
    if not is_postmaster(abs(pid), data):
        print(f"removing stale {path}: process {pid} is not its postmaster")
        path.unlink()


def is_postmaster(pid: int, data: Path) -> bool:
    """Tell whether a process is the server of a data directory; one of another user is not."""
    process = Path("/proc", str(pid))
    try:
        return (process / "exe").readlink().name.startswith("postgres") and (process / "cwd").samefile(data)
    except (FileNotFoundError, ProcessLookupError, PermissionError):
        return False
