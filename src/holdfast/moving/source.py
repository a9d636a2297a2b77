"""A file of the operator, unpacked as it is read: never all of it is in memory, or on the disk a second time."""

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

from holdfast.model.dump import DumpError

PIECE_BYTES = 256 * 1024
ZIP_MAGIC = b"PK\x03\x04"
DAMAGED = (EOFError, lzma.LZMAError, zlib.error, gzip.BadGzipFile, zipfile.BadZipFile)


@dataclass(frozen=True, slots=True)
class InputFile:
    """A file; ``heard`` learns how many bytes of it, as it lies there, have been read."""

    path: Path
    heard: Callable[[int], None] = lambda _: None

    def pieces(self) -> Iterator[bytes]:
        """Yield the content from its beginning. Raises DumpError for a file that is damaged or cut off."""
        with self.path.open("rb", buffering=0) as file:
            try:
                with unpacked(file) as content:
                    while piece := content.read(PIECE_BYTES):
                        self.heard(os.lseek(file.fileno(), 0, os.SEEK_CUR))
                        yield piece
            except DAMAGED as error:
                raise DumpError(f"{self.path} is damaged or truncated ({error}): copy it again") from error

    def begin(self) -> bytes:
        """Return how the content begins."""
        return next(self.pieces(), b"")


def unpacked(file: IO[bytes]) -> AbstractContextManager[IO[bytes]]:
    """Return the content of a file, whatever packed it."""
    begin = file.read(8)
    file.seek(0)
    for magic, opened in _OPENERS.items():
        if begin.startswith(magic):
            return opened(file)
    return nullcontext(file)


@contextmanager
def open_zip(file: IO[bytes]) -> Iterator[zipfile.ZipFile]:
    """Yield a zip archive that is complete and can be unpacked in bounded memory. Raises DumpError, BadZipFile."""
    with zipfile.ZipFile(file) as archive:
        members = archive.infolist()
        if all(member.header_offset for member in members):
            raise zipfile.BadZipFile("it ends with the index of another archive, which is one of its files")
        # Python sets no limit to what one piece becomes with the other methods.
        if any(member.compress_type not in (zipfile.ZIP_STORED, zipfile.ZIP_DEFLATED) for member in members):
            raise DumpError("the zip archive is not compressed with deflate: unpack it first")
        yield archive


@contextmanager
def _only_member(file: IO[bytes]) -> Iterator[IO[bytes]]:
    with open_zip(file) as archive:
        # Some systems put notes of their own beside.
        names = [each for each in archive.namelist() if not each.endswith("/") and not each.startswith("__MACOSX/")]
        if len(names) != 1:
            raise DumpError(f"the archive has {len(names)} files: unpack it, and give the one with the dump")
        with archive.open(names[0]) as content:
            yield content


@contextmanager
def _by_program(file: IO[bytes]) -> Iterator[IO[bytes]]:
    """Unpack what Python itself cannot."""
    try:
        unpacking = subprocess.Popen(("zstd", "-dcq"), stdin=file, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL)
    except OSError as error:
        raise DumpError("it needs the program zstd, which is not on this computer: install it") from error
    with unpacking:
        assert unpacking.stdout
        try:
            yield unpacking.stdout
            if unpacking.wait():
                raise EOFError("zstd cannot read it")
        finally:
            unpacking.kill()


# By what files begin with, whatever they are called.
_OPENERS: Mapping[bytes, Callable[[IO[bytes]], AbstractContextManager[Any]]] = {
    b"\x1f\x8b": gzip.open,
    b"\xfd7zXZ": lzma.open,
    b"BZh": bz2.open,
    ZIP_MAGIC: _only_member,
    b"\x28\xb5\x2f\xfd": _by_program,
}
