"""Pause a pooler while its database changes the leader: pooler-pause SETTINGS serve|release

serve    answers the connection on stdin, as `PoolerPauseTerms` describes
release  ends a pause that no running program is responsible for

Nobody has to ask for the end of a pause. Once the caller has hung up or its time is over, the pause lasts only until
the router leads to a server that takes writes. So it ends as well if the caller is killed, at whatever moment.
"""

import socket
import ssl
import sys
import time
from contextlib import suppress
from functools import partial
from pathlib import Path

from holdfast.host import locks, peers, records
from holdfast.host.waiting import holds_within

from .console import PoolerSettings, ask_console, query_as_application

# How long running transactions get to finish. New ones wait meanwhile, so it is short.
DRAIN_S = 1.0
# How long the caller has to begin stopping the leader.
HOLD_S = 5.0
# How long queries then wait for a new leader. That is enough for a switch to the other site.
LEADER_WAIT_S = 20.0
# How long the caller may take to reach the other poolers, before it asks for the pause.
REQUEST_TIMEOUT_S = 20.0
# The limit for each of the other steps: the handshake, the lock, and resuming.
STEP_TIMEOUT_S = 5.0


def serve(settings: PoolerSettings, caller: ssl.SSLSocket) -> None:
    """Pause at the caller's request, and resume afterwards. Raises OSError, HostError."""
    with locks.hold_lock(Path(settings.run_dir, "pause.lock"), STEP_TIMEOUT_S):
        peers.send(caller, "ready")
        requests = peers.receive(str, caller, REQUEST_TIMEOUT_S)
        next(requests)
        started_s = time.monotonic()
        try:
            # New queries wait from now on, even if this times out. A pooler that is down has nothing to drain.
            # Pausing only the database would not stop `min_pool_size`, whose aborted logins count as failed.
            is_busy = ask_console(settings, "PAUSE;", DRAIN_S).timed_out
            with suppress(OSError):
                peers.send(caller, "busy" if is_busy else "drained")
                caller.settimeout(HOLD_S)
                next(requests)
            wait_for_leader(settings)
        finally:
            resume(settings)
        print(f"queries waited for {time.monotonic() - started_s:.2f} s")


def wait_for_leader(settings: PoolerSettings) -> None:
    """Wait until the router leads to a server that takes writes, for at most `LEADER_WAIT_S`.

    PgBouncer must not find out by itself: after one failed login, it fails all queries.
    """
    deadline_s = time.monotonic() + LEADER_WAIT_S

    def has_leader() -> bool:
        query, timeout_s = "SELECT pg_catalog.pg_is_in_recovery();", max(deadline_s - time.monotonic(), 0.1)
        return query_as_application(settings, settings.router_port, query, timeout_s).stdout.strip() == "f"

    if not holds_within(has_leader, LEADER_WAIT_S, 0.05):
        print(f"the database has no leader after {LEADER_WAIT_S:g} s")


def resume(settings: PoolerSettings) -> None:
    """Let queries go on. An error means that the pooler is not paused, or is down and will start without a pause."""
    ask_console(settings, "RESUME;", STEP_TIMEOUT_S)


def main(settings_path: str, verb: str) -> None:
    """Run a verb."""
    settings = records.read(PoolerSettings, Path(settings_path))
    if verb == "serve":
        server = peers.TlsServer(settings.config_dir, partial(serve, settings), STEP_TIMEOUT_S)
        server.serve_connection(socket.socket(fileno=0))
    else:
        with suppress(locks.LockBusyError), locks.hold_lock(Path(settings.run_dir, "pause.lock"), 0):
            if "paused,no" not in ask_console(settings, "SHOW STATE;", STEP_TIMEOUT_S).stdout:
                resume(settings)


if __name__ == "__main__":
    main(*sys.argv[1:])
