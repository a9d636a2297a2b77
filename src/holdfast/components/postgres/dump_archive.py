"""An archive of pg_dump (``--format=custom``) as the text that pg_restore makes of it.

`pg_restore -f -` cannot replace this. Every statement is checked and rewritten on the operator's computer
(`dump_rules.py`), where pg_restore may be missing or older than the archive. On a database host it would be a parser
in C that reads a stranger's file beside production, and the dump would cross the network three times: there, back as
text, and there again.

The layout is that of PostgreSQL's pg_backup_archiver.c: a table of contents, then the tables' rows in the same order.
"""

import zlib
from collections.abc import Iterable, Iterator
from dataclasses import dataclass

from holdfast.model.dump import BATCH_BYTES, STATEMENT_BYTES_MAX, DumpError, Text

MAGIC = b"PGDMP"
END = b"--\n-- PostgreSQL database dump complete\n--\n"
_DAMAGED = "the archive is damaged: make or copy it again"
_CUSTOM = 1
_ROWS, _LARGE_OBJECTS = 1, 3
_NONE, _GZIP = 0, 1
# PostgreSQL 8.3 wrote the first, 18 the last.
_OLDEST, _NEWEST = (1, 10), (1, 16)


@dataclass(frozen=True, slots=True)
class Entry:
    """One thing in the archive. ``has_rows``: rows follow ``copy``."""

    number: int
    has_rows: bool
    kind: str
    text: bytes
    copy: bytes
    schema: bytes


class _Archive:
    """Reads numbers and texts as pg_dump writes them."""

    def __init__(self, pieces: Iterable[bytes]) -> None:
        self._text = Text(pieces)
        self._int_bytes = 4
        self._offset_bytes = 8

    def take(self, size: int) -> bytes:
        if not 0 <= size <= STATEMENT_BYTES_MAX:
            raise DumpError(_DAMAGED)
        while len(self._text) < size:
            if not self._text.more():
                raise DumpError("the dump ends in the middle: make or copy it again")
        return self._text.take(size)

    def byte(self) -> int:
        return self.take(1)[0]

    def number(self) -> int:
        sign, amount = self.byte(), int.from_bytes(self.take(self._int_bytes), "little")
        return -amount if sign else amount

    def string(self) -> bytes | None:
        size = self.number()
        return self.take(size) if size >= 0 else None

    def head(self) -> tuple[tuple[int, int], int]:
        """Read the beginning; return the archive's version and how its rows are compressed."""
        self.take(len(MAGIC))
        version = self.byte(), self.byte()
        self.byte()
        self._int_bytes, self._offset_bytes, layout = self.byte(), self.byte(), self.byte()
        if not _OLDEST <= version <= _NEWEST or layout != _CUSTOM:
            raise DumpError("this archive has an unknown format: make the dump with pg_dump --format=plain")
        packed = self.byte() if version >= (1, 15) else (_GZIP if self.number() else _NONE)
        if packed not in (_NONE, _GZIP):
            raise DumpError(
                "the archive is compressed by lz4 or zstd: make the dump with pg_dump -Fc --compress=gzip"
            )
        # When it was made, and of what.
        for _ in range(7):
            self.number()
        for _ in range(3):
            self.string()
        return version, packed

    def entry(self, version: tuple[int, int]) -> Entry:
        number, has_rows = self.number(), bool(self.number())
        for _ in range(3):
            self.string()
        kind = (self.string() or b"").decode(errors="replace")
        if version >= (1, 11):
            self.number()
        text, _, copy, schema, _ = (self.string() or b"" for _ in range(5))
        if version >= (1, 14):
            self.string()
        if version >= (1, 16):
            self.number()
        for _ in range(2):
            self.string()
        while self.string() is not None:
            pass
        self.take(1 + self._offset_bytes)
        return Entry(number, has_rows, kind, text, copy, schema)

    def rows(self, packed: int) -> Iterator[bytes]:
        blocks = map(self.take, iter(self.number, 0))
        return _inflate(blocks) if packed == _GZIP else blocks


def _inflate(blocks: Iterable[bytes]) -> Iterator[bytes]:
    """Yield a zlib stream in pieces of at most `BATCH_BYTES`. Raises DumpError."""
    inflater = zlib.decompressobj()
    try:
        for block in blocks:
            yield inflater.decompress(block, BATCH_BYTES)
            while inflater.unconsumed_tail and not inflater.eof:
                yield inflater.decompress(inflater.unconsumed_tail, BATCH_BYTES)
            if inflater.unused_data:
                raise DumpError(_DAMAGED)
    except zlib.error as error:
        raise DumpError(_DAMAGED) from error
    if not inflater.eof:
        raise DumpError(_DAMAGED)


def text_of(pieces: Iterable[bytes]) -> Iterator[bytes]:
    """Yield an archive as the text of a plain dump. Raises DumpError."""
    archive = _Archive(pieces)
    version, packed = archive.head()
    entries = [archive.entry(version) for _ in range(archive.number())]
    says_schema = any(each.kind == "SEARCHPATH" for each in entries)
    for entry in entries:
        if entry.schema and not says_schema:
            yield b'SET search_path = "' + entry.schema.replace(b'"', b'""') + b'", pg_catalog;\n'
        if not entry.has_rows:
            yield entry.text
            continue
        block, number = archive.byte(), archive.number()
        if block == _LARGE_OBJECTS or not entry.copy:
            raise DumpError("the archive has large objects, or rows as INSERT: make the dump with pg_dump -Fp")
        if (block, number) != (_ROWS, entry.number):
            raise DumpError("the archive is in no order: make the dump with pg_dump --format=plain")
        yield entry.copy
        # They bring the line that ends them.
        yield from archive.rows(packed)
    yield END
