"""Give the cluster a third vote, without keeping data: galera-tool arbitrate FACTS NOTE

Galera's `garbd` does the voting. Left alone it would outlive a clean stop of both servers as a cluster without data,
and collide with the one that they bootstrap next. So it runs only while a server runs the cluster that it has joined.
"""

import sys
from collections.abc import Mapping
from pathlib import Path

from holdfast.host import commands, records
from holdfast.host.waiting import FOREVER, holds_within, wait_until

from .decision import RUNS
from .facts import Facts, read_facts
from .peers import states
from .state import MemberState

GARBD = ("/usr/bin/garbd", "--cfg", "/etc/mysql/garbd.cnf")
POLL_S, STOP_TIMEOUT_S = 1.0, 3.0
States = Mapping[str, MemberState]


def running(found: States) -> set[str]:
    """Return the clusters that servers run with a quorum."""
    return {each.cluster for each in found.values() if each.phase == RUNS}


def has_ended(joined: set[str], found: States) -> bool:
    """Tell whether no server runs a cluster any more. Silence says nothing: this host may be cut off."""
    return bool(found) and not joined & running(found)


def obstacle(own: str, found: States) -> str:
    """Say why the arbitrator has no vote; "" when a server counts it."""
    # A server that apply has not reached yet still takes it for a member with data.
    if any(own in (*each.arbitrators, *each.members) for each in found.values()):
        return ""
    return "has not joined the cluster yet" if running(found) else "waits until a server runs the cluster"


def main(facts: Facts, note: Path) -> None:
    """Vote in one cluster, for as long as that runs. systemd starts this program again for the next one."""

    def look() -> States:
        found = states(facts, facts.members)
        records.write(note, {"why": obstacle(facts.own, found)})
        return found

    joined = wait_until("a cluster", lambda: running(look()), FOREVER, POLL_S)
    with commands.started(GARBD, FOREVER, stdout=None, stderr=None) as garbd:
        holds_within(lambda: garbd.poll() is not None or has_ended(joined, look()), FOREVER, POLL_S)
        if garbd.poll() is None:
            print("no server runs the cluster any more", flush=True)
            garbd.terminate()
            holds_within(lambda: garbd.poll() is not None, STOP_TIMEOUT_S)


if __name__ == "__main__":
    main(read_facts(sys.argv[1]), Path(sys.argv[2]))
