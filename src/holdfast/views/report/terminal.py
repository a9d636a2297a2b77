"""Render drills for the terminal: a short summary of each, and a table of all."""

from collections.abc import Iterable, Mapping, Sequence

from rich.console import RenderableType
from rich.text import Text

from holdfast.drills.check.cache import RULE as CACHE_LOST
from holdfast.drills.record import (
    CheckResult,
    DrillRecord,
    InjectedFault,
    PathNumbers,
    Promise,
    Proof,
    Verdict,
    worst,
)
from holdfast.views.page import BLANK, Line, Page, columns, say, titles
from holdfast.views.report.outcomes import (
    claim,
    duration,
    gap,
    headline,
    healed,
    loss,
    lost,
    number,
    path_names,
    phases,
    where_lost,
    whom,
)
from holdfast.views.svg_elements import short
from holdfast.views.symbols import Look
from holdfast.views.text import clean, counted

VERDICTS: Mapping[Verdict, Look] = {
    Verdict.KEPT: Look("●", "bold green"),
    Verdict.BROKEN: Look("✖", "bold red"),
    Verdict.UNKNOWN: Look("?", "bold magenta"),
}
_MOST_PATHS, _MOST_FAULTS = 4, 2
# Titles in the table are cut to this many characters, so that the table fits the terminal.
_TITLE = 44


def summary(drill: DrillRecord) -> RenderableType:
    """Summarize a drill in at most 15 lines: its verdict, faults, measurements, and the command to repeat it."""
    look = VERDICTS[drill.verdict]
    first = say(
        (f"{look.symbol} {drill.verdict.value.upper()}", look.style), "  ", (clean(drill.title), "bold"), hang=2
    )
    reason = say(clean(drill.reason), indent=2)
    lines = (
        first,
        reason,
        *_faults(drill.faults),
        *_paths(drill.paths),
        *_worst_promise(drill.promises),
        _loss(drill),
        *_allowed(drill),
        _after(drill),
        *_broken(drill.checks),
        say(("repeat: ", "dim"), (clean(drill.repeat), "cyan"), indent=2, hang=8),
    )
    return Page(lines)


def _faults(injected: Sequence[InjectedFault]) -> Iterable[Line]:
    for fault in injected[:_MOST_FAULTS]:
        evidence = "; ".join(fault.evidence) or "no evidence"
        yield say(("done: ", "dim"), clean(f"{fault.title} ({whom(fault)}); {evidence}"), indent=2, hang=6)
    if len(injected) > _MOST_FAULTS:
        yield say(("done: ", "dim"), f"and {counted(len(injected) - _MOST_FAULTS, 'more fault')}", indent=2)


def _paths(paths: Sequence[PathNumbers]) -> Iterable[Line]:
    # If there are too many paths, show those with the longest gaps.
    longest = sorted(range(len(paths)), key=lambda index: -paths[index].longest_gap_s)[:_MOST_PATHS]
    return columns((_path(paths[index]) for index in sorted(longest)), indent=2)


def _path(path: PathNumbers) -> tuple[Text, ...]:
    doubt = f", {number(path.indeterminate)} in doubt" if path.indeterminate else ""
    return (
        Text(clean(path.name)),
        Text.assemble("longest gap ", (duration(path.longest_gap_s), "bold")),
        Text(f"{number(path.acknowledged)} acknowledged, {number(path.failed)} failed{doubt}"),
        Text(f"p50 {duration(path.p50_s)}, p99 {duration(path.p99_s)}", "dim"),
    )


def _worst_promise(promises: Sequence[Promise]) -> Iterable[Line]:
    kept = sum(promise.verdict is Verdict.KEPT for promise in promises)
    worst_verdict = worst(promise.verdict for promise in promises)
    if not promises:
        return
    unmet = next(
        (promise for promise in promises if promise.verdict is worst_verdict and worst_verdict is not Verdict.KEPT),
        None,
    )
    detail = f": {unmet.sentence}: promised {unmet.target}, measured {unmet.measured}" if unmet else ""
    count = f"{kept} of {counted(len(promises), 'promise')} kept"
    yield say(("promises: ", "dim"), (count, VERDICTS[worst_verdict].style), clean(detail), indent=2, hang=10)


def _loss(drill: DrillRecord) -> Line:
    lost_count, lossy_paths = lost(drill.paths), where_lost(drill.paths)
    style = "bold red" if lost_count else "magenta" if lost_count is None or lossy_paths else "green"
    return say(("acknowledged writes lost: ", "dim"), (clean(loss(drill.paths)), style), indent=2, hang=4)


def _allowed(drill: DrillRecord) -> Iterable[Line]:
    """Yield the size of a permitted loss, and how close to the fault it occurred."""
    if lost(drill.paths):
        for check in drill.checks:
            if check.rule.endswith(CACHE_LOST) and check.verdict is Verdict.KEPT:
                yield say(("allowed: ", "dim"), clean(check.text), indent=2, hang=9)


def _after(drill: DrillRecord) -> Line:
    steps = ", ".join(f"{name} {duration(value_s)}" for name, value_s in phases(drill))
    prefix = f"{steps}; " if steps else ""
    return say(("after the fault: ", "dim"), clean(f"{prefix}healed {healed(drill)}"), indent=2, hang=4)


def _broken(checks: Sequence[CheckResult]) -> Iterable[Line]:
    failed = [check for check in checks if check.verdict is Verdict.BROKEN]
    if failed:
        others = f" (and {counted(len(failed) - 1, 'more rule')} broken)" if len(failed) > 1 else ""
        message = clean(f"{failed[0].rule}: {failed[0].text}{others}")
        yield say((f"✖ {message}", "bold red"), indent=2, hang=2)


def matrix(proof: Proof) -> RenderableType:
    """Render a proof as a table of its drills, followed by the totals and the number of unsupported faults."""
    names = path_names(proof.drills)
    head = titles("drill", "verdict", *map(clean, names), "lost")
    rows = columns([head, *(_row(drill, names) for drill in proof.drills)])
    skipped = counted(len(proof.unsupported), "fault")
    lines = [*rows, BLANK, say((headline(proof), VERDICTS[worst(drill.verdict for drill in proof.drills)].style))]
    lines += [say(claim(proof))]
    lines += [say((f"{skipped} unsupported here: the report says why", "dim"))] if proof.unsupported else []
    return Page((*lines, say(("repeat: ", "dim"), (clean(proof.repeat), "cyan"))))


def _row(drill: DrillRecord, names: Iterable[str]) -> tuple[Text, ...]:
    look = VERDICTS[drill.verdict]
    gaps = (Text(duration(gap(drill, name))) for name in names)
    loss_cell = Text(clean(loss(drill.paths)), "bold red" if lost(drill.paths) else "")
    return (
        Text(short(clean(drill.title), _TITLE)),
        Text(f"{look.symbol} {drill.verdict.value}", look.style),
        *gaps,
        loss_cell,
    )
