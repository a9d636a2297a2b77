"""Render the result of a preflight for the terminal."""

from collections.abc import Iterator

from rich.console import RenderableType

from holdfast.model.probes import State
from holdfast.runner.preflight.findings import Obstacle, Preflight
from holdfast.views.page import BLANK, Line, Page, say
from holdfast.views.symbols import SEVERITIES, STATES
from holdfast.views.text import clean, counted, joined, listed


def preflight_lines(preflight: Preflight) -> RenderableType:
    """Render each obstacle with its remedy, followed by a one-line summary."""
    lines = [line for obstacle in preflight.obstacles for line in _obstacle(obstacle)]
    look = SEVERITIES["error" if preflight.refuses else "warning"] if preflight.obstacles else STATES[State.OK]
    return Page(
        (*lines, *([BLANK] if lines else []), say((look.symbol, look.style), f" {summary(preflight)}", hang=2))
    )


def summary(preflight: Preflight) -> str:
    """Return a one-line summary: the hosts examined and the number of refusals and warnings."""
    refusals = sum(obstacle.refuses for obstacle in preflight.obstacles)
    counts = ((refusals, "refusal"), (len(preflight.obstacles) - refusals, "warning"))
    result = joined([counted(number, noun) for number, noun in counts if number]) or "nothing is in the way"
    if not preflight.examined and not preflight.obstacles:
        return "preflight: every host is set up already; holdfast status shows how they are"
    rest = f" ({listed(preflight.set_up)}: set up already)" if preflight.set_up else ""
    return f"preflight{f' of {listed(preflight.examined)}' if preflight.examined else ''}: {result}{rest}"


def _obstacle(obstacle: Obstacle) -> Iterator[Line]:
    look, label = (SEVERITIES["error"], "refused") if obstacle.refuses else (SEVERITIES["warning"], "warning")
    hosts = (listed(obstacle.hosts), "bold")
    yield say((f"{look.symbol} {label} ", look.style), hosts, f": {clean(obstacle.what)}", hang=2)
    yield say((f"→ {clean(obstacle.remedy)}", "cyan"), indent=2, hang=2)
