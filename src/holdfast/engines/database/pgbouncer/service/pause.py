"""Pause a pooler while its database changes the leader: pooler-pause SETTINGS serve|release

serve    answers the connection on stdin, as `PoolerPauseTerms` describes
release  ends a pause that no running program is responsible for

Nobody has to ask for the end of a pause. Once the caller has hung up or its time is over, the pause lasts only until
the router leads to a server that takes writes. So it ends as well if the caller is killed, at whatever moment.
"""

import os
import select
import socket
import ssl
import sys
import time
from contextlib import suppress
from functools import partial
from pathlib import Path
from subprocess import Popen

from holdfast.host import commands, locks, peers, records
from holdfast.host.waiting import polls

from .console import PoolerSettings, ask_console, console_argv, query_as_application

# How long running transactions get to finish. New ones wait meanwhile, so it is short.
DRAIN_S = 1.0
# How long the caller has to begin stopping the leader.
HOLD_S = 5.0
# How long queries then wait for a new leader. That is enough for a switch to the other site.
LEADER_WAIT_S = 20.0
# The limit for the first query that looks for that leader.
FIRST_ATTEMPT_S = 2.0
IS_REPLICA_SQL = "SELECT pg_catalog.pg_is_in_recovery();"
# How long the caller may take to reach the other poolers, before it asks for the pause.
REQUEST_TIMEOUT_S = 20.0
# The limit for each of the other steps: the handshake, the lock, and commands of the console.
STEP_TIMEOUT_S = 5.0
CONSOLE_TIMEOUT_S = REQUEST_TIMEOUT_S + DRAIN_S + HOLD_S + LEADER_WAIT_S + 2 * STEP_TIMEOUT_S


def serve(settings: PoolerSettings, caller: ssl.SSLSocket) -> None:
    """Pause at the caller's request, and resume afterwards. Raises OSError, HostError."""
    with locks.hold_lock(Path(settings.run_dir, "pause.lock"), STEP_TIMEOUT_S):
        try:
            # The console is opened beforehand: on a busy host, that alone can take longer than `DRAIN_S`.
            with commands.spawn(console_argv(settings), CONSOLE_TIMEOUT_S, stdin=commands.PIPE) as console:
                if run_command(console, "", STEP_TIMEOUT_S):
                    hold_queries(settings, console, caller)
        finally:
            release(settings)


def hold_queries(settings: PoolerSettings, console: "Popen[bytes]", caller: ssl.SSLSocket) -> None:
    """Wait for the caller's request, and then pause until the database has a leader. Raises OSError."""
    peers.send(caller, "ready")
    requests = peers.receive(str, caller, REQUEST_TIMEOUT_S)
    next(requests)
    started_s = time.monotonic()
    # New queries wait from now on, even if this times out. Pausing only the database would not stop
    # `min_pool_size`, whose aborted logins count as failed.
    is_drained = run_command(console, "PAUSE;", DRAIN_S)
    with suppress(OSError):
        peers.send(caller, "drained" if is_drained else "busy")
        caller.settimeout(HOLD_S)
        next(requests)
    wait_for_leader(settings)
    # Otherwise this console is still waiting, and `release` opens another.
    if is_drained:
        run_command(console, "RESUME;", STEP_TIMEOUT_S)
    print(f"queries waited for {time.monotonic() - started_s:.2f} s")


def run_command(console: "Popen[bytes]", command: str, timeout_s: float) -> bool:
    """Send a command to an open console, and return whether it has succeeded in time. Raises OSError."""
    assert console.stdin
    assert console.stdout
    os.write(console.stdin.fileno(), f"{command}\n\\echo done\n".encode())
    return bool(select.select([console.stdout], [], [], timeout_s)[0] and console.stdout.readline())


def wait_for_leader(settings: PoolerSettings) -> None:
    """Wait until the router leads to a server that takes writes, for at most `LEADER_WAIT_S`.

    PgBouncer must not find out by itself: after one failed login, it fails all queries.
    """
    errors: dict[str, None] = {}
    for elapsed_s in polls(LEADER_WAIT_S, 0.05):
        # One connection that hangs must not use up the wait. Later attempts get longer, for a busy host.
        timeout_s = min(FIRST_ATTEMPT_S + elapsed_s, max(LEADER_WAIT_S - elapsed_s, 0.1))
        result = query_as_application(settings, settings.router_port, IS_REPLICA_SQL, timeout_s)
        if result.stdout.strip() == "f":
            return
        if not result.ok:
            errors[result.failure] = None
    print(f"the database has no leader after {LEADER_WAIT_S:g} s", *errors, sep="; ")


def release(settings: PoolerSettings) -> None:
    """End a pause, if there is one. A pooler that is down will start without it."""
    if "paused,no" not in ask_console(settings, "SHOW STATE;", STEP_TIMEOUT_S).stdout:
        ask_console(settings, "RESUME;", STEP_TIMEOUT_S)


def main(settings_path: str, verb: str) -> None:
    """Run a verb."""
    settings = records.read(PoolerSettings, Path(settings_path))
    if verb == "serve":
        server = peers.TlsServer(settings.config_dir, partial(serve, settings), STEP_TIMEOUT_S)
        server.serve_connection(socket.socket(fileno=0))
    else:
        with suppress(locks.LockBusyError), locks.hold_lock(Path(settings.run_dir, "pause.lock"), 0):
            release(settings)


if __name__ == "__main__":
    main(*sys.argv[1:])
