"""Bootstrap a cluster without members that are lost for good: galera-tool force FACTS [HOST…]

Without a host it only says what would be lost. A named host gets a full state transfer if it ever comes back.
"""

import sys
import time
from datetime import UTC, datetime

from holdfast.host import records
from holdfast.host.waiting import holds_within

from .decision import READY, RUNS, valid
from .facts import FORCED, Facts, Forced, Seen, read_facts
from .guard import kill_server, server_pid
from .peers import state_of, states
from .state import NO_QUORUM, MemberState

RESTART_TIMEOUT_S = 600.0


def main(facts: Facts, gone: list[str]) -> None:
    """Say what would be lost, and go ahead if ``gone`` names exactly the missing members."""
    found = states(facts, facts.members)
    missing = [name for name in facts.members if name not in found]
    for name, state in found.items():
        print(f"{name} {state.phase}: position {state.position if state.cluster else 'unknown'}")
    own = found.get(facts.own, MemberState())
    if own.phase != READY and own.why != NO_QUORUM:
        sys.exit("this member does not wait for others: there is nothing to force")
    if not missing:
        sys.exit("every member answers: there is nothing to force")
    if running := [name for name, state in found.items() if state.phase == RUNS]:
        sys.exit(f"{', '.join(running)} runs the cluster: there is nothing to force")
    last = records.read_or(Seen, facts.seen, Seen()).last
    answers = valid({name: state.answer for name, state in found.items()})
    for name in missing:
        print(cost(name, last, others_have_data=not all(each.is_empty for each in answers.values())))
    if sorted(gone) != sorted(missing):
        sys.exit(f"nothing was done. To give up what they alone have, name them: force {' '.join(missing)}")
    if own.phase != READY:
        # Not by pc.bootstrap, which would keep the cluster's UUID. Others without a quorum follow by themselves.
        kill_server(server_pid(), NO_QUORUM)
        if not holds_within(lambda: state_of(facts, facts.own).phase == READY, RESTART_TIMEOUT_S, 0.5):
            sys.exit("the server is still recovering its data: run this again when it waits for the others")
    records.write(FORCED, Forced(frozenset(missing)))
    time.sleep(2)
    print("the remaining member with the newest data bootstraps the cluster.")
    print(
        f"Start {', '.join(missing)} only while that cluster runs. Otherwise the old data could come back into use."
    )


def cost(name: str, last: dict[str, float], *, others_have_data: bool) -> str:
    """Say what is lost with a member. ``last``: when each was seen in the cluster, in seconds."""
    if not others_have_data:
        return f"{name} does not answer, and no member that does has any data: ALL DATA that it has would be lost"
    if name not in last:
        return f"{name} does not answer, and was never seen in the cluster from here: all that it has would be lost"
    at = datetime.fromtimestamp(last[name], UTC).strftime("%Y-%m-%d %H:%M:%S UTC")
    if last[name] < max(last.values()):
        return f"{name} does not answer. It left at {at}, and others went on: nothing that was saved later is on it"
    return f"{name} does not answer. It was there until the end ({at}): what it alone has since would be lost"


if __name__ == "__main__":
    main(read_facts(sys.argv[1]), sys.argv[2:])
