"""Dumps of databases: how an engine reads one, and the talk by which it loads it.

An engine asks for statements to be run and is told the answers; whoever has a session runs them. So all that an
engine knows of dumps is pure, and no program that takes commands besides SQL ever reads the text of a stranger.
"""

import re
from collections.abc import Callable, Generator, Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from typing import Any, TypeAlias, TypeVar

from holdfast.model.errors import KnownError

T = TypeVar("T")
# So much is sent at once; in a cluster that copies transactions as a whole it is also the size of one.
BATCH_BYTES = 2**20
# Neither engine takes a longer statement or row. Without a limit, a small compressed file could fill all memory.
STATEMENT_BYTES_MAX = 2**30
# Follows an application's account in the name of the account and the database in which a dump is tried.
TRIAL = "-trial"
TRUNCATED = "the dump has no end: its last lines are missing. Make it again, or copy it again"
_BLANK = re.compile(rb"\s*+")
Rows: TypeAlias = tuple[tuple[Any, ...], ...]
# Tells whether a column takes a text whole. Dumps switch strict mode off, so a longer one is cut without a word.
Fits: TypeAlias = Callable[[bytes], bool]
# Gets the name of a table, a text in one of its rows, and what fits there; returns the text to load.
Edit: TypeAlias = Callable[[str, bytes, Fits], bytes]


class DumpError(KnownError):
    """A dump that cannot be loaded; the message says why, and what helps."""


@dataclass(frozen=True, slots=True)
class Refusal:
    """What the database answers instead of rows when it refuses a statement."""

    message: str


@dataclass(frozen=True, slots=True)
class Ask:
    """Statements for the database.

    - ``line``: where they begin in the dump; 0 for those of our own.
    - ``data``: what the server reads after the statement.
    - ``may_fail``: a refusal is an answer like others; else it is the end.
    """

    text: bytes
    line: int = 0
    data: Iterable[bytes] | None = None
    may_fail: bool = False


@dataclass(frozen=True, slots=True)
class Statement:
    """A statement of a dump, or a comment between two; the line on which it begins, and the rows that follow it."""

    text: bytes
    line: int
    rows: Iterable[bytes] | None = None


Answer: TypeAlias = Rows | Refusal
Talk: TypeAlias = Generator[Ask, Answer, T]
Load: TypeAlias = Callable[[Iterable[bytes], str, bool], Talk[Talk[tuple[str, ...]]]]


@dataclass(slots=True)
class Contents:
    """What a dump has, as it is read. ``rows``: how many, by table. ``changed``: what is not loaded as it is written.

    ``changed`` has the things that a sentence is true of: ``{"became InnoDB tables": {"orders": None}}``.
    ``size_bytes``: of the file, unpacked. ``views``: their names, written like those of tables.
    """

    rows: dict[str, int] = field(default_factory=dict)
    changed: dict[str, dict[str, None]] = field(default_factory=dict)
    size_bytes: int = 0
    views: set[str] = field(default_factory=set)

    def note(self, sentence: str, thing: str) -> None:
        """Remember that something is not loaded as it is written."""
        self.changed.setdefault(sentence, {})[thing] = None

    def add(self, table: str, rows: int) -> None:
        """Count rows of a table."""
        self.rows[table] = self.rows.get(table, 0) + rows


@dataclass(frozen=True, slots=True)
class Dumps:
    """How dumps come into a database of an engine.

    ``load`` and ``count`` get the database of their session. That is the application's own, or one that belongs to a
    temporary account of the same name: a trial's, or the one that ``beside`` names. The rest runs as the application.

    - ``known``: whether a dump is one of its own, by its first bytes; ``takes``: what that is, in words.
    - ``export``: the command that prints one on the old server.
    - ``read``: what is in a whole dump. Raises DumpError.
    - ``portable``: turns the output of `SqlTerms.dump_command` into an export that no client finds a command in;
      None if it is one already. Raises DumpError.
    - ``present``: the tables and views that are there now. Raises DumpError if they could not be replaced.
    - ``server_address``: a query for the address of the member that a session has reached.
    - ``load(dump, database, replace)``: loads it where nobody sees it, and returns the talk that puts it in place: a
      short one, that nobody should interrupt. Until then all is as it was. That one returns what the database would
      not take, though the dump can do without. Raises DumpError.
    - ``clean(database)``: removes what a load left that did not end; None when nothing is left.
    - ``count(database, tables)``: how many rows a load has brought, asked before it is in place; None for no table.
      Tables that ``load`` leaves out on purpose are absent.
    - ``beside(database)``: where a real import is loaded; None for a transaction in the application's database.
    - ``texts(dump, table)``: the texts in the rows of a table. ``editing``: a ``load`` that changes texts on the way.
    """

    known: Callable[[bytes], bool]
    takes: str
    export: str
    read: Callable[[Iterable[bytes]], Contents]
    portable: Callable[[Iterable[bytes]], Iterator[bytes] | None]
    server_address: bytes
    present: Callable[[str], Talk[tuple[str, ...]]]
    load: Load
    count: Callable[[str, Iterable[str]], Talk[Mapping[str, int | None]]]
    clean: Callable[[str], Talk[None]] | None = None
    beside: Callable[[str], str] | None = None
    texts: Callable[[Iterable[bytes], str], Iterator[bytes]] | None = None
    editing: Callable[[Edit], Load] | None = None


def batched(statements: Iterable[Statement], first: bytes = b"", last: bytes = b"") -> Iterator[Statement]:
    """Yield statements; INSERTs that follow each other are sent as one, for each answer takes its time on the way.

    ``first`` and ``last`` are put around several.
    """
    inserts, size = list[Statement](), 0
    for each in statements:
        is_insert = each.text[:7].upper().startswith((b"INSERT", b"REPLACE"))
        if inserts and (not is_insert or size + len(each.text) > BATCH_BYTES):
            yield _together(inserts, first, last)
            inserts, size = [], 0
        if is_insert:
            inserts.append(each)
            size += len(each.text)
        else:
            yield each
    if inserts:
        yield _together(inserts, first, last)


def _together(inserts: list[Statement], first: bytes, last: bytes) -> Statement:
    if len(inserts) == 1:
        return inserts[0]
    texts = (first, *(each.text for each in inserts), last)
    return Statement(b";\n".join(filter(None, texts)), inserts[0].line)


class Text:
    """A text that comes in pieces and is taken from its front. ``line``: the number of the first one that is left.

    What is left begins at ``at`` in ``buffer``.
    """

    def __init__(self, pieces: Iterable[bytes]) -> None:
        self._pieces: Iterator[bytes] = filter(None, pieces)
        self.buffer, self.at, self.line = b"", 0, 1

    def __len__(self) -> int:
        return len(self.buffer) - self.at

    def more(self) -> bool:
        """Add to what is there, as much again, so that a long text is not copied often. False at its end.

        Raises DumpError beyond `STATEMENT_BYTES_MAX`.
        """
        if len(self) > STATEMENT_BYTES_MAX:
            raise DumpError(f"what begins on line {self.line} is longer than a database takes: the dump is damaged")
        wanted_bytes = min(len(self), STATEMENT_BYTES_MAX - len(self))
        found, size = [self.buffer[self.at :]], 0
        while size <= wanted_bytes and (piece := next(self._pieces, b"")):
            found.append(piece)
            size += len(piece)
        self.buffer, self.at = b"".join(found), 0
        return size > 0

    def take(self, size: int) -> bytes:
        """Take so many bytes away."""
        taken = self.buffer[self.at : self.at + size]
        self.at += len(taken)
        self.line += taken.count(b"\n")
        return taken

    def take_line(self) -> bytes:
        """Take the rest of a line away, and return it without what is blank at its end."""
        end = self.find(b"\n")
        return self.take(end if end >= 0 else len(self)).rstrip()

    def take_to(self, end: int) -> bytes:
        """Take away what ends there. Raises DumpError when it has no end (-1)."""
        if end < 0:
            raise DumpError(f"the dump ends in the middle of what begins on line {self.line}: make or copy it again")
        return self.take(end)

    def behind(self, sought: bytes, start: int) -> int:
        """Return how far away the end of something is, -1 when it does not come."""
        found = self.find(sought, start)
        return found + len(sought) if found >= 0 else -1

    def find(self, sought: bytes, start: int = 0) -> int:
        """Return how far away something is, -1 when it does not come."""
        while (found := self.buffer.find(sought, self.at + start)) < 0:
            start = max(start, len(self) - len(sought) + 1)
            if not self.more():
                return -1
        return found - self.at

    def pass_over(self, plain: re.Pattern[bytes], start: int) -> int:
        """Return how far one gets from somewhere by a pattern that takes a bounded part at a time."""
        while (found := plain.match(self.buffer, self.at + start)) and found.end() > self.at + start:
            start = found.end() - self.at
        return start

    def skip_blanks(self) -> None:
        """Take away what is blank at the front."""
        while blank := _BLANK.match(self.buffer, self.at):
            self.take(blank.end() - self.at)
            if len(self) or not self.more():
                return
