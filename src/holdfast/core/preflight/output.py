"""Render the result of a preflight (the examination of new servers) for the terminal."""

from collections.abc import Iterator

from holdfast.cli.findings import finding_lines
from holdfast.cli.page import BLANK, Line, as_page, make_line
from holdfast.cli.symbols import SEVERITY_SYMBOLS, STATE_SYMBOLS
from holdfast.common.text import counted, format_list, join_names
from holdfast.core.contract.probes import State
from holdfast.core.preflight.findings import Preflight


@as_page
def preflight_lines(preflight: Preflight) -> Iterator[Line]:
    """Render each obstacle (a finding of the preflight) with its remedy, followed by a one-line summary."""
    obstacles = preflight.obstacles
    for obstacle in obstacles:
        yield from finding_lines(obstacle, "refused" if obstacle.fails_preflight else "warning")
    if obstacles:
        yield BLANK
        marker = SEVERITY_SYMBOLS[max(obstacle.severity for obstacle in obstacles)]
    else:
        marker = STATE_SYMBOLS[State.OK]
    yield make_line(marker, f" {summarize_preflight(preflight)}", hang=2)


def summarize_preflight(preflight: Preflight) -> str:
    """Return a one-line summary: the hosts examined and the number of refusals and warnings."""
    refusal_count = sum(obstacle.fails_preflight for obstacle in preflight.obstacles)
    counts = ((refusal_count, "refusal"), (len(preflight.obstacles) - refusal_count, "warning"))
    result = join_names([counted(number, noun) for number, noun in counts if number]) or "no problems found"
    if not preflight.examined_hosts and not preflight.obstacles:
        return "preflight: every host is set up already; holdfast status shows their state"
    skipped_note = f" ({format_list(preflight.existing_hosts)}: set up already)" if preflight.existing_hosts else ""
    scope = f" of {format_list(preflight.examined_hosts)}" if preflight.examined_hosts else ""
    return f"preflight{scope}: {result}{skipped_note}"
