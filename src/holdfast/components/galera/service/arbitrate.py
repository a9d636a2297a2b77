# Written by Holdfast. Changes made here are shown as drift and undone by the next apply.
"""Give the cluster a third vote, without keeping data: galera-tool arbitrate FACTS NOTE

Galera's `garbd` does the voting. Left alone it would outlive a clean stop of both servers as a cluster without data,
and collide with the one that they start next. So it runs only while a server runs the cluster that it has joined.
"""

import subprocess
import sys
import time
from collections.abc import Mapping
from typing import Any

from .decision import RUNS
from .facts import Facts, read_facts, write_json
from .peers import states

GARBD = ("/usr/bin/garbd", "--cfg", "/etc/mysql/garbd.cnf")
LOOK_S = 1.0
States = Mapping[str, Mapping[str, Any]]


def running(found: States) -> set[str]:
    """Return the clusters that servers run with a majority."""
    return {each["cluster"] for each in found.values() if each.get("phase") == RUNS}


def has_ended(joined: set[str], found: States) -> bool:
    """Tell whether no server runs a cluster any more. Silence says nothing: this host may be cut off."""
    return bool(found) and not joined & running(found)


def obstacle(own: str, found: States) -> str:
    """Say why the arbitrator has no vote; "" when a server counts it."""
    # A server that apply has not reached yet still takes it for a member with data.
    if any(own in (*each.get("arbitrators", ()), *each.get("members", ())) for each in found.values()):
        return ""
    return "has not joined the cluster yet" if running(found) else "waits until a server runs the cluster"


def main(facts: Facts, note: str) -> None:
    """Vote in one cluster. systemd stops `garbd` after the end of this program, and starts it for the next one."""

    def look() -> States:
        time.sleep(LOOK_S)
        found = states(facts, facts.members)
        write_json(note, {"why": obstacle(facts.own, found)})
        return found

    while not (joined := running(look())):
        pass
    garbd = subprocess.Popen(GARBD)
    while garbd.poll() is None:
        if has_ended(joined, look()):
            print("no server runs the cluster any more", flush=True)
            return


if __name__ == "__main__":
    main(read_facts(sys.argv[1]), sys.argv[2])
