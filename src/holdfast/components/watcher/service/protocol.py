"""Early failover by peer fencing: a host's next step, as a pure function of its observations.

This module does no input or output. The service and the model checker (test_watch_model.py) run the same
functions. docs/explanation/early-failover.md explains why the protocol is safe. In short:

- A voter first cuts its own database off from the leader's host (*fence*), then records a *promise* in the dcs.
- The leader is deposed only when so many voters have promised that the others are too few to acknowledge a commit.
- Deposing is one transaction. It is guarded by the revisions of the leader key, of the sync key and of every promise
  it counts, and it leaves the counted voters as the only ones whose votes count.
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


def decide(me: HostIdentity, view: Snapshot, fence: Fence | None, observed: Observations) -> Decision:
    """Return this host's next step. Call it again after every step, with a fresh snapshot."""
    if fence:
        return _decide_with_fence(me, view, fence, observed)
    if (promise := view.promises.get(me.name, MISSING_KEY)).about:
        if promise.about not in me.hosts:
            return _retract_or_unfence(
                me,
                Fence(promise.about, promise.leader_revision),
                promise,
                f"{promise.about} has left the database",
                (),
            )
        # A promise without a fence means that the fence's state file was lost. The promise must still be kept.
        return Decision(
            "fence",
            f"a promise to fence {promise.about} stands without a fence",
            None,
            promise.about,
            promise.leader_revision,
        )
    if view.lead is None:
        return Decision("rest", "there is no leader: the database runs its own election")
    if view.lead.name == me.name:
        return _decide_as_leader(me, view, observed)
    return _decide_as_replica(me, view, observed)


# The leader's own host


def _decide_as_leader(me: HostIdentity, view: Snapshot, observed: Observations) -> Decision:
    """Answer the peers' doubts through the dcs to prove that this host is alive. Resign if it stays isolated."""
    lead, answer = view.lead, view.answers.get(me.name, MISSING_KEY)
    doubts = _current_doubts(me, view)
    if lead is None or not doubts:
        return Decision("rest", "this host leads and nobody doubts it")
    if observed.isolated and _is_stuck(me, view, doubts):
        return _resign(me, view, f"reaches the dcs, but not {_join_names(doubts)}, without which no commit completes")
    if answer.revision > max(doubt.revision for doubt in doubts.values()):
        return Decision("rest", "this host leads and has answered all doubts")
    txn = Txn(
        (Compare("db:leader", lead.revision),), ((f"our:{ANSWERS}{me.name}", _encode_record(me.name, lead.revision)),)
    )
    return Decision(
        "answer", f"{_join_names(doubts)} cannot reach this host, but it is alive and reaches the dcs", txn
    )


def _resign(me: HostIdentity, view: Snapshot, reason: str) -> Decision:
    """Decide to kill the database and withdraw the answer, so that the peers depose this leader like a dead one."""
    answer = view.answers.get(me.name, MISSING_KEY)
    if answer.revision <= 0:
        return Decision("rest", f"the leader here {reason}: it is to be deposed")
    key = f"our:{ANSWERS}{me.name}"
    return Decision("resign", reason, Txn((Compare(key, answer.revision),), (), (key,)))


def _is_stuck(me: HostIdentity, view: Snapshot, doubts: dict[str, WatcherKey]) -> bool:
    """Return whether a majority doubts the leader, and no commit can be acknowledged without the doubters."""
    sync = view.sync
    if sync is None or _reason_to_await_lease(me, view):
        return False
    doubting_voters = sum(name in doubts for name in sync.voters)
    return doubting_voters >= fences_needed(sync) and len(doubts) > len(me.hosts) // 2


# The other hosts, while they stream or follow


def _decide_as_replica(me: HostIdentity, view: Snapshot, observed: Observations) -> Decision:
    lead = view.lead
    assert lead is not None
    doubt = view.doubts.get(me.name, MISSING_KEY)
    doubted = doubt.about == lead.name and doubt.leader_revision == lead.revision
    if lead.name not in observed.silent:
        if doubt.about:
            key = f"our:{DOUBTS}{me.name}"
            return Decision(
                "withdraw", f"{doubt.about} is reachable again", Txn((Compare(key, doubt.revision),), (), (key,))
            )
        return Decision("rest", f"{lead.name} leads and is reachable")
    if reason := _reason_to_await_lease(me, view):
        return Decision("rest", reason)
    if not doubted:
        txn = Txn(
            (Compare("db:leader", lead.revision),),
            ((f"our:{DOUBTS}{me.name}", _encode_record(lead.name, lead.revision)),),
            leased=True,
        )
        return Decision("doubt", f"{lead.name}, which leads, gives no sign of life here", txn)
    if reason := _reason_to_wait(me, view, observed):
        return Decision("rest", reason)
    if me.name in _voters(view):
        reason = (
            f"{_join_names(_current_doubts(me, view))} agree that {lead.name} is gone: "
            "fencing it before it is deposed"
        )
        return Decision("fence", reason, None, lead.name, lead.revision)
    return _depose(me, view)


def _reason_to_await_lease(me: HostIdentity, view: Snapshot) -> str:
    """Return why failover must wait for the leader's lease to expire, or "" if early failover is possible."""
    lead, sync = view.lead, view.sync
    name = lead.name if lead else ""
    if view.paused:
        return f"{name} is silent, but an operator has paused automatic failover"
    if not me.synchronous:
        return f"{name} is silent, but commits wait for no replica: failover is safe only after its lease expires"
    if sync is None or not sync.voters:
        return f"{name} is silent, but it wrote alone: no other host has all of its commits"
    if sync.leader != name:
        return f"{name} is silent, but has not yet published its synchronous replicas"
    return ""


def _reason_to_wait(me: HostIdentity, view: Snapshot, observed: Observations) -> str:
    """Return why the leader's silence is not yet enough to act on, or "" if it is."""
    lead = view.lead
    assert lead is not None
    doubts = _current_doubts(me, view)
    answer = view.answers.get(lead.name, MISSING_KEY)
    if lead.name not in observed.gone or not observed.waited:
        return f"{lead.name} is doubted: it may still answer"
    if len(doubts) <= len(me.hosts) // 2:
        return f"only {_join_names(doubts)} of {len(me.hosts)} hosts cannot reach {lead.name}: no majority"
    if answer.leader_revision == lead.revision and answer.revision > min(doubt.revision for doubt in doubts.values()):
        return f"{lead.name} answers through the dcs: it is alive, only cut off from here"
    return ""


def _current_doubts(me: HostIdentity, view: Snapshot) -> dict[str, WatcherKey]:
    """Return the doubts about the current leader at the current revision of its key, by host."""
    lead = view.lead
    host_doubts = {name: doubt for name, doubt in sorted(view.doubts.items()) if name in me.hosts}
    return {
        name: doubt
        for name, doubt in host_doubts.items()
        if lead and (doubt.about, doubt.leader_revision) == (lead.name, lead.revision)
    }


def _voters(view: Snapshot) -> tuple[str, ...]:
    return view.sync.voters if view.sync else ()


# Hosts that have fenced


def _decide_with_fence(me: HostIdentity, view: Snapshot, fence: Fence, observed: Observations) -> Decision:
    """Return the next step while a fence stands: promise it, depose the leader, or lift it."""
    promise = view.promises.get(me.name, MISSING_KEY)
    lead = view.lead
    if lead is not None and (lead.name, lead.revision) == (fence.target, fence.leader_revision):
        return _decide_before_deposing(me, view, fence, observed, promise)
    if lead is None:
        return Decision("rest", f"the fence against {fence.target} stands: nobody leads yet")
    if reason := _reason_to_unfence(me, view, fence):
        return _retract_or_unfence(me, fence, promise, reason, ())
    return Decision("rest", f"the fence against {fence.target} stands until it is back as a replica of {lead.name}")


def _decide_before_deposing(
    me: HostIdentity, view: Snapshot, fence: Fence, observed: Observations, promise: WatcherKey
) -> Decision:
    lead = Compare("db:leader", fence.leader_revision)
    if fence.target not in observed.silent:
        return _retract_or_unfence(me, fence, promise, f"{fence.target} is reachable again", (lead,))
    if observed.expired:
        return _retract_or_unfence(me, fence, promise, f"{fence.target} could not be deposed in time", (lead,))
    if reason := _reason_to_await_lease(me, view) or _reason_to_wait(me, view, observed):
        return Decision("rest", reason)
    if (promise.about, promise.leader_revision) == (fence.target, fence.leader_revision):
        return _depose(me, view)
    if not observed.secured:
        return Decision(
            "fence",
            f"the fence against {fence.target} is not verified yet",
            None,
            fence.target,
            fence.leader_revision,
        )
    key = f"our:{PROMISES}{me.name}"
    promise_json = _encode_record(fence.target, fence.leader_revision)
    txn = Txn((lead, Compare(key, promise.revision)), ((key, promise_json),))
    return Decision("promise", f"this host's database can no longer reach {fence.target}", txn)


def _depose(me: HostIdentity, view: Snapshot) -> Decision:
    """Depose the leader when so many voters have promised that the others cannot acknowledge a commit."""
    lead, sync = view.lead, view.sync
    assert lead is not None
    assert sync is not None
    promised = {
        name: promise
        for name, promise in sorted(view.promises.items())
        if name in sync.voters and (promise.about, promise.leader_revision) == (lead.name, lead.revision)
    }
    if len(promised) < fences_needed(sync):
        return Decision("rest", f"{len(promised)} of {fences_needed(sync)} needed voters have fenced {lead.name}")
    guards = (
        Compare("db:leader", lead.revision),
        Compare("db:sync", sync.revision),
        *(Compare(f"our:{PROMISES}{name}", promise.revision) for name, promise in promised.items()),
    )
    # Writing the sync key makes any in-flight update of it by the old leader fail.
    puts = (
        ("db:sync", narrow_sync_key(sync, tuple(promised))),
        (f"our:{VERDICT}", _encode_record(lead.name, lead.revision)),
    )
    reason = f"{_join_names(promised)} have fenced {lead.name}, which can no longer acknowledge commits: deposing it"
    return Decision("depose", reason, Txn(guards, puts, ("db:leader",)), lead.name, lead.revision)


def fences_needed(sync: SyncKey) -> int:
    """Return how many voters must have fenced: the rest is then too few to acknowledge a commit."""
    return sync.quorum + 1


def narrow_sync_key(sync: SyncKey, fenced: tuple[str, ...]) -> str:
    """Return the value of the sync key with the fenced voters as the only voters.

    The vote of an unfenced voter proves nothing, because it may receive and acknowledge more commits right after
    voting. (If commits wait for one replica, all voters must fence anyway, and the value is unchanged.)
    """
    if set(fenced) == set(sync.voters):
        return sync.text
    sync_value = json.loads(sync.text) if sync.text else {"leader": sync.leader, "quorum": sync.quorum}
    return json.dumps(sync_value | {"sync_standby": ",".join(sorted(fenced))}, separators=(",", ":"))


def _reason_to_unfence(me: HostIdentity, view: Snapshot, fence: Fence) -> str:
    """Return why the fenced host is now harmless, or "" if it may still be a leader on the old timeline."""
    lead = view.lead
    assert lead is not None
    target_state, own_state = view.members.get(fence.target), view.members.get(me.name)
    if target_state is None or own_state is None:
        return ""
    if lead.name == fence.target:
        # The fenced host has retaken the leader key. If this host had followed another leader in between, it would
        # be on a later timeline.
        return f"{fence.target} leads again" if target_state.timeline >= own_state.timeline else ""
    leader_state = view.members.get(lead.name)
    # The member key must be newer than the new leader key, and so newer than any promise under the old one.
    fresh = target_state.revision > lead.revision
    if (
        leader_state
        and fresh
        and target_state.role == REPLICA
        and target_state.state in RUNNING_STATES
        and target_state.timeline >= leader_state.timeline
    ):
        return f"{fence.target} is back as a replica of {lead.name}"
    return ""


def _retract_or_unfence(
    me: HostIdentity, fence: Fence, promise: WatcherKey, reason: str, guards: tuple[Compare, ...]
) -> Decision:
    """Retract the promise, then lift the fence. Retracting also makes any in-flight promise request fail."""
    # Revisions only grow, so a lower one comes from a dcs that has since lost its data.
    if promise.about or promise.revision == fence.asked:
        key = f"our:{PROMISES}{me.name}"
        txn = Txn((*guards, Compare(key, promise.revision)), ((key, _encode_record("", 0)),))
        return Decision("retract", f"{reason}: retracting the promise", txn)
    return Decision("unfence", f"{reason}: lifting the fence", None, fence.target, fence.leader_revision)


def _encode_record(about: str, under: int) -> str:
    return json.dumps({"about": about, "under": under}, separators=(",", ":"))


def determine_role(me: HostIdentity, view: Snapshot, at: float) -> DatabaseRole:
    """Return the role of this host's database in a snapshot taken at monotonic time ``at``."""
    lead, sync = view.lead, view.sync
    leads = lead is not None and lead.name == me.name
    voters = _voters(view)
    # A commit waits for all but ``quorum`` voters, so with a quorum of 0 it waits for this one.
    spare = bool(voters) if leads else me.name not in voters or (sync is not None and sync.quorum > 0)
    return DatabaseRole(lead.name if lead else "", leads, spare, view.paused, at)


def _join_names(records: dict[str, WatcherKey]) -> str:
    return " and ".join(records) or "nobody"
