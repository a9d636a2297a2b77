"""Render drills for the terminal: a short summary of each, and a table of all."""

from collections.abc import Iterable, Mapping, Sequence

from rich.console import RenderableType
from rich.text import Text

from holdfast.drills.check.cache import RULE as CACHE_LOST
from holdfast.drills.record import (
    CheckResult,
    DrillRecord,
    InjectedFault,
    PathStatistics,
    Promise,
    Proof,
    Verdict,
    worst,
)
from holdfast.views.page import BLANK, Line, Page, columns, heading_row, make_line
from holdfast.views.report.outcomes import (
    count_lost_writes,
    describe_loss,
    describe_lossy_paths,
    describe_recovery,
    describe_target,
    failover_phases,
    format_count,
    format_duration,
    headline,
    path_gap_s,
    path_names,
    summarize_proof,
)
from holdfast.views.svg_elements import truncate
from holdfast.views.symbols import StyledSymbol
from holdfast.views.text import clean, counted

VERDICTS: Mapping[Verdict, StyledSymbol] = {
    Verdict.KEPT: StyledSymbol("●", "bold green"),
    Verdict.BROKEN: StyledSymbol("✖", "bold red"),
    Verdict.UNKNOWN: StyledSymbol("?", "bold magenta"),
}
_MAX_PATHS, _MAX_FAULTS = 4, 2
# Titles in the table are cut to this many characters, so that the table fits the terminal.
_MAX_TITLE_LENGTH = 44


def drill_summary_lines(drill: DrillRecord) -> RenderableType:
    """Summarize a drill in at most 15 lines: its verdict, faults, measurements, and the command to repeat it."""
    marker = VERDICTS[drill.verdict]
    heading = make_line(
        (f"{marker.symbol} {drill.verdict.value.upper()}", marker.style), "  ", (clean(drill.title), "bold"), hang=2
    )
    reason = make_line(clean(drill.reason), indent=2)
    lines = (
        heading,
        reason,
        *_fault_lines(drill.faults),
        *_path_lines(drill.paths),
        *_promise_lines(drill.promises),
        _loss_line(drill),
        *_allowed_loss_lines(drill),
        _recovery_line(drill),
        *_broken_rule_lines(drill.checks),
        make_line(("repeat: ", "dim"), (clean(drill.repeat), "cyan"), indent=2, hang=8),
    )
    return Page(lines)


def _fault_lines(faults: Sequence[InjectedFault]) -> Iterable[Line]:
    for fault in faults[:_MAX_FAULTS]:
        evidence = "; ".join(fault.evidence) or "no evidence"
        yield make_line(
            ("done: ", "dim"), clean(f"{fault.title} ({describe_target(fault)}); {evidence}"), indent=2, hang=6
        )
    if len(faults) > _MAX_FAULTS:
        yield make_line(("done: ", "dim"), f"and {counted(len(faults) - _MAX_FAULTS, 'more fault')}", indent=2)


def _path_lines(paths: Sequence[PathStatistics]) -> Iterable[Line]:
    # If there are too many paths, show those with the longest gaps.
    shown_indexes = sorted(range(len(paths)), key=lambda index: -paths[index].longest_gap_s)[:_MAX_PATHS]
    return columns((_path_row(paths[index]) for index in sorted(shown_indexes)), indent=2)


def _path_row(path: PathStatistics) -> tuple[Text, ...]:
    doubt_note = f", {format_count(path.indeterminate)} in doubt" if path.indeterminate else ""
    return (
        Text(clean(path.name)),
        Text.assemble("longest gap ", (format_duration(path.longest_gap_s), "bold")),
        Text(f"{format_count(path.acknowledged)} acknowledged, {format_count(path.failed)} failed{doubt_note}"),
        Text(f"p50 {format_duration(path.p50_s)}, p99 {format_duration(path.p99_s)}", "dim"),
    )


def _promise_lines(promises: Sequence[Promise]) -> Iterable[Line]:
    kept_count = sum(promise.verdict is Verdict.KEPT for promise in promises)
    worst_verdict = worst(promise.verdict for promise in promises)
    if not promises:
        return
    unmet_promise = next(
        (promise for promise in promises if promise.verdict is worst_verdict and worst_verdict is not Verdict.KEPT),
        None,
    )
    detail = (
        f": {unmet_promise.sentence}: promised {unmet_promise.target}, measured {unmet_promise.measured}"
        if unmet_promise
        else ""
    )
    count = f"{kept_count} of {counted(len(promises), 'promise')} kept"
    yield make_line(("promises: ", "dim"), (count, VERDICTS[worst_verdict].style), clean(detail), indent=2, hang=10)


def _loss_line(drill: DrillRecord) -> Line:
    lost_count, lossy_paths = count_lost_writes(drill.paths), describe_lossy_paths(drill.paths)
    style = "green"
    if lost_count:
        style = "bold red"
    elif lost_count is None or lossy_paths:
        style = "magenta"
    return make_line(
        ("acknowledged writes lost: ", "dim"), (clean(describe_loss(drill.paths)), style), indent=2, hang=4
    )


def _allowed_loss_lines(drill: DrillRecord) -> Iterable[Line]:
    """Yield a line for each loss of cached writes that the promises permit, with its size and time."""
    if count_lost_writes(drill.paths):
        for check in drill.checks:
            if check.rule.endswith(CACHE_LOST) and check.verdict is Verdict.KEPT:
                yield make_line(("allowed: ", "dim"), clean(check.text), indent=2, hang=9)


def _recovery_line(drill: DrillRecord) -> Line:
    steps = ", ".join(f"{name} {format_duration(value_s)}" for name, value_s in failover_phases(drill))
    prefix = f"{steps}; " if steps else ""
    return make_line(
        ("after the fault: ", "dim"), clean(f"{prefix}healed {describe_recovery(drill)}"), indent=2, hang=4
    )


def _broken_rule_lines(checks: Sequence[CheckResult]) -> Iterable[Line]:
    failed_checks = [check for check in checks if check.verdict is Verdict.BROKEN]
    if failed_checks:
        others_note = (
            f" (and {counted(len(failed_checks) - 1, 'more rule')} broken)" if len(failed_checks) > 1 else ""
        )
        message = clean(f"{failed_checks[0].rule}: {failed_checks[0].text}{others_note}")
        yield make_line((f"✖ {message}", "bold red"), indent=2, hang=2)


def proof_table_lines(proof: Proof) -> RenderableType:
    """Render a proof as a table of its drills, followed by the totals and the number of unsupported faults."""
    names = path_names(proof.drills)
    head = heading_row("drill", "verdict", *map(clean, names), "lost")
    rows = columns([head, *(_matrix_row(drill, names) for drill in proof.drills)])
    unsupported_text = counted(len(proof.unsupported), "fault")
    lines = [
        *rows,
        BLANK,
        make_line((headline(proof), VERDICTS[worst(drill.verdict for drill in proof.drills)].style)),
    ]
    lines += [make_line(summarize_proof(proof))]
    if proof.unsupported:
        lines.append(make_line((f"{unsupported_text} unsupported here: the report says why", "dim")))
    return Page((*lines, make_line(("repeat: ", "dim"), (clean(proof.repeat), "cyan"))))


def _matrix_row(drill: DrillRecord, names: Iterable[str]) -> tuple[Text, ...]:
    marker = VERDICTS[drill.verdict]
    gaps = (Text(format_duration(path_gap_s(drill, name))) for name in names)
    loss_cell = Text(clean(describe_loss(drill.paths)), "bold red" if count_lost_writes(drill.paths) else "")
    return (
        Text(truncate(clean(drill.title), _MAX_TITLE_LENGTH)),
        Text(f"{marker.symbol} {drill.verdict.value}", marker.style),
        *gaps,
        loss_cell,
    )
