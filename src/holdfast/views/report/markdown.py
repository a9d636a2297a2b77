"""Render the results of a suite of drills (a `Proof`) as Markdown, for a repository, a ticket or an email."""

import re
from collections.abc import Iterable, Iterator, Sequence
from textwrap import wrap

from holdfast.drills.record import DrillRecord, InjectedFault, PathStatistics, Proof
from holdfast.views.report.outcomes import (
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
from holdfast.views.text import capitalize_first, clean, counted, format_timestamp

WIDTH = 120
# Characters that start a link, emphasis, tag or entity, or that end a table cell. An underscore that follows a letter
# or digit cannot start emphasis, so it is not matched.
_SPECIAL_CHARACTER = re.compile(r"([\\`*\[\]<>|&~$]|(?<![^\W_])_)")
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


def escape_markdown(text: str) -> str:
    """Escape Markdown's special characters in a text, and collapse the text to one line."""
    return _SPECIAL_CHARACTER.sub(r"\\\1", clean(text))


def escape_prose(text: str) -> str:
    """Escape a text as `escape_markdown` does, but keep code spans in backticks."""

    def escape(match: re.Match[str]) -> str:
        special_character = match[1]
        return f"\\{special_character}" if special_character else match[0]

    return re.sub(rf"`[^`]+`|{_SPECIAL_CHARACTER.pattern}", escape, clean(text))


def code_block(text: str) -> str:
    """Return one line as a code block, with a fence longer than any run of backticks in the line."""
    line = clean(text) or "not recorded"
    longest_run = max((len(run) for run in re.findall("`+", line)), default=0)
    fence = "`" * max(3, longest_run + 1)
    return f"{fence}sh\n{line}\n{fence}"


def table(headings: Sequence[str], rows: Iterable[Sequence[str]], first_numeric: int | None = None) -> str:
    """Return an aligned table, or "" if there are no rows.

    The column with the index ``first_numeric`` and all later columns are right-aligned. By default, all columns are
    left-aligned.
    """
    lines = [[escape_markdown(cell) for cell in row] for row in rows]
    if not lines:
        return ""
    if first_numeric is None:
        first_numeric = len(headings)
    widths = [max(3, *map(len, column)) for column in zip(headings, *lines, strict=True)]
    divider = [
        "-" * (width - 1) + ":" if index >= first_numeric else "-" * width for index, width in enumerate(widths)
    ]
    return "\n".join(_table_row(line, widths, first_numeric) for line in (headings, divider, *lines))


def _table_row(cells: Sequence[str], widths: Sequence[int], first_numeric: int) -> str:
    padded = (
        cell.rjust(width) if index >= first_numeric else cell.ljust(width)
        for index, (cell, width) in enumerate(zip(cells, widths, strict=True))
    )
    return f"| {' | '.join(padded)} |"


def bullets(items: Iterable[str]) -> str:
    """Return a bullet list of items that are already Markdown."""
    return "\n".join(f"- {item}" for item in items)


def wrap_blocks(blocks: Iterable[str]) -> str:
    """Join blocks into one text and wrap its prose. Tables, headings, pictures and code spans are not broken."""
    text = "\n\n".join(block for block in blocks if block)
    return "\n".join(map(_wrap_line, text.split("\n"))) + "\n"


def _wrap_line(line: str) -> str:
    if line.startswith(("|", "#", "!")):
        return line
    list_marker = re.match(r"- |\d+\. ", line)
    # Never break inside a code span, or before text that would start a list. Such spaces are replaced with NUL
    # characters while the line is wrapped.
    protected_line = re.sub(r"`[^`]*`| (?=\d+\. |[-+#] )", lambda match: match[0].replace(" ", "\0"), line)
    lines = wrap(
        protected_line,
        WIDTH,
        subsequent_indent=" " * (list_marker.end() if list_marker else 0),
        break_on_hyphens=False,
        break_long_words=False,
    )
    return "\n".join(lines).replace("\0", " ")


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
