"""Interpret the answer of the importer's probe."""

from typing import Any

from holdfast.core.contract.probes import Answer, Reading, State
from holdfast.core.contract.warnings import Code, by_code

# Each job has an entry in `Reading.facts`. Its value is the job's lag in seconds, or else one of these words.
COPYING, COPIED, FAILING = "copying", "copied", "failing"


def read_importer(answer: Answer) -> Reading:
    """Return a reading with one fact and one warning for each job that this host is working on.

    A job's problem is only a warning: the old server may cause it, and that must not block `holdfast apply`.
    """
    if (state := answer["units"][0]) != "active":
        return Reading(State.DOWN, reason=f"the importer is {state}")
    reports = sorted(answer["reports"].items())
    facts = {job: _format_fact(report, answer["now"]) for job, report in reports}
    warnings = by_code(
        (Code.IMPORT_FAILING, f"{job}: {report['problem']}")
        if report["problem"]
        else (Code.IMPORT_FOLLOWING, f"{job}: {_describe(facts[job], report['detail'])}")
        for job, report in reports
    )
    return Reading(State.OK, facts=facts, warnings=warnings)


def _format_fact(report: dict[str, Any], now_s: float) -> str:
    if report["problem"]:
        return FAILING
    if not report["is_copied"]:
        return COPYING
    if report["current_at_s"] is None:
        return COPIED
    lag_s = max(now_s - report["current_at_s"], 0)
    return f"{lag_s:.1f}"


def _describe(fact: str, detail: str) -> str:
    state = {COPYING: "being copied from", COPIED: "copied from"}.get(fact, f"at most {fact} s behind")
    return f"{state} the old server" + (f" ({detail})" if detail else "")
