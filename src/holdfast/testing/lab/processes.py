"""Find the running machines. The result is read from /proc every time and never cached."""

import os
import signal
import time
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from holdfast.testing.lab.computer import LABS

# The nspawn option that identifies a machine.
ROOT_OPTION = b"--directory="
# How often, and for how long, `read_cmdline` retries if a command line is empty.
POLL_S, TIMEOUT_S = 0.005, 1.0


@dataclass(frozen=True, slots=True)
class Processes:
    """The PIDs of a running machine.

    ``supervisor`` is systemd-nspawn, or the launch script that is about to execute it. ``init`` is the machine's init
    process, or None if that has not started yet.
    """

    supervisor: int
    init: int | None


@dataclass(frozen=True, slots=True)
class ProcessStatus:
    """The relevant fields of /proc/PID/status.

    - ``inner_pid``: the PID inside the process's own PID namespace, or 0 if it is in this computer's namespace.
    - ``has_program``: whether a program is loaded. That is false for kernel threads and exiting processes.
    """

    parent_pid: int
    is_zombie: bool
    inner_pid: int
    has_program: bool


def machine_directory(lab: str, host: str) -> Path:
    """Return the directory that holds all files of a machine."""
    return LABS / lab / "machines" / host


def find_running_machines(lab: str) -> dict[str, Processes]:
    """Return the processes of each running machine of `lab`, identified by their `ROOT_OPTION` argument."""
    table = read_process_table()
    pids_by_host: dict[str, list[int]] = {}
    for pid in table:
        if (host := host_from_argv(read_cmdline(pid), lab)) is not None:
            pids_by_host.setdefault(host, []).append(pid)
    return {host: _identify_processes(pids, table) for host, pids in pids_by_host.items()}


def read_cmdline(pid: int) -> list[bytes]:
    """Return the command line of a process. It is empty if the process has exited.

    The kernel also shows an empty command line during an exec, which can take a while on a slow disk. A starting
    machine would then look dead, so this function waits as long as the process has a program loaded.
    """
    deadline = time.monotonic() + TIMEOUT_S
    while not (cmdline := _read(f"/proc/{pid}/cmdline")) and time.monotonic() < deadline:
        status = parse_status(_read(f"/proc/{pid}/status").decode(errors="replace"))
        if status is None or not status.has_program:
            break
        time.sleep(POLL_S)
    return cmdline.split(b"\0")


def host_from_argv(argv: Sequence[bytes], lab: str) -> str | None:
    """Return the host name of the machine that this command line runs, or None if it runs no machine of `lab`."""
    for argument in argv:
        root = Path(argument.removeprefix(ROOT_OPTION).decode(errors="replace"))
        if argument.startswith(ROOT_OPTION) and root == machine_directory(lab, root.parent.name) / "root":
            return root.parent.name
    return None


def _identify_processes(pids: Sequence[int], table: dict[int, ProcessStatus]) -> Processes:
    # nspawn's child has the same command line as nspawn until it executes init, so ``pids`` may contain both.
    supervisor = next(pid for pid in pids if table[pid].parent_pid not in pids)
    inits = [pid for pid, status in table.items() if status.parent_pid == supervisor and status.inner_pid == 1]
    return Processes(supervisor, inits[0] if inits else None)


def read_process_table() -> dict[int, ProcessStatus]:
    """Return the status of every process on this computer by PID, except zombies."""
    pids = [int(path.name) for path in Path("/proc").iterdir() if path.name.isdigit()]
    statuses = {pid: parse_status(_read(f"/proc/{pid}/status").decode(errors="replace")) for pid in pids}
    return {pid: status for pid, status in statuses.items() if status is not None and not status.is_zombie}


def kill_process(pid: int) -> None:
    """Send SIGKILL to a process, unless it has exited already."""
    with suppress(ProcessLookupError):
        os.kill(pid, signal.SIGKILL)


def _read(path: str) -> bytes:
    try:
        return Path(path).read_bytes()
    except (FileNotFoundError, ProcessLookupError):
        return b""


def parse_status(text: str) -> ProcessStatus | None:
    """Parse /proc/PID/status. Returns None if the process has just exited."""
    fields = dict(line.split(":\t", 1) for line in text.splitlines() if ":\t" in line)
    if "PPid" not in fields:
        return None
    namespace_pids = fields["NSpid"].split()
    inner_pid = int(namespace_pids[-1]) if len(namespace_pids) > 1 else 0
    return ProcessStatus(
        parent_pid=int(fields["PPid"]),
        is_zombie=fields["State"].startswith("Z"),
        inner_pid=inner_pid,
        has_program="VmSize" in fields,
    )
