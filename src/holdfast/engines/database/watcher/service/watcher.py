"""The watcher's main loop: read the dcs, decide, act, and log the reason.

The watcher replaces a dead database leader without waiting for its lease in the dcs (etcd) to expire. A host that no
longer hears the leader writes a *doubt* to the dcs, and a live leader writes an *answer*. Without an answer, the
replicas *fence* the leader: they cut themselves off from it. Each then writes a *promise* to keep its fence, so that
the leader can be safely *deposed* (removed). `protocol.py` makes these decisions.
"""

import json
import threading
import time
from contextlib import suppress
from dataclasses import replace
from typing import Any

from holdfast.host import files
from holdfast.host.dcs import DcsError
from holdfast.host.errors import HostError

from . import fencing
from .dcs import Dcs
from .dcs_json import format_metrics
from .hangs import format_time, hang_status, kill_database, record_success
from .heartbeats import DOUBT_S, GONE_S, SUSPECT_S, Heartbeats
from .local import LocalDatabase
from .protocol import decide, determine_role
from .self_fencing import SelfFencing
from .settings import RUNTIME_DIR
from .values import Decision, Fence, HostIdentity, Observations, Snapshot

# The dcs is normally read every 2 s, and almost continuously while a decision is pending. When idle, the loop wakes
# up every TICK_S to see whether a decision has become pending.
IDLE_POLL_S, BUSY_POLL_S, TICK_S = 2.0, 0.03, 0.2
# A doubted leader must answer through the dcs within this time, counted from when the doubt was written.
ANSWER_TIMEOUT_S = 0.3
# If the leader is not deposed within FENCE_TIMEOUT_S, the fence is lifted. No new fence is then set for BACKOFF_S.
FENCE_TIMEOUT_S, BACKOFF_S = 10.0, 20.0
# How often the dcs is read while a fence stands, and how often the fence's rules are verified.
FENCED_POLL_S, RECHECK_S = 1.0, 5.0
# How often the status file and the metrics file are written.
REPORT_S = 5.0
# The name of the check that a leader fails when it reaches the dcs but not its peers.
PEERS_CHECK = "peers"
# How long the service tries at shutdown to lift a fence whose target has not been deposed.
SHUTDOWN_TIMEOUT_S = 2.0


class Watcher:
    """The watcher of one host. Only the thread that calls `run` makes decisions, and sets or lifts fences."""

    def __init__(self, dcs: Dcs, heartbeats: Heartbeats, local: LocalDatabase, self_fencing: SelfFencing) -> None:
        self.dcs, self.heartbeats, self.local, self.self_fencing = dcs, heartbeats, local, self_fencing
        self.settings = settings = local.settings
        self.this_host = HostIdentity(settings.name, tuple(sorted(settings.hosts)), settings.is_synchronous)
        self.snapshot = Snapshot()
        self.wake_event = threading.Event()
        self.is_stopping = False
        self.fence: Fence | None = None
        self.fenced_since = self.backoff_until = self.fence_checked_at = self.dcs_read_at = self.reported_at = 0.0
        self.is_fence_verified = False
        # The leader that this host doubts, as (name, revision of the leader key); ("", 0) if it doubts none.
        self.doubted_leader: tuple[str, int] = ("", 0)
        self.doubted_at = 0.0
        self.last_message, self.last_reason = "", ""
        self.action_counts = dict.fromkeys(("doubt", "fence", "promise", "depose", "unfence", "answer", "resign"), 0)
        self.dcs_silent_since = 0.0

    def log(self, text: str) -> None:
        """Log a message to the journal, unless it repeats the previous one."""
        if text != self.last_message:
            self.last_message = text
            print(text, flush=True)

    def restore_fence(self) -> None:
        """Enforce a saved fence at startup, or lift it if its target is no longer a host of the database."""
        saved_fence = fencing.load_fence()
        if saved_fence is None:
            return
        fence, raised_at = saved_fence
        if fence.target in self.settings.hosts:
            self.fence, self.fenced_since = fence, raised_at
            self.heartbeats.fenced_peer = fence.target
            fencing.enforce(self.settings.hosts[fence.target], self.settings.database)
            self.log(f"the fence against {fence.target} is in force again")
        else:
            fencing.lift()
            self.log(f"the fence against {fence.target} is lifted: it is no longer a host of the database")

    def run(self) -> None:
        """Run the loop until ``is_stopping`` is set, then lift the fence unless its target has been deposed."""
        # Of two hosts, neither can depose the other, and a leader may be without its replica for days.
        busy_poll_s = BUSY_POLL_S if len(self.settings.hosts) > 2 else TICK_S
        while not self.is_stopping:
            self.wake_event.wait(busy_poll_s if self._is_decision_pending() else TICK_S)
            self._run_once()
        deadline = time.monotonic() + SHUTDOWN_TIMEOUT_S
        # With empty observations every host seems reachable, so the protocol lifts the fence if that is safe.
        while self.fence and time.monotonic() < deadline:
            if self._step(Observations()).action not in ("retract", "unfence"):
                break
        if self.fence:
            self.log(
                f"stopping; the fence against {self.fence.target} stays, because that host was deposed as leader"
            )

    def _is_decision_pending(self) -> bool:
        leader = self.snapshot.leader
        silent_hosts = self.heartbeats.silent_peers(SUSPECT_S)
        has_recent_fence = self.fence is not None and time.time() - self.fenced_since < FENCE_TIMEOUT_S + BACKOFF_S
        # A leader without a majority needs the dcs to keep confirming that it leads.
        leads_without_majority = self.self_fencing.is_leading and not self.heartbeats.reaches_majority(SUSPECT_S)
        is_leader_silent = leader is not None and leader.name in silent_hosts and leader.name != self.this_host.name
        return has_recent_fence or leads_without_majority or (is_leader_silent and not self.dcs_silent_since)

    def _run_once(self) -> None:
        interval_s = FENCED_POLL_S if self.fence else IDLE_POLL_S
        now = time.monotonic()
        if self.wake_event.is_set() or self._is_decision_pending() or now - self.dcs_read_at >= interval_s:
            self.wake_event.clear()
            if self.heartbeats.was_paused_since(self.dcs_read_at):
                self.dcs.avoid_local_member()
            self.dcs_read_at = now
            self._step(self._observe())
        if now - self.reported_at >= REPORT_S:
            self.report()

    # Observing and deciding

    def _observe(self) -> Observations:
        now = time.monotonic()
        self._verify_fence_rules(now)
        silent_hosts, gone_hosts = self.heartbeats.silent_peers(DOUBT_S), self.heartbeats.silent_peers(GONE_S)
        if now < self.backoff_until:
            # Only a host that counts as gone is fenced, so this prevents a new fence.
            gone_hosts = frozenset()
        doubted_name, _ = self.doubted_leader
        return Observations(
            silent_hosts,
            gone_hosts,
            is_answer_overdue=bool(doubted_name) and now - self.doubted_at >= ANSWER_TIMEOUT_S,
            is_fence_expired=self._is_fence_expired(),
            is_fence_verified=self.is_fence_verified,
            is_isolated=self.self_fencing.is_isolated(now),
        )

    def _is_fence_expired(self) -> bool:
        return self.fence is not None and time.time() - self.fenced_since > FENCE_TIMEOUT_S

    def _step(self, observations: Observations) -> Decision:
        """Read the dcs, decide and act. A failed step is retried in the next round, from a fresh snapshot."""
        started_at = time.monotonic()
        try:
            self.snapshot = self.dcs.read_snapshot()
            self.dcs_silent_since = 0.0
            self._track_own_doubt()
            self.local.role = determine_role(self.this_host, self.snapshot, time.monotonic())
            is_enabled = not self.snapshot.is_paused and self.this_host.is_synchronous
            self.self_fencing.record_dcs_read(started_at, self.local.role.leader, is_enabled)
            if not observations.is_isolated:
                record_success(self.local, PEERS_CHECK)
            decision = decide(self.this_host, self.snapshot, self.fence, observations)
            self._act(decision)
        except DcsError as error:
            self.dcs_silent_since = self.dcs_silent_since or time.monotonic()
            decision = Decision("rest", f"no decision can be made without the dcs: {error}")
            # The text is constant, so it is logged once per outage. The status file has the error itself.
            self.log("the dcs does not answer: no decision is made until it does")
        except HostError as error:
            # After a timeout, the state of the kernel's rules is unknown.
            self.is_fence_verified = False
            decision = Decision("rest", f"the fence could not be set: {error}")
            self.log(decision.reason)
        self.last_reason = decision.reason
        return decision

    def _track_own_doubt(self) -> None:
        doubt = self.snapshot.doubts.get(self.this_host.name)
        doubted_leader = (doubt.leader_name, doubt.leader_revision) if doubt else ("", 0)
        if doubted_leader != self.doubted_leader:
            self.doubted_leader, self.doubted_at = doubted_leader, time.monotonic()

    def _verify_fence_rules(self, now: float) -> None:
        """Reload the fence's rules if they are gone, for example because all tables were flushed."""
        if self.fence and now - self.fence_checked_at >= RECHECK_S:
            self.fence_checked_at = now
            address = self.settings.hosts[self.fence.target]
            if not fencing.is_enforced(address):
                self.log(f"the rules of the fence against {self.fence.target} were gone: loading them again")
                fencing.enforce(address, self.settings.database)

    # Acting

    def _act(self, decision: Decision) -> None:
        if decision.action in self.action_counts:
            self.action_counts[decision.action] += 1
        if decision.action == "rest":
            if self.fence or self.heartbeats.silent_peers(DOUBT_S):
                self.log(decision.reason)
        elif decision.action == "fence":
            self._fence(decision)
        elif decision.action == "unfence":
            self._unfence(decision)
        elif decision.action == "resign":
            self._resign(decision)
        else:
            self._transact(decision)

    def _fence(self, decision: Decision) -> None:
        """Save the fence, load its rules into the kernel, and stop the WAL receivers, in that order."""
        if self.fence is None:
            self.fence, self.fenced_since = Fence(decision.target, decision.leader_revision), time.time()
            fencing.save_fence(self.fence, self.fenced_since)
            self.log(decision.reason)
        address = self.settings.hosts[decision.target]
        self.heartbeats.fenced_peer = decision.target
        fencing.enforce(address, self.settings.database)
        have_receivers_stopped = fencing.stop_receivers(self.settings.database.receiver_title)
        self.is_fence_verified = have_receivers_stopped and fencing.is_enforced(address)
        self.fence_checked_at = time.monotonic()
        self.wake_event.set()

    def _resign(self, decision: Decision) -> None:
        """Kill the local database, and then let the peers depose it.

        The database is killed first because it would take the leader key back if it were still running.
        """
        pid = self.local.pid
        if pid == 0 or kill_database(self.local, pid, PEERS_CHECK, decision.reason):
            self._transact(decision)

    def _unfence(self, decision: Decision) -> None:
        fencing.lift()
        if self._is_fence_expired() and self.snapshot.leader and self.snapshot.leader.name == decision.target:
            self.backoff_until = time.monotonic() + BACKOFF_S
        self.fence = None
        self.is_fence_verified = False
        self.heartbeats.fenced_peer = ""
        self.log(decision.reason)
        self.report()

    def _transact(self, decision: Decision) -> None:
        assert decision.txn is not None
        if decision.action == "promise" and self.fence:
            # The request may reach the dcs arbitrarily late, even after this service has restarted. The fence
            # file therefore records the request before it is sent, so that the promise can always be retracted.
            promise = self.snapshot.promises.get(self.this_host.name)
            promise_revision = max(self.fence.promise_revision, promise.revision if promise else 0)
            self.fence = replace(self.fence, promise_revision=promise_revision)
            fencing.save_fence(self.fence, self.fenced_since)
        succeeded = self.dcs.run(decision.txn)
        self.log(decision.reason if succeeded else f"{decision.reason} (lost to a concurrent change)")
        self.wake_event.set()

    # Reporting

    def report(self) -> None:
        """Write the status file and the metrics file."""
        self.reported_at = time.monotonic()
        with suppress(OSError):
            files.replace(RUNTIME_DIR / "status.json", json.dumps(self._status(), indent=1) + "\n")
            files.replace(RUNTIME_DIR / "metrics.prom", format_metrics(self._metrics()))

    def _status(self) -> dict[str, Any]:
        """Return the contents of the status file, which `readings.py` interprets.

        - ``acts``: whether early failover is enabled.
        - ``why``: the reason for the last decision.
        - ``fence.under``: the revision of the leader key when the fence was set.
        - ``fence.used``: whether the fenced host has lost the leader key since then.
        """
        leader, fence_status = self.snapshot.leader, None
        if self.fence:
            fence_status = {
                "against": self.fence.target,
                "under": self.fence.leader_revision,
                "since": format_time(self.fenced_since),
                "owner": f"holdfast-watch on {self.this_host.name}",
                "limit_s": FENCE_TIMEOUT_S,
                "used": not (leader and leader.revision == self.fence.leader_revision),
            }
        now, blocked_since = time.monotonic(), self.self_fencing.blocked_since
        return {
            "at": time.time(),
            "name": self.this_host.name,
            "leader": leader.name if leader else "",
            "acts": not self.snapshot.is_paused and self.this_host.is_synchronous,
            "silent": sorted(self.heartbeats.silent_peers(DOUBT_S)),
            "dcs_silent_s": round(now - self.dcs_silent_since, 1) if self.dcs_silent_since else 0,
            "self_fenced_s": round(now - blocked_since, 1) if blocked_since else 0,
            "why": self.last_reason,
            **hang_status(self.local),
            "fence": fence_status,
        }

    def _metrics(self) -> list[tuple[str, str, float]]:
        local, heartbeats = self.local, self.heartbeats
        counts = self.action_counts.items()
        return [
            *((f"{action}s_total", f"Number of {action} actions by this host.", count) for action, count in counts),
            ("fence", "1 while this host fences an old leader.", float(self.fence is not None)),
            ("silent_peers", "Peers that give no sign of life.", len(heartbeats.silent_peers(DOUBT_S))),
            ("self_fenced", "1 while clients of this host's database must wait.", float(heartbeats.is_isolated)),
            ("self_fences_total", "Times that the database's clients had to wait.", self.self_fencing.block_count),
            ("stops_total", "Times this service itself was paused.", heartbeats.pause_count),
            ("process_deaths_total", "Observed exits of the database's process.", local.death_count),
            ("kills_total", "Times the database was killed because it hung or was cut off.", local.kill_count),
            ("store_leader_moves_total", "Times the dcs leader was moved off this host.", local.dcs_leader_moves),
            (
                "manager_turns_total",
                "Times the failover manager was moved to the local dcs.",
                local.manager_redirects,
            ),
        ]
