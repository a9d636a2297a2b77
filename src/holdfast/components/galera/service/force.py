# Written by Holdfast. Changes made here are shown as drift and undone by the next apply.
"""Start a cluster without members that are gone for good: galera-tool force FACTS [HOST…]

Without a host it only says what would be lost. Who is named gets a copy of the others' data when it comes back.
"""

import sys
import time
from datetime import UTC, datetime

from .decision import READY
from .facts import FORCED, Facts, read_facts, read_json, write_json
from .peers import states


def main(facts: Facts, gone: list[str]) -> None:
    """Say what would be lost, and do it when those are named who are missing."""
    found = states(facts, facts.members)
    missing = [name for name in facts.members if name not in found]
    for name, state in found.items():
        print(f"{name} {state['phase']}: position {state.get('position', 'unknown')}")
    if found.get(facts.own, {}).get("phase") != READY:
        sys.exit("this member does not wait for others: there is nothing to force")
    if not missing:
        sys.exit("every member answers: there is nothing to force")
    last = read_json(facts.seen).get("last", {})
    for name in missing:
        print(cost(name, last))
    if sorted(gone) != sorted(missing):
        sys.exit(f"nothing was done. To give up what they alone have, name them: force {' '.join(missing)}")
    write_json(str(FORCED), {"without": missing})
    time.sleep(2)
    them = ", ".join(missing)
    print(
        f"the newest member that is left starts the cluster. Switch {them} on only while it runs: then the old data"
    )
    print("there are replaced by its own. Without it they would go on with them")


def cost(name: str, last: dict[str, float]) -> str:
    """Say what is lost with a member. ``last``: when each was seen in the cluster, in seconds."""
    if name not in last:
        return f"{name} does not answer, and was never seen in the cluster from here: all that it has would be lost"
    at = datetime.fromtimestamp(last[name], UTC).strftime("%Y-%m-%d %H:%M:%S UTC")
    if last[name] < max(last.values()):
        return f"{name} does not answer. It left at {at}, and others went on: nothing that was saved later is on it"
    return f"{name} does not answer. It was there until the end ({at}): what it alone has since would be lost"


if __name__ == "__main__":
    main(read_facts(sys.argv[1]), sys.argv[2:])
