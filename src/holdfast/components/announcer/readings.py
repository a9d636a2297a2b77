"""What the answer of its probe means."""

from holdfast.model.probes import Output, Reading, State
from holdfast.model.warnings import Code

_REMEDY = "check announce in the cluster file, and its key; then holdfast apply"


def read_hook(output: Output) -> Reading:
    """Read ``triggers=``, systemd's words, and ``announce=`` and ``dry-run=``: why each failed, if it has run."""
    facts = dict(line.split("=", 1) for line in output.stdout.splitlines() if "=" in line)
    if output.exit_code or "triggers" not in facts:
        return Reading(State.UNKNOWN, reason=output.stderr.strip() or "no answer")
    if set(facts["triggers"].split()) != {"active"}:
        return Reading(State.DOWN, reason="a timer or path unit is stopped: customers may not follow to this host")
    if why := facts.get("announce"):
        return Reading(State.DEGRADED, reason=f"customers cannot be led here: {why}", remedy=_REMEDY)
    if "dry-run" not in facts:
        return Reading(State.STARTING, reason="its first dry run has not ended")
    if why := facts["dry-run"]:
        text = f"the dry run failed, so traffic would not follow a failover: {why}"
        return Reading(State.OK, warnings={Code.ANNOUNCE_DRY_RUN_FAILED: text}, remedy=_REMEDY)
    return Reading(State.OK)
