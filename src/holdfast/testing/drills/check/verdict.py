"""Combine the checks of a drill into one verdict and its explanation."""

from collections.abc import Iterable

from holdfast.common.verdict import Verdict
from holdfast.testing.drills.check.messages import abbreviate
from holdfast.testing.drills.record import CheckResult


def overall_verdict(
    checks: Iterable[CheckResult],
    *,
    acknowledged: int,
    reads: int,
    attempted_during_fault: int,
    confirmed: bool,
    final_read: bool,
) -> tuple[Verdict, str]:
    """Return the verdict of a whole drill and the reason for it.

    Any violation makes the verdict "broken". Without a violation, the verdict is "kept" only if the drill really
    tested the cluster, and "unknown" otherwise. These arguments are the evidence for that:

    - ``acknowledged``, ``reads``: the numbers of successful writes and reads.
    - ``attempted_during_fault``: the number of writes that began while the fault was active.
    - ``confirmed``: whether there is evidence that every fault had an effect.
    - ``final_read``: whether the data could be read back in the end.
    """
    results = tuple(checks)
    broken_rules = tuple(check.rule for check in results if check.verdict is Verdict.BROKEN)
    if broken_rules:
        return Verdict.BROKEN, f"Violated: {abbreviate(broken_rules)}."
    evidence_gaps = (
        (not any(check.verdict is Verdict.KEPT for check in results), "no rule could be judged"),
        (not acknowledged, "no write was acknowledged"),
        (not reads, "no read succeeded"),
        (not attempted_during_fault, "no write was tried during the fault"),
        (not confirmed, "nothing shows that the fault had an effect"),
        (not final_read, "nothing could be read back in the end"),
    )
    reasons = [reason for applies, reason in evidence_gaps if applies]
    if reasons:
        return Verdict.UNKNOWN, f"Not enough evidence: {'; '.join(reasons)}."
    unjudged_rules = tuple(check.rule for check in results if check.verdict is Verdict.UNKNOWN)
    suffix = f" Not judged: {abbreviate(unjudged_rules)}." if unjudged_rules else ""
    return Verdict.KEPT, (
        f"{len(results) - len(unjudged_rules)} rules found no violation in {acknowledged} acknowledged writes "
        f"and {reads} reads; {attempted_during_fault} writes were tried during the fault.{suffix}"
    )
