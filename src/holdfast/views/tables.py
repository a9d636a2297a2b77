"""Text tables of past runs and of settings."""

import json
from collections.abc import Iterable, Sequence

from rich.console import RenderableType
from rich.text import Text

from holdfast.design.explain import Setting
from holdfast.model.aliases import respell_command
from holdfast.runner.runs import RunSummary
from holdfast.views.page import Page, columns, heading_row, make_line
from holdfast.views.text import clean, format_timestamp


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


def explain_lines(settings: Iterable[Setting]) -> RenderableType:
    """Return a table of all effective settings, in which the values from the cluster file are highlighted.

    If several settings have the same description, only the first of them shows it.
    """
    shown_descriptions: set[str] = set()
    rows = [heading_row("key", "origin", "value")]
    for setting in settings:
        rows.append(_setting_row(setting, "" if setting.doc in shown_descriptions else setting.doc))
        shown_descriptions.add(setting.doc)
    return Page(columns(rows))


def _setting_row(setting: Setting, description: str) -> tuple[Text, ...]:
    is_user_value = setting.origin == "given"
    value = Text.assemble((format_value(setting.value), "bold" if is_user_value else ""))
    if description:
        value.append(f"  # {clean(description)}", "dim")
    return Text(setting.name), Text(setting.origin, "green" if is_user_value else "dim"), value


def format_value(value: object) -> str:
    """Format a JSON value on one line, as it could appear in the cluster file."""
    if isinstance(value, str):
        return clean(value) or '""'
    if isinstance(value, list) and all(isinstance(item, str) for item in value):
        return f"[{', '.join(map(format_value, value))}]"
    return json.dumps(value, ensure_ascii=False)
