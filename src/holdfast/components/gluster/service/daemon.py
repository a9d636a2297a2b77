"""The managing daemon comes and goes; the process that it has started serves the files meanwhile."""

import os
import signal
import subprocess
import time
from contextlib import suppress
from pathlib import Path

from holdfast.host import files
from holdfast.host.errors import Failed

from . import scrubbing
from .durability import make_synchronous
from .facts import STATE, copy_notes, facts, wait
from .identity import identify
from .volume import has_place, is_started

END_S = 30.0
# So long after its own start the daemon has started the other process.
START_S = 10.0
# There from a clean stop until the next start.
STOPPED = STATE / "stopped"


def prepare() -> None:
    """Let the daemon start: as the server that the others know, and with notes that it can read. Raises Failed.

    It deletes its note of a copy before it takes the copy off its list, and never starts after a crash in between.
    """
    if any(map(is_daemon, others())):
        # A stop in the middle of a start runs no ExecStop. What is left holds the port, and no new daemon starts.
        stop()
    # It flushes only some of its notes.
    make_synchronous(STATE)
    identify()
    known = facts()
    if is_started() and not STOPPED.exists():
        scrubbing.request(scrubbing.UNCLEAN)
    files.remove(STOPPED)
    if len(known.servers) > 1 and not all(note.exists() for note in copy_notes()):
        # The daemon would not know the port of a process that is older than the volume.
        stop()
        aside = STATE / f"torn-{time.strftime('%Y%m%d-%H%M%S')}"
        files.move(STATE / "vols" / known.volume, aside)
        print(f"a crash has torn the notes about the volume: they are in {aside}, and the other servers send theirs")


def reload(pid: int) -> None:
    """Start the managing daemon anew, which reads its peers only once. Raises Failed."""
    process = Path(f"/proc/{pid}")
    argv = (process / "cmdline").read_text().rstrip("\0").split("\0")
    # Asked to end, it sometimes crashes.
    os.kill(pid, signal.SIGKILL)
    wait(lambda: not process.exists(), "glusterd does not end", limit_s=END_S)
    identify()
    if subprocess.run(argv, check=False).returncode:
        raise Failed("glusterd does not start again")


def revive(unit: str) -> None:
    """Have the copy served again after a crash. The daemon starts that process only when it starts itself.

    `volume start force` would do it on all servers, and would take a disk that is not mounted for an empty copy.
    """
    if is_unserved(unit):
        time.sleep(START_S)
        if is_unserved(unit):
            print("the process that serves this copy of the shared files has ended: it is started again")
            subprocess.run(["systemctl", "try-reload-or-restart", unit], check=False)


def is_unserved(unit: str) -> bool:
    """Tell whether the daemon runs and this server has a copy, but no process serves it."""

    def holds(*argv: str) -> bool:
        return not subprocess.run(argv, stdout=subprocess.DEVNULL, check=False).returncode

    return not holds("pidof", "glusterfsd") and is_started() and has_place() and holds("systemctl", "is-active", unit)


def stop_cleanly() -> None:
    """Serve no more files, and note that no scrub is needed for it. Raises Failed."""
    stop()
    files.replace(STOPPED, "")


def stop() -> None:
    """End all other processes of this unit, as systemd would with `KillMode=control-group`. Raises Failed."""
    try:
        end(signal.SIGTERM, signal.SIGCONT)
    except Failed:
        end(signal.SIGKILL)


def end(*signals: signal.Signals) -> None:
    """Send signals to all other processes of this unit, and wait until they are gone. Raises Failed."""
    for pid in others():
        for each in signals:
            with suppress(ProcessLookupError):
                os.kill(pid, each)
    wait(lambda: not others(), "the engine does not end", limit_s=END_S)


def is_daemon(pid: int) -> bool:
    """Tell whether a process is a managing daemon."""
    with suppress(OSError):
        return Path(f"/proc/{pid}/comm").read_text() == "glusterd\n"
    return False


def others() -> set[int]:
    """Return the other processes of this one's control group."""
    group = Path("/proc/self/cgroup").read_text().strip().partition("::/")[2]
    return {int(pid) for pid in Path("/sys/fs/cgroup", group, "cgroup.procs").read_text().split()} - {os.getpid()}
