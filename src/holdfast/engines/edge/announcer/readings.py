"""Interpret the answer of the announcer's probe."""

from holdfast.core.contract.probes import Answer, Reading, State
from holdfast.core.contract.warnings import Code

_REMEDY = "check `announce` in the cluster file, and the file that its `key` names; then run holdfast apply"


def read_announcer_status(answer: Answer) -> Reading:
    """Return the announcer's health. The keys of ``answer`` are listed below.

    - ``units``: the states of the timers and the path unit that start the announcer.
    - ``announce``, ``dry-run``: the last error of that subcommand; "" if there is none, None if it has not run yet.
    """
    if set(answer["units"]) != {"active"}:
        return Reading(
            State.DOWN, reason="a timer or path unit is stopped: traffic may not follow a failover to this host"
        )
    if failure := answer["announce"]:
        return Reading(State.DEGRADED, reason=f"traffic cannot be directed here: {failure}", remedy=_REMEDY)
    if answer["dry-run"] is None:
        return Reading(State.STARTING, reason="its first dry run has not finished")
    if failure := answer["dry-run"]:
        warning = f"the dry run failed, so traffic would not follow a failover: {failure}"
        return Reading(State.OK, warnings={Code.ANNOUNCE_DRY_RUN_FAILED: warning}, remedy=_REMEDY)
    return Reading(State.OK)
