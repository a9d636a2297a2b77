"""Interpret the answer of the staging copy's probe."""

from holdfast.core.contract.probes import Answer, Reading, State


def read_creation_time(answer: Answer) -> Reading:
    """Report, as the fact "made", the Unix time at which the copy got its data.

    A copy that still waits for data is healthy too, and reports the time 0.
    """
    if "error" in answer:
        return Reading(State.DEGRADED, reason=f"its folder cannot be read: {answer['error']}")
    return Reading(State.OK, facts={"made": str(float(answer["made"] or 0))})
