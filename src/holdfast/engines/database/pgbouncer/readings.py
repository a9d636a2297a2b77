"""Interpret the answer to a pooler's probe."""

from holdfast.core.contract.probes import Answer, Reading, State
from holdfast.core.contract.warnings import Code


def read_pool(answer: Answer) -> Reading:
    """Read whether the pooler answers, and warn of session state."""
    if "error" in answer:
        return Reading(State.DOWN, reason=f"does not answer: {answer['error']}")
    warnings = {}
    if session_state := answer["session_state"]:
        warnings[Code.POOLED_SESSION_STATE] = (
            f"the web process uses {', '.join(session_state)} on pooled connections, where each transaction gets "
            "another session, so results may be wrong. Use DATABASE_DIRECT_URL for that, or remove `database_pooling`"
        )
    facts = {"clients": str(answer["clients"]), "waiting": str(answer["waiting"])}
    return Reading(State.OK, facts=facts, warnings=warnings)
