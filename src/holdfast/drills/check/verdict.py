"""Combine the checks of a drill into one verdict and its explanation."""

from collections.abc import Iterable

from holdfast.drills.check.messages import abbreviate
from holdfast.drills.record import CheckResult, Verdict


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

    ``acknowledged`` counts writes, ``reads`` successful reads, and ``attempted_during_fault`` the writes begun while
    the fault was active. ``confirmed``: every fault demonstrably had an effect. ``final_read``: all was read back.

    Any violation breaks the promise. Without one, the promise counts as kept only if the drill really tested it.
    """
    results = tuple(checks)
    broken = tuple(check.rule for check in results if check.verdict is Verdict.BROKEN)
    if broken:
        return Verdict.BROKEN, f"Violated: {abbreviate(broken)}."
    gaps = (
        (not any(check.verdict is Verdict.KEPT for check in results), "no rule could be judged"),
        (not acknowledged, "no write was acknowledged"),
        (not reads, "no read succeeded"),
        (not attempted_during_fault, "no write was tried during the fault"),
        (not confirmed, "nothing shows that the fault had an effect"),
        (not final_read, "nothing could be read back in the end"),
    )
    reasons = [reason for applies, reason in gaps if applies]
    if reasons:
        return Verdict.UNKNOWN, f"Not enough evidence: {'; '.join(reasons)}."
    return Verdict.KEPT, _describe_kept(results, acknowledged, reads, attempted_during_fault)


def _describe_kept(
    checks: tuple[CheckResult, ...], acknowledged: int, reads: int, attempted_during_fault: int
) -> str:
    unjudged = tuple(check.rule for check in checks if check.verdict is Verdict.UNKNOWN)
    suffix = f" Not judged: {abbreviate(unjudged)}." if unjudged else ""
    return (
        f"{len(checks) - len(unjudged)} rules found no violation in {acknowledged} acknowledged writes and {reads} "
        f"reads; {attempted_during_fault} writes were tried during the fault.{suffix}"
    )
