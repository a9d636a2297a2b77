"""What moves in: how far it is, and whether all of it has arrived."""

from collections.abc import Iterable, Mapping

from rich.console import RenderableType
from rich.text import Text

from holdfast.model.dump import Contents
from holdfast.model.progress import size_words, time_words
from holdfast.moving.uploads import Size
from holdfast.views.page import Page, columns, titles
from holdfast.views.text import clean, counted, listed

SHOWN = 20


def pace_words(what: str, done_bytes: float, all_bytes: float, seconds: float) -> str:
    """Say how much of something is done, how fast that is, and how long it will still take."""
    share, per_s = done_bytes / all_bytes if all_bytes else 1.0, done_bytes / seconds if seconds else 0.0
    said = f"{what}: {share:.0%} of {size_words(all_bytes)}, {size_words(per_s)}/s"
    return f"{said}, {time_words((all_bytes - done_bytes) / per_s)} left" if per_s else said


def contents_words(name: str, contents: Contents) -> Iterable[str]:
    """Say what a dump has, and what of it is not loaded as it is written."""
    yield f"{name}: {counted(len(contents.rows), 'table')}, {counted(sum(contents.rows.values()), 'row')}"
    for sentence, things in contents.changed.items():
        yield f"- {sentence}: {clean(listed(tuple(things)))}"


def arrival_lines(
    contents: Contents | None, there: Mapping[str, int | None], files: Mapping[str, tuple[Size, Size]]
) -> RenderableType:
    """Return what was sent beside what is there: every difference, and of the rest the largest."""
    rows = [titles("", "sent", "there")]
    if contents:
        wrong = [name for name in contents.rows if contents.rows[name] != there.get(name)]
        largest = sorted(contents.rows, key=lambda name: -contents.rows[name])
        shown = tuple(dict.fromkeys((*wrong, *largest)))[: max(SHOWN, len(wrong))]
        rows += [_row(f"table {name}", contents.rows[name], there.get(name)) for name in shown]
        if len(shown) < len(contents.rows):
            rest = set(contents.rows) - {*shown}
            rows.append(
                _row(
                    f"{len(rest)} smaller tables",
                    sum(map(contents.rows.__getitem__, rest)),
                    sum(there[name] or 0 for name in rest),
                )
            )
        rows.append(_row("all rows", sum(contents.rows.values()), sum(each or 0 for each in there.values())))
    for place, (sent, size) in files.items():
        rows.append(_row(f"files {place}", sent.files, size.files))
        rows.append(_row(f"bytes {place}", sent.size_bytes, size.size_bytes))
    return Page(columns(rows))


def _row(what: str, sent: int, there: int | None) -> tuple[Text, ...]:
    found = "missing" if there is None else str(there)
    return Text(clean(what)), Text(str(sent)), Text(found, "green" if sent == there else "red")
