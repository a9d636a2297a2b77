"""Interpret the output of the staging copy's probe."""

from holdfast.model.probes import Output, Reading, State


def read_creation_time(output: Output) -> Reading:
    """Read the Unix time at which the copy got its data. A copy that still waits for data is healthy too."""
    if output.exit_code:
        return Reading(State.DEGRADED, reason=f"its folder cannot be read: {output.stderr.strip() or 'no answer'}")
    return Reading(State.OK, facts={"made": str(float(output.stdout or 0))})
