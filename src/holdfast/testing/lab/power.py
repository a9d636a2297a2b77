"""Cut the power of lab machines as a test fault: `python -m holdfast.testing.lab.power VERB LAB HOST...`.

The verb "off" cuts the power. "snapshot" cuts it and saves the disks. "revert" cuts it and resets the disks to that
snapshot. "show" changes nothing. Each verb prints "off" if all the machines are off, and otherwise "on".

The module has few imports, so that it starts quickly and the time of the cut is precise.
"""

import time
from collections.abc import Sequence
from contextlib import ExitStack

from holdfast.testing.lab import disk, network
from holdfast.testing.lab.computer import run_main
from holdfast.testing.lab.plan import LabError
from holdfast.testing.lab.processes import find_running_machines, kill_process, machine_directory

KILL_TIMEOUT_S = 20.0
# How long nspawn may take to clean up after the machine's PID 1 has died.
CLEANUP_TIMEOUT_S = 3.0
POLL_S = 0.02


def cut_power(lab: str, hosts: Sequence[str]) -> None:
    """Cut the power of machines simultaneously: disconnect them, discard their unflushed data, and kill them.

    Raises LabError.
    """
    booted_machines = {
        machine_directory(lab, host): processes
        for host, processes in find_running_machines(lab).items()
        if host in hosts and processes.init
    }
    try:
        with ExitStack() as stack:
            mount_descriptors = {
                machine_dir: stack.enter_context(disk.open_mount(machine_dir, processes.supervisor))
                for machine_dir, processes in booted_machines.items()
                if disk.has_image(machine_dir)
            }
            # Cut the links first, so that the other machines see neither disk errors nor closing connections.
            network.set_links_down(lab, hosts)
            for machine_dir, descriptor in mount_descriptors.items():
                if descriptor is not None:
                    disk.shut_down(descriptor, machine_dir)
    finally:
        _kill_all(lab, hosts)
        network.remove_machine_links(lab, hosts)


def _kill_all(lab: str, hosts: Sequence[str]) -> None:
    """Kill each machine's PID 1, and wait until the machines are off. The kernel kills their other processes."""
    started_s = time.monotonic()
    while running_machines := {
        host: processes for host, processes in find_running_machines(lab).items() if host in hosts
    }:
        waited_s = time.monotonic() - started_s
        for host, processes in running_machines.items():
            if waited_s > KILL_TIMEOUT_S:
                raise LabError(f"machine {host} does not stop: process {processes.supervisor} survived SIGKILL")
            if processes.init is not None:
                kill_process(processes.init)
            elif waited_s > CLEANUP_TIMEOUT_S:
                kill_process(processes.supervisor)
        time.sleep(POLL_S)


def main(arguments: Sequence[str]) -> str:
    """Run the command VERB LAB HOST..., and return the resulting power state. Raises LabError."""
    verb, lab, *hosts = arguments
    if verb in ("off", "snapshot", "revert"):
        cut_power(lab, hosts)
    for host in hosts:
        if verb == "snapshot":
            disk.snapshot(machine_directory(lab, host))
        elif verb == "revert":
            disk.revert(machine_directory(lab, host))
    running_machines = find_running_machines(lab)
    return "on" if any(host in running_machines for host in hosts) else "off"


if __name__ == "__main__":
    run_main(main)
