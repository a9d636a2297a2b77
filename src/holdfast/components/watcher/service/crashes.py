"""Wake the database's manager as soon as the database crashes, so that it does not wait for its next loop."""

import os
import select
import ssl
import time
from pathlib import Path

from holdfast.host import commands
from holdfast.host.peers import TROUBLE, ask
from holdfast.host.waiting import FOREVER, holds_within, polls

from .local import API_S, Line, Local

NEW_PID_S = 0.25
# The delay before reconnecting to the manager.
LINE_AGAIN_S = 1.0
# This niceness gives the processes that detect a crash about 28 times the usual share of a busy processor.
FIRST_NICE, FIRST_TIMEOUT_S = -15, 2.0
# How long to wait for a dead process to be reaped, and how often to check.
COLLECTED_S, COLLECTED_LOOK_S = 0.5, 0.005


def guard_process(local: Local) -> None:
    """Wake the manager whenever the database's process dies. Runs forever in its own thread."""
    pid_file = Path(local.settings.database.pid_file)
    known_pid = 0
    # init reaps the dead process, and this service reports it.
    put_first(1)
    put_first(os.getpid())
    for _ in polls(FOREVER, NEW_PID_S):
        pid = _pid(pid_file)
        if pid <= 0 or pid == known_pid:
            continue
        try:
            pidfd = os.pidfd_open(pid)
        except OSError:
            continue
        known_pid = local.pid = pid
        put_first(pid)
        connection = _until_dead(local, pidfd)
        died_at = time.monotonic()
        os.close(pidfd)
        local.pid = 0
        local.deaths += 1
        until_collected(pid)
        _wake(local, pid, died_at, connection)


def put_first(pid: int, proc: Path = Path("/proc")) -> None:
    """Raise the scheduling priority of a process's session.

    Linux gives every session (each service, each database process) an equal share of the processors, regardless of
    the niceness of single processes. In a crash all database processes exit at once, and the main process, init,
    this service and the manager would have to wait for them. A kernel without autogroups has no such file. A kernel
    with them accepts one change per 0.1 s.
    """
    for _ in polls(FIRST_TIMEOUT_S, NEW_PID_S):
        try:
            (proc / str(pid) / "autogroup").write_text(f"{FIRST_NICE}\n")
        except BlockingIOError:
            continue
        except OSError:
            return
        else:
            return


def _pid(pid_file: Path) -> int:
    try:
        return int(pid_file.read_text().split("\n", 1)[0])
    except (OSError, ValueError):
        return 0


def _until_dead(local: Local, pidfd: int) -> Line | None:
    """Wait for a process to exit. Return a connection to its manager that was opened meanwhile, or None.

    The connection is opened in advance because the handshake takes 0.01 s on an idle host, but 0.1 to 0.2 s when a
    database has just died and all its clients reconnect.
    """
    connection: Line | None = None
    while True:
        connection = connection or _opened(local)
        if _has_ended(pidfd, connection):
            return connection
        if connection and not _stays_open(connection):
            connection.close()
            connection = None
            if _has_ended(pidfd, None):
                return None


def _opened(local: Local) -> Line | None:
    connection = local.line()
    try:
        connection.connect()
    except OSError:
        connection.close()
        return None
    put_first(_manager(local.settings.database.unit))
    return connection


def _manager(unit: str) -> int:
    pid = commands.systemctl("show", "--property=MainPID", "--value", unit, timeout_s=API_S).stdout.strip()
    return int(pid) if pid.isdigit() else 0


def _has_ended(pidfd: int, connection: Line | None) -> bool:
    """Return True once the process exits; False if the connection gets readable or it is time to reconnect."""
    poll = select.poll()
    poll.register(pidfd, select.POLLIN)
    if connection:
        poll.register(connection.sock, select.POLLIN)
    return pidfd in {fd for fd, _ in poll.poll(None if connection else 1000 * LINE_AGAIN_S)}


def _stays_open(connection: Line) -> bool:
    """Read unsolicited data, and return whether it was only a TLS message and the connection is still usable."""
    connection.sock.settimeout(0)
    try:
        connection.sock.recv(1)
    except (ssl.SSLWantReadError, BlockingIOError):
        connection.sock.settimeout(API_S)
        return True
    except OSError:
        return False
    return False


def until_collected(pid: int, proc: Path = Path("/proc")) -> None:
    """Wait until a dead process has been reaped, for at most `COLLECTED_S`.

    Patroni mistakes a zombie for a running process (psutil's `is_running`). If woken that early, it queries the dead
    database, retries, and loses a second.
    """
    holds_within(lambda: not (proc / str(pid)).exists(), COLLECTED_S, COLLECTED_LOOK_S)


def _wake(local: Local, pid: int, died_at: float, connection: Line | None) -> None:
    """Wake the manager with a no-op request, over the open ``connection`` if possible, and log the outcome."""
    error = _woken(local, connection) if connection else "no line"
    if error:
        error = _woken(local, local.line())
    if error:
        local.say(f"the database (process {pid}) died; its manager could not be woken: {error}")
        return
    took_ms = 1000 * (time.monotonic() - died_at)
    local.say(f"the database (process {pid}) died; its manager was woken after {took_ms:.0f} ms")


def _woken(local: Local, connection: Line) -> str:
    """Send the no-op request and close the connection. Return the error message, or "" on success."""
    try:
        ask(connection, "PATCH", local.settings.database.wake_path, {"holdfast": None})
    except TROUBLE as error:
        return str(error) or repr(error)
    finally:
        connection.close()
    return ""
