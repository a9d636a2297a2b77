"""Render drills for the terminal: a short summary of each drill, and a table of all drills.

A *client path* is one kind of request that the drill's clients send.
"""

from collections.abc import Iterable, Mapping, Sequence

from rich.text import Text

from holdfast.cli.documents.svg_elements import truncate
from holdfast.cli.page import BLANK, Line, as_page, columns, heading_row, make_line
from holdfast.cli.symbols import StyledSymbol
from holdfast.common.text import clean, counted
from holdfast.common.verdict import Verdict
from holdfast.testing.drills.check.cache import RULE as CACHE_LOSS_RULE
from holdfast.testing.drills.record import (
    WORST_FIRST,
    CheckResult,
    DrillRecord,
    InjectedFault,
    PathStatistics,
    Promise,
    Proof,
    worst,
)
from holdfast.testing.drills.report.outcomes import (
    count_lost_writes,
    describe_failover_phases,
    describe_loss,
    describe_lossy_paths,
    describe_recovery,
    describe_target,
    format_count,
    format_duration,
    headline,
    path_gap_s,
    path_names,
    summarize_proof,
)

VERDICT_SYMBOLS: Mapping[Verdict, StyledSymbol] = {
    Verdict.KEPT: StyledSymbol("●", "bold green"),
    Verdict.BROKEN: StyledSymbol("✖", "bold red"),
    Verdict.UNKNOWN: StyledSymbol("?", "bold magenta"),
}
_MAX_CLIENT_PATHS, _MAX_FAULTS = 4, 2
# Titles in the table are cut to this many characters, so that the table fits the terminal.
_MAX_TITLE_LENGTH = 44


@as_page
def drill_summary_lines(drill: DrillRecord) -> Iterable[Line]:
    """Summarize a drill in at most 15 lines: its verdict, faults, measurements, and the command to repeat it."""
    marker = VERDICT_SYMBOLS[drill.verdict]
    verdict = (f"{marker.symbol} {drill.verdict.value.upper()}", marker.style)
    recovery = "; ".join(filter(None, (describe_failover_phases(drill), f"healed {describe_recovery(drill)}")))
    yield make_line(verdict, "  ", (clean(drill.title), "bold"), hang=2)
    yield make_line(clean(drill.reason), indent=2)
    yield from _fault_lines(drill.faults)
    yield from _client_path_lines(drill.paths)
    yield from _promise_lines(drill.promises)
    yield from _loss_lines(drill)
    yield _labelled_line("after the fault", recovery)
    yield from _broken_rule_lines(drill.checks)
    yield _labelled_line("repeat", drill.repeat_command, "cyan")


def _labelled_line(label: str, text: str, style: str = "") -> Line:
    return make_line((f"{label}: ", "dim"), (clean(text), style), indent=2, hang=4)


def _fault_lines(faults: Sequence[InjectedFault]) -> Iterable[Line]:
    for fault in faults[:_MAX_FAULTS]:
        evidence = "; ".join(fault.evidence) or "no evidence"
        yield _labelled_line("done", f"{fault.title} ({describe_target(fault)}); {evidence}")
    if len(faults) > _MAX_FAULTS:
        yield _labelled_line("done", f"and {counted(len(faults) - _MAX_FAULTS, 'more fault')}")


def _client_path_lines(paths: Sequence[PathStatistics]) -> Iterable[Line]:
    # If there are too many client paths, show those with the longest gaps between successful requests.
    shown_indexes = sorted(range(len(paths)), key=lambda index: -paths[index].longest_gap_s)[:_MAX_CLIENT_PATHS]
    return columns((_client_path_row(paths[index]) for index in sorted(shown_indexes)), indent=2)


def _client_path_row(path: PathStatistics) -> tuple[Text, ...]:
    doubt_note = f", {format_count(path.indeterminate)} in doubt" if path.indeterminate else ""
    return (
        Text(clean(path.name)),
        Text.assemble("longest gap ", (format_duration(path.longest_gap_s), "bold")),
        Text(f"{format_count(path.acknowledged)} acknowledged, {format_count(path.failed)} failed{doubt_note}"),
        Text(f"p50 {format_duration(path.p50_s)}, p99 {format_duration(path.p99_s)}", "dim"),
    )


def _promise_lines(promises: Sequence[Promise]) -> Iterable[Line]:
    if not promises:
        return
    kept_count = sum(promise.verdict is Verdict.KEPT for promise in promises)
    worst_promise = min(promises, key=lambda promise: WORST_FIRST.index(promise.verdict))
    text = f"{kept_count} of {counted(len(promises), 'promise')} kept"
    if worst_promise.verdict is not Verdict.KEPT:
        text += f": {worst_promise.sentence}: promised {worst_promise.target}, measured {worst_promise.measured}"
    yield _labelled_line("promises", text, VERDICT_SYMBOLS[worst_promise.verdict].style)


def _loss_lines(drill: DrillRecord) -> Iterable[Line]:
    """Yield the number of lost writes. If a cache lost writes within its allowance, add a line that says so."""
    lost_count, style = count_lost_writes(drill.paths), "green"
    if lost_count:
        style = "bold red"
    elif lost_count is None or describe_lossy_paths(drill.paths):
        style = "magenta"
    yield _labelled_line("acknowledged writes lost", describe_loss(drill.paths), style)
    for check in drill.checks:
        if lost_count and check.rule.endswith(CACHE_LOSS_RULE) and check.verdict is Verdict.KEPT:
            yield _labelled_line("allowed", check.text)


def _broken_rule_lines(checks: Sequence[CheckResult]) -> Iterable[Line]:
    if broken_checks := [check for check in checks if check.verdict is Verdict.BROKEN]:
        first_check, *other_checks = broken_checks
        suffix = f" (and {counted(len(other_checks), 'more rule')} broken)" if other_checks else ""
        yield make_line((clean(f"✖ {first_check.rule}: {first_check.text}{suffix}"), "bold red"), indent=2, hang=2)


@as_page
def proof_table_lines(proof: Proof) -> Iterable[Line]:
    """Render a suite of drills as a table, followed by the totals and the number of unsupported faults."""
    client_path_names = path_names(proof.drills)
    heading = heading_row("drill", "verdict", *map(clean, client_path_names), "lost")
    yield from columns([heading, *(_drill_row(drill, client_path_names) for drill in proof.drills)])
    yield BLANK
    yield make_line((headline(proof), VERDICT_SYMBOLS[worst(drill.verdict for drill in proof.drills)].style))
    yield make_line(summarize_proof(proof))
    if proof.unsupported:
        yield make_line((f"{counted(len(proof.unsupported), 'fault')} unsupported here: the report says why", "dim"))
    yield make_line(("repeat: ", "dim"), (clean(proof.repeat_command), "cyan"))


def _drill_row(drill: DrillRecord, client_path_names: Iterable[str]) -> tuple[Text, ...]:
    marker = VERDICT_SYMBOLS[drill.verdict]
    gaps = (Text(format_duration(path_gap_s(drill, name))) for name in client_path_names)
    loss_cell = Text(clean(describe_loss(drill.paths)), "bold red" if count_lost_writes(drill.paths) else "")
    return (
        Text(truncate(clean(drill.title), _MAX_TITLE_LENGTH)),
        Text(f"{marker.symbol} {drill.verdict.value}", marker.style),
        *gaps,
        loss_cell,
    )
