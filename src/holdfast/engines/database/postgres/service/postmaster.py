"""Inspect a PostgreSQL server without connecting to it: its postmaster.pid, its processes and its logged errors.

In all functions, ``data`` is the server's data directory.
"""

import os
import re
import signal
from pathlib import Path

from holdfast.host.errors import HostError

# The indexes of two lines in postmaster.pid.
PID_LINE, PORT_LINE = 0, 3
# Matches a fatal error or a hint, except for the routine messages that sessions log during a start or a shutdown.
_FATAL = re.compile(r"\b(?:FATAL|PANIC|HINT):  (?!terminating |the database system is )(.+)")


def extract_fatal_errors(log: str) -> str:
    """Return the distinct FATAL, PANIC and HINT messages in a server's log; "" if there are none."""
    return "; ".join(dict.fromkeys(_FATAL.findall(log)))


def describe_exit(log: str) -> str:
    """Return the fatal errors in a server's log, or else its last lines."""
    return extract_fatal_errors(log) or " / ".join(log.splitlines()[-4:]) or "PostgreSQL logged nothing"


def read_pid_file_number(data: Path, line: int) -> int:
    """Return the number on a line of postmaster.pid. Raises FileNotFoundError."""
    return int((data / "postmaster.pid").read_text().splitlines()[line])


def is_stopping(data: Path) -> bool:
    """Return whether the postmaster has begun to shut down; from then on it accepts no connection."""
    try:
        return "stopping" in [line.strip() for line in (data / "postmaster.pid").read_text().splitlines()]
    except FileNotFoundError:
        return True


def open_pidfd(pid: int, data: Path) -> int:
    """Open a pidfd (a file descriptor that refers to a process) for one of the server's processes.

    Raises FileNotFoundError or ProcessLookupError if the process has exited, HostError if it is not this server's.
    """
    descriptor = os.pidfd_open(pid)
    # The PID may date from before a reboot, and now belong to another process. The pidfd is opened before this check,
    # because a pidfd keeps referring to the same process even if the PID is reused later.
    if not Path(f"/proc/{pid}/cwd").samefile(data):
        raise HostError(f"process {pid} does not belong to the database in {data}")
    return descriptor


def send_signal(pid: int, data: Path, signal_number: signal.Signals) -> None:
    """Send a signal to one of the server's processes. Raises the errors of `open_pidfd`."""
    descriptor = open_pidfd(pid, data)
    signal.pidfd_send_signal(descriptor, signal_number)
    os.close(descriptor)


def list_children(pid: int) -> list[int]:
    """Return the PIDs of a process's children. Raises FileNotFoundError if the process has exited."""
    return [int(child) for child in Path(f"/proc/{pid}/task/{pid}/children").read_text().split()]


def remove_stale_pid_file(data: Path) -> None:
    """Remove postmaster.pid if its postmaster is gone."""
    path = data / "postmaster.pid"
    try:
        with path.open() as file:
            pid = int(file.readline())
    except FileNotFoundError:
        return
    except ValueError:
        # The file is empty or damaged. No process has the PID 0, so the file is removed below.
        pid = 0
    # A server in single-user mode writes its PID as a negative number.
    if not is_postmaster(abs(pid), data):
        print(f"removing stale {path}: process {pid} is not its postmaster")
        path.unlink()


def is_postmaster(pid: int, data: Path) -> bool:
    """Return whether a process is the server of a data directory; False for another user's process."""
    process = Path("/proc", str(pid))
    try:
        return (process / "exe").readlink().name.startswith("postgres") and (process / "cwd").samefile(data)
    except (FileNotFoundError, ProcessLookupError, PermissionError):
        return False
