"""Render the results of a suite of drills (a `Proof`) as Markdown, for a repository, a ticket or an email."""

from collections.abc import Iterable, Iterator, Sequence

from holdfast.cli.documents.markdown import bullets, code_block, escape_markdown, table
from holdfast.common.text import capitalize_first, counted, format_timestamp
from holdfast.testing.drills.record import DrillRecord, InjectedFault, PathStatistics, Proof
from holdfast.testing.drills.report.outcomes import (
    describe_failover_phases,
    describe_loss,
    describe_moment,
    describe_old_leader,
    describe_period,
    describe_recovery,
    describe_setup,
    describe_target,
    format_count,
    format_duration,
    format_offset,
    headline,
    path_gap_s,
    path_names,
    summarize_proof,
    worst_promises,
)

_GLOSSARY = (
    ("kept", "the fault demonstrably occurred, and every promise held during it and afterwards"),
    ("broken", "at least one promise did not hold"),
    ("unknown", "too little was observed to judge: it counts neither as kept nor as broken"),
    ("gap", "the longest time between two successes, as seen by a client outside the cluster"),
    ("in doubt", "the client never learned whether the write took effect; neither outcome counts as a loss"),
    ("p99", "99 % of acknowledged operations took at most this long, counted from their scheduled start"),
)


def render_markdown(proof: Proof) -> str:
    """Return the whole report. `html.py` renders the same parts, with pictures between them."""
    blocks = [*title_blocks(proof), *overview_blocks(proof)]
    for index, drill in enumerate(proof.drills, 1):
        blocks += [*drill_summary(index, drill), events_table(drill), *drill_details(drill)]
    return "\n\n".join(filter(None, [*blocks, *closing_blocks(proof)])) + "\n"


def title_blocks(proof: Proof) -> Iterator[str]:
    """Yield the report's title and its one-line summary."""
    yield f"# {escape_markdown(proof.cluster)}: {headline(proof)}"
    yield f"**{capitalize_first(summarize_proof(proof))}.**"


def overview_blocks(proof: Proof) -> Iterator[str]:
    """Yield the blocks that compare all drills."""
    yield "## Promises, and the worst result of each"
    yield _promises_table(proof)
    yield "## All drills"
    yield _drills_table(proof)


def _promises_table(proof: Proof) -> str:
    rows = (
        (promise.sentence, promise.target, promise.measured, promise.verdict.value, drill_title, str(drill_count))
        for promise, drill_title, drill_count in worst_promises(proof.drills)
    )
    return table(("promise", "target", "worst measured", "verdict", "worst drill", "drills"), rows, first_numeric=5)


def _drills_table(proof: Proof) -> str:
    names = path_names(proof.drills)
    headings = ("drill", "verdict", *(f"gap: {escape_markdown(name)}" for name in names), "lost", "healthy after")
    rows = (
        (
            drill.title,
            drill.verdict.value,
            *(format_duration(path_gap_s(drill, name)) for name in names),
            describe_loss(drill.paths),
            "by hand" if drill.manual_repair_reason else format_duration(drill.healthy_after_s),
        )
        for drill in proof.drills
    )
    return table(headings, rows, first_numeric=2)


def drill_summary(index: int, drill: DrillRecord) -> Iterator[str]:
    """Yield a drill's heading, the reason for its verdict, and the injected faults."""
    yield f"## {index}. {escape_markdown(drill.title)}: {drill.verdict.value}"
    yield f"{escape_markdown(capitalize_first(drill.reason))}."
    yield f"Diagnosis: {escape_markdown(drill.diagnosis)}" if drill.diagnosis else ""
    yield bullets(map(_describe_fault, drill.faults))


def drill_details(drill: DrillRecord) -> Iterator[str]:
    """Yield the blocks with a drill's measurements."""
    yield table(
        ("promise", "target", "measured", "verdict"),
        ((promise.sentence, promise.target, promise.measured, promise.verdict.value) for promise in drill.promises),
    )
    yield _paths_table(drill.paths)
    yield bullets(_recovery_bullets(drill))
    check_rows = ((check.rule, check.verdict.value, check.description) for check in drill.checks)
    yield table(("rule", "verdict", "found"), check_rows)
    yield code_block(drill.repeat_command)


def _describe_fault(fault: InjectedFault) -> str:
    evidence = "; ".join(fault.evidence) or "none"
    return (
        f"**{escape_markdown(fault.title)}** ({escape_markdown(describe_target(fault))}), "
        f"{describe_period(fault)}. Evidence: {escape_markdown(evidence)}."
    )


def _paths_table(paths: Sequence[PathStatistics]) -> str:
    headings = (
        "client path",
        "acknowledged",
        "in doubt",
        "took effect",
        "failed",
        "lost",
        "longest gap",
        "p50",
        "p99",
        "p99.9",
    )
    rows = (
        (
            path.name,
            *map(format_count, (path.acknowledged, path.indeterminate, path.took_effect, path.failed, path.lost)),
            f"{format_duration(path.longest_gap_s)} from {format_offset(path.gap_from_s)}",
            *map(format_duration, (path.p50_s, path.p99_s, path.p999_s)),
        )
        for path in paths
    )
    return table(headings, rows, first_numeric=1)


def _recovery_bullets(drill: DrillRecord) -> Iterable[str]:
    if phases := describe_failover_phases(drill):
        yield f"After the fault: {escape_markdown(phases)} (from the engines' journals)."
    yield f"Old leader: {describe_old_leader(drill)}."
    yield f"Healed {escape_markdown(describe_recovery(drill))}."
    yield (
        f"Started at {escape_markdown(format_timestamp(drill.started_at))} UTC, "
        f"lasted {format_duration(drill.length_s)}, random seed {drill.seed}."
    )


def events_table(drill: DrillRecord) -> str:
    """Return a chronological table of a drill's events."""
    rows = (
        (
            format_offset(moment.at_s),
            moment.kind,
            describe_moment(moment),
            "" if moment.until_s is None else format_offset(moment.until_s),
        )
        for moment in sorted(drill.moments, key=lambda moment: moment.at_s)
    )
    return table(("when", "kind", "what", "until"), rows)


def closing_blocks(proof: Proof) -> Iterator[str]:
    """Yield the final sections: untried faults, limits, how to repeat the drills, and how to read the report."""
    if proof.unsupported:
        yield f"## Not tried: {counted(len(proof.unsupported), 'fault')} unsupported here"
        rows = ((fault.name, " ".join(fault.codes), fault.title, fault.reason) for fault in proof.unsupported)
        yield table(("fault", "catalogue", "what it does", "why not"), rows)
    if proof.limits:
        yield "## Limits"
        yield bullets(map(escape_markdown, proof.limits))
    yield "## What was tested, and how to repeat it"
    yield table(("setting", "value"), ((name, value) for name, value in describe_setup(proof).items() if value))
    yield code_block(proof.repeat_command)
    yield "## How to read this"
    yield table(("term", "meaning"), _GLOSSARY)
