"""Interpret the answer of the mirror's probe."""

from holdfast.model.probes import Answer, Reading, State
from holdfast.model.warnings import Code


def read_mirror(answer: Answer) -> Reading:
    """Return the reading for the states of the rsync server and of the mirror, and for the mirror's last failure.

    "lost" in ``answer`` names a folder with files that the mirror set aside after this site was declared lost.
    """
    server, mirror = answer["units"]
    if {server, mirror} != {"active"}:
        return Reading(State.DOWN, reason=f"the rsync server is {server}, and the mirror service is {mirror}")
    warnings = {}
    if answer["failure"]:
        warnings[Code.MIRROR_FAILING] = f"mirroring fails: {answer['failure'].splitlines()[0]}"
    if answer["lost"]:
        advice = "copy back what you need, then delete that folder"
        message = f"{answer['lost']} has files that the other site lacks or has changed: {advice}"
        warnings[Code.FILES_OF_LOST_SITE] = message
    return Reading(State.OK, warnings=warnings)
