"""Make another member the writer: galera-tool handover FACTS [HOST]

The program runs on the current writer, and first drains it of sessions. New sessions wait at the routers meanwhile. A
short-lived session, as in PHP, ends with its request. A persistent session is killed between two transactions. Then
the writer changes.
"""

import sys
import time
from collections.abc import Mapping
from contextlib import closing

from holdfast.host import files, records
from holdfast.host.errors import HostError
from holdfast.host.waiting import polls, wait_until

from .facts import DrainMarker, GaleraFacts, read_facts
from .peers import fetch_state, fetch_states
from .roles import REPLICA, SYNCED, WRITER
from .session import Session, change_writer, kill_session, list_client_sessions
from .state import MemberState

TIMEOUT_S = 20.0
# Every router notices a change within this time, as it checks three times a second.
ROUTER_NOTICE_S = 0.5
# The time limit for draining. New sessions wait at the routers for at most 5 s. Both the draining and the next
# writer's takeover must fit into those 5 s.
DRAIN_S = 2.5
# Draining makes new sessions wait, so it begins only when no transaction is this old, or the wait is over.
LONG_TRANSACTION_S, TRANSACTION_WAIT_S = 1.0, 20.0
# Polling faster would gain nothing, because the server refreshes INNODB_TRX only every 0.1 s.
POLL_S = 0.12


def switch_over(facts: GaleraFacts, session: Session, target: str) -> str:
    """Make ``target`` the writer ("" for the best replica), and return a message for the operator.

    Raises HostError.
    """
    if fetch_state(facts, facts.host).role != WRITER:
        return "this member is not the writer: no switchover is needed"
    persistent_ids = wait_for_quiet_moment(session)
    # Only now, because a member may have failed during the wait.
    new_writer = choose_successor(fetch_states(facts, facts.other_members), target)
    try:
        # Until the marker expires, this member's health check tells the routers to send it no new sessions.
        records.write(facts.drain_file, DrainMarker(time.monotonic() + ROUTER_NOTICE_S + 2 * DRAIN_S))
        time.sleep(ROUTER_NOTICE_S)
        busy_count = drain(session, persistent_ids)
        change_writer(session, facts.host, new_writer)
    except HostError:
        files.discard(facts.drain_file)
        raise
    wait_until(
        f"{new_writer} to become the writer", lambda: fetch_state(facts, new_writer).role == WRITER, TIMEOUT_S, 0.1
    )
    # Give the routers time to end the sessions that are still connected to this member.
    time.sleep(3 * ROUTER_NOTICE_S if busy_count else ROUTER_NOTICE_S)
    return f"{new_writer} is the writer now" + (f"; {busy_count} busy sessions were cut off" if busy_count else "")


def choose_successor(others: Mapping[str, MemberState], target: str) -> str:
    """Return the next writer: ``target`` if it is given, or else the most advanced replica.

    Raises HostError if ``target`` is damaged or not synced, or if no replica is synced.
    """
    synced_replicas = [
        name for name, member in others.items() if member.role == REPLICA and member.wsrep_state == SYNCED
    ]
    if target and target not in synced_replicas:
        raise HostError(f"{target} cannot take over: it is not synced with the cluster")
    if target and others[target].damage:
        raise HostError(f"{target} cannot take over: {others[target].damage}")
    if not synced_replicas:
        raise HostError("no other member is synced with the cluster, so none can take over")
    return target or max(synced_replicas, key=lambda name: (not others[name].damage, others[name].position))


def wait_for_quiet_moment(session: Session) -> set[str]:
    """Wait until no session is in a long transaction, for at most `TRANSACTION_WAIT_S`. Nobody is held up.

    Returns the ids of the persistent sessions, which are those that have been open for `DRAIN_S`. The server does not
    report the age of a session, so this function polls the list of sessions.
    """
    opened_at_s: dict[str, float] = {}
    busy_since_s: dict[str, float] = {}
    for now_s in polls(TRANSACTION_WAIT_S, POLL_S):
        is_busy_by_id = list_client_sessions(session)
        opened_at_s = {session_id: opened_at_s.get(session_id, now_s) for session_id in is_busy_by_id}
        busy_ids = (session_id for session_id, is_busy in is_busy_by_id.items() if is_busy)
        busy_since_s = {session_id: busy_since_s.get(session_id, now_s) for session_id in busy_ids}
        # A session that was there at the first poll may be of any age.
        knows_ages = now_s >= DRAIN_S or all(opened_at_s.values())
        if knows_ages and now_s - min(busy_since_s.values(), default=now_s) < LONG_TRANSACTION_S:
            break
    return {session_id for session_id, opened_s in opened_at_s.items() if now_s - opened_s >= DRAIN_S}


def drain(session: Session, persistent_ids: set[str]) -> int:
    """Kill persistent sessions when they are idle, and wait for the others to end; return how many are left."""
    for _ in polls(DRAIN_S, POLL_S):
        is_busy_by_id = list_client_sessions(session)
        idle_ids = persistent_ids & {session_id for session_id, is_busy in is_busy_by_id.items() if not is_busy}
        for session_id in idle_ids:
            kill_session(session, session_id)
        if not (busy_count := len(is_busy_by_id) - len(idle_ids)):
            break
    return busy_count


if __name__ == "__main__":
    try:
        target_host = sys.argv[2] if len(sys.argv) > 2 else ""
        with closing(Session()) as local_session:
            print(switch_over(read_facts(sys.argv[1]), local_session, target_host))
    except HostError as error:
        sys.exit(f"the switchover failed: {error}")
