"""Self-fencing: a database leader that reaches neither a majority of the hosts nor the dcs (etcd) blocks its clients.

The other hosts may already have deposed such a leader. Its clients could then read outdated rows, or rows that are
rolled back later. Packets are dropped rather than refused, so clients wait, and continue if the host remains the
leader. Only the database's port is blocked. That does not affect the database's manager (Patroni), which uses a Unix
socket.

Of two hosts, neither can depose the other early, but the leader needs the block all the same: Patroni restarts a
cut-off leader as a replica, which then shows the commits that it never got acknowledged.

A host counts as *paused* while this service gets no CPU time, for example because its virtual machine is frozen.
"""

import time
from pathlib import Path

from holdfast.host.killing import kill_with_children
from holdfast.host.peers import PEER_ERRORS

from .client_block import block_clients, unblock_clients
from .fencing import find_processes
from .heartbeats import LISTED_WITHIN_S, Heartbeats
from .local import LocalDatabase, LogFunction
from .settings import WatcherSettings

# A leader blocks its clients after this long without a majority. That is shorter than the time after which its peers
# may fence it (heartbeats.GONE_S), but longer than a few lost datagrams.
NO_MAJORITY_S = 0.8
# How often `SelfFencing.step` runs while a peer is unreachable, and while all peers are reachable.
STEP_S, IDLE_STEP_S = 0.05, 0.2
# How often a self-fenced or deposed leader asks its manager for the database's role.
ROLE_POLL_S = 0.5
# After this host has lost the leader key, Patroni gets this long to stop the database; then this service stops it.
# That is enough for a working Patroni, and shorter than an election. But if another host became the leader while this
# one was paused, the database is stopped at once.
DEPOSED_GRACE_S = 1.0
# The database is stopped once clients have been blocked for this long, because the peers are presumably electing a
# new leader. It is not stopped if a peer was reached in that time, or if this host was paused.
STOP_AFTER_S = 0.5
# A leader that reaches the dcs but no majority of the hosts resigns after 3 s, which outlasts transient faults.
# The first NO_MAJORITY_S of that time pass before the loss of the majority is noticed.
ISOLATED_S = 3.0 - NO_MAJORITY_S
# The role and state in which a former leader may serve clients again. A streaming replica has discarded any commits
# that the new leader lacks, and is catching up with that leader.
STREAMING_REPLICA = ("replica", "streaming")


class SelfFencing:
    """Decides whether to block clients from this host's database. Times are monotonic.

    - ``is_leading``: the database has been the leader, and has not been seen as a streaming replica since.
    - ``is_deposed``: the dcs no longer names this host as the leader.
    - ``is_enabled``: commits wait for a replica, and failover is not paused.
    - ``confirmed_at``: the start of the last dcs read that showed this host as the leader.
    - ``blocked_since``: when clients were blocked; 0.0 while they are not.
    - ``stop_at``: when to stop a deposed database if it is still writable; 0.0 for never.
    - ``majority_at``: when a majority of the hosts was last reached, or this host was last paused.
    - ``pauses_at_block``: this host's pause count when clients were blocked. It is set to -1 after the check that
      `STOP_AFTER_S` describes, so that the check is made only once each time clients are blocked.
    """

    def __init__(
        self, settings: WatcherSettings, heartbeats: Heartbeats, local: LocalDatabase, log: LogFunction
    ) -> None:
        self.settings, self.heartbeats, self.local, self.log = settings, heartbeats, local, log
        self.is_leading = self.is_deposed = self.is_enabled = False
        self.confirmed_at = self.blocked_since = self.role_polled_at = self.stop_at = 0.0
        self.majority_at = time.monotonic()
        self.block_count = self.pauses_at_block = self.pauses_seen = 0

    def record_dcs_read(self, started_at: float, leader: str, is_enabled: bool) -> None:
        """Record a dcs read that began at ``started_at`` and showed ``leader`` ("" for none)."""
        self.is_enabled = is_enabled
        if leader == self.heartbeats.name:
            self.is_leading, self.is_deposed = True, False
            self.confirmed_at = started_at
        elif self.is_leading and not self.is_deposed:
            was_replaced_in_pause = leader != "" and self.heartbeats.was_paused_since(self.confirmed_at)
            self.is_deposed, self.confirmed_at = True, 0.0
            self.stop_at = started_at if was_replaced_in_pause else started_at + DEPOSED_GRACE_S

    def is_sole_leader(self, now: float) -> bool:
        """Return whether it is certain that no other host leads yet.

        This host can be deposed only after a majority has had no contact with it for longer than `NO_MAJORITY_S`.
        """
        return self.heartbeats.reaches_majority(NO_MAJORITY_S) or now - self.confirmed_at < NO_MAJORITY_S

    def is_isolated(self, now: float) -> bool:
        """Return whether this leader has been without a majority for long enough to resign."""
        return self.is_leading and now - self.majority_at >= ISOLATED_S

    def step(self, now: float) -> None:
        """Block or unblock clients as needed, and stop a database that is deposed or cut off."""
        if self.heartbeats.reaches_majority(NO_MAJORITY_S) or self.heartbeats.pause_count != self.pauses_seen:
            self.majority_at, self.pauses_seen = now, self.heartbeats.pause_count
        if self.is_deposed and self.is_enabled and 0.0 < self.stop_at <= now:
            self.stop_at = 0.0
            self._stop_database("the dcs says that this host no longer leads, but its database was not stopped")
        is_blocked_without_pause = self.blocked_since and self.pauses_at_block == self.heartbeats.pause_count
        if is_blocked_without_pause and now - self.blocked_since >= self._stop_delay_s():
            self.pauses_at_block = -1
            # A single peer is no majority, and elects nobody before the lease expires. It may just have died and
            # taken the dcs's leader along, which must not cost the only database that is left.
            if len(self.heartbeats.peers) > 1 and not self.heartbeats.reached_since(self.blocked_since):
                self._stop_database("no peer is reachable any more")
        if self.is_leading and (self.blocked_since or self.is_deposed) and now - self.role_polled_at >= ROLE_POLL_S:
            self.role_polled_at = now
            if self._query_role() == STREAMING_REPLICA:
                self.is_leading = self.is_deposed = False
        if self.blocked_since and not self.is_leading:
            self._unblock_clients("the database here follows another leader now: clients are unblocked")
        elif self.blocked_since and self.confirmed_at > self.blocked_since:
            self._unblock_clients("the dcs says that this host still leads: clients are unblocked")
        elif not self.blocked_since and self.is_leading and self.is_enabled and not self.is_sole_leader(now):
            self._block_clients(now)

    def _stop_delay_s(self) -> float:
        """Return how long after blocking the clients the database is stopped.

        The delay is shorter for a host that can receive but not send. Such a host notices its isolation late,
        because its peers keep reporting for another `LISTED_WITHIN_S` that they hear it.
        """
        receive_times = self.heartbeats.received_at.values()
        can_only_receive = any(received_at > self.blocked_since for received_at in receive_times)
        return STOP_AFTER_S - LISTED_WITHIN_S if can_only_receive else STOP_AFTER_S

    def _block_clients(self, now: float) -> None:
        block_clients(self.settings.database.port)
        self.blocked_since = now
        self.heartbeats.is_isolated = True
        self.pauses_at_block = self.heartbeats.pause_count
        self.block_count += 1
        self.log(
            "neither a majority of the hosts nor the dcs is reachable: blocking clients, as another host may lead"
        )

    def _unblock_clients(self, reason: str) -> None:
        unblock_clients()
        self.blocked_since, self.heartbeats.is_isolated = 0.0, False
        self.log(reason)

    def _stop_database(self, reason: str) -> None:
        """Stop the database if it is writable, as another host leads or soon will. Acknowledged commits are safe."""
        database = self.settings.database
        # Only a read-only replica has a recovery process.
        if self.local.pid and not find_processes(database.recovery_title):
            self.log(f"{reason}: stopping the database")
            self.log(kill_with_children(self.local.pid, Path(database.pid_file)))

    def _query_role(self) -> tuple[str, str]:
        """Return the role and replication state of this host's database; empty strings if its API fails."""
        try:
            status = self.local.request("GET", self.settings.database.status_path)
            return str(status.get("role")), str(status.get("replication_state"))
        except (*PEER_ERRORS, AttributeError):
            return "", ""


def watch_self_fencing(self_fencing: SelfFencing) -> None:
    """Run the self-fencing checks forever. They have their own thread, so that a dcs timeout cannot delay them."""
    while True:
        if self_fencing.heartbeats.peer_trouble.wait(IDLE_STEP_S):
            time.sleep(STEP_S)
        self_fencing.step(time.monotonic())
