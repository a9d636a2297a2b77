"""Interpret the answer of the mirror's probe."""

from holdfast.model.probes import Answer, Reading, State
from holdfast.model.warnings import Code


def read_mirror(answer: Answer) -> Reading:
    """Read the states of both units, the last failure, and any folder with the files of a lost site."""
    server, mirror = answer["units"]
    if {server, mirror} != {"active"}:
        return Reading(State.DOWN, reason=f"its server is {server}, and its mirror {mirror}")
    warnings = {}
    if answer["failure"]:
        warnings[Code.MIRROR_FAILING] = f"mirroring fails: {answer['failure'].splitlines()[0]}"
    if answer["lost"]:
        advice = "copy back what you need, then delete that folder"
        message = f"{answer['lost']} has files that the other site lacks or has changed: {advice}"
        warnings[Code.FILES_OF_LOST_SITE] = message
    return Reading(State.OK, warnings=warnings)
