"""Ask members for their state, as JSON over HTTPS."""

from collections.abc import Collection

from holdfast.host import peers

from .facts import Facts
from .state import MemberState

TIMEOUT_S = 1.5


def states(facts: Facts, names: Collection[str]) -> dict[str, MemberState]:
    """Fetch the states of members in parallel. Members that do not answer are left out."""
    if not names:
        return {}
    context = peers.anonymous(facts.tls)

    def ask(name: str) -> MemberState:
        return peers.get(MemberState, f"{facts.members[name]}:{facts.status_port}", "/state", context, TIMEOUT_S)

    return peers.ask_all(names, ask)[0]


def state_of(facts: Facts, name: str) -> MemberState:
    """Fetch a member's state. Its phase is "" if the member does not answer."""
    return states(facts, (name,)).get(name, MemberState())
