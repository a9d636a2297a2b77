"""Watch this host's server for signs that it is stuck, and apply the remedy that `stuck.py` chooses.

The guard runs in its own thread and writes no file, because the disk itself may hang.
"""

import os
import signal
import time
from contextlib import closing, suppress

from holdfast.core.contract.thresholds import DISK_NEARLY_FULL_PERCENT
from holdfast.host.disks import MAX_TICK_S, SUSPECT_AFTER_S, DiskMonitor, used_percent
from holdfast.host.errors import HostError
from holdfast.host.peers import run_in_background
from holdfast.host.waiting import FOREVER, polls

from .facts import DATA, GCACHE_PAGES, RUNTIME, GaleraFacts
from .peers import fetch_states
from .roles import ServerStatus
from .session import Session
from .stuck import REPORT_PAUSING_AFTER_S, Remedy, StuckSigns, choose_remedy, is_dispensable, update_pausing

PID_FILE = RUNTIME / "mysqld.pid"
POLL_S, RETRY_S = 0.2, 1.0
# Values of gcs.fc_limit, the length of the receive queue at which a member pauses the others by flow control.
# `FC_LIMIT` is Galera's default. `NO_FC_LIMIT` is never reached, and so turns flow control off for this member.
# A member with `NO_FC_LIMIT` is said to *stand aside*: it catches up without pausing the others.
FC_LIMIT, NO_FC_LIMIT = 16, 99999999


class StuckServerGuard:
    """Watches the server while it is in the primary component, the group of members that has a quorum."""

    def __init__(self, facts: GaleraFacts) -> None:
        self._facts, self._disk = facts, DiskMonitor(DATA)
        # The server's last status, or None while it is outside the primary component.
        self._status: ServerStatus | None = None
        # `StuckSigns` explains these four durations.
        self._silent_s = self._pausing_s = self._caught_up_s = 0.0
        self._aside_pausing_s: float | None = None

    def start(self) -> None:
        """Start watching in the background."""
        self._disk.start()
        run_in_background(self._watch)

    def record_status(self, status: ServerStatus | None) -> None:
        """Record the server's latest status. None means that the server has exited."""
        self._status = status if status and status.is_primary else None
        self._silent_s = 0.0

    @property
    def is_member(self) -> bool:
        """Whether the server was in the primary component when it last answered."""
        return self._status is not None

    def describe_trouble(self) -> str:
        """Return why the other members must not rely on this one, or ""."""
        flow_control = "holds up all writes (flow control)" if self._pausing_s >= REPORT_PAUSING_AFTER_S else ""
        return ", and ".join(filter(None, (self._disk.describe_fault(SUSPECT_AFTER_S), flow_control)))

    def _watch(self) -> None:
        last_poll_s, next_remedy_s = time.monotonic(), 0.0
        for _ in polls(FOREVER, POLL_S):
            now_s = time.monotonic()
            self._disk.tick(now_s)
            status = self._status
            elapsed_s = min(now_s - last_poll_s, MAX_TICK_S)
            last_poll_s = now_s
            if status is None:
                self._pausing_s, self._caught_up_s, self._aside_pausing_s = 0.0, 0.0, None
                continue
            remedy, reason = choose_remedy(self._update_signs(status, elapsed_s))
            if remedy is not Remedy.NOTHING and now_s >= next_remedy_s:
                next_remedy_s = now_s + RETRY_S
                # The remedy is retried if the server does not answer (HostError), certificates are being replaced
                # (OSError), or no thread can be started (RuntimeError).
                with suppress(HostError, OSError, RuntimeError):
                    self._apply_remedy(remedy, reason, status)

    def _update_signs(self, status: ServerStatus, elapsed_s: float) -> StuckSigns:
        self._silent_s += elapsed_s
        # A full receive queue also counts as pausing the others. The pause request alone is unreliable: we measured a
        # slow member that paused the cluster nearly all the time, but showed the request in only a third of the
        # polls. Its queue stayed full throughout.
        is_pausing = status.requests_flow_control or (
            status.receive_queue_length >= FC_LIMIT and not status.stands_aside
        )
        self._pausing_s = update_pausing(self._pausing_s, is_pausing, elapsed_s)
        self._caught_up_s = self._caught_up_s + elapsed_s if status.receive_queue_length < FC_LIMIT else 0.0
        # A member may stand aside for hours without harm. Only the time in which it still pauses the others counts.
        aside_pausing_s = (self._aside_pausing_s or 0.0) + elapsed_s if status.requests_flow_control else 0.0
        self._aside_pausing_s = aside_pausing_s if status.stands_aside else None
        disk_fault = self._disk.describe_fault() or (backlog_fault() if status.stands_aside else "")
        return StuckSigns(disk_fault, self._silent_s, self._pausing_s, self._aside_pausing_s, self._caught_up_s)

    def _apply_remedy(self, remedy: Remedy, reason: str, status: ServerStatus) -> None:
        if remedy is not Remedy.RETURN and not self._is_dispensable(status):
            return
        if remedy is Remedy.KILL:
            kill_server(server_pid(), reason)
            return
        limit, message = (
            (NO_FC_LIMIT, "standing aside") if remedy is Remedy.STAND_ASIDE else (FC_LIMIT, "serving again")
        )
        with closing(Session()) as session:
            session.query(f"SET GLOBAL wsrep_provider_options = 'gcs.fc_limit={limit}'")
        print(f"{reason}: {message}", flush=True)

    def _is_dispensable(self, status: ServerStatus) -> bool:
        facts = self._facts
        arbitrator_count = sum(name not in facts.members for name in status.members)
        others = fetch_states(facts, [name for name in facts.other_members if name in status.members])
        return is_dispensable(facts.host, status.members, arbitrator_count, others.values())


def backlog_fault() -> str:
    """Return a description of the fault if unapplied changes are about to fill the disk; otherwise return ""."""
    with suppress(OSError):
        if used_percent(DATA) >= DISK_NEARLY_FULL_PERCENT and any(DATA.glob(GCACHE_PAGES)):
            return "its disk has no space for the changes that it has yet to apply"
    return ""


def server_pid() -> int | None:
    """Return the process id of the last server that opened the data, or None."""
    try:
        return int(PID_FILE.read_text())
    except (OSError, ValueError):
        return None


def kill_server(pid: int | None, reason: str) -> None:
    """Kill the server with SIGKILL. A clean stop would remove Galera's record of the last primary component."""
    if pid:
        with suppress(OSError):
            os.kill(pid, signal.SIGKILL)
    print(f"{reason}: restarting the server", flush=True)
