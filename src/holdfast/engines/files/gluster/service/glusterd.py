"""Start, reload and stop glusterd. Files are served by a separate brick process, which a reload does not stop."""

import os
import signal
import time
from contextlib import suppress
from itertools import product
from pathlib import Path

from holdfast.host import commands, files
from holdfast.host.errors import HostError
from holdfast.host.waiting import holds_within, wait_until

from . import scrubbing
from .durability import make_synchronous
from .facts import POLL_S, STATE_FOLDER, brick_files, read_settings
from .identity import write_identity
from .volume import has_brick, is_serving, is_started

EXIT_TIMEOUT_S, COMMAND_TIMEOUT_S = 30.0, 300.0
# glusterd starts the brick process within this time after its own start.
BRICK_START_S = 10.0
# Exists from a clean stop until the next start.
CLEAN_STOP_MARKER = STATE_FOLDER / "stopped"
# glusterd needs a hook folder for each of these operations, and exits if it cannot create a missing one. Its systemd
# unit makes the hooks read-only, so `prepare` creates the folders in advance.
HOOK_OPERATIONS = ("add-brick", "create", "delete", "gsync-create", "remove-brick", "reset", "set", "start", "stop")


def prepare() -> None:
    """Prepare to start glusterd: restore this server's identity, and repair its state files. Raises HostError.

    To remove a brick, glusterd deletes the brick's state file before it updates the volume's list of bricks.
    After a crash between these two steps it cannot start. The volume's state is then moved aside, so that glusterd
    fetches it from the other servers.
    """
    if any(map(is_glusterd, other_pids())):
        # An old glusterd may still run, because systemd skips ExecStop when it stops a unit that is still starting.
        # That process holds the port, so a new one could not start.
        stop()
    # glusterd flushes only some of its state files, so make all writes to them synchronous.
    make_synchronous(STATE_FOLDER)
    for operation, phase in product(HOOK_OPERATIONS, ("pre", "post")):
        (STATE_FOLDER / "hooks/1" / operation / phase).mkdir(parents=True, exist_ok=True)
    write_identity()
    settings = read_settings()
    if is_started() and not CLEAN_STOP_MARKER.exists():
        scrubbing.request(scrubbing.UNCLEAN_STOP)
    files.remove(CLEAN_STOP_MARKER)
    if len(settings.servers) > 1 and not all(state_file.exists() for state_file in brick_files()):
        # Stop the brick process too. After fetching the volume again, glusterd would not know that process's port.
        stop()
        damaged_folder = STATE_FOLDER / f"torn-{time.strftime('%Y%m%d-%H%M%S')}"
        files.move(STATE_FOLDER / "vols" / settings.volume, damaged_folder)
        print(
            f"a crash damaged the volume's configuration: it was moved to {damaged_folder}, "
            "and a new copy is fetched from the other servers"
        )


def reload(pid: int) -> None:
    """Restart glusterd, because it reads its list of peers only at its start. Raises HostError."""
    process = Path(f"/proc/{pid}")
    argv = (process / "cmdline").read_text().rstrip("\0").split("\0")
    # Use SIGKILL, because glusterd sometimes crashes on SIGTERM.
    os.kill(pid, signal.SIGKILL)
    wait_until("glusterd to exit", lambda: not process.exists(), EXIT_TIMEOUT_S, POLL_S)
    write_identity()
    # The output is not captured, because the daemon that this command forks would keep the pipes open.
    if not commands.run(argv, COMMAND_TIMEOUT_S, stdout=None, stderr=None).ok:
        raise HostError("glusterd failed to restart")


def restart_crashed_brick(unit: str) -> None:
    """Restart the brick process after a crash. glusterd starts that process only during its own start.

    glusterd is therefore reloaded. The alternative, `gluster volume start force`, would act on all servers, and
    would mistake an unmounted disk for an empty brick.
    """
    if not holds_within(lambda: not is_brick_process_missing(unit), BRICK_START_S, interval_s=BRICK_START_S):
        print("the brick process of the shared files has ended: starting it again")
        commands.run(("systemctl", "try-reload-or-restart", unit), COMMAND_TIMEOUT_S, stderr=None)


def is_brick_process_missing(unit: str) -> bool:
    """Return whether glusterd runs and this server has a brick, but no process serves the brick."""
    return not is_serving() and is_started() and has_brick() and commands.systemctl("is-active", unit).ok


def stop_cleanly() -> None:
    """Stop serving files, and record the clean stop, so that the next start needs no scrub. Raises HostError."""
    stop()
    files.replace(CLEAN_STOP_MARKER, "")


def stop() -> None:
    """End all other processes of this unit, as systemd would with `KillMode=control-group`. Raises HostError."""
    try:
        signal_and_wait(signal.SIGTERM, signal.SIGCONT)
    except HostError:
        signal_and_wait(signal.SIGKILL)


def signal_and_wait(*signals: signal.Signals) -> None:
    """Send signals to all other processes of this unit, and wait until they are gone. Raises HostError."""
    for pid in other_pids():
        for signal_number in signals:
            with suppress(ProcessLookupError):
                os.kill(pid, signal_number)
    wait_until("the processes of glusterd to exit", lambda: not other_pids(), EXIT_TIMEOUT_S, POLL_S)


def is_glusterd(pid: int) -> bool:
    """Return whether a process is glusterd."""
    with suppress(OSError):
        return Path(f"/proc/{pid}/comm").read_text() == "glusterd\n"
    return False


def other_pids() -> set[int]:
    """Return the PIDs of the other processes in this control group."""
    group = Path("/proc/self/cgroup").read_text().strip().partition("::/")[2]
    return {int(pid) for pid in Path("/sys/fs/cgroup", group, "cgroup.procs").read_text().split()} - {os.getpid()}
