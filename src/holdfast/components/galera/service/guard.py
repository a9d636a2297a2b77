"""Watch this host's server for the signs of `stuck.py`, and act on them.

It has a thread of its own, which writes no file: the disk may be what hangs.
"""

import os
import signal
import time
from contextlib import closing, suppress
from pathlib import Path

from holdfast.host.disks import DOUBT_S, SLICE_S, DiskMonitor
from holdfast.host.errors import Failed
from holdfast.host.peers import background
from holdfast.host.waiting import FOREVER, polls

from .facts import DATA, Facts
from .peers import states
from .roles import ServerStatus
from .session import Session
from .stuck import PAUSING_TOLD_S, Act, Signs, is_spare, pausing, remedy

PID_FILE = Path("/run/mysqld/mysqld.pid")
POLL_S, RETRY_S = 0.2, 1.0
# Galera's own limit for flow control.
SHORT_QUEUE = 16
# A desync returns only when the queue before it is applied.
DESYNC_TIMEOUT_S = 86400.0


class Guard:
    """``server``: its last answer as a member of the primary component, None while it is none."""

    def __init__(self, facts: Facts) -> None:
        self._facts, self._disk = facts, DiskMonitor(DATA)
        self._server: ServerStatus | None = None
        self._silent_s = self._pausing_s = self._caught_up_s = 0.0
        self._desynced_s: float | None = None
        self._is_switching = False

    def start(self) -> None:
        """Begin to watch."""
        self._disk.start()
        background(self._watch)

    def heard(self, server: ServerStatus | None) -> None:
        """Take note of an answer; None: the server has ended."""
        self._server, self._silent_s = server if server and server.primary else None, 0.0

    @property
    def is_member(self) -> bool:
        """Whether the server was in the primary component when it last answered."""
        return self._server is not None

    @property
    def stands_aside(self) -> bool:
        """Whether it is desynced, or about to be."""
        return self._desynced_s is not None

    def trouble(self) -> str:
        """Say why the others must not count on this member, or ""."""
        pauses = "holds up all writes (flow control)" if self._pausing_s >= PAUSING_TOLD_S else ""
        return ", and ".join(filter(None, (self._disk.fault(DOUBT_S), pauses)))

    def _watch(self) -> None:
        last_s, next_s = time.monotonic(), 0.0
        for _ in polls(FOREVER, POLL_S):
            now_s = time.monotonic()
            self._disk.tick(now_s)
            server, elapsed_s, last_s = self._server, min(now_s - last_s, SLICE_S), now_s
            if server is None:
                self._pausing_s, self._caught_up_s, self._desynced_s = 0.0, 0.0, None
                continue
            act, why = remedy(self._signs(server, elapsed_s))
            if act is not Act.NOTHING and now_s >= next_s:
                next_s = now_s + RETRY_S
                # The certificates are being replaced, or there are too many threads.
                with suppress(OSError, RuntimeError):
                    self._do(act, why, server)

    def _signs(self, server: ServerStatus, elapsed_s: float) -> Signs:
        self._silent_s += elapsed_s
        self._pausing_s = pausing(self._pausing_s, server.pauses, elapsed_s)
        self._caught_up_s = self._caught_up_s + elapsed_s if server.queue < SHORT_QUEUE else 0.0
        is_desynced = server.desynced or self._is_switching
        self._desynced_s = (self._desynced_s or 0.0) + elapsed_s if is_desynced else None
        writes = server.writer == self._facts.own
        return Signs(self._disk.fault(), self._silent_s, self._pausing_s, self._desynced_s, self._caught_up_s, writes)

    def _do(self, act: Act, why: str, server: ServerStatus) -> None:
        if act is not Act.RESYNC and not self._is_spare(server):
            return
        if act is Act.KILL:
            kill_server(server_pid(), why)
        elif not self._is_switching:
            print(f"{why}: {'desyncing' if act is Act.DESYNC else 'resyncing'}", flush=True)
            self._is_switching = True
            background(self._switch, "ON" if act is Act.DESYNC else "OFF")

    def _is_spare(self, server: ServerStatus) -> bool:
        facts = self._facts
        arbitrators = sum(name not in facts.members for name in server.members)
        others = states(facts, [name for name in facts.others if name in server.members])
        return is_spare(facts.own, server.members, arbitrators, others.values())

    def _switch(self, value: str) -> None:
        try:
            with closing(Session()) as session:
                session.query(f"SET GLOBAL wsrep_desync = {value}", DESYNC_TIMEOUT_S)
        except Failed as error:
            print(f"wsrep_desync could not be set: {error}", flush=True)
        # Until the next answer of the server tells of it.
        time.sleep(RETRY_S)
        self._is_switching = False


def server_pid() -> int | None:
    """Return the process id of the server that was last to open its data; None when there is none."""
    try:
        return int(PID_FILE.read_text())
    except (OSError, ValueError):
        return None


def kill_server(pid: int | None, why: str) -> None:
    """Kill the server: a clean stop would remove Galera's record of the last primary component."""
    if pid:
        with suppress(OSError):
            os.kill(pid, signal.SIGKILL)
    print(f"{why}: restarting the server", flush=True)
