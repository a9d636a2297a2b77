"""Read and decompress an operator's file as a stream, without keeping a full copy in memory or on disk."""

import bz2
import gzip
import lzma
import os
import subprocess
import zipfile
import zlib
from collections.abc import Callable, Iterator, Mapping
from contextlib import AbstractContextManager, contextmanager, nullcontext
from dataclasses import dataclass
from pathlib import Path
from typing import IO, Any

from holdfast.core.contract.hooks.dumps import DumpError

PIECE_BYTES = 256 * 1024
ZIP_MAGIC = b"PK\x03\x04"
DAMAGE_ERRORS = (EOFError, lzma.LZMAError, zlib.error, gzip.BadGzipFile, zipfile.BadZipFile)


@dataclass(frozen=True, slots=True)
class InputFile:
    """A possibly compressed file. ``on_progress`` is called with the number of bytes read from disk so far."""

    path: Path
    on_progress: Callable[[int], None] = lambda _: None

    def pieces(self) -> Iterator[bytes]:
        """Yield the decompressed content from the start. Raises DumpError if the file is damaged or truncated."""
        with self.path.open("rb", buffering=0) as file:
            try:
                with open_decompressed(file) as content:
                    while piece := content.read(PIECE_BYTES):
                        self.on_progress(os.lseek(file.fileno(), 0, os.SEEK_CUR))
                        yield piece
            except DAMAGE_ERRORS as error:
                raise DumpError(f"{self.path} is damaged or truncated ({error}): copy it again") from error

    def first_piece(self) -> bytes:
        """Return the first piece of the content."""
        return next(self.pieces(), b"")


def open_decompressed(file: IO[bytes]) -> AbstractContextManager[IO[bytes]]:
    """Return a context manager for a file's decompressed content, detecting the compression format."""
    header = file.read(8)
    file.seek(0)
    for magic, opener in _OPENERS.items():
        if header.startswith(magic):
            return opener(file)
    return nullcontext(file)


@contextmanager
def open_zip(file: IO[bytes]) -> Iterator[zipfile.ZipFile]:
    """Yield a zip archive that is complete and can be unpacked in bounded memory. Raises DumpError, BadZipFile."""
    with zipfile.ZipFile(file) as archive:
        members = archive.infolist()
        # zipfile looks for the index at the end of the file. In a truncated archive it may find the index of a nested
        # archive instead. None of the members then starts at offset 0.
        if all(member.header_offset != 0 for member in members):
            raise zipfile.BadZipFile("its own index is missing; only that of a nested archive was found")
        # With other compression methods, Python does not limit the decompressed size of one piece.
        if any(member.compress_type not in (zipfile.ZIP_STORED, zipfile.ZIP_DEFLATED) for member in members):
            raise DumpError("the zip archive is not compressed with deflate: unpack it first")
        yield archive


@contextmanager
def _open_only_member(file: IO[bytes]) -> Iterator[IO[bytes]]:
    with open_zip(file) as archive:
        # Ignore directories, and the metadata that macOS adds.
        names = [name for name in archive.namelist() if not name.endswith("/") and not name.startswith("__MACOSX/")]
        if len(names) != 1:
            raise DumpError(f"the archive has {len(names)} files: unpack it, and import only the dump")
        with archive.open(names[0]) as content:
            yield content


@contextmanager
def _open_with_zstd(file: IO[bytes]) -> Iterator[IO[bytes]]:
    """Decompress with the zstd program, since Python cannot read that format."""
    try:
        process = subprocess.Popen(("zstd", "-dcq"), stdin=file, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL)
    except OSError as error:
        raise DumpError("the file is compressed with zstd: install zstd on this computer") from error
    with process:
        assert process.stdout
        try:
            yield process.stdout
            if process.wait():
                raise EOFError("zstd cannot read it")
        finally:
            process.kill()


# Keyed by magic bytes; the file's name is irrelevant.
_OPENERS: Mapping[bytes, Callable[[IO[bytes]], AbstractContextManager[Any]]] = {
    b"\x1f\x8b": gzip.open,
    b"\xfd7zXZ": lzma.open,
    b"BZh": bz2.open,
    ZIP_MAGIC: _open_only_member,
    b"\x28\xb5\x2f\xfd": _open_with_zstd,
}
