"""The table of past runs."""

from collections.abc import Sequence

from rich.console import RenderableType
from rich.text import Text

from holdfast.cli.aliases import respell_command
from holdfast.cli.page import Page, columns, heading_row, make_line
from holdfast.common.text import clean, format_timestamp
from holdfast.state.history import RunSummary


def history_lines(runs: Sequence[RunSummary]) -> RenderableType:
    """Return a table of all runs, with the latest run last."""
    if not runs:
        return Page((make_line("nothing was done to this cluster yet"),))
    return Page(columns([heading_row("run", "begun (UTC)", "who", "what", "design", "result"), *map(_run_row, runs)]))


def _run_row(run: RunSummary) -> tuple[Text, ...]:
    return (
        Text(run.id, "dim"),
        Text(format_timestamp(run.begun)),
        Text(clean(run.by)),
        Text(clean(respell_command(run.command or run.verb))),
        Text(run.digest[:12], "dim"),
        _result_cell(run.result),
    )


def _result_cell(result: str) -> Text:
    if not result:
        return Text("still running, or interrupted", "yellow")
    # Any other result is an error message.
    style = {"done": "green", "interrupted": "yellow"}.get(result, "red")
    return Text(clean(result.splitlines()[0]), style)
