"""What the answer of its probe means."""

from holdfast.model.probes import Output, Reading, State
from holdfast.model.warnings import Code


def read_mirror(output: Output) -> Reading:
    """Read systemd's word for the server and for the mirror, and below them why the last step failed."""
    if output.exit_code:
        return Reading(State.UNKNOWN, reason=output.stderr.strip() or "no answer")
    server, mirror, *failure = output.stdout.splitlines()
    if {server, mirror} != {"active"}:
        return Reading(State.DOWN, reason=f"its server is {server}, and its mirror {mirror}")
    return Reading(State.OK, warnings={Code.MIRROR_FAILING: f"mirroring fails: {failure[0]}"} if failure else {})
