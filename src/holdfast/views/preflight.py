"""A preflight for a terminal."""

from collections.abc import Iterator

from rich.console import RenderableType

from holdfast.model.probes import State
from holdfast.runner.preflight.findings import Obstacle, Preflight
from holdfast.views.page import BLANK, Line, Page, say
from holdfast.views.symbols import SEVERITIES, STATES
from holdfast.views.text import clean, counted, joined, listed


def preflight_lines(found: Preflight) -> RenderableType:
    """Return each obstacle with what to do, and the result in one line."""
    lines = [line for each in found.obstacles for line in _obstacle(each)]
    look = SEVERITIES["error" if found.refuses else "warning"] if found.obstacles else STATES[State.OK]
    return Page((*lines, *([BLANK] if lines else []), say((look.symbol, look.style), f" {summary(found)}", hang=2)))


def summary(found: Preflight) -> str:
    """Return what came out, and for which hosts."""
    refusals = sum(each.refuses for each in found.obstacles)
    counts = ((refusals, "refusal"), (len(found.obstacles) - refusals, "warning"))
    result = joined([counted(number, noun) for number, noun in counts if number]) or "nothing is in the way"
    if not found.examined and not found.obstacles:
        return "preflight: every host is set up already; holdfast status shows how they are"
    rest = f" ({listed(found.set_up)}: set up already)" if found.set_up else ""
    return f"preflight{f' of {listed(found.examined)}' if found.examined else ''}: {result}{rest}"


def _obstacle(obstacle: Obstacle) -> Iterator[Line]:
    look, word = (SEVERITIES["error"], "refused") if obstacle.refuses else (SEVERITIES["warning"], "warning")
    where = (listed(obstacle.hosts), "bold")
    yield say((f"{look.symbol} {word} ", look.style), where, f": {clean(obstacle.what)}", hang=2)
    yield say((f"→ {clean(obstacle.remedy)}", "cyan"), indent=2, hang=2)
