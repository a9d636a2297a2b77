"""Replace this member's data with a copy from another member: galera-tool rebuild FACTS"""

import sys

from holdfast.host.errors import HostError

from .facts import NAMES, GaleraFacts, read_facts_as_root
from .peers import fetch_states
from .restore import start_server, stop_server
from .store import run_as_server_user


def require_donor(facts: GaleraFacts) -> None:
    """Raise HostError unless another member is in service and has no known damage."""
    if not any(state.role and not state.damage for state in fetch_states(facts, facts.other_members).values()):
        raise HostError("no other member can supply an intact copy, so this member keeps its data")


def main(facts: GaleraFacts) -> None:
    """Restart the server without data, which makes it ask for a full state transfer (SST). Raises HostError."""
    require_donor(facts)
    stop_server()
    try:
        # Check again: stopping can take minutes, in which the donor may have failed.
        require_donor(facts)
        print(run_as_server_user(*NAMES.tool_argv("datadir", "rebuild")) or "the old data was not kept")
    finally:
        start_server()


if __name__ == "__main__":
    main(read_facts_as_root(sys.argv[1]))
