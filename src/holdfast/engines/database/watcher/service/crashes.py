"""Wake the database's manager (Patroni) as soon as the database crashes, instead of waiting for its next check."""

import os
import select
import ssl
import time
from contextlib import suppress
from pathlib import Path

from holdfast.host import commands
from holdfast.host.peers import PEER_ERRORS, request_json
from holdfast.host.waiting import FOREVER, holds_within, polls, retry_call

from .local import API_TIMEOUT_S, ApiConnection, LocalDatabase

PID_POLL_S = 0.25
# The delay before reconnecting to the manager.
RECONNECT_S = 1.0
# This nice value gives the processes that detect a crash about 28 times the usual share of a busy processor.
BOOST_NICE, BOOST_TIMEOUT_S = -15, 2.0
# How long to wait for a dead process to be reaped, and how often to check.
REAP_TIMEOUT_S, REAP_POLL_S = 0.5, 0.005


def watch_for_crashes(local: LocalDatabase) -> None:
    """Wake the manager whenever the database's process dies. Runs forever in its own thread."""
    pid_file = Path(local.settings.database.pid_file)
    known_pid = 0
    # Two processes must run promptly after a crash: init (PID 1) reaps the database, and the watcher wakes Patroni.
    boost_priority(1)
    boost_priority(os.getpid())
    for _ in polls(FOREVER, PID_POLL_S):
        pid = _read_pid(pid_file)
        if pid <= 0 or pid == known_pid:
            continue
        try:
            pidfd = os.pidfd_open(pid)
        except OSError:
            continue
        known_pid = local.pid = pid
        boost_priority(pid)
        connection = _wait_for_exit(local, pidfd)
        died_at = time.monotonic()
        os.close(pidfd)
        local.pid = 0
        local.death_count += 1
        wait_until_reaped(pid)
        _wake_manager(local, pid, died_at, connection)


def boost_priority(pid: int, proc: Path = Path("/proc")) -> None:
    """Raise the scheduling priority of a process's session.

    Linux gives every session (each service, each database process) an equal share of the processors, regardless of
    the niceness of single processes. In a crash all database processes exit at once. Without a higher priority, the
    database's main process, init, this service and the manager would all have to wait for them.

    The priority is set in /proc/PID/autogroup, which a kernel without autogroups lacks. The kernel accepts only one
    change per 0.1 s, so a refused write is retried.
    """
    autogroup = proc / str(pid) / "autogroup"
    with suppress(OSError):
        retry_call(lambda: autogroup.write_text(f"{BOOST_NICE}\n"), (BlockingIOError,), BOOST_TIMEOUT_S, PID_POLL_S)


def _read_pid(pid_file: Path) -> int:
    try:
        return int(pid_file.read_text().split("\n", 1)[0])
    except (OSError, ValueError):
        return 0


def _wait_for_exit(local: LocalDatabase, pidfd: int) -> ApiConnection | None:
    """Wait for the database's process to exit. Return a connection to the manager that was opened meanwhile, or None.

    The connection is opened in advance because the handshake takes 0.01 s on an idle host, but 0.1 to 0.2 s when a
    database has just died and all its clients reconnect.
    """
    connection: ApiConnection | None = None
    while True:
        connection = connection or _connect_to_manager(local)
        if _exits_during_wait(pidfd, connection):
            return connection
        if connection and not _is_still_open(connection):
            connection.close()
            connection = None
            if _exits_during_wait(pidfd, None):
                return None


def _connect_to_manager(local: LocalDatabase) -> ApiConnection | None:
    connection = local.create_connection()
    try:
        connection.connect()
    except OSError:
        connection.close()
        return None
    boost_priority(commands.read_main_pid(local.settings.database.unit, API_TIMEOUT_S))
    return connection


def _exits_during_wait(pidfd: int, connection: ApiConnection | None) -> bool:
    """Wait for the process to exit, and return whether it did.

    The wait also ends when the connection becomes readable or, without a connection, after `RECONNECT_S`.
    """
    poll = select.poll()
    poll.register(pidfd, select.POLLIN)
    if connection:
        poll.register(connection.sock, select.POLLIN)
    timeout_ms = None if connection else 1000 * RECONNECT_S
    return pidfd in {fd for fd, _ in poll.poll(timeout_ms)}


def _is_still_open(connection: ApiConnection) -> bool:
    """Return whether an idle connection that has become readable is still usable.

    It is usable if only a message of the TLS layer has arrived, such as a session ticket.
    """
    connection.sock.settimeout(0)
    try:
        connection.sock.recv(1)
    except (ssl.SSLWantReadError, BlockingIOError):
        connection.sock.settimeout(API_TIMEOUT_S)
        return True
    except OSError:
        return False
    return False


def wait_until_reaped(pid: int, proc: Path = Path("/proc")) -> None:
    """Wait until a dead process has been reaped, for at most `REAP_TIMEOUT_S`.

    Patroni mistakes a zombie for a running process (psutil's `is_running`). If Patroni is woken before the zombie is
    reaped, it queries the dead database, retries, and loses a second.
    """
    holds_within(lambda: not (proc / str(pid)).exists(), REAP_TIMEOUT_S, REAP_POLL_S)


def _wake_manager(local: LocalDatabase, pid: int, died_at: float, connection: ApiConnection | None) -> None:
    """Wake the manager with a no-op request, over the open ``connection`` if possible, and log the outcome."""
    error = _send_wake_request(local, connection) if connection else "no connection"
    if error:
        error = _send_wake_request(local, local.create_connection())
    if error:
        local.log(f"the database (process {pid}) died; its manager could not be woken: {error}")
        return
    took_ms = 1000 * (time.monotonic() - died_at)
    local.log(f"the database (process {pid}) died; its manager was woken after {took_ms:.0f} ms")


def _send_wake_request(local: LocalDatabase, connection: ApiConnection) -> str:
    """Send the no-op request and close the connection. Return the error message, or "" on success."""
    try:
        request_json(connection, "PATCH", local.settings.database.wake_path, {"holdfast": None})
    except PEER_ERRORS as error:
        return str(error) or repr(error)
    finally:
        connection.close()
    return ""
