"""Decide a host's next step in an early failover, which replaces a dead database leader before its lease expires.

This module does no input or output. The service and the model checker (test_watch_model.py) run the same
functions. docs/explanation/early-failover.md explains why the protocol is safe. In short:

- A host that no longer hears the leader records a *doubt* in the dcs (etcd). A live leader writes an *answer*.
- A *voter* is a synchronous replica. If a majority of the hosts doubts the leader and it does not answer, each voter
  first cuts its own database off from the leader's host (*fence*), and then records in the dcs a *promise* to
  keep that fence.
- Patroni keeps two keys in the dcs: the *leader key* names the leader, and the *sync key* names the voters.
- The leader is *deposed* (removed) only when the voters without a promise are too few to acknowledge a commit.
- Deposing is one transaction. It deletes the leader key, and keeps in the sync key only the voters that promised.
  It is guarded by the revisions of the leader key, of the sync key and of those promises.
- A fence is lifted only after its promise was retracted. A promise that helped to depose a leader is retracted only
  when the deposed host is known to be harmless.
"""

import json

from .values import (
    ANSWERS,
    DOUBTS,
    MISSING_KEY,
    PROMISES,
    VERDICT,
    Compare,
    DatabaseRole,
    Decision,
    Fence,
    HostIdentity,
    Observations,
    Snapshot,
    SyncKey,
    Txn,
    WatcherKey,
)

REPLICA, RUNNING_STATES = "replica", ("running", "streaming")


def decide(this_host: HostIdentity, snapshot: Snapshot, fence: Fence | None, observations: Observations) -> Decision:
    """Return this host's next step. Call it again after every step, with a fresh snapshot."""
    if fence:
        return _decide_with_fence(this_host, snapshot, fence, observations)
    if (promise := snapshot.promises.get(this_host.name, MISSING_KEY)).leader_name:
        target, revision = promise.leader_name, promise.leader_revision
        if target not in this_host.hosts:
            return _retract_or_unfence(this_host, Fence(target, revision), promise, f"{target} has left the database")
        # A promise without a fence means that the fence's state file was lost. The promise must still be kept.
        reason = f"this host has promised to fence {target}, but has no fence"
        return Decision("fence", reason, target=target, leader_revision=revision)
    if snapshot.leader is None:
        return Decision("rest", "there is no leader: the database runs its own election")
    if snapshot.leader.name == this_host.name:
        return _decide_as_leader(this_host, snapshot, observations)
    return _decide_as_replica(this_host, snapshot, observations)


# The leader's own host


def _decide_as_leader(this_host: HostIdentity, snapshot: Snapshot, observations: Observations) -> Decision:
    """Answer the peers' doubts through the dcs to prove that this host is alive. Resign if it stays isolated."""
    leader, answer = snapshot.leader, snapshot.answers.get(this_host.name, MISSING_KEY)
    doubts = _current_doubts(this_host, snapshot)
    if leader is None or not doubts:
        return Decision("rest", "this host leads and nobody doubts it")
    if observations.is_isolated and _is_leader_unable_to_commit(this_host, snapshot, doubts):
        return _resign(
            this_host, snapshot, f"reaches the dcs, but not {_join_names(doubts)}, without which no commit completes"
        )
    if answer.revision > max(doubt.revision for doubt in doubts.values()):
        return Decision("rest", "this host leads and has answered all doubts")
    txn = Txn(
        guards=(Compare("db:leader", leader.revision),),
        puts=((f"our:{ANSWERS}{this_host.name}", _encode_watcher_key(this_host.name, leader.revision)),),
    )
    return Decision(
        "answer", f"{_join_names(doubts)} cannot reach this host, but it is alive and reaches the dcs", txn
    )


def _resign(this_host: HostIdentity, snapshot: Snapshot, reason: str) -> Decision:
    """Decide to kill the database and delete the answer, so that the peers depose this leader like a dead one.

    ``reason`` completes a sentence whose subject is this host's database.
    """
    answer = snapshot.answers.get(this_host.name, MISSING_KEY)
    if answer.revision <= 0:
        return Decision("rest", f"the leader on this host {reason}: waiting for the peers to depose it")
    return Decision("resign", reason, _delete_key(f"our:{ANSWERS}{this_host.name}", answer.revision))


def _is_leader_unable_to_commit(this_host: HostIdentity, snapshot: Snapshot, doubts: dict[str, WatcherKey]) -> bool:
    """Return whether a majority doubts the leader, and no commit can be acknowledged without the doubters."""
    sync = snapshot.sync
    if sync is None or _reason_to_await_lease(this_host, snapshot):
        return False
    doubting_voters = [name for name in sync.voters if name in doubts]
    return len(doubting_voters) >= fences_needed(sync) and len(doubts) > len(this_host.hosts) // 2


# The other hosts, while they hold no fence


def _decide_as_replica(this_host: HostIdentity, snapshot: Snapshot, observations: Observations) -> Decision:
    leader = snapshot.leader
    assert leader is not None
    doubt = snapshot.doubts.get(this_host.name, MISSING_KEY)
    has_doubted = doubt.refers_to(leader)
    if leader.name not in observations.silent_hosts:
        if doubt.leader_name:
            txn = _delete_key(f"our:{DOUBTS}{this_host.name}", doubt.revision)
            return Decision("withdraw", f"{doubt.leader_name} is reachable again", txn)
        return Decision("rest", f"{leader.name} leads and is reachable")
    if reason := _reason_to_await_lease(this_host, snapshot):
        return Decision("rest", reason)
    if not has_doubted:
        txn = Txn(
            guards=(Compare("db:leader", leader.revision),),
            puts=((f"our:{DOUBTS}{this_host.name}", _encode_watcher_key(leader.name, leader.revision)),),
            uses_lease=True,
        )
        return Decision("doubt", f"this host gets no sign of life from the leader, {leader.name}", txn)
    if reason := _reason_to_wait(this_host, snapshot, observations):
        return Decision("rest", reason)
    if this_host.name in _voters(snapshot):
        reason = (
            f"{_join_names(_current_doubts(this_host, snapshot))} agree that {leader.name} is gone: "
            "fencing it before it is deposed"
        )
        return Decision("fence", reason, target=leader.name, leader_revision=leader.revision)
    return _depose(snapshot)


def _reason_to_await_lease(this_host: HostIdentity, snapshot: Snapshot) -> str:
    """Return why failover must wait for the leader's lease to expire, or "" if early failover is possible."""
    leader, sync = snapshot.leader, snapshot.sync
    name = leader.name if leader else ""
    if snapshot.is_paused:
        return f"{name} is silent, but an operator has paused automatic failover"
    if not this_host.is_synchronous:
        return f"{name} is silent, but commits wait for no replica: failover is safe only after its lease expires"
    if sync is None or not sync.voters:
        return f"{name} is silent, but it had no synchronous replica: no other host has all of its commits"
    if sync.leader != name:
        return f"{name} is silent, but has not yet published its synchronous replicas"
    return ""


def _reason_to_wait(this_host: HostIdentity, snapshot: Snapshot, observations: Observations) -> str:
    """Return why the leader's silence is not yet enough to act on, or "" if it is."""
    leader = snapshot.leader
    assert leader is not None
    doubts = _current_doubts(this_host, snapshot)
    answer = snapshot.answers.get(leader.name, MISSING_KEY)
    if leader.name not in observations.gone_hosts or not observations.is_answer_overdue:
        return f"{leader.name} is silent, but may still answer"
    if len(doubts) <= len(this_host.hosts) // 2:
        return (
            f"only {_join_names(doubts)} cannot reach {leader.name}: not a majority of {len(this_host.hosts)} hosts"
        )
    first_doubt_revision = min(doubt.revision for doubt in doubts.values())
    if answer.leader_revision == leader.revision and answer.revision > first_doubt_revision:
        return f"{leader.name} answers through the dcs: it is alive, but cut off from this host"
    return ""


def _current_doubts(this_host: HostIdentity, snapshot: Snapshot) -> dict[str, WatcherKey]:
    """Return the doubts about the current leader at the current revision of its key, by host."""
    doubts = sorted(snapshot.doubts.items())
    return {name: doubt for name, doubt in doubts if name in this_host.hosts and doubt.refers_to(snapshot.leader)}


def _voters(snapshot: Snapshot) -> tuple[str, ...]:
    return snapshot.sync.voters if snapshot.sync else ()


# Hosts that have fenced


def _decide_with_fence(
    this_host: HostIdentity, snapshot: Snapshot, fence: Fence, observations: Observations
) -> Decision:
    """Return the next step while a fence stands: record a promise, depose the leader, or lift the fence."""
    promise = snapshot.promises.get(this_host.name, MISSING_KEY)
    leader = snapshot.leader
    if leader is not None and (leader.name, leader.revision) == (fence.target, fence.leader_revision):
        return _decide_before_deposing(this_host, snapshot, fence, observations, promise)
    if leader is None:
        return Decision("rest", f"the fence against {fence.target} stands: nobody leads yet")
    if reason := _reason_to_unfence(this_host, snapshot, fence):
        return _retract_or_unfence(this_host, fence, promise, reason)
    return Decision("rest", f"the fence against {fence.target} stands until it is back as a replica of {leader.name}")


def _decide_before_deposing(
    this_host: HostIdentity, snapshot: Snapshot, fence: Fence, observations: Observations, promise: WatcherKey
) -> Decision:
    leader_guard = Compare("db:leader", fence.leader_revision)
    if fence.target not in observations.silent_hosts:
        return _retract_or_unfence(this_host, fence, promise, f"{fence.target} is reachable again", leader_guard)
    if observations.is_fence_expired:
        return _retract_or_unfence(
            this_host, fence, promise, f"{fence.target} could not be deposed in time", leader_guard
        )
    if reason := _reason_to_await_lease(this_host, snapshot) or _reason_to_wait(this_host, snapshot, observations):
        return Decision("rest", reason)
    if (promise.leader_name, promise.leader_revision) == (fence.target, fence.leader_revision):
        return _depose(snapshot)
    if not observations.is_fence_verified:
        reason = f"the fence against {fence.target} is not verified yet"
        return Decision("fence", reason, target=fence.target, leader_revision=fence.leader_revision)
    key = f"our:{PROMISES}{this_host.name}"
    promise_json = _encode_watcher_key(fence.target, fence.leader_revision)
    txn = Txn(guards=(leader_guard, Compare(key, promise.revision)), puts=((key, promise_json),))
    return Decision("promise", f"this host's database can no longer reach {fence.target}", txn)


def _depose(snapshot: Snapshot) -> Decision:
    """Decide to depose the leader if the voters without a promise are too few to acknowledge a commit."""
    leader, sync = snapshot.leader, snapshot.sync
    assert leader is not None
    assert sync is not None
    promises = {
        name: promise
        for name, promise in sorted(snapshot.promises.items())
        if name in sync.voters and promise.refers_to(leader)
    }
    if len(promises) < fences_needed(sync):
        return Decision("rest", f"{len(promises)} of {fences_needed(sync)} needed voters have fenced {leader.name}")
    guards = (
        Compare("db:leader", leader.revision),
        Compare("db:sync", sync.revision),
        *(Compare(f"our:{PROMISES}{name}", promise.revision) for name, promise in promises.items()),
    )
    # Writing the sync key makes the old leader's in-flight updates of that key fail.
    puts = (
        ("db:sync", narrow_sync_key(sync, tuple(promises))),
        (f"our:{VERDICT}", _encode_watcher_key(leader.name, leader.revision)),
    )
    reason = (
        f"{_join_names(promises)} have fenced {leader.name}, which can no longer acknowledge commits: deposing it"
    )
    return Decision("depose", reason, Txn(guards, puts, deletes=("db:leader",)), leader.name, leader.revision)


def fences_needed(sync: SyncKey) -> int:
    """Return how many voters must fence the leader, so that the others are too few to acknowledge a commit.

    A commit waits for all voters except ``sync.quorum`` of them.
    """
    return sync.quorum + 1


def narrow_sync_key(sync: SyncKey, fencing_voters: tuple[str, ...]) -> str:
    """Return a value for the sync key whose only voters are those that have fenced the leader.

    In the election that follows, voters compare their WAL positions. The position of a voter without a fence proves
    nothing, because that voter may receive and acknowledge more commits right after reporting it.
    (If commits wait for one replica, all voters must fence anyway, and the value is unchanged.)
    """
    if set(fencing_voters) == set(sync.voters):
        return sync.text
    sync_value = json.loads(sync.text) if sync.text else {"leader": sync.leader, "quorum": sync.quorum}
    return json.dumps(sync_value | {"sync_standby": ",".join(sorted(fencing_voters))}, separators=(",", ":"))


def _reason_to_unfence(this_host: HostIdentity, snapshot: Snapshot, fence: Fence) -> str:
    """Return why the fenced host is now harmless, or "" if it may still be a leader on the old timeline."""
    leader = snapshot.leader
    assert leader is not None
    target_state, own_state = snapshot.members.get(fence.target), snapshot.members.get(this_host.name)
    if target_state is None or own_state is None:
        return ""
    if leader.name == fence.target:
        # The fenced host has retaken the leader key. That is harmless unless another host led in between. If this
        # host had followed such a leader, it would now be on a later timeline than the fenced host.
        return f"{fence.target} leads again" if target_state.timeline >= own_state.timeline else ""
    leader_state = snapshot.members.get(leader.name)
    # The fenced host must have published its state after the new leader took over. That state is then also newer
    # than any promise to fence the host.
    is_fresh = target_state.revision > leader.revision
    if (
        leader_state
        and is_fresh
        and target_state.role == REPLICA
        and target_state.state in RUNNING_STATES
        and target_state.timeline >= leader_state.timeline
    ):
        return f"{fence.target} is back as a replica of {leader.name}"
    return ""


def _retract_or_unfence(
    this_host: HostIdentity, fence: Fence, promise: WatcherKey, reason: str, *guards: Compare
) -> Decision:
    """Decide to retract the promise or, once that is done, to lift the fence.

    Retracting rewrites the promise key, which also makes any in-flight request to write a promise fail.
    """
    # ``fence.promise_revision`` is the revision that the key had when this host sent its request to write a promise.
    # The request may still succeed only while the key has exactly that revision. (The key's revision can also be
    # lower, after the dcs has lost its data.)
    if promise.leader_name or promise.revision == fence.promise_revision:
        key = f"our:{PROMISES}{this_host.name}"
        empty_promise = _encode_watcher_key(leader_name="", leader_revision=0)
        txn = Txn(guards=(*guards, Compare(key, promise.revision)), puts=((key, empty_promise),))
        return Decision("retract", f"{reason}: retracting the promise", txn)
    reason = f"{reason}: lifting the fence"
    return Decision("unfence", reason, target=fence.target, leader_revision=fence.leader_revision)


def _delete_key(key: str, revision: int) -> Txn:
    """Return the transaction that deletes a key, provided that it still has this revision."""
    return Txn(guards=(Compare(key, revision),), deletes=(key,))


def _encode_watcher_key(leader_name: str, leader_revision: int) -> str:
    """Return the JSON value of a doubt, answer or promise that refers to this leader."""
    return json.dumps({"about": leader_name, "under": leader_revision}, separators=(",", ":"))


def determine_role(this_host: HostIdentity, snapshot: Snapshot, observed_at: float) -> DatabaseRole:
    """Return the role of this host's database in a snapshot taken at monotonic time ``observed_at``."""
    leader, sync = snapshot.leader, snapshot.sync
    is_leader = leader is not None and leader.name == this_host.name
    voters = _voters(snapshot)
    # A commit waits for all voters except ``sync.quorum`` of them. So if that number is 0, every voter is needed.
    has_spare_voters = sync is not None and sync.quorum > 0
    is_dispensable = bool(voters) if is_leader else (this_host.name not in voters or has_spare_voters)
    return DatabaseRole(leader.name if leader else "", is_leader, is_dispensable, snapshot.is_paused, observed_at)


def _join_names(keys_by_host: dict[str, WatcherKey]) -> str:
    return " and ".join(keys_by_host) or "nobody"
