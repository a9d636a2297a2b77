"""What the answer of its probe means."""

from holdfast.model.probes import Output, Reading, State


def read_made(output: Output) -> Reading:
    """Read the Unix time at which it got its data. An empty copy is well, too: it waits for them."""
    if output.exit_code:
        return Reading(State.DEGRADED, reason=f"its folder cannot be read: {output.stderr.strip() or 'no answer'}")
    return Reading(State.OK, facts={"made": str(float(output.stdout or 0))})
