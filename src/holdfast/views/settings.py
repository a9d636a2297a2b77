"""The table of a cluster's settings, for `holdfast check --explain`."""

import json
from collections.abc import Iterable

from rich.console import RenderableType
from rich.text import Text

from holdfast.design.explain import Setting
from holdfast.views.page import Page, columns, heading_row
from holdfast.views.text import clean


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
