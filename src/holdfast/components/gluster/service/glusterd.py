"""Starting, reloading and stopping glusterd. The brick process that it starts serves the files meanwhile."""

import os
import signal
import time
from contextlib import suppress
from itertools import product
from pathlib import Path

from holdfast.host import commands, files
from holdfast.host.errors import Failed
from holdfast.host.waiting import holds_within, wait_until

from . import scrubbing
from .durability import make_synchronous
from .facts import POLL_S, STATE, brick_files, facts
from .identity import identify
from .volume import has_brick, is_serving, is_started

EXIT_TIMEOUT_S, COMMAND_TIMEOUT_S = 30.0, 300.0
# So long after its own start glusterd has started the brick process.
BRICK_START_S = 10.0
# There from a clean stop until the next start.
STOPPED = STATE / "stopped"
# The daemon ends if it cannot make the folders of their hooks, and its unit may not write there.
HOOKED = ("add-brick", "create", "delete", "gsync-create", "remove-brick", "reset", "set", "start", "stop")


def prepare() -> None:
    """Let the daemon start: as the server that the others know, and with notes that it can read. Raises Failed.

    It deletes its note of a brick before it takes the brick off its list, and never starts after a crash in between.
    """
    if any(map(is_daemon, others())):
        # A stop in the middle of a start runs no ExecStop. What is left holds the port, and no new daemon starts.
        stop()
    # It flushes only some of its notes.
    make_synchronous(STATE)
    for operation, when in product(HOOKED, ("pre", "post")):
        (STATE / "hooks/1" / operation / when).mkdir(parents=True, exist_ok=True)
    identify()
    known = facts()
    if is_started() and not STOPPED.exists():
        scrubbing.request(scrubbing.UNCLEAN)
    files.remove(STOPPED)
    if len(known.servers) > 1 and not all(note.exists() for note in brick_files()):
        # The daemon would not know the port of a process that is older than the volume.
        stop()
        aside = STATE / f"torn-{time.strftime('%Y%m%d-%H%M%S')}"
        files.move(STATE / "vols" / known.volume, aside)
        print(f"a crash damaged the volume's configuration: it is in {aside}, and the other servers send theirs")


def reload(pid: int) -> None:
    """Restart glusterd, which reads its peers only once. Raises Failed."""
    process = Path(f"/proc/{pid}")
    argv = (process / "cmdline").read_text().rstrip("\0").split("\0")
    # Asked to end, it sometimes crashes.
    os.kill(pid, signal.SIGKILL)
    wait_until("glusterd to exit", lambda: not process.exists(), EXIT_TIMEOUT_S, POLL_S)
    identify()
    # No pipes: the daemon that it forks would keep them open.
    if not commands.run(argv, COMMAND_TIMEOUT_S, stdout=None, stderr=None).ok:
        raise Failed("glusterd does not start again")


def revive(unit: str) -> None:
    """Have the brick served again after a crash. The daemon starts that process only when it starts itself.

    `volume start force` would do it on all servers, and would take a disk that is not mounted for an empty brick.
    """
    if not holds_within(lambda: not is_unserved(unit), BRICK_START_S, interval_s=BRICK_START_S):
        print("the brick process of the shared files has ended: starting it again")
        commands.run(("systemctl", "try-reload-or-restart", unit), COMMAND_TIMEOUT_S, stderr=None)


def is_unserved(unit: str) -> bool:
    """Tell whether the daemon runs and this server has a brick, but no process serves it."""
    return not is_serving() and is_started() and has_brick() and commands.systemctl("is-active", unit).ok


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
    wait_until("the processes of glusterd to exit", lambda: not others(), EXIT_TIMEOUT_S, POLL_S)


def is_daemon(pid: int) -> bool:
    """Tell whether a process is glusterd."""
    with suppress(OSError):
        return Path(f"/proc/{pid}/comm").read_text() == "glusterd\n"
    return False


def others() -> set[int]:
    """Return the other processes of this one's control group."""
    group = Path("/proc/self/cgroup").read_text().strip().partition("::/")[2]
    return {int(pid) for pid in Path("/sys/fs/cgroup", group, "cgroup.procs").read_text().split()} - {os.getpid()}
