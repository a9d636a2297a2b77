"""Write Markdown: escaped text, tables, lists and wrapped paragraphs."""

import re
from collections.abc import Iterable, Sequence
from textwrap import wrap

from holdfast.common.text import clean

WIDTH = 120
# Characters that start a link, emphasis, tag or entity, or that end a table cell. An underscore that follows a letter
# or digit cannot start emphasis, so it is not matched.
_SPECIAL_CHARACTER = re.compile(r"([\\`*\[\]<>|&~$]|(?<![^\W_])_)")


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
