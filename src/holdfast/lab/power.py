"""A standalone command with which faults cut the power: `python -m holdfast.lab.power VERB LAB HOST...`.

VERB is ``off``; ``snapshot`` or ``revert``, which also save or reset the disks; or ``show``, which prints ``off`` if
all the machines are off, else ``on``. The module imports little, to keep the time of the cut precise.
"""

import os
import signal
import time
from collections.abc import Sequence
from contextlib import ExitStack, suppress

from holdfast.lab import disk, network
from holdfast.lab.computer import run_main
from holdfast.lab.plan import LabError
from holdfast.lab.processes import directory, running

GONE_WITHIN_S = 20.0
# How long nspawn may take to clean up after its PID 1 has died.
TIDY_WITHIN_S = 3.0
POLL_S = 0.02


def cut(lab: str, hosts: Sequence[str]) -> None:
    """Cut the power of machines simultaneously: disconnect them, discard their unflushed data, and kill them.

    Raises LabError.
    """
    booted = {
        directory(lab, host): processes
        for host, processes in running(lab).items()
        if host in hosts and processes.init
    }
    try:
        with ExitStack() as stack:
            disks = {
                machine_dir: stack.enter_context(disk.opened(machine_dir, processes.supervisor))
                for machine_dir, processes in booted.items()
                if disk.is_own(machine_dir)
            }
            # Links first: a server without power neither reports disk errors nor closes its connections.
            network.unplug(lab, hosts)
            for machine_dir, descriptor in disks.items():
                if descriptor is not None:
                    disk.shut_down(descriptor, machine_dir)
    finally:
        _kill_all(lab, hosts)
        network.remove_cables(lab, hosts)


def _kill_all(lab: str, hosts: Sequence[str]) -> None:
    """Send SIGKILL to each machine's PID 1, which also kills all its other processes, and wait for the exit."""
    started_s = time.monotonic()
    while remaining := {host: processes for host, processes in running(lab).items() if host in hosts}:
        waited_s = time.monotonic() - started_s
        for host, processes in remaining.items():
            if waited_s > GONE_WITHIN_S:
                raise LabError(f"machine {host} does not die: process {processes.supervisor} outlived SIGKILL")
            if processes.init is not None:
                _kill(processes.init)
            elif waited_s > TIDY_WITHIN_S:
                _kill(processes.supervisor)
        time.sleep(POLL_S)


def _kill(pid: int) -> None:
    with suppress(ProcessLookupError):
        os.kill(pid, signal.SIGKILL)


def main(arguments: Sequence[str]) -> str:
    """Run the command VERB LAB HOST..., and return the resulting power state. Raises LabError."""
    verb, lab, *hosts = arguments
    if verb in ("off", "snapshot", "revert"):
        cut(lab, hosts)
    for host in hosts:
        if verb == "snapshot":
            disk.snapshot(directory(lab, host))
        elif verb == "revert":
            disk.revert(directory(lab, host))
    return "on" if running(lab).keys() & hosts else "off"


if __name__ == "__main__":
    run_main(main)
