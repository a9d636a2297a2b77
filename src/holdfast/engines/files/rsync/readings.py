"""Interpret the mirror probe's answer. The mirror is the service that copies files between the sites."""

from holdfast.core.contract.probes import Answer, Reading, State
from holdfast.core.contract.warnings import Code


def read_mirror(answer: Answer) -> Reading:
    """Return DOWN unless both the rsync server and the mirror run. Otherwise return OK, with any warnings.

    ``answer["lost"]`` names a folder with files that had not reached the other site before a forced failover.
    """
    server_state, mirror_state = answer["units"]
    if server_state != "active" or mirror_state != "active":
        reason = f"the rsync server is {server_state}, and the mirror service is {mirror_state}"
        return Reading(State.DOWN, reason=reason)
    warnings = {}
    if answer["failure"]:
        warnings[Code.MIRROR_FAILING] = f"mirroring fails: {answer['failure'].splitlines()[0]}"
    if answer["lost"]:
        advice = "copy back what you need, then delete that folder"
        message = f"{answer['lost']} holds files that are missing or different at the other site: {advice}"
        warnings[Code.FILES_OF_LOST_SITE] = message
    return Reading(State.OK, warnings=warnings)
