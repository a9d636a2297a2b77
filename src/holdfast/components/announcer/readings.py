"""Interpret the output of the announcer's probe."""

from holdfast.model.probes import Output, Reading, State
from holdfast.model.warnings import Code

_REMEDY = "check announce in the cluster file, and its key; then holdfast apply"


def read_announcer_status(output: Output) -> Reading:
    """Read the probe's ``key=value`` lines.

    - ``triggers``: the states of the timers and the path unit that start the announcer.
    - ``announce``, ``dry-run``: the last error of that subcommand, or "". The line is missing until it has run.
    """
    facts = dict(line.split("=", 1) for line in output.stdout.splitlines() if "=" in line)
    if output.exit_code or "triggers" not in facts:
        return Reading(State.UNKNOWN, reason=output.stderr.strip() or "no answer")
    if set(facts["triggers"].split()) != {"active"}:
        return Reading(
            State.DOWN, reason="a timer or path unit is stopped: traffic may not follow a failover to this host"
        )
    if failure := facts.get("announce"):
        return Reading(State.DEGRADED, reason=f"traffic cannot be directed here: {failure}", remedy=_REMEDY)
    if "dry-run" not in facts:
        return Reading(State.STARTING, reason="its first dry run has not finished")
    if failure := facts["dry-run"]:
        text = f"the dry run failed, so traffic would not follow a failover: {failure}"
        return Reading(State.OK, warnings={Code.ANNOUNCE_DRY_RUN_FAILED: text}, remedy=_REMEDY)
    return Reading(State.OK)
