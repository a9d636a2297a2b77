"""Interpret the answer to the proxy's probe."""

from holdfast.core.contract.probes import Answer, Reading, State


def read_liveness(answer: Answer) -> Reading:
    """Read whether the proxy answers."""
    if answer.get("status") == 200:
        return Reading(State.OK)
    return Reading(State.DOWN, reason=f"does not answer: {answer.get('error', 'unexpected response')}")
