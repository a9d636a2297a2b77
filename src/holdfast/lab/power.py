"""The power switch of machines as a command of its own, for faults: `python -m holdfast.lab.power VERB LAB HOST...`.

``off``; ``snapshot`` and ``revert``, which also save or reset the disks; or ``show``, which prints ``off`` when all
of them are, else ``on``. Loads little: the moment of the cut must not be blurred.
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
# How long nspawn may take to remove its own traces once its PID 1 is dead.
TIDY_WITHIN_S = 3.0
POLL_S = 0.02


def cut(lab: str, hosts: Sequence[str]) -> None:
    """Cut the power of machines at the same moment: they fall silent, lose what they have not flushed, and die.

    Raises LabError.
    """
    booted = {directory(lab, host): each for host, each in running(lab).items() if host in hosts and each.init}
    try:
        with ExitStack() as stack:
            disks = {
                place: stack.enter_context(disk.opened(place, each.supervisor))
                for place, each in booted.items()
                if disk.is_own(place)
            }
            # Cables first: a server without power neither reports errors of its disk nor closes its connections.
            network.unplug(lab, hosts)
            for place, descriptor in disks.items():
                if descriptor is not None:
                    disk.shut_down(descriptor, place)
    finally:
        _kill_all(lab, hosts)
        network.remove_cables(lab, hosts)


def _kill_all(lab: str, hosts: Sequence[str]) -> None:
    """PID 1 dies by SIGKILL, and everything in its machine with it."""
    started = time.monotonic()
    while left := {host: found for host, found in running(lab).items() if host in hosts}:
        waited_s = time.monotonic() - started
        for host, found in left.items():
            if waited_s > GONE_WITHIN_S:
                raise LabError(f"machine {host} does not die: process {found.supervisor} outlived SIGKILL")
            if found.init is not None:
                _kill(found.init)
            elif waited_s > TIDY_WITHIN_S:
                _kill(found.supervisor)
        time.sleep(POLL_S)


def _kill(pid: int) -> None:
    with suppress(ProcessLookupError):
        os.kill(pid, signal.SIGKILL)


def main(arguments: Sequence[str]) -> str:
    """Move the power or look at it; return what there is to say. Raises LabError."""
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
