"""Backups as a table: what a person can go back to."""

from collections import Counter
from collections.abc import Iterable
from datetime import UTC, datetime

from rich.console import RenderableType
from rich.text import Text

from holdfast.model.backup import Backups
from holdfast.model.canary import Canary, Verdict
from holdfast.model.progress import size_words
from holdfast.views.page import BLANK, Line, Page, columns, say
from holdfast.views.text import clean, unique

_TITLES = ("repository", "restorable from (UTC)", "to", "backups", "size", "last restore test")
_VERDICTS = {
    Verdict.DELETABLE: "a thief with the keys of {} can delete these backups",
    Verdict.LOCKED: "a thief with the keys of {} cannot delete new files",
    Verdict.PROTECTED: "a thief with the keys of {} cannot delete these backups",
    Verdict.UNKNOWN: "it is unknown what a thief with the keys of {} could delete",
}


def backups_lines(found: Iterable[Backups], canaries: Iterable[Canary] = ()) -> RenderableType:
    """Return every database with the repositories that keep it, and what is wrong with them."""
    every = tuple(found)
    if not every:
        return Page((say(("✖ there are no backups", "bold red"), ": add backup: {} under layers"),))
    lines: list[Line] = []
    for database in unique(each.database for each in every):
        own = [each for each in every if each.database == database]
        rows = [[Text(title, "dim") for title in _TITLES], *map(_row, own)]
        lines += [say((database, "bold")), *columns(rows, indent=2)]
        lines += [say(("✖ " + words, "red"), indent=2, hang=2) for each in own for words in _complaints(each)]
        lines.append(BLANK)
    tried = [_canary_line(each) for each in canaries]
    return Page((*lines, *tried) if tried else tuple(lines[:-1]))


def _canary_line(each: Canary) -> Line:
    words = f"{each.place}: {_VERDICTS[each.verdict].format(each.host)}: {clean(each.why)}"
    if each.verdict is Verdict.PROTECTED:
        return say((f"✔ {words}", "green"), hang=2)
    return say((f"▲ {words}", "yellow"), '. See "Out of reach of a thief" in docs/how-to/backups.md', hang=2)


def _complaints(each: Backups) -> Iterable[str]:
    if each.shortfall:
        yield f"{each.place}: {clean(each.shortfall)}" + ("" if each.problem else ": run holdfast backup run")
    if each.fault:
        yield f"{each.place}: {clean(each.fault)}"
    for begin, end in each.gaps:
        yield f"{each.place}: the archive has a gap: nothing from {_moment(begin)} to {_moment(end)} can be restored"


def _row(each: Backups) -> list[Text]:
    counts = Counter(backup.kind for backup in each.backups)
    return [
        Text(each.place, "bold"),
        Text(_moment(each.oldest)),
        Text(_moment(each.newest)),
        Text(", ".join(f"{count} {kind}" for kind, count in counts.items()) or "none"),
        Text(size_words(sum(backup.stored_bytes for backup in each.backups))),
        Text(_moment(each.proven, "never"), "" if each.proven else "yellow"),
    ]


def _moment(when: datetime | None, never: str = "-") -> str:
    return f"{when.astimezone(UTC):%Y-%m-%d %H:%M:%S}" if when else never
