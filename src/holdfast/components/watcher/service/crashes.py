"""A database that crashes: its manager is woken at once, instead of noticing in its next loop."""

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
# How long a lost connection to the manager is left alone.
LINE_AGAIN_S = 1.0
# How much more of a busy processor than others those get by whom a death becomes known: about 28 times as much.
FIRST_NICE, FIRST_TIMEOUT_S = -15, 2.0
# For how long a dead process is waited for that nobody has collected yet, and how often it is looked for.
COLLECTED_S, COLLECTED_LOOK_S = 0.5, 0.005


def guard_process(local: Local) -> None:
    """Wait for the death of the database's process and wake its manager at once, for ever. A thread of its own."""
    file = Path(local.settings.database.pid_file)
    known = 0
    # init reaps the dead process, and this service reports it.
    put_first(1)
    put_first(os.getpid())
    for _ in polls(FOREVER, NEW_PID_S):
        pid = _pid(file)
        if pid <= 0 or pid == known:
            continue
        try:
            pidfd = os.pidfd_open(pid)
        except OSError:
            continue
        known = local.pid = pid
        put_first(pid)
        line = _until_dead(local, pidfd)
        begun = time.monotonic()
        os.close(pidfd)
        local.pid = 0
        local.deaths += 1
        until_collected(pid)
        _wake(local, pid, begun, line)


def put_first(pid: int, proc: Path = Path("/proc")) -> None:
    """Let the session of a process go before others on a busy host.

    Linux gives every session (each service, each process of the database) an equal share of the processors, whatever
    the niceness of single processes. A database that dies ends with all its processes at once: it, init that collects
    it, this service and the manager would have to wait for all of them. A kernel that does not work so has no such
    file; one that does takes one change in 0.1 s.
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


def _pid(file: Path) -> int:
    try:
        return int(file.read_text().split("\n", 1)[0])
    except (OSError, ValueError):
        return 0


def _until_dead(local: Local, pidfd: int) -> Line | None:
    """Wait for the end of a process; return a connection to its manager that is open by then, None without one.

    Opening one takes both sides a handshake: 0.01 s at rest, 0.1 to 0.2 s when a database has just died and all its
    clients come again.
    """
    line: Line | None = None
    while True:
        line = line or _opened(local)
        if _has_ended(pidfd, line):
            return line
        if line and not _stays_open(line):
            line.close()
            line = None
            if _has_ended(pidfd, None):
                return None


def _opened(local: Local) -> Line | None:
    line = local.line()
    try:
        line.connect()
    except OSError:
        line.close()
        return None
    put_first(_manager(local.settings.database.unit))
    return line


def _manager(unit: str) -> int:
    pid = commands.systemctl("show", "--property=MainPID", "--value", unit, timeout_s=API_S).stdout.strip()
    return int(pid) if pid.isdigit() else 0


def _has_ended(pidfd: int, line: Line | None) -> bool:
    """Wait for the end of a process, and return it; also when something came in by the line, or there is none."""
    poll = select.poll()
    poll.register(pidfd, select.POLLIN)
    if line:
        poll.register(line.sock, select.POLLIN)
    return pidfd in {fd for fd, _ in poll.poll(None if line else 1000 * LINE_AGAIN_S)}


def _stays_open(line: Line) -> bool:
    """Read what came in unasked: news of the encryption alone, or the end of the line."""
    line.sock.settimeout(0)
    try:
        line.sock.recv(1)
    except (ssl.SSLWantReadError, BlockingIOError):
        line.sock.settimeout(API_S)
        return True
    except OSError:
        return False
    return False


def until_collected(pid: int, proc: Path = Path("/proc")) -> None:
    """Wait until a dead process is gone, `COLLECTED_S` at most.

    Patroni takes one that its parent has not collected yet for a running one (psutil's `is_running`): woken so early,
    it asks the dead database, asks again, and comes back after a second.
    """
    holds_within(lambda: not (proc / str(pid)).exists(), COLLECTED_S, COLLECTED_LOOK_S)


def _wake(local: Local, pid: int, begun: float, line: Line | None) -> None:
    """Wake the manager by a request that changes nothing; ``line``: a connection that is open already."""
    error = _woken(local, line) if line else "no line"
    if error:
        error = _woken(local, local.line())
    if error:
        local.say(f"the database (process {pid}) died; its manager could not be woken: {error}")
        return
    took_ms = 1000 * (time.monotonic() - begun)
    local.say(f"the database (process {pid}) died; its manager was woken after {took_ms:.0f} ms")


def _woken(local: Local, line: Line) -> str:
    """Ask for the change of nothing and hang up; return why that failed, "" when it did not."""
    try:
        ask(line, "PATCH", local.settings.database.wake_path, {"holdfast": None})
    except TROUBLE as error:
        return str(error) or repr(error)
    finally:
        line.close()
    return ""
