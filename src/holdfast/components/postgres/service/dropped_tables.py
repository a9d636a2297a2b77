"""Finds the last DROP or TRUNCATE of a table or database, in the WAL that is still on this server.

WAL names objects by number only. The catalogue row that held the name is dead, and its page is soon pruned. So the
name is read from the page if it is still there, or else from a full-page image in the WAL.
"""

import os
import re
import struct
import sys
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from pathlib import Path
from tempfile import TemporaryDirectory

from holdfast.host import commands
from holdfast.host.waiting import FOREVER

SEGMENT = re.compile(r"[0-9A-F]{24}")
COMMIT = re.compile(r"tx: +(\d+), lsn: (\S+), prev (\S+), desc: COMMIT (\S+ \S+) UTC(;.*)")
ROW = re.compile(r"desc: (DELETE|INSERT)\b.*? off: (\d+),.* rel (\d+)/(\d+)/(\d+) blk (\d+)")
DROPPED = re.compile(r"; dropped stats: ([\d/ ]+)")
LOCKED = re.compile(r"xid \d+ db (\d+) rel (\d+)")
# The OIDs of three catalogues. Their files may have other numbers: pg_filenode.map says which.
DATABASES, TABLES, TYPES = 1262, 1259, 1247
# Of a page: its size, the offsets of pd_lower and of its line pointers, and LP_NORMAL. Of a row: the offsets of
# t_hoff and pg_class.relkind.
PAGE, LOWER, ITEMS, NORMAL, HEADER, KIND = 8192, 12, 24, 1, 22, 115
# The relkinds that hold data. A row that is lost may have been one of them.
TABLE_KINDS = (b"r", b"m", b"p", b"")
# The name of a database while a partial restore loads it. Nobody wants that one back.
LOADING = "holdfast_loading"
# Nor one in which a dump was tried, whose name ends so.
TRIAL = "-trial"


@dataclass(frozen=True)
class Drop:
    """What was lost (in words), when (UTC), and the LSN of the last WAL record before that."""

    what: str
    at: str
    before: str


# Asks the running server for the names of tables, given the OID of their database and their own.
Names = Callable[[str, Iterable[str]], list[str]]
# Runs pg_waldump with some options over one timeline.
Dump = Callable[..., Iterator[str]]


def last_drop(data: Path, waldump: str, names: Names) -> Drop | None:
    """Return the last drop or truncation of a table or database; None if the WAL on this server has none."""
    folder = data / "pg_wal"
    for first, last, end in spans(folder):

        def dump(*options: str, span: tuple[str, str] = (first, last)) -> Iterator[str]:
            return lines_of((waldump, "--path", str(folder), *options, *span))

        suspects = [line for line in dump("--rmgr=Transaction") if "; rels:" in line or "; dropped stats:" in line]
        for commit in filter(None, map(COMMIT.search, reversed(suspects))):
            if lsn_number(commit[2]) < end and (what := lost(data, commit, dump, names)):
                return Drop(what, commit[4], commit[3])
    return None


def spans(folder: Path) -> list[tuple[str, str, float]]:
    """Return the first and the last segment of every timeline that led to the present one, and where it ended.

    The newest comes first. Timelines that a restore has abandoned do not count.
    """
    segments = sorted(each.name for each in folder.iterdir() if SEGMENT.fullmatch(each.name))
    if not segments:
        return []
    present = segments[-1][:8]
    history = folder / f"{present}.history"
    lines = [line.split() for line in history.read_text().splitlines() if line.strip()] if history.exists() else []
    ends = {present: float("inf")} | {f"{int(each[0]):08X}": lsn_number(each[1]) for each in reversed(lines)}
    own = {timeline: [name for name in segments if name.startswith(timeline)] for timeline in ends}
    return [(own[timeline][0], own[timeline][-1], end) for timeline, end in ends.items() if own[timeline]]


def lsn_number(text: str) -> int:
    """Return an LSN as a number."""
    high, low = text.split("/")
    return int(high, 16) << 32 | int(low, 16)


def lines_of(argv: tuple[str, ...]) -> Iterator[str]:
    """Yield what a command prints. Its exit code means nothing: pg_waldump fails wherever the WAL ends."""
    env = os.environ | {"TZ": "UTC", "LC_ALL": "C"}
    # It takes as long as there is WAL; the operator's side has a timeout.
    with commands.started(argv, FOREVER, stderr=commands.DEVNULL, env=env) as tool:
        yield from (line.decode(errors="replace") for line in tool.stdout or ())


def lost(data: Path, commit: re.Match[str], dump: Dump, names: Names) -> str:
    """Say what a transaction dropped or emptied; "" if it was nothing with lasting data."""
    subs = re.search(r"; subxacts: ([\d ]+)", commit[5])
    xids = (commit[1], *(subs[1].split() if subs else ()))
    records = [line for xid in xids for line in dump(f"--xid={xid}")]
    rows = [found.groups() for line in records if (found := ROW.search(line))]
    deleted, new = ([Row(*map(int, at)) for each, *at in rows if each == act] for act in ("DELETE", "INSERT"))
    oids = {int(oid) for stats in DROPPED.findall(commit[5]) for oid in re.findall(r"\d+", stats)}

    def deleted_from(catalogue: int) -> list[bytes]:
        return contents([row for row in deleted if row.catalogue(data) == catalogue], oids, data, dump)

    if gone := [name_in(each) for each in deleted_from(DATABASES)]:
        is_temporary = gone[0] == LOADING or gone[0].endswith(TRIAL)
        return "" if is_temporary else f"database {gone[0] or '(its name is lost)'} was dropped"
    if "; rels:" not in commit[5]:
        # Views, and temporary tables.
        return ""
    # Tables have a type of their own; an index has none.
    if any(row.catalogue(data) == TYPES for row in deleted):
        tables = [name_in(each) for each in deleted_from(TABLES) if each[KIND : KIND + 1] in TABLE_KINDS]
        # A table rewrite makes a copy (pg_temp_NUMBER), and drops what is left of it.
        copied = any(row.catalogue(data) == TYPES for row in new)
        return listed([name for name in tables if not name.startswith("pg_") and (name or not copied)], "dropped")
    if not oids:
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
    """A row of a catalogue by its place; ``database`` 0 stands for what all databases share."""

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

    def pages(self, data: Path, images: Path) -> Iterator[bytes]:
        """Yield its page as it is on disk, and then as the full-page ``images`` show it, newest first."""
        with (self.folder(data) / str(self.file)).open("rb") as file:
            file.seek(self.block * PAGE)
            yield file.read(PAGE).ljust(PAGE, b"\0")
        for image in sorted(images.glob(f"*.{self.file}.{self.block}_main"), reverse=True):
            yield image.read_bytes()

    def columns_on(self, page: bytes) -> bytes:
        """Return the columns of whatever row a page has in this place; nothing if it has none."""
        pointer = ITEMS + 4 * (self.offset - 1)
        if pointer >= struct.unpack_from("=H", page, LOWER)[0]:
            return b""
        (item,) = struct.unpack_from("=I", page, pointer)
        start, flags, length = item & 0x7FFF, item >> 15 & 3, item >> 17
        return page[start + page[start + HEADER] : start + length] if flags == NORMAL else b""


def contents(rows: list[Row], oids: set[int], data: Path, dump: Dump) -> list[bytes]:
    """Return the columns of deleted rows of one catalogue; nothing for a row that is lost.

    Other rows have had the same place. The right one has one of the ``oids`` that were dropped.
    """
    if not rows:
        return []
    relation = f"{rows[0].tablespace}/{rows[0].database}/{rows[0].file}"
    with TemporaryDirectory() as images:
        list(dump("--quiet", f"--relation={relation}", f"--save-fullpage={images}"))
        versions = (map(row.columns_on, row.pages(data, Path(images))) for row in rows)
        return [next((each for each in found if oid_in(each) in oids), b"") for found in versions]


def oid_in(columns: bytes) -> int | None:
    """Return the first column of a row of pg_class or pg_database."""
    return int.from_bytes(columns[:4], sys.byteorder) if columns else None


def name_in(columns: bytes) -> str:
    """Return the second column of a row of pg_class or pg_database; "" when the row is lost."""
    return columns[4:68].rstrip(b"\0").decode(errors="replace")
