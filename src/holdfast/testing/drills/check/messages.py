"""Build check results, and format their counts, times and violations consistently."""

from collections.abc import Iterable, Sequence

from holdfast.common.verdict import Verdict
from holdfast.testing.drills.record import CheckResult

MAX_EXAMPLES = 5
"""The number of violations listed as examples. The message still counts all of them."""


def make_result(rule: str, violations: Iterable[str], kept_text: str, broken_text: str) -> CheckResult:
    """Return a rule's result: the rule was kept if there are no ``violations``, and broken otherwise.

    The message is ``kept_text`` or ``broken_text``, respectively. ``{count}`` in ``broken_text`` is replaced by the
    number of violations.
    """
    all_violations = tuple(violations)
    if not all_violations:
        return CheckResult(rule, Verdict.KEPT, kept_text)
    return CheckResult(
        rule, Verdict.BROKEN, broken_text.format(count=len(all_violations)), all_violations[:MAX_EXAMPLES]
    )


def unknown_result(rule: str, reason: str) -> CheckResult:
    """Return the result of a rule that could not be checked."""
    return CheckResult(rule, Verdict.UNKNOWN, reason)


def format_time(moment_s: float) -> str:
    """Format a time on the drill's clock."""
    return f"{moment_s:.3f} s"


def abbreviate(names: Sequence[str]) -> str:
    """Join the first few names, and append the number of omitted ones."""
    more = f" and {len(names) - MAX_EXAMPLES} more" if len(names) > MAX_EXAMPLES else ""
    return ", ".join(names[:MAX_EXAMPLES]) + more
