"""Ask members for their state, as JSON over HTTPS."""

from collections.abc import Collection

from holdfast.host import peers

from .facts import GaleraFacts
from .state import MemberState

TIMEOUT_S = 1.5


def fetch_states(facts: GaleraFacts, names: Collection[str]) -> dict[str, MemberState]:
    """Fetch the states of members in parallel. Members that do not answer are left out."""
    if not names:
        return {}
    context = peers.anonymous_tls_context(facts.tls_folder)

    def fetch(name: str) -> MemberState:
        return peers.get(MemberState, f"{facts.members[name]}:{facts.status_port}", "/state", context, TIMEOUT_S)

    states, _errors = peers.query_peers(names, fetch)
    return states


def fetch_state(facts: GaleraFacts, name: str) -> MemberState:
    """Fetch a member's state. Its phase is "" if the member does not answer."""
    return fetch_states(facts, (name,)).get(name, MemberState())
