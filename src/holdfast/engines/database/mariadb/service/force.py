"""Bootstrap a cluster although some members are lost for good: galera-tool force FACTS [HOST…]

Each HOST names a lost member, which gets a full state transfer if it ever comes back. If no HOST is given, the
program only prints what would be lost.
"""

import sys
import time
from datetime import UTC, datetime

from holdfast.host import records
from holdfast.host.counters import MARGIN_TEXT
from holdfast.host.waiting import holds_within

from .decision import READY, RUNS, ignore_obsolete_data
from .facts import FORCED_BOOTSTRAP_FILE, ForcedBootstrap, GaleraFacts, read_facts, read_membership_record
from .guard import kill_server, server_pid
from .peers import fetch_state, fetch_states
from .second_copy import needs_partner
from .state import NO_QUORUM, MemberState

RESTART_TIMEOUT_S = 600.0


def main(facts: GaleraFacts, lost_hosts: list[str]) -> None:
    """Print what would be lost, and proceed if ``lost_hosts`` names exactly the missing members."""
    member_states = fetch_states(facts, facts.members)
    silent_hosts = [name for name in facts.members if name not in member_states]
    for name, state in member_states.items():
        print(f"{name} {state.phase}: position {state.position if state.cluster else 'unknown'}")
    local_state = member_states.get(facts.host, MemberState())
    if local_state.phase != READY and local_state.reason != NO_QUORUM:
        sys.exit("this member is not waiting for other members: there is nothing to force")
    if not silent_hosts:
        sys.exit("every member answers: there is nothing to force")
    if running_hosts := [name for name, state in member_states.items() if state.phase == RUNS]:
        sys.exit(f"the cluster is running on {', '.join(running_hosts)}: there is nothing to force")
    last_seen = read_membership_record(facts).last_seen
    current_states = ignore_obsolete_data(member_states)
    others_have_data = not all(state.is_empty for state in current_states.values())
    for name in silent_hosts:
        print(describe_loss(name, last_seen, others_have_data=others_have_data))
    print(f"So that no id is given twice, each counter skips {MARGIN_TEXT}")
    if sorted(lost_hosts) != sorted(silent_hosts):
        sys.exit(f"nothing was done. To accept the loss, append these names to the command: {' '.join(silent_hosts)}")
    if local_state.phase != READY:
        # The server runs without a quorum, so restart it. Setting pc.bootstrap instead would keep the cluster's UUID.
        # The UUID must change, or a lost member could later rejoin as if it had the same data as the others.
        # Other members without a quorum restart by themselves once this member is waiting to start.
        kill_server(server_pid(), NO_QUORUM)
        if not holds_within(lambda: fetch_state(facts, facts.host).phase == READY, RESTART_TIMEOUT_S, 0.5):
            sys.exit(
                "the server is still recovering its data: run this again once it is waiting for the other members"
            )
    records.write(FORCED_BOOTSTRAP_FILE, ForcedBootstrap(frozenset(silent_hosts)))
    time.sleep(2)
    print("the remaining member with the newest data will now bootstrap the cluster.")
    if len(member_states) == 1 and needs_partner(facts):
        print("It refuses writes until a second member is synced, unless you apply `durability: availability`.")
    print(
        f"Start {', '.join(silent_hosts)} only while that cluster is running. "
        "Otherwise the old data could come back into use."
    )


def describe_loss(name: str, last_seen: dict[str, float], *, others_have_data: bool) -> str:
    """Describe the data that is lost with the member ``name``.

    ``last_seen`` maps each member to the Unix time at which it was last seen in the cluster.
    """
    if not others_have_data:
        return f"{name} does not answer, and no reachable member has any data: ALL DATA on it would be lost"
    if name not in last_seen:
        return f"{name} does not answer, and this host never saw it in the cluster: all its data would be lost"
    seen_at = datetime.fromtimestamp(last_seen[name], UTC).strftime("%Y-%m-%d %H:%M:%S UTC")
    if last_seen[name] < max(last_seen.values()):
        return f"{name} does not answer. It left at {seen_at}, and the others continued: it has no later commits"
    return f"{name} does not answer. It was still a member at {seen_at}: its later commits would be lost"


if __name__ == "__main__":
    main(read_facts(sys.argv[1]), sys.argv[2:])
