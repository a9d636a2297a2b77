# Written by Holdfast. Changes made here are shown as drift and undone by the next apply.
"""When a table or database was dropped or emptied last, and which: told from the log that is still on this server.

The log names what is dropped by numbers only. The row of the catalogue that had the name is dead, but in its place
until others need the room: it is read from there.
"""

import os
import re
import struct
import subprocess
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from pathlib import Path

SEGMENT = re.compile(r"[0-9A-F]{24}")
COMMIT = re.compile(r"tx: +(\d+), lsn: (\S+), prev (\S+), desc: COMMIT (\S+ \S+) UTC(;.*)")
ROW = re.compile(r"desc: (DELETE|INSERT)\b.*? off: (\d+),.* rel (\d+)/(\d+)/(\d+) blk (\d+)")
LOCKED = re.compile(r"xid \d+ db (\d+) rel (\d+)")
# The numbers of three catalogues. Their files may have others: the map beside them tells.
DATABASES, TABLES, TYPES = 1262, 1259, 1247
# A page: its size, where the list of its rows begins, the mark of a row that is there. A row: where the length of its
# head stands, and the column that tells a table from an index.
PAGE, ITEMS, NORMAL, HEADER, KIND = 8192, 24, 1, 22, 115
# What a database is called while it comes back from a backup: nobody wants that one back.
LOADING = "holdfast_loading"


@dataclass(frozen=True)
class Drop:
    """What was lost (in words), the moment (UTC), and the last record of the log before it."""

    what: str
    at: str
    before: str


# Which of some tables there are (their names): asked of the running server.
Names = Callable[[str, Iterable[str]], list[str]]


def last_drop(data: Path, waldump: str, names: Names) -> Drop | None:
    """Return the last time that a table or database was dropped or emptied; None when the log here has none."""
    folder = data / "pg_wal"
    for first, last, end in spans(folder):

        def dump(*options: str, span: tuple[str, str] = (first, last)) -> Iterator[str]:
            return lines_of((waldump, "--path", str(folder), *options, *span))

        suspects = [line for line in dump("--rmgr=Transaction") if "; rels:" in line or "; dropped stats:" in line]
        for commit in filter(None, map(COMMIT.search, reversed(suspects))):
            if position(commit[2]) < end and (what := lost(data, commit, dump, names)):
                return Drop(what, commit[4], commit[3])
    return None


def spans(folder: Path) -> list[tuple[str, str, float]]:
    """Return the first and the last segment of every timeline that led to the present one, and where it ended.

    The newest comes first. What was left behind by a restore is no part of the present.
    """
    segments = sorted(each.name for each in folder.iterdir() if SEGMENT.fullmatch(each.name))
    if not segments:
        return []
    present = segments[-1][:8]
    history = folder / f"{present}.history"
    lines = [line.split() for line in history.read_text().splitlines() if line.strip()] if history.exists() else []
    ends = {present: float("inf")} | {f"{int(each[0]):08X}": position(each[1]) for each in reversed(lines)}
    own = {timeline: [name for name in segments if name.startswith(timeline)] for timeline in ends}
    return [(own[timeline][0], own[timeline][-1], end) for timeline, end in ends.items() if own[timeline]]


def position(text: str) -> int:
    """Return a place in the log as a number."""
    high, low = text.split("/")
    return int(high, 16) << 32 | int(low, 16)


def lines_of(argv: tuple[str, ...]) -> Iterator[str]:
    """Yield what a command prints. That it ends with an error is no news: the log ends in the middle of a segment."""
    environment = os.environ | {"TZ": "UTC", "LC_ALL": "C"}
    with subprocess.Popen(
        argv, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True, env=environment
    ) as tool:
        yield from tool.stdout or ()


def lost(data: Path, commit: re.Match[str], dump: Callable[..., Iterator[str]], names: Names) -> str:
    """Say what a transaction dropped or emptied; "" for nothing that had data of its own for long."""
    subs = re.search(r"; subxacts: ([\d ]+)", commit[5])
    records = [line for xid in (commit[1], *(subs[1].split() if subs else ())) for line in dump(f"--xid={xid}")]
    rows = [found.groups() for line in records if (found := ROW.search(line))]
    deleted, new = ([Row(*map(int, place)) for each, *place in rows if each == act] for act in ("DELETE", "INSERT"))
    if gone := [row.name(data) for row in deleted if row.catalogue(data) == DATABASES]:
        return "" if gone[0] == LOADING else f"database {gone[0] or '(its name is lost)'} was dropped"
    if "; rels:" not in commit[5]:
        # Views, and tables of one session.
        return ""
    # Tables have a type of their own; an index has none.
    if any(row.catalogue(data) == TYPES for row in deleted):
        tables = [row.name(data) for row in deleted if row.catalogue(data) == TABLES and row.is_table(data)]
        # Who writes a table anew makes a copy (pg_temp_NUMBER), and drops what is left of it.
        copied = any(row.catalogue(data) == TYPES for row in new)
        return listed([name for name in tables if not name.startswith("pg_") and (name or not copied)], "dropped")
    if "; dropped stats:" not in commit[5]:
        locked = {found.groups() for line in records if (found := LOCKED.search(line))}
        bases = sorted({base for base, _ in locked})
        return listed(
            [name for base in bases for name in names(base, [r for b, r in locked if b == base])], "emptied"
        )
    return ""


def listed(names: list[str], fate: str) -> str:
    """Say what became of tables, in few words; "" when there are none."""
    if not names:
        return ""
    # Whoever made a table chose its name, and people read it at a terminal.
    shown = ["".join(sign if sign.isprintable() else "?" for sign in name) for name in sorted(filter(None, names))]
    shown = shown or ["(its name is lost)"]
    if len(shown) == 1:
        return f"table {shown[0]} was {fate}"
    more = f" and {len(shown) - 3} more" if len(shown) > 3 else ""
    return f"tables {', '.join(shown[:3])}{more} were {fate}"


@dataclass(frozen=True)
class Row:
    """A deleted row of a catalogue; ``database`` 0 stands for what all databases share."""

    offset: int
    tablespace: int
    database: int
    file: int
    block: int

    def folder(self, data: Path) -> Path:
        """Return where the catalogue is."""
        return data / "base" / str(self.database) if self.database else data / "global"

    def catalogue(self, data: Path) -> int:
        """Return which catalogue it is; 0 when the database is gone."""
        path = self.folder(data) / "pg_filenode.map"
        content = path.read_bytes() if path.exists() else b"\0" * 8
        (count,) = struct.unpack_from("=i", content, 4)
        known: dict[int, int] = {
            file: number for number, file in struct.iter_unpack("=II", content[8 : 8 + 8 * count])
        }
        return known.get(self.file, 0)

    def content(self, data: Path) -> bytes:
        """Return what the row held; nothing when others have its place."""
        with (self.folder(data) / str(self.file)).open("rb") as pages:
            pages.seek(self.block * PAGE)
            page = pages.read(PAGE).ljust(PAGE, b"\0")
        (item,) = struct.unpack_from("=I", page, ITEMS + 4 * (self.offset - 1))
        start, flags, length = item & 0x7FFF, item >> 15 & 3, item >> 17
        return page[start + page[start + HEADER] : start + length] if flags == NORMAL else b""

    def name(self, data: Path) -> str:
        """Return the second column, a name in both catalogues; "" when it is lost."""
        return self.content(data)[4:68].rstrip(b"\0").decode(errors="replace")

    def is_table(self, data: Path) -> bool:
        """Return whether a row of the list of tables is about one that holds data, or is lost."""
        return self.content(data)[KIND : KIND + 1] in (b"r", b"m", b"p", b"")
