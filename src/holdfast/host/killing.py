"""Kill the database's main process and all its children.

The children serve client sessions, and can outlive the main process. They hold its shared memory, so no new database
process can start on the same data while any of them is alive. They have to be killed, because a child that is
suspended would never exit by itself.
"""

import os
import select
import signal
import time
from contextlib import suppress
from pathlib import Path

from holdfast.host.waiting import holds_within

# The main process is suspended before it is killed. That takes effect at once, unless the process hangs in disk I/O.
# SUSPEND_TIMEOUT_S is short, so that a hung process does not delay the kill.
SUSPEND_TIMEOUT_S, KILL_TIMEOUT_S = 0.3, 5.0


def describe_debugger(pid: int) -> str:
    """Return a message if a debugger is attached to the process, else ""."""
    tracer = _read_status_field(pid, "TracerPid:")
    return f"a debugger (process {tracer}) is attached to it" if tracer not in ("", "0") else ""


def kill_with_children(pid: int, pid_file: Path, wait_s: float = KILL_TIMEOUT_S) -> str:
    """Kill a database process and its children, and return a sentence that describes the outcome.

    ``pid_file`` is the database's pid file, in the data directory. Nothing is killed unless the data directory is
    the process's working directory, because ``pid`` may have been reused by another program.
    """
    try:
        main_pidfd = os.pidfd_open(pid)
    except OSError as error:
        return f"process {pid} had already exited ({error})"
    pidfds = {pid: main_pidfd}
    try:
        if not has_working_directory(pid, pid_file.parent):
            return f"process {pid} no longer belongs to the database: nothing was killed"
        _suspend(pid, main_pidfd)
        pidfds |= _open_children(pid)
        for pidfd in pidfds.values():
            _send_signal(pidfd, signal.SIGKILL)
        survivors = _wait_for_exit(pidfds, wait_s)
    finally:
        for pidfd in pidfds.values():
            os.close(pidfd)
    summary = f"process {pid} and {len(pidfds) - 1} of its children were killed"
    return f"{summary}; still running: {', '.join(map(str, survivors))}" if survivors else summary


def has_working_directory(pid: int, folder: Path) -> bool:
    """Return whether a process has ``folder`` as its working directory."""
    try:
        return Path(f"/proc/{pid}/cwd").samefile(folder)
    except OSError:
        return False


def _suspend(pid: int, pidfd: int) -> None:
    """Suspend a process, so that it cannot fork while its children are listed."""
    _send_signal(pidfd, signal.SIGSTOP)
    # Wait until the process is stopped (T), stopped by a debugger (t), a zombie (Z), or gone ("").
    holds_within(
        lambda: _read_status_field(pid, "State:")[:1] in ("T", "t", "Z", ""), SUSPEND_TIMEOUT_S, interval_s=0.002
    )


def _open_children(pid: int) -> dict[int, int]:
    """Return a pidfd for each child of a process, by pid. Unlike a pid, a pidfd is never reused."""
    children = {}
    for folder in Path("/proc").iterdir():
        if folder.name.isdigit() and read_parent_pid(int(folder.name)) == pid:
            child_pid = int(folder.name)
            try:
                pidfd = os.pidfd_open(child_pid)
            except OSError:
                continue
            # Check again: the pid may have been reused before the pidfd was opened.
            if read_parent_pid(child_pid) == pid:
                children[child_pid] = pidfd
            else:
                os.close(pidfd)
    return children


def read_parent_pid(pid: int) -> int:
    """Return the parent's pid, or 0 if the process is gone."""
    return int(_read_status_field(pid, "PPid:") or 0)


def _read_status_field(pid: int, name: str) -> str:
    try:
        lines = Path(f"/proc/{pid}/status").read_text(errors="replace").splitlines()
    except OSError:
        return ""
    return next((line.split()[1] for line in lines if line.startswith(name)), "")


def _send_signal(pidfd: int, signal_number: signal.Signals) -> None:
    with suppress(ProcessLookupError):
        signal.pidfd_send_signal(pidfd, signal_number)


def _wait_for_exit(pidfds: dict[int, int], wait_s: float) -> list[int]:
    """Wait for processes to exit; return the pids that are still alive after ``wait_s``."""
    deadline_s, survivors = time.monotonic() + wait_s, dict(pidfds)
    while survivors and (remaining_s := deadline_s - time.monotonic()) > 0:
        poll = select.poll()
        for pidfd in survivors.values():
            poll.register(pidfd, select.POLLIN)
        exited_pidfds = {fd for fd, _ in poll.poll(1000 * remaining_s)}
        survivors = {pid: pidfd for pid, pidfd in survivors.items() if pidfd not in exited_pidfds}
    return sorted(survivors)
