"""Convert a pg_dump archive (``--format=custom``) into the text that pg_restore would produce.

`pg_restore -f -` cannot replace this. Every statement is checked and rewritten on the operator's computer
(`dump_rules.py`), where pg_restore may be missing or older than the archive. On a database host, a C parser would
read an untrusted file beside production, and the dump would cross the network three times: to the host, back as
text, and to the host again.

The layout is that of PostgreSQL's pg_backup_archiver.c: a table of contents, then the tables' rows in the same order.
"""

import zlib
from collections.abc import Iterable, Iterator
from dataclasses import dataclass

from holdfast.model.dump import BATCH_BYTES, STATEMENT_BYTES_MAX, DumpBuffer, DumpError

MAGIC = b"PGDMP"
END_MARKER = b"--\n-- PostgreSQL database dump complete\n--\n"
_DAMAGED = "the archive is damaged: make or copy it again"
_CUSTOM = 1
_ROWS, _LARGE_OBJECTS = 1, 3
_NONE, _GZIP = 0, 1
# Archive versions, as written by PostgreSQL 8.3 and 18.
_OLDEST, _NEWEST = (1, 10), (1, 16)


@dataclass(frozen=True, slots=True)
class Entry:
    """An entry in the table of contents. If ``has_rows``, its rows follow the COPY statement in ``copy``."""

    number: int
    has_rows: bool
    kind: str
    text: bytes
    copy: bytes
    schema: bytes


class _Archive:
    """A reader for integers and strings in pg_dump's encoding."""

    def __init__(self, chunks: Iterable[bytes]) -> None:
        self._text = DumpBuffer(chunks)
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
        sign, magnitude = self.byte(), int.from_bytes(self.take(self._int_bytes), "little")
        return -magnitude if sign else magnitude

    def string(self) -> bytes | None:
        size = self.number()
        return self.take(size) if size >= 0 else None

    def head(self) -> tuple[tuple[int, int], int]:
        """Read the header; return the archive's version and compression method."""
        self.take(len(MAGIC))
        version = self.byte(), self.byte()
        self.byte()
        self._int_bytes, self._offset_bytes, archive_format = self.byte(), self.byte(), self.byte()
        if not _OLDEST <= version <= _NEWEST or archive_format != _CUSTOM:
            raise DumpError("this archive has an unknown format: make the dump with pg_dump --format=plain")
        compression = self.byte() if version >= (1, 15) else (_GZIP if self.number() else _NONE)
        if compression not in (_NONE, _GZIP):
            raise DumpError(
                "the archive is compressed by lz4 or zstd: make the dump with pg_dump -Fc --compress=gzip"
            )
        # Skip the creation time and the description of the source.
        for _ in range(7):
            self.number()
        for _ in range(3):
            self.string()
        return version, compression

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

    def rows(self, compression: int) -> Iterator[bytes]:
        blocks = map(self.take, iter(self.number, 0))
        return _inflate(blocks) if compression == _GZIP else blocks


def _inflate(blocks: Iterable[bytes]) -> Iterator[bytes]:
    """Decompress a zlib stream into chunks of at most `BATCH_BYTES`. Raises DumpError."""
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


def archive_to_text(chunks: Iterable[bytes]) -> Iterator[bytes]:
    """Yield an archive as the text of a plain dump. Raises DumpError."""
    archive = _Archive(chunks)
    version, compression = archive.head()
    entries = [archive.entry(version) for _ in range(archive.number())]
    sets_search_path = any(entry.kind == "SEARCHPATH" for entry in entries)
    for entry in entries:
        if entry.schema and not sets_search_path:
            yield b'SET search_path = "' + entry.schema.replace(b'"', b'""') + b'", pg_catalog;\n'
        if not entry.has_rows:
            yield entry.text
            continue
        block_type, number = archive.byte(), archive.number()
        if block_type == _LARGE_OBJECTS or not entry.copy:
            raise DumpError("the archive has large objects, or rows as INSERT: make the dump with pg_dump -Fp")
        if (block_type, number) != (_ROWS, entry.number):
            raise DumpError("the archive's entries are out of order: make the dump with pg_dump --format=plain")
        yield entry.copy
        # The rows include their end-of-data line.
        yield from archive.rows(compression)
    yield END_MARKER
