"""Interpret the mirror probe's answer. The mirror is the service that copies files between the sites."""

from holdfast.core.contract.probes import Answer, Reading, State
from holdfast.core.contract.warnings import Code


def read_mirror(answer: Answer) -> Reading:
    """Return DOWN unless the rsync server, the mirror and their mount run. Otherwise return OK, with any warnings.

    ``answer["lost"]`` names a folder with files that had not reached the other site before a forced failover.
    """
    server_state, mirror_state, *mount_states = answer["units"]
    if server_state != "active" or mirror_state != "active":
        reason = f"the rsync server is {server_state}, and the mirror service is {mirror_state}"
        return Reading(State.DOWN, reason=reason)
    if set(mount_states) - {"active"}:
        return Reading(State.DOWN, reason=f"the mirror's mount of the shared folder is {mount_states[0]}")
    warnings = {}
    if answer["failure"]:
        warnings[Code.MIRROR_FAILING] = f"mirroring fails: {answer['failure'].splitlines()[0]}"
    if answer["lost"]:
        advice = "copy back what you need, then delete that folder"
        message = f"{answer['lost']} holds files that are missing or different at the other site: {advice}"
        warnings[Code.FILES_OF_LOST_SITE] = message
    return Reading(State.OK, warnings=warnings)
