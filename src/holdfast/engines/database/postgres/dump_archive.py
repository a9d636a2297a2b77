"""Convert a pg_dump archive (``--format=custom``) into the text that pg_restore would produce.

`pg_restore -f -` cannot replace this module. Every statement is checked and rewritten on the operator's computer
(`dump_rules.py`), where pg_restore may be missing or older than the archive. Running pg_restore on a database host
is no better: a C program would parse an untrusted file on a production host. The dump would also cross the network
three times: to the host, back as text, and to the host again.

PostgreSQL's pg_backup_archiver.c defines the layout of an archive: a table of contents, followed by the rows of each
table in the same order.
"""

import zlib
from collections.abc import Iterable, Iterator
from dataclasses import dataclass

from holdfast.core.contract.hooks.dumps import BATCH_BYTES, STATEMENT_BYTES_MAX, DumpBuffer, DumpError

MAGIC = b"PGDMP"
END_MARKER = b"--\n-- PostgreSQL database dump complete\n--\n"
# The settings that pg_restore makes, and that are not in the archive. A function may come before its tables.
_PROLOGUE = b"SET check_function_bodies = false; SET xmloption = content; SET row_security = off;\n"
_DAMAGED_MESSAGE = "the archive is damaged: make or copy it again"
_CUSTOM_FORMAT = 1
_ROWS_BLOCK, _LARGE_OBJECTS_BLOCK = 1, 3
_UNCOMPRESSED, _GZIP = 0, 1
# The supported versions of the archive format range from that of PostgreSQL 8.3 to that of PostgreSQL 18.
_OLDEST_VERSION, _NEWEST_VERSION = (1, 10), (1, 16)


@dataclass(frozen=True, slots=True)
class TocEntry:
    """An entry in the table of contents.

    - ``has_rows``: the archive has a data block for this entry.
    - ``definition``: the SQL that creates the object.
    - ``copy_statement``: the COPY statement that must precede the rows.
    """

    dump_id: int
    has_rows: bool
    kind: str
    definition: bytes
    copy_statement: bytes
    schema: bytes
    owner: bytes


class _ArchiveReader:
    """A reader for integers and strings in pg_dump's encoding."""

    def __init__(self, chunks: Iterable[bytes]) -> None:
        self._buffer = DumpBuffer(chunks)
        self._int_bytes = 4
        self._offset_bytes = 8

    def read_bytes(self, size_bytes: int) -> bytes:
        if not 0 <= size_bytes <= STATEMENT_BYTES_MAX:
            raise DumpError(_DAMAGED_MESSAGE)
        while len(self._buffer) < size_bytes:
            if not self._buffer.read_more():
                raise DumpError("the dump ends in the middle: make or copy it again")
        return self._buffer.take(size_bytes)

    def read_byte(self) -> int:
        return self.read_bytes(1)[0]

    def read_int(self) -> int:
        sign, magnitude = self.read_byte(), int.from_bytes(self.read_bytes(self._int_bytes), "little")
        return -magnitude if sign else magnitude

    def read_string(self) -> bytes | None:
        size_bytes = self.read_int()
        return self.read_bytes(size_bytes) if size_bytes >= 0 else None

    def skip_strings(self, count: int) -> None:
        for _ in range(count):
            self.read_string()

    def read_header(self) -> tuple[tuple[int, int], int]:
        """Read the header; return the archive's version and compression method."""
        self.read_bytes(len(MAGIC))
        version = self.read_byte(), self.read_byte()
        self.read_byte()  # the revision of the format
        self._int_bytes, self._offset_bytes, archive_format = self.read_byte(), self.read_byte(), self.read_byte()
        if not _OLDEST_VERSION <= version <= _NEWEST_VERSION or archive_format != _CUSTOM_FORMAT:
            raise DumpError("this archive has an unknown format: convert it with pg_restore --create -f old.sql")
        if version >= (1, 15):
            compression = self.read_byte()
        else:
            gzip_level = self.read_int()
            compression = _GZIP if gzip_level else _UNCOMPRESSED
        if compression not in (_UNCOMPRESSED, _GZIP):
            raise DumpError(
                "the archive is compressed by lz4 or zstd: make the dump with pg_dump -Fc --compress=gzip"
            )
        for _ in range(7):  # the fields of the creation time
            self.read_int()
        self.skip_strings(3)  # the database's name, and the versions of the server and of pg_dump
        return version, compression

    def read_entry(self, version: tuple[int, int]) -> TocEntry:
        """Read one entry of the table of contents, and skip the fields that a plain dump does not need."""
        dump_id, has_rows = self.read_int(), bool(self.read_int())
        self.skip_strings(3)  # the catalogue's OID, the object's OID and its name
        kind = (self.read_string() or b"").decode(errors="replace")
        if version >= (1, 11):
            self.read_int()  # the section
        definition, _drop, copy_statement, schema, _tablespace = (self.read_string() or b"" for _ in range(5))
        if version >= (1, 14):
            self.read_string()  # the table access method
        if version >= (1, 16):
            self.read_int()  # relkind
        owner = self.read_string() or b""
        self.read_string()  # the flag WITH OIDS
        while self.read_string() is not None:  # the dependencies
            pass
        self.read_bytes(1 + self._offset_bytes)  # the position of the rows in the file
        return TocEntry(dump_id, has_rows, kind, definition, copy_statement, schema, owner)

    def read_rows(self, compression: int) -> Iterator[bytes]:
        # The rows are stored in chunks. Each is preceded by its length, and a length of 0 marks the end.
        chunks = map(self.read_bytes, iter(self.read_int, 0))
        return _inflate(chunks) if compression == _GZIP else chunks


def _inflate(chunks: Iterable[bytes]) -> Iterator[bytes]:
    """Decompress a zlib stream into chunks of at most `BATCH_BYTES`. Raises DumpError."""
    inflater = zlib.decompressobj()
    try:
        for chunk in chunks:
            yield inflater.decompress(chunk, BATCH_BYTES)
            while inflater.unconsumed_tail and not inflater.eof:
                yield inflater.decompress(inflater.unconsumed_tail, BATCH_BYTES)
            if inflater.unused_data:
                raise DumpError(_DAMAGED_MESSAGE)
    except zlib.error as error:
        raise DumpError(_DAMAGED_MESSAGE) from error
    if not inflater.eof:
        raise DumpError(_DAMAGED_MESSAGE)


def archive_to_text(chunks: Iterable[bytes]) -> Iterator[bytes]:
    """Yield an archive as the text of a plain dump. Raises DumpError."""
    archive = _ArchiveReader(chunks)
    version, compression = archive.read_header()
    entries = [archive.read_entry(version) for _ in range(archive.read_int())]
    sets_search_path = any(entry.kind == "SEARCHPATH" for entry in entries)
    yield _PROLOGUE
    for entry in entries:
        if entry.schema and not sets_search_path:
            yield b'SET search_path = "' + entry.schema.replace(b'"', b'""') + b'", pg_catalog;\n'
        if entry.owner and entry.definition:
            yield b'SET SESSION AUTHORIZATION "' + entry.owner.replace(b'"', b'""') + b'";\n'
        if not entry.has_rows:
            yield entry.definition
            continue
        block_type, dump_id = archive.read_byte(), archive.read_int()
        if block_type == _LARGE_OBJECTS_BLOCK or not entry.copy_statement:
            raise DumpError("the archive has large objects or INSERT statements: make the dump with pg_dump -C")
        if (block_type, dump_id) != (_ROWS_BLOCK, entry.dump_id):
            raise DumpError("the archive's entries are out of order: convert it with pg_restore --create -f old.sql")
        yield entry.copy_statement
        # The rows include their end-of-data line.
        yield from archive.read_rows(compression)
    yield END_MARKER
