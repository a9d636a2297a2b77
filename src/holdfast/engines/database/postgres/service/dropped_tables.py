"""Find the last DROP or TRUNCATE of a table or database in the WAL that is still on this server.

WAL names objects by number only. A dropped object's name is in a dead catalogue row, which is soon pruned.
So the name is read from the catalogue's page if the row is still there, or else from a full-page image in the WAL.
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

from .wal import SEGMENT, parse_lsn

COMMIT = re.compile(r"tx: +(\d+), lsn: (\S+), prev (\S+), desc: COMMIT (\S+ \S+) UTC(;.*)")
ROW_CHANGE = re.compile(r"desc: (DELETE|INSERT)\b.*? off: (\d+),.* rel (\d+)/(\d+)/(\d+) blk (\d+)")
DROPPED_OBJECTS = re.compile(r"; dropped stats: ([\d/ ]+)")
LOCKED_RELATION = re.compile(r"xid \d+ db (\d+) rel (\d+)")
# The OIDs of three catalogues. Their file numbers may differ; pg_filenode.map has the mapping.
PG_DATABASE_OID, PG_CLASS_OID, PG_TYPE_OID = 1262, 1259, 1247
PAGE_BYTES = 8192
# The offsets in a page of the header field pd_lower, which marks the end of the line pointers, and of those pointers.
PD_LOWER_OFFSET, LINE_POINTERS_OFFSET = 12, 24
# The flags of a line pointer that is in use.
LP_NORMAL = 1
# The offset in a row's header of the field t_hoff, which says where the column data begins.
T_HOFF_OFFSET = 22
# The offset of relkind in the column data of a pg_class row.
RELKIND_OFFSET = 115
# The values of relkind for relations that hold data. b"" means an unknown kind, which may hold data too.
TABLE_KINDS = (b"r", b"m", b"p", b"")
# The names of the server's own transient tables. An application's table may begin with pg_ too.
REWRITE_COPY = re.compile(r"pg_(temp|toast)_\d+")
# The temporary name of a database that is being restored from a backup. Dropping that database loses no data.
LOADING_DATABASE = "holdfast_loading"
# The name suffix of a temporary database in which a dump was tested. Dropping that one loses no data either.
TRIAL_SUFFIX = "-trial"


@dataclass(frozen=True)
class Drop:
    """A transaction that dropped or truncated a table, or dropped a database.

    - ``committed_at``: the time of its commit, in UTC.
    - ``previous_lsn``: the LSN of the WAL record before its commit.
    """

    description: str
    committed_at: str
    previous_lsn: str


# Looks up table names on the running server, given the database's OID and the tables' OIDs.
TableNameLookup = Callable[[str, Iterable[str]], list[str]]
# Runs pg_waldump over one timeline with the given options.
WalDump = Callable[..., Iterator[str]]


def find_last_drop(data: Path, waldump_path: str, look_up_tables: TableNameLookup) -> Drop | None:
    """Return the last drop or truncation of a table or database; None if the WAL on this server has none."""
    folder = data / "pg_wal"
    for first_segment, last_segment, end_lsn in list_timeline_spans(folder):

        def run_waldump(*options: str, span: tuple[str, str] = (first_segment, last_segment)) -> Iterator[str]:
            return stream_output_lines((waldump_path, "--path", str(folder), *options, *span))

        candidate_lines = [
            line for line in run_waldump("--rmgr=Transaction") if "; rels:" in line or "; dropped stats:" in line
        ]
        for commit in filter(None, map(COMMIT.search, reversed(candidate_lines))):
            _, lsn, previous_lsn, committed_at, _ = commit.groups()
            if parse_lsn(lsn) < end_lsn and (description := describe_loss(data, commit, run_waldump, look_up_tables)):
                return Drop(description, committed_at, previous_lsn)
    return None


def list_timeline_spans(folder: Path) -> list[tuple[str, str, float]]:
    """Return (first segment, last segment, end LSN) for the current timeline and each of its ancestors.

    The newest comes first. Timelines that a restore has abandoned are left out.
    """
    segments = sorted(path.name for path in folder.iterdir() if SEGMENT.fullmatch(path.name))
    if not segments:
        return []
    current_timeline = segments[-1][:8]
    history = folder / f"{current_timeline}.history"
    lines = [line.split() for line in history.read_text().splitlines() if line.strip()] if history.exists() else []
    end_lsns = {current_timeline: float("inf")}
    end_lsns |= {f"{int(timeline):08X}": parse_lsn(fork_lsn) for timeline, fork_lsn, *_ in reversed(lines)}
    spans = []
    for timeline, end_lsn in end_lsns.items():
        if names := [name for name in segments if name.startswith(timeline)]:
            spans.append((names[0], names[-1], end_lsn))
    return spans


def stream_output_lines(argv: tuple[str, ...]) -> Iterator[str]:
    """Yield a command's stdout lines. The exit code is ignored: pg_waldump always fails at the end of the WAL."""
    env = os.environ | {"TZ": "UTC", "LC_ALL": "C"}
    # The duration depends on the amount of WAL; the operator's command enforces a timeout.
    with commands.spawn(argv, FOREVER, stderr=commands.DEVNULL, env=env) as process:
        yield from (line.decode(errors="replace") for line in process.stdout or ())


def describe_loss(data: Path, commit: re.Match[str], run_waldump: WalDump, look_up_tables: TableNameLookup) -> str:
    """Describe what a transaction dropped or truncated; "" if it removed no permanent data.

    ``commit`` is the match of `COMMIT` on the transaction's commit record. In that record, "rels" lists the files
    that were removed, and "dropped stats" lists the objects that were dropped.
    """
    top_xid, details = commit[1], commit[5]
    subxacts = re.search(r"; subxacts: ([\d ]+)", details)
    xids = (top_xid, *(subxacts[1].split() if subxacts else ()))
    records = [line for xid in xids for line in run_waldump(f"--xid={xid}")]
    row_changes = [match.groups() for line in records if (match := ROW_CHANGE.search(line))]
    deleted_rows = [RowLocation(*map(int, location)) for action, *location in row_changes if action == "DELETE"]
    inserted_rows = [RowLocation(*map(int, location)) for action, *location in row_changes if action == "INSERT"]
    oids = {int(oid) for stats in DROPPED_OBJECTS.findall(details) for oid in re.findall(r"\d+", stats)}

    def read_rows_deleted_from(catalogue: int) -> list[bytes]:
        return read_deleted_rows(
            [row for row in deleted_rows if row.catalogue(data) == catalogue], oids, data, run_waldump
        )

    if database_names := [parse_row_name(columns) for columns in read_rows_deleted_from(PG_DATABASE_OID)]:
        is_temporary = database_names[0] == LOADING_DATABASE or database_names[0].endswith(TRIAL_SUFFIX)
        return "" if is_temporary else f"database {database_names[0] or '(name unknown)'} was dropped"
    if "; rels:" not in details:
        # No permanent file was removed, so only views or temporary tables were dropped.
        return ""
    # Every table has a row in pg_type, and an index has none. So a row deleted from pg_type indicates a table.
    if any(row.catalogue(data) == PG_TYPE_OID for row in deleted_rows):
        tables = [
            parse_row_name(columns)
            for columns in read_rows_deleted_from(PG_CLASS_OID)
            if columns[RELKIND_OFFSET : RELKIND_OFFSET + 1] in TABLE_KINDS
        ]
        # A table rewrite, such as VACUUM FULL, creates a copy named pg_temp_NUMBER and drops it, which is no loss.
        # If a dropped table's name cannot be recovered, the table is assumed to be such a copy, provided that the
        # transaction also created a table.
        is_rewrite = any(row.catalogue(data) == PG_TYPE_OID for row in inserted_rows)
        user_tables = [name for name in tables if not REWRITE_COPY.fullmatch(name) and (name or not is_rewrite)]
        return describe_tables(user_tables, "dropped")
    # Files were removed, but no object was dropped: the transaction truncated the tables that it had locked.
    if not oids:
        locked_relations = {match.groups() for line in records if (match := LOCKED_RELATION.search(line))}
        truncated_tables: list[str] = []
        for database in sorted({database for database, _ in locked_relations}):
            relation_oids = [oid for lock_database, oid in locked_relations if lock_database == database]
            truncated_tables += look_up_tables(database, relation_oids)
        return describe_tables(truncated_tables, "emptied")
    return ""


def describe_tables(names: list[str], action: str) -> str:
    """Return a short message such as "table orders was dropped"; "" if ``names`` is empty."""
    if not names:
        return ""
    # Table names are untrusted, and the message is printed on a terminal.
    safe_names = [
        "".join(char if char.isprintable() else "?" for char in name) for name in sorted(filter(None, names))
    ]
    safe_names = safe_names or ["(name unknown)"]
    if len(safe_names) == 1:
        return f"table {safe_names[0]} was {action}"
    suffix = f" and {len(safe_names) - 3} more" if len(safe_names) > 3 else ""
    return f"tables {', '.join(safe_names[:3])}{suffix} were {action}"


@dataclass(frozen=True)
class RowLocation:
    """The physical location of a catalogue row.

    ``item_number`` is the number of the row's line pointer in its page. ``database`` is 0 for the shared catalogues.
    """

    item_number: int
    tablespace: int
    database: int
    file: int
    block: int

    def folder(self, data: Path) -> Path:
        """Return the directory that holds the catalogue's file."""
        return data / "base" / str(self.database) if self.database else data / "global"

    def catalogue(self, data: Path) -> int:
        """Return the OID of the row's catalogue; 0 if the database no longer exists."""
        path = self.folder(data) / "pg_filenode.map"
        if not path.exists():
            return 0
        # The file consists of 4-byte integers: a magic number, a count, and that many pairs of OID and file number.
        content = path.read_bytes()
        (count,) = struct.unpack_from("=i", content, 4)
        mappings = struct.iter_unpack("=II", content[8 : 8 + 8 * count])
        oid_by_file: dict[int, int] = {file: oid for oid, file in mappings}
        return oid_by_file.get(self.file, 0)

    def pages(self, data: Path, images: Path) -> Iterator[bytes]:
        """Yield the row's page from disk, then its full-page images from the folder ``images``, newest first."""
        with (self.folder(data) / str(self.file)).open("rb") as file:
            file.seek(self.block * PAGE_BYTES)
            yield file.read(PAGE_BYTES).ljust(PAGE_BYTES, b"\0")
        for image in sorted(images.glob(f"*.{self.file}.{self.block}_main"), reverse=True):
            yield image.read_bytes()

    def columns_on(self, page: bytes) -> bytes:
        """Return the column data of the row at this location in ``page``; b"" if there is none."""
        pointer_offset = LINE_POINTERS_OFFSET + 4 * (self.item_number - 1)
        if pointer_offset >= struct.unpack_from("=H", page, PD_LOWER_OFFSET)[0]:
            return b""
        (line_pointer,) = struct.unpack_from("=I", page, pointer_offset)
        # A line pointer has 15 bits for the row's offset, 2 bits of flags, and 15 bits for the row's length.
        start, flags, length = line_pointer & 0x7FFF, line_pointer >> 15 & 3, line_pointer >> 17
        return page[start + page[start + T_HOFF_OFFSET] : start + length] if flags == LP_NORMAL else b""


def read_deleted_rows(rows: list[RowLocation], oids: set[int], data: Path, run_waldump: WalDump) -> list[bytes]:
    """Return the column data of deleted rows of one catalogue; b"" for a row that cannot be recovered.

    The same location may hold different rows in different versions of its page, because locations are reused. The
    deleted row is the one whose OID is among ``oids``, the OIDs of the dropped objects.
    """
    if not rows:
        return []
    relation = f"{rows[0].tablespace}/{rows[0].database}/{rows[0].file}"
    with TemporaryDirectory() as images:
        # pg_waldump runs only as its output is consumed.
        list(run_waldump("--quiet", f"--relation={relation}", f"--save-fullpage={images}"))
        deleted_rows = []
        for row in rows:
            versions = (row.columns_on(page) for page in row.pages(data, Path(images)))
            deleted_rows.append(next((columns for columns in versions if parse_row_oid(columns) in oids), b""))
        return deleted_rows


def parse_row_oid(columns: bytes) -> int | None:
    """Return the OID (first column) of a pg_class or pg_database row; None if the row is lost."""
    return int.from_bytes(columns[:4], sys.byteorder) if columns else None


def parse_row_name(columns: bytes) -> str:
    """Return the name (second column) of a pg_class or pg_database row; "" if the row is lost."""
    return columns[4:68].rstrip(b"\0").decode(errors="replace")
