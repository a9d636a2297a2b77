"""The watcher's main loop: read the dcs, decide, act, and log the reason."""

import json
import threading
import time
from contextlib import suppress
from dataclasses import replace
from datetime import UTC, datetime
from typing import Any

from holdfast.host import files
from holdfast.host.dcs import DcsError
from holdfast.host.errors import Failed

from . import fencing
from .dcs import Dcs
from .dcs_json import format_metrics
from .hangs import hang_status, kill_database, record_success
from .heartbeats import DOUBT_S, GONE_S, SUSPECT_S, Heartbeats
from .local import LocalDatabase
from .protocol import decide, role_of
from .self_fencing import SelfFencing
from .settings import RUN, WatcherSettings
from .values import Decision, Fence, HostIdentity, Observed, Snapshot

# The dcs is read every 2 s normally, and almost continuously while a decision is pending.
IDLE_POLL_S, BUSY_POLL_S, TICK_S = 2.0, 0.03, 0.2
# A doubted leader has this long to answer through the dcs after the doubt was written.
ANSWER_TIMEOUT_S = 0.3
# A fence that deposed no leader is lifted after this timeout. This host then does not fence again for a while.
FENCE_TIMEOUT_S, BACKOFF_S = 10.0, 20.0
# How often the dcs is read while a fence stands, and how often the fence's rules are verified.
FENCED_POLL_S, RECHECK_S = 1.0, 5.0
REPORT_S = 5.0
# The name of the check that a leader fails when it reaches the dcs but not its peers.
PEERS_CHECK = "peers"
# How long the service tries to lift an unused fence at shutdown.
SHUTDOWN_TIMEOUT_S = 2.0


class Watcher:
    """One host's service. Only this thread decides and acts on fences."""

    def __init__(
        self,
        settings: WatcherSettings,
        dcs: Dcs,
        heartbeats: Heartbeats,
        local: LocalDatabase,
        self_fencing: SelfFencing,
    ) -> None:
        self.settings, self.dcs, self.heartbeats, self.local = settings, dcs, heartbeats, local
        self.self_fencing = self_fencing
        self.me = HostIdentity(settings.name, tuple(sorted(settings.hosts)), settings.synchronous)
        self.view = Snapshot()
        self.changed = threading.Event()
        self.leaving = False
        self.fence: Fence | None = None
        self.since = self.rest_until = self.checked = self.looked = self.reported = 0.0
        self.secured = False
        self.doubted: tuple[str, int] = ("", 0)
        self.doubted_at = 0.0
        self.last, self.why = "", ""
        self.counts = dict.fromkeys(("doubt", "fence", "promise", "depose", "unfence", "answer", "resign"), 0)
        self.dcs_silent_since = 0.0

    def say(self, text: str) -> None:
        """Log a message to the journal, unless it repeats the previous one."""
        if text != self.last:
            self.last = text
            print(text, flush=True)

    def restore(self) -> None:
        """Enforce a saved fence at startup, or lift it if its target has left the database."""
        saved = fencing.load()
        if saved and saved[0].target in self.settings.hosts:
            self.fence, self.since = saved
            self.heartbeats.unasked = self.fence.target
            fencing.enforce(self.settings.hosts[self.fence.target], self.settings.database)
            self.say(f"the fence against {self.fence.target} is in force again")
        elif saved:
            fencing.lift()
            self.say(f"the fence against {saved[0].target} is lifted: it is no longer a host of the database")

    def run(self) -> None:
        """Run the loop until ``leaving`` is set, then lift a fence that deposed no leader."""
        while not self.leaving:
            self.changed.wait(BUSY_POLL_S if self._busy() else TICK_S)
            self._round()
        deadline = time.monotonic() + SHUTDOWN_TIMEOUT_S
        while self.fence and time.monotonic() < deadline and self._step(Observed()).act in ("retract", "unfence"):
            continue
        if self.fence:
            self.say(f"this service stops; the fence against {self.fence.target} stays, because it deposed a leader")

    def _busy(self) -> bool:
        lead = self.view.lead
        silent = self.heartbeats.silent(SUSPECT_S)
        recent_fence = self.fence is not None and time.time() - self.since < FENCE_TIMEOUT_S + BACKOFF_S
        # A leader without a majority needs the dcs to keep confirming that it leads.
        leads_without_majority = self.self_fencing.leading and not self.heartbeats.reaches_majority(SUSPECT_S)
        leader_silent = lead is not None and lead.name in silent and lead.name != self.me.name
        return recent_fence or leads_without_majority or (leader_silent and not self.dcs_silent_since)

    def _round(self) -> None:
        interval_s = IDLE_POLL_S if not self.fence else FENCED_POLL_S
        now = time.monotonic()
        if self.changed.is_set() or self._busy() or now - self.looked >= interval_s:
            self.changed.clear()
            if self.heartbeats.slept_since(self.looked):
                self.dcs.leave_nearest()
            self.looked = now
            self._step(self._observed())
        if now - self.reported >= REPORT_S:
            self.report()

    # Observing and deciding

    def _observed(self) -> Observed:
        now = time.monotonic()
        self._recheck(now)
        silent, gone = self.heartbeats.silent(DOUBT_S), self.heartbeats.silent(GONE_S)
        if now < self.rest_until:
            gone = frozenset()
        return Observed(
            silent,
            gone,
            waited=bool(self.doubted[0]) and now - self.doubted_at >= ANSWER_TIMEOUT_S,
            expired=self._expired(),
            secured=self.secured,
            isolated=self.self_fencing.isolated(now),
        )

    def _expired(self) -> bool:
        return self.fence is not None and time.time() - self.since > FENCE_TIMEOUT_S

    def _step(self, observed: Observed) -> Decision:
        """Read the dcs, decide and act. A failed step is retried in the next round, from a fresh snapshot."""
        started_at = time.monotonic()
        try:
            self.view = self.dcs.look()
            self.dcs_silent_since = 0.0
            self._note_doubt()
            self.local.role = role_of(self.me, self.view, time.monotonic())
            acts = not self.view.paused and self.me.synchronous
            self.self_fencing.looked(started_at, self.local.role.leader, acts)
            if not observed.isolated:
                record_success(self.local, PEERS_CHECK)
            decision = decide(self.me, self.view, self.fence, observed)
            self._act(decision)
        except DcsError as error:
            self.dcs_silent_since = self.dcs_silent_since or time.monotonic()
            decision = Decision("rest", f"without the dcs nothing is decided: {error}")
            # Log one line per outage. The status shows which member was tried last.
            self.say("the dcs does not answer: no decision is made until it does")
        except Failed as error:
            # After a timeout, the state of the kernel's rules is unknown.
            self.secured = False
            decision = Decision("rest", f"the fence could not be set: {error}")
            self.say(decision.why)
        self.why = decision.why
        return decision

    def _note_doubt(self) -> None:
        doubt = self.view.doubts.get(self.me.name)
        doubted = (doubt.about, doubt.under) if doubt else ("", 0)
        if doubted != self.doubted:
            self.doubted, self.doubted_at = doubted, time.monotonic()

    def _recheck(self, now: float) -> None:
        """Reload the fence's rules if they are gone, for example because all tables were flushed."""
        if self.fence and now - self.checked >= RECHECK_S:
            self.checked = now
            address = self.settings.hosts[self.fence.target]
            if not fencing.is_enforced(address):
                self.say(f"the rules of the fence against {self.fence.target} were gone: loading them again")
                fencing.enforce(address, self.settings.database)

    # Acting

    def _act(self, decision: Decision) -> None:
        if decision.act in self.counts:
            self.counts[decision.act] += 1
        if decision.act == "rest":
            if self.fence or self.heartbeats.silent(DOUBT_S):
                self.say(decision.why)
        elif decision.act == "fence":
            self._fence(decision)
        elif decision.act == "unfence":
            self._unfence(decision)
        elif decision.act == "resign":
            self._resign(decision)
        else:
            self._transact(decision)

    def _fence(self, decision: Decision) -> None:
        """Save the fence, load its rules into the kernel, and stop running WAL receivers, in that order."""
        if self.fence is None:
            self.fence, self.since = Fence(decision.target, decision.under), time.time()
            fencing.save(self.fence, self.since)
            self.say(decision.why)
        address = self.settings.hosts[decision.target]
        self.heartbeats.unasked = decision.target
        fencing.enforce(address, self.settings.database)
        self.secured = fencing.stop_receivers(self.settings.database.receiver) and fencing.is_enforced(address)
        self.checked = time.monotonic()
        self.changed.set()

    def _resign(self, decision: Decision) -> None:
        """Kill the local database before letting the peers depose it, as a running one would retake its key."""
        pid = self.local.pid
        if pid == 0 or kill_database(self.local, pid, PEERS_CHECK, decision.why):
            self._transact(decision)

    def _unfence(self, decision: Decision) -> None:
        fencing.lift()
        if (
            self.fence
            and time.time() - self.since > FENCE_TIMEOUT_S
            and self.view.lead
            and self.view.lead.name == decision.target
        ):
            self.rest_until = time.monotonic() + BACKOFF_S
        self.fence, self.secured, self.heartbeats.unasked = None, False, ""
        self.say(decision.why)
        self.report()

    def _transact(self, decision: Decision) -> None:
        assert decision.txn is not None
        if decision.act == "promise" and self.fence:
            # Save before sending, because the request may reach the dcs arbitrarily late.
            promise = self.view.promises.get(self.me.name)
            asked_revision = max(self.fence.asked, promise.revision if promise else 0)
            self.fence = replace(self.fence, asked=asked_revision)
            fencing.save(self.fence, self.since)
        succeeded = self.dcs.run(decision.txn)
        self.say(f"{decision.why}{'' if succeeded else ' (lost to a concurrent change)'}")
        self.changed.set()

    # Reporting

    def report(self) -> None:
        """Write the status file and the metrics file."""
        self.reported = time.monotonic()
        with suppress(OSError):
            files.replace(RUN / "status.json", json.dumps(self._status(), indent=1) + "\n")
            files.replace(RUN / "metrics.prom", format_metrics(self._metrics()))

    def _status(self) -> dict[str, Any]:
        fence = self.fence
        return {
            "at": time.time(),
            "name": self.me.name,
            "leader": self.view.lead.name if self.view.lead else "",
            "acts": not self.view.paused and self.me.synchronous,
            "silent": sorted(self.heartbeats.silent(DOUBT_S)),
            "dcs_silent_s": round(time.monotonic() - self.dcs_silent_since, 1) if self.dcs_silent_since else 0,
            "self_fenced_s": round(time.monotonic() - self.self_fencing.since, 1) if self.self_fencing.since else 0,
            "why": self.why,
            **hang_status(self.local),
            "fence": {
                "against": fence.target,
                "under": fence.under,
                "since": datetime.fromtimestamp(self.since, UTC).isoformat(timespec="seconds"),
                "owner": f"holdfast-watch on {self.me.name}",
                "limit_s": FENCE_TIMEOUT_S,
                "used": not (self.view.lead and self.view.lead.revision == fence.under),
            }
            if fence
            else None,
        }

    def _metrics(self) -> list[tuple[str, str, str, float]]:
        action_counters = [
            (f"{name}s_total", "counter", f"Number of {name} actions by this host.", count)
            for name, count in self.counts.items()
        ]
        local = self.local
        return [
            *action_counters,
            ("fence", "gauge", "1 while this host fences an old leader.", float(self.fence is not None)),
            ("silent_peers", "gauge", "Peers that give no sign of life.", len(self.heartbeats.silent(DOUBT_S))),
            (
                "self_fenced",
                "gauge",
                "1 while clients of this host's database must wait.",
                float(self.heartbeats.alone),
            ),
            (
                "self_fences_total",
                "counter",
                "Times clients of this host's database had to wait.",
                self.self_fencing.times,
            ),
            ("stops_total", "counter", "Times this service itself was paused.", self.heartbeats.stops),
            ("process_deaths_total", "counter", "Observed exits of the database's process.", local.deaths),
            ("kills_total", "counter", "Databases killed: hung, or out of reach.", local.kills),
            ("store_leader_moves_total", "counter", "Times the dcs's leader was moved away.", local.moves),
            ("manager_turns_total", "counter", "Times the manager was redirected to its local dcs.", local.turns),
        ]
