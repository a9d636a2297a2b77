"""Database dumps: how an engine parses one, and the SQL script that loads it.

The script is a generator that yields statements and receives their results; the caller runs them in its session. This
keeps an engine's dump code pure. It also keeps an untrusted dump away from command-line clients, which would execute
commands other than SQL.
"""

import re
from collections.abc import Callable, Generator, Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from typing import Any, TypeAlias, TypeVar

from holdfast.common.errors import KnownError

T = TypeVar("T")
# The size of a batch of INSERTs. If a cluster replicates whole transactions, it is also the size of a transaction.
BATCH_BYTES = 2**20
# The longest statement or row that a database accepts. Without a limit, a small compressed file could fill memory.
STATEMENT_BYTES_MAX = 2**30
# A trial import loads a dump into a temporary database. That database and its account are named after the
# application's account, with this suffix.
TRIAL_SUFFIX = "-trial"
TRUNCATED_MESSAGE = "the dump is truncated: its last lines are missing. Export or copy it again"
_WHITESPACE = re.compile(rb"\s*+")
Rows: TypeAlias = tuple[tuple[Any, ...], ...]
# Returns whether a text fits into a column. The database would silently truncate a text that is too long, because
# dumps turn strict mode off.
FitsColumn: TypeAlias = Callable[[bytes], bool]
# Takes a table name, a text from one of its rows, and the column's `FitsColumn`; returns the text to load.
EditText: TypeAlias = Callable[[str, bytes, FitsColumn], bytes]


class DumpError(KnownError):
    """A dump cannot be loaded. The message gives the reason and a remedy."""


@dataclass(frozen=True, slots=True)
class Refusal:
    """The error that the database returns instead of rows when it rejects a statement."""

    message: str


@dataclass(frozen=True, slots=True)
class Query:
    """Statements to send to the database.

    - ``line``: their first line in the dump; 0 for Holdfast's own statements.
    - ``data``: input that the server reads after the statement.
    - ``may_fail``: whether an error is returned as a `Refusal` instead of aborting the script.
    """

    text: bytes
    line: int = 0
    data: Iterable[bytes] | None = None
    may_fail: bool = False


@dataclass(frozen=True, slots=True)
class Statement:
    """A statement of a dump, or a comment between two statements.

    ``line`` is the number of its first line. ``rows`` is the data that follows it in the dump, as after COPY.
    """

    text: bytes
    line: int
    rows: Iterable[bytes] | None = None


Answer: TypeAlias = Rows | Refusal
SqlScript: TypeAlias = Generator[Query, Answer, T]
# The type of `Dumps.load`.
Load: TypeAlias = Callable[[Iterable[bytes], str, bool], SqlScript[SqlScript[tuple[str, ...]]]]


@dataclass(slots=True)
class DumpContents:
    """A summary of a dump, filled in while the dump is read.

    - ``rows``: the row count of each table.
    - ``changes``: the objects that are not loaded verbatim, grouped by a description of what changes. The inner dict
      is an ordered set: ``{"became InnoDB tables": {"orders": None}}``.
    - ``size_bytes``: the uncompressed size of the dump.
    - ``views``: the names of views, in the same format as table names.
    """

    rows: dict[str, int] = field(default_factory=dict)
    changes: dict[str, dict[str, None]] = field(default_factory=dict)
    size_bytes: int = 0
    views: set[str] = field(default_factory=set)

    def record_change(self, sentence: str, name: str) -> None:
        """Record that the object ``name`` is not loaded verbatim; ``sentence`` describes the change."""
        self.changes.setdefault(sentence, {})[name] = None

    def add_rows(self, table: str, rows: int) -> None:
        """Add to the row count of a table."""
        self.rows[table] = self.rows.get(table, 0) + rows


@dataclass(frozen=True, slots=True)
class Dumps:
    """An engine's functions for importing dumps.

    Several of them return a *script* (`SqlScript`): a generator that yields queries and receives their answers.
    Scripts run under the application's account, with one exception: if ``load`` or ``count`` is given a temporary
    database, its script runs under the temporary account of the same name.

    - ``recognizes``: returns whether the first bytes of a file are those of one of the engine's dumps.
    - ``format_description``: describes the accepted format, for messages.
    - ``export_command``: the command that prints a dump on the old server.
    - ``import_bytes_per_s``: how fast an uncompressed dump is imported; see "Real data sizes" in docs/measured.md.
    - ``read``: summarises a whole dump. Raises DumpError.
    - ``make_portable``: converts the output of `SqlTerms.dump_command` into an export without client commands. It
      returns None if no conversion is needed. Raises DumpError.
    - ``server_address``: a query for the address of the member that a session is connected to.
    - ``existing_tables``: lists the existing tables and views. Raises DumpError if an import cannot replace them.
    - ``load(dump, database, replace)``: imports in two steps. The first script loads the data where the application
      cannot see it, and returns the second. The second script publishes the data; with ``replace``, it also removes
      the application's existing objects. It is short and should not be interrupted. Its result lists the optional
      parts of the dump that the database rejected. Raises DumpError.
    - ``count(database, tables)``: counts the rows of each loaded table before it is published. The count is
      None for a missing table. Tables that ``load`` skips on purpose are omitted.
    - ``clean(database)``: removes the leftovers of an interrupted load; None if the engine leaves none.
    - ``load_target(database)``: names the temporary database that a real import, as opposed to a trial, loads into.
      The field is None if the engine loads the dump straight into the application's database, in a transaction.
    - ``texts(dump, table)``: yields the text values in a table's rows.
    - ``load_with_edits``: returns a variant of ``load`` that edits the text values.
    - ``table_export_command``: prints a dump of one table on the old server. The caller appends the names of the
      database and the table.
    """

    recognizes: Callable[[bytes], bool]
    format_description: str
    export_command: str
    import_bytes_per_s: float
    read: Callable[[Iterable[bytes]], DumpContents]
    make_portable: Callable[[Iterable[bytes]], Iterator[bytes] | None]
    server_address: bytes
    existing_tables: Callable[[str], SqlScript[tuple[str, ...]]]
    load: Load
    count: Callable[[str, Iterable[str]], SqlScript[Mapping[str, int | None]]]
    clean: Callable[[str], SqlScript[None]] | None = None
    load_target: Callable[[str], str] | None = None
    texts: Callable[[Iterable[bytes], str], Iterator[bytes]] | None = None
    load_with_edits: Callable[[EditText], Load] | None = None
    table_export_command: tuple[str, ...] = ()


def batch_inserts(statements: Iterable[Statement], prefix: bytes = b"", suffix: bytes = b"") -> Iterator[Statement]:
    """Yield the statements, with consecutive INSERTs joined into one to save round trips.

    The statements ``prefix`` and ``suffix`` enclose each batch of more than one INSERT.
    """
    inserts, batch_bytes = list[Statement](), 0
    for statement in statements:
        is_insert = statement.text[:7].upper().startswith((b"INSERT", b"REPLACE"))
        if inserts and (not is_insert or batch_bytes + len(statement.text) > BATCH_BYTES):
            yield _join_inserts(inserts, prefix, suffix)
            inserts, batch_bytes = [], 0
        if is_insert:
            inserts.append(statement)
            batch_bytes += len(statement.text)
        else:
            yield statement
    if inserts:
        yield _join_inserts(inserts, prefix, suffix)


def _join_inserts(inserts: list[Statement], prefix: bytes, suffix: bytes) -> Statement:
    if len(inserts) == 1:
        return inserts[0]
    texts = (prefix, *(insert.text for insert in inserts), suffix)
    return Statement(b";\n".join(filter(None, texts)), inserts[0].line)


class DumpBuffer:
    """A buffer over a text that arrives in pieces and is consumed from the front.

    The unconsumed text starts at the index ``position`` of ``buffer``, and on line ``line`` of the dump. In all
    methods, offsets are relative to ``position``.
    """

    def __init__(self, pieces: Iterable[bytes]) -> None:
        self._pieces: Iterator[bytes] = filter(None, pieces)
        self.buffer, self.position, self.line = b"", 0, 1

    def __len__(self) -> int:
        return len(self.buffer) - self.position

    def read_more(self) -> bool:
        """Read more input, doubling the buffer so that a long text is rarely copied. Return False at the end.

        Raises DumpError if the unconsumed text exceeds `STATEMENT_BYTES_MAX`.
        """
        if len(self) > STATEMENT_BYTES_MAX:
            raise DumpError(f"the statement or row on line {self.line} is too long to load: the dump is damaged")
        wanted_bytes = min(len(self), STATEMENT_BYTES_MAX - len(self))
        pieces, added_bytes = [self.buffer[self.position :]], 0
        while added_bytes <= wanted_bytes and (piece := next(self._pieces, b"")):
            pieces.append(piece)
            added_bytes += len(piece)
        self.buffer, self.position = b"".join(pieces), 0
        return added_bytes > 0

    def take(self, size: int) -> bytes:
        """Consume and return up to ``size`` buffered bytes."""
        taken = self.buffer[self.position : self.position + size]
        self.position += len(taken)
        self.line += taken.count(b"\n")
        return taken

    def take_line(self) -> bytes:
        """Consume the rest of the line, and return it without trailing whitespace."""
        end = self.find(b"\n")
        return self.take(end if end >= 0 else len(self)).rstrip()

    def take_to(self, end: int) -> bytes:
        """Consume and return the text up to the offset ``end``. Raises DumpError for -1 (no end was found)."""
        if end < 0:
            raise DumpError(f"the dump ends in the middle of the statement on line {self.line}: export it again")
        return self.take(end)

    def find_end(self, needle: bytes, start: int) -> int:
        """Return the offset just past the next ``needle``, or -1 if there is none."""
        offset = self.find(needle, start)
        return offset + len(needle) if offset >= 0 else -1

    def find(self, needle: bytes, start: int = 0) -> int:
        """Return the offset of the next ``needle``, reading more input as needed; -1 if there is none."""
        while (index := self.buffer.find(needle, self.position + start)) < 0:
            start = max(start, len(self) - len(needle) + 1)
            if not self.read_more():
                return -1
        return index - self.position

    def skip_matches(self, pattern: re.Pattern[bytes], start: int) -> int:
        """Return the offset after repeated matches of ``pattern`` from ``start``. It reads no more input."""
        while (match := pattern.match(self.buffer, self.position + start)) and match.end() > self.position + start:
            start = match.end() - self.position
        return start

    def skip_blanks(self) -> None:
        """Consume leading whitespace."""
        while whitespace := _WHITESPACE.match(self.buffer, self.position):
            self.take(whitespace.end() - self.position)
            if len(self) or not self.read_more():
                return
