"""Run the arbitrator, a member that votes but keeps no data: galera-tool arbitrate FACTS STATE_FILE

Galera's `garbd` does the voting. If it kept running after a clean stop of both servers, it would form a cluster
without data, which would collide with the cluster that the servers bootstrap next. So this program stops `garbd` when
its cluster no longer runs on any server.
"""

import sys
from collections.abc import Mapping
from pathlib import Path

from holdfast.host import commands, records
from holdfast.host.waiting import FOREVER, holds_within, wait_until

from .decision import RUNS
from .facts import NAMES, GaleraFacts, read_facts
from .peers import fetch_states
from .state import MemberState

GARBD = ("/usr/bin/garbd", "--cfg", NAMES.arbitrator_file)
POLL_S, STOP_TIMEOUT_S = 1.0, 3.0
States = Mapping[str, MemberState]


def running_clusters(member_states: States) -> set[str]:
    """Return the UUIDs of the clusters that are running with a quorum."""
    return {state.cluster for state in member_states.values() if state.phase == RUNS}


def has_ended(joined_clusters: set[str], member_states: States) -> bool:
    """Return whether all servers have left the ``joined_clusters``, or have lost their quorum.

    If no server answers, the result is False, because it may be this host that is cut off.
    """
    return bool(member_states) and not joined_clusters & running_clusters(member_states)


def explain_missing_vote(host: str, member_states: States) -> str:
    """Return why the arbitrator on ``host`` has no vote, or "" if a server lists it as a member."""
    # If this host kept data before it became the arbitrator, a server with the old configuration still lists it under
    # ``members``.
    if any(host in (*state.arbitrators, *state.members) for state in member_states.values()):
        return ""
    if running_clusters(member_states):
        return "has not joined the cluster yet"
    return "is waiting for a database server to start the cluster"


def main(facts: GaleraFacts, state_file: Path) -> None:
    """Vote in one cluster until that cluster ends. systemd restarts this program for the next one."""

    def poll_members() -> States:
        member_states = fetch_states(facts, facts.members)
        records.write(state_file, {"why": explain_missing_vote(facts.host, member_states)})
        return member_states

    joined_clusters = wait_until("a cluster", lambda: running_clusters(poll_members()), FOREVER, POLL_S)
    with commands.spawn(GARBD, FOREVER, stdout=None, stderr=None) as garbd:
        holds_within(lambda: garbd.poll() is not None or has_ended(joined_clusters, poll_members()), FOREVER, POLL_S)
        if garbd.poll() is None:
            print("no database server is active in the cluster any more: stopping the arbitrator", flush=True)
            garbd.terminate()
            holds_within(lambda: garbd.poll() is not None, STOP_TIMEOUT_S)


if __name__ == "__main__":
    main(read_facts(sys.argv[1]), Path(sys.argv[2]))
