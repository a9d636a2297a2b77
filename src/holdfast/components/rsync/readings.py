"""Interpret the output of the mirror's probe."""

from holdfast.model.probes import Output, Reading, State
from holdfast.model.warnings import Code, by_code

# Prefix of a line that names a folder with files that this site had when it was declared lost.
LOST_FILES_PREFIX = "kept: "


def read_mirror(output: Output) -> Reading:
    """Parse the states of the server and mirror units, the last failure, and any `LOST_FILES_PREFIX` lines."""
    if output.exit_code:
        return Reading(State.UNKNOWN, reason=output.stderr.strip() or "no answer")
    server, mirror, *details = output.stdout.splitlines()
    if {server, mirror} != {"active"}:
        return Reading(State.DOWN, reason=f"its server is {server}, and its mirror {mirror}")
    failures = [f"mirroring fails: {line}" for line in details if not line.startswith(LOST_FILES_PREFIX)]
    advice = "has files that the other site lacks or has changed: copy back what you need, then delete that folder"
    lost_files = (
        (Code.FILES_OF_LOST_SITE, f"{line.removeprefix(LOST_FILES_PREFIX)} {advice}")
        for line in details
        if line.startswith(LOST_FILES_PREFIX)
    )
    return Reading(
        State.OK, warnings=by_code((*((Code.MIRROR_FAILING, failure) for failure in failures[:1]), *lost_files))
    )
