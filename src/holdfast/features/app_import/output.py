"""Describe the contents of a dump, and compare the data that an import sent with the data that arrived."""

from collections.abc import Iterable, Mapping

from rich.console import RenderableType
from rich.text import Text

from holdfast.cli.page import Page, columns, heading_row
from holdfast.common.text import clean, counted, format_list
from holdfast.core.contract.hooks.dumps import DumpContents
from holdfast.features.app_import.uploads import Size

MAX_TABLES_SHOWN = 20


def describe_dump_contents(name: str, contents: DumpContents) -> Iterable[str]:
    """Yield a dump's table and row counts, and the objects that the import changes or skips."""
    yield f"{name}: {counted(len(contents.rows), 'table')}, {counted(sum(contents.rows.values()), 'row')}"
    for sentence, objects in contents.changes.items():
        yield f"- {sentence}: {clean(format_list(tuple(objects)))}"


def arrival_lines(
    sent_rows: Mapping[str, int], loaded_rows: Mapping[str, int | None], files: Mapping[str, tuple[Size, Size]]
) -> RenderableType:
    """Render the numbers of rows, files and bytes that were sent, beside the numbers that arrived.

    Every database table whose counts differ is listed, followed by the largest other tables. ``sent_rows`` and
    ``loaded_rows`` map tables to their row counts. ``files`` maps each folder to (size sent, size received).
    """
    report_rows = [heading_row("", "sent", "arrived")]
    if sent_rows:
        report_rows += [_comparison_row(*counts) for counts in _count_rows(sent_rows, loaded_rows)]
    for location, (sent_size, arrived_size) in files.items():
        report_rows.append(_comparison_row(f"files {location}", sent_size.file_count, arrived_size.file_count))
        report_rows.append(_comparison_row(f"bytes {location}", sent_size.size_bytes, arrived_size.size_bytes))
    return Page(columns(report_rows))


def _count_rows(
    sent_rows: Mapping[str, int], loaded_rows: Mapping[str, int | None]
) -> Iterable[tuple[str, int, int | None]]:
    """Yield (label, rows sent, rows loaded) for each table that is listed by name.

    The sum of the remaining tables follows, if there are any. The last item is the sum of all tables.
    """
    mismatched_tables = {name for name in sent_rows if sent_rows[name] != loaded_rows.get(name)}
    tables = sorted(sent_rows, key=lambda name: (name not in mismatched_tables, -sent_rows[name]))
    shown_count = max(MAX_TABLES_SHOWN, len(mismatched_tables))
    for name in tables[:shown_count]:
        yield f"table {name}", sent_rows[name], loaded_rows.get(name)
    if other_tables := tables[shown_count:]:
        # The counts of these tables match, or they would have been listed.
        row_count = sum(sent_rows[name] for name in other_tables)
        yield f"{len(other_tables)} smaller tables", row_count, row_count
    yield "all rows", sum(sent_rows.values()), sum(count or 0 for count in loaded_rows.values())


def _comparison_row(label: str, sent_count: int, arrived_count: int | None) -> tuple[Text, ...]:
    arrived_text = "missing" if arrived_count is None else str(arrived_count)
    return (
        Text(clean(label)),
        Text(str(sent_count)),
        Text(arrived_text, "green" if sent_count == arrived_count else "red"),
    )
