"""Lines of text that wrap with a hanging indent on a terminal, and stay unwrapped in a pipe."""

from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from typing import ParamSpec

from rich.cells import cell_len
from rich.console import Console, ConsoleOptions, RenderResult
from rich.text import Text

from holdfast.common.text import clean

P = ParamSpec("P")
COLUMN_GAP = 2
_MIN_TEXT_WIDTH = 24


@dataclass(frozen=True, slots=True)
class Line:
    """A line of text. If it wraps, its continuation lines are indented by ``hang`` columns."""

    text: Text
    hang: int = 0


@dataclass(frozen=True)
class Page:
    """A sequence of lines that rich can render."""

    lines: tuple[Line, ...]

    def __rich_console__(self, console: Console, options: ConsoleOptions) -> RenderResult:
        """Yield the lines: wrapped on a terminal, otherwise unchanged for programs such as grep."""
        for line in self.lines:
            yield from wrap_line(line, console, options.max_width) if console.is_terminal else (line.text,)


def as_page(generate_lines: Callable[P, Iterable[Line]]) -> Callable[P, Page]:
    """Decorate a generator of lines, so that calling it returns a Page of those lines."""
    return lambda *args, **kwargs: Page(tuple(generate_lines(*args, **kwargs)))


def wrap_line(line: Line, console: Console, width: int) -> Iterable[Text]:
    """Yield a line in pieces no wider than ``width``, with a hanging indent."""
    if line.text.cell_len <= width:
        yield line.text
        return
    hang = min(line.hang, max(width - _MIN_TEXT_WIDTH, 0))
    # Split off the text in the first ``hang`` columns (the head), and wrap only the rest. The head may have fewer
    # than ``hang`` characters, because some characters are two columns wide.
    split_index = next(end for end in range(hang, -1, -1) if cell_len(line.text.plain[:end]) <= hang)
    head, rest = line.text.divide([split_index])
    for index, piece in enumerate(rest.wrap(console, width - hang)):
        piece.rstrip()
        yield Text.assemble(head if index == 0 else " " * hang, piece)


def make_line(*parts: str | Text | tuple[str, str], indent: int = 0, hang: int = 0) -> Line:
    """Assemble a line from parts, where a tuple is (text, style).

    The line is indented by ``indent`` columns. If it wraps, its continuation lines are indented by ``hang`` more.
    """
    return Line(Text.assemble(" " * indent, *parts), hang=indent + hang)


BLANK = Line(Text())


def remedy_line(remedy: str, style: str = "cyan") -> Line:
    """Return an indented line that begins with an arrow, and tells the operator what to do."""
    return make_line((f"→ {clean(remedy)}", style), indent=2, hang=2)


def heading_row(*headings: str) -> tuple[Text, ...]:
    """Return the heading row of a table."""
    return tuple(Text(heading, "bold") for heading in headings)


def columns(rows: Iterable[Sequence[Text]], indent: int = 0) -> tuple[Line, ...]:
    """Return one line for each row, with the cells aligned in columns.

    If a line is too long for the terminal, its continuation lines are indented to the start of the last column.
    """
    table = [list(row) for row in rows]
    column_count = max((len(row) for row in table), default=0)
    widths = [
        max((row[index].cell_len for row in table if index < len(row)), default=0)
        for index in range(column_count - 1)
    ]
    hang = indent + sum(widths) + COLUMN_GAP * len(widths)
    return tuple(Line(_join_cells(row, widths, indent), hang) for row in table)


def _join_cells(cells: Sequence[Text], widths: Sequence[int], indent: int) -> Text:
    line = Text(" " * indent)
    for index, cell in enumerate(cells):
        line.append_text(cell)
        if index < len(widths):
            line.append(" " * (widths[index] + COLUMN_GAP - cell.cell_len))
    line.rstrip()
    return line
