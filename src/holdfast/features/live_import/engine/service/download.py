"""Download files from the old server, which is untrusted.

This host asks for byte ranges of files whose names and sizes it has already accepted, and writes nothing else. With
rsync or tar, the sender would decide how many files and bytes arrive.
"""

import base64
import ctypes
import os
import pwd
from collections.abc import Collection, Iterator
from pathlib import Path
from typing import BinaryIO, NamedTuple

from holdfast.core.contract.thresholds import UPLOADS_REFUSED_PERCENT
from holdfast.host.errors import HostError

from .link import Link

# Maps each path to its size in bytes (`DIRECTORY` for a directory) and its modification time in seconds.
Listing = dict[str, tuple[int, int]]
REQUEST_BYTES, REQUEST_TIMEOUT_S = 4 * 2**20, 120.0
# The space that even an empty file or a directory may take.
ENTRY_BYTES = 4096


class Piece(NamedTuple):
    """A byte range of a file."""

    name: str
    offset: int
    size_bytes: int


def download(link: Link, source: str, target: Path, entries: Listing, *, is_durable: bool) -> None:
    """Copy the files in ``entries``, each up to its listed size. Raises HostError, OSError.

    A file that has changed or vanished since the listing is no error, because the next listing reports it.
    """
    for pieces in split_into_requests(entries):
        # Other jobs and programs write to the same disk, so one check before the whole copy is not enough.
        require_space(target, [piece.size_bytes for piece in pieces])
        texts = link.call(list[str | None], "read", REQUEST_TIMEOUT_S, folder=source, pieces=pieces)
        for piece, text in zip(pieces, texts, strict=True):
            if text is None:
                continue
            if len(data := base64.b64decode(text)) > piece.size_bytes:
                raise HostError(f"the old server has sent more of {piece.name!a} than was requested")
            _write_piece(target / piece.name, piece, data, entries[piece.name], is_durable)


def split_into_requests(entries: Listing) -> Iterator[list[Piece]]:
    """Yield the pieces of all files, in groups of at most `REQUEST_BYTES`."""
    pieces, total_bytes = list[Piece](), 0
    for name, (size_bytes, _) in entries.items():
        for offset in range(0, size_bytes or 1, REQUEST_BYTES):
            piece = Piece(name, offset, min(size_bytes - offset, REQUEST_BYTES))
            if total_bytes + piece.size_bytes > REQUEST_BYTES:
                yield pieces
                pieces, total_bytes = [], 0
            pieces.append(piece)
            total_bytes += piece.size_bytes
    if pieces:
        yield pieces


def _write_piece(path: Path, piece: Piece, data: bytes, entry: tuple[int, int], is_durable: bool) -> None:
    size_bytes, modified_s = entry
    with path.open("r+b") if piece.offset else _create_file(path) as file:
        file.seek(piece.offset)
        file.write(data)
        file.flush()
        # The time is set last, so that a partly written file differs from its source, and is copied again.
        if piece.offset + piece.size_bytes == size_bytes:
            os.utime(file.fileno(), (modified_s, modified_s))
            if is_durable:
                os.fsync(file.fileno())


def _create_file(path: Path) -> BinaryIO:
    try:
        return path.open("xb")
    except FileExistsError:
        path.unlink()
        return path.open("xb")


def make_directory(path: Path) -> None:
    """Create a directory if it is missing. A link is replaced, because listings do not follow it."""
    if path.is_symlink():
        path.unlink()
    path.mkdir(exist_ok=True)


def access_files_as(user: str) -> None:
    """Give the calling thread the file permissions of ``user``, whose links could redirect root's writes."""
    account, libc = pwd.getpwnam(user), ctypes.CDLL(None)
    # Unlike seteuid, these calls leave the other threads alone.
    libc.setfsgid(account.pw_gid)
    libc.setfsuid(account.pw_uid)
    # The call reports no errors, but returns the previous ID.
    if libc.setfsuid(account.pw_uid) != account.pw_uid:
        raise HostError(f"cannot act as the user {user}")


def require_space(folder: Path, sizes_bytes: Collection[int]) -> None:
    """Raise HostError if new entries with these sizes would leave a folder's disk nearly full."""
    disk, size_bytes = os.statvfs(folder), sum(max(size, 0) + ENTRY_BYTES for size in sizes_bytes)
    used_blocks = disk.f_blocks - disk.f_bfree
    free_blocks = (used_blocks + disk.f_bavail) * UPLOADS_REFUSED_PERCENT // 100 - used_blocks
    if size_bytes > free_blocks * disk.f_frsize:
        raise HostError(f"the new files need {size_bytes / 1e6:,.0f} MB, which would leave the disk nearly full")
    # A file system without a fixed number of inodes reports 0.
    if 0 < disk.f_files * UPLOADS_REFUSED_PERCENT // 100 < disk.f_files - disk.f_favail + len(sizes_bytes):
        raise HostError(f"{len(sizes_bytes):,} new files would leave the disk nearly without inodes")
