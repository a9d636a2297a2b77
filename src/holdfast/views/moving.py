"""Render the progress of an import, and compare the data sent with the data that arrived."""

from collections.abc import Iterable, Mapping

from rich.console import RenderableType
from rich.text import Text

from holdfast.model.dump import DumpContents
from holdfast.model.progress import format_decimal_size, format_time_left
from holdfast.moving.uploads import Size
from holdfast.views.page import Page, columns, heading_row
from holdfast.views.text import clean, counted, format_list

MAX_TABLES_SHOWN = 20


def describe_pace(label: str, done_bytes: float, total_bytes: float, seconds: float) -> str:
    """Describe a transfer's progress, speed and remaining time, after ``seconds`` of work."""
    share = done_bytes / total_bytes if total_bytes else 1.0
    per_s = done_bytes / seconds if seconds else 0.0
    progress = f"{label}: {share:.0%} of {format_decimal_size(total_bytes)}, {format_decimal_size(per_s)}/s"
    return f"{progress}, {format_time_left((total_bytes - done_bytes) / per_s)} left" if per_s else progress


def describe_dump_contents(name: str, contents: DumpContents) -> Iterable[str]:
    """Yield a dump's table and row counts, and the objects that are not loaded as written."""
    yield f"{name}: {counted(len(contents.rows), 'table')}, {counted(sum(contents.rows.values()), 'row')}"
    for sentence, objects in contents.changed.items():
        yield f"- {sentence}: {clean(format_list(tuple(objects)))}"


def arrival_lines(
    contents: DumpContents | None, loaded_rows: Mapping[str, int | None], files: Mapping[str, tuple[Size, Size]]
) -> RenderableType:
    """Render a table of sent and arrived rows, files and bytes. It lists all mismatched tables, then the largest."""
    rows = [heading_row("", "sent", "there")]
    if contents:
        mismatched = [name for name in contents.rows if contents.rows[name] != loaded_rows.get(name)]
        largest = sorted(contents.rows, key=lambda name: -contents.rows[name])
        shown = tuple(dict.fromkeys((*mismatched, *largest)))[: max(MAX_TABLES_SHOWN, len(mismatched))]
        rows += [_comparison_row(f"table {name}", contents.rows[name], loaded_rows.get(name)) for name in shown]
        if len(shown) < len(contents.rows):
            rest = set(contents.rows) - {*shown}
            rows.append(
                _comparison_row(
                    f"{len(rest)} smaller tables",
                    sum(map(contents.rows.__getitem__, rest)),
                    sum(loaded_rows[name] or 0 for name in rest),
                )
            )
        rows.append(
            _comparison_row(
                "all rows", sum(contents.rows.values()), sum(count or 0 for count in loaded_rows.values())
            )
        )
    for place, (sent, size) in files.items():
        rows.append(_comparison_row(f"files {place}", sent.files, size.files))
        rows.append(_comparison_row(f"bytes {place}", sent.size_bytes, size.size_bytes))
    return Page(columns(rows))


def _comparison_row(label: str, sent: int, arrived: int | None) -> tuple[Text, ...]:
    arrived_text = "missing" if arrived is None else str(arrived)
    return Text(clean(label)), Text(str(sent)), Text(arrived_text, "green" if sent == arrived else "red")
