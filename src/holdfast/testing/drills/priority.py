"""Raise the CPU priority of the drill's clients. A client without CPU time would report false outages."""

import os
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

# A thread with this niceness gets about nine times as much CPU time as an ordinary thread that competes with it.
NICE = -10
# With autogroups (see sched(7)) the kernel first divides CPU time among sessions, so the session's niceness must be
# lowered as well as the thread's.
AUTOGROUP = Path("/proc/self/autogroup")


def raise_priority(autogroup: Path = AUTOGROUP) -> bool:
    """Raise the priority of the calling thread and its session. Returns False if that is not possible.

    The clients need this in a lab (a test cluster on this computer), where they share CPUs with the servers that they
    measure. New threads and processes do not inherit the priority of the calling thread.
    """
    # Only Linux has this call, and only Linux can run a lab.
    if not hasattr(os, "sched_setscheduler"):
        return False
    try:
        os.sched_setscheduler(0, os.SCHED_OTHER | os.SCHED_RESET_ON_FORK, os.sched_param(0))
        os.setpriority(os.PRIO_PROCESS, 0, NICE)
    except PermissionError:
        return False
    with suppress(OSError):
        autogroup.write_text(str(NICE))
    return True


@contextmanager
def raised_priority(autogroup: Path = AUTOGROUP) -> Iterator[bool]:
    """Call `raise_priority` before the block, and restore the thread's and the session's niceness after it.

    The session's niceness must be restored because the operator's shell belongs to the same session.
    """
    thread_niceness, session_niceness = os.getpriority(os.PRIO_PROCESS, 0), _read_niceness(autogroup)
    try:
        yield raise_priority(autogroup)
    finally:
        with suppress(OSError):
            os.setpriority(os.PRIO_PROCESS, 0, thread_niceness)
            autogroup.write_text(session_niceness)


def _read_niceness(autogroup: Path) -> str:
    """Return the session's niceness: the last field of a line such as ``/autogroup-25 nice 0``."""
    try:
        return autogroup.read_text().split()[-1]
    except (OSError, IndexError):
        return "0"
