"""Find pages that are in use, but have only zeros on disk.

mariadb-backup and innochecksum take such a page for an unused one. A query cannot find it either while the server
has the page in memory. So this module asks the file's *extent descriptors*, in which InnoDB marks the free pages. The
layout is that of fsp0fsp.h in MariaDB's source.
"""

from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

from holdfast.core.contract.thresholds import DATA_TIMEOUT_S
from holdfast.host import files

from .corruption import PAGE_BYTES
from .session import Session, SqlError

# In page 0: the first page that has no descriptor yet, and the flags of the tablespace.
_FREE_LIMIT, _FLAGS = slice(50, 54), slice(54, 58)
_FULL_CRC32_FLAG = 0x10
_DESCRIPTORS_OFFSET, _DESCRIPTOR_BYTES, _EXTENT_PAGES = 150, 40, 64
# In a descriptor: the state of the extent, and two bits for each page, of which the lower one means "free".
_STATE, _BITMAP = slice(20, 24), slice(24, 40)
# A page that has only just been allocated or freed looks zeroed too. It does not outlast this many checkpoints.
CHECKPOINT_COUNT = 3
_STATEMENT_TIMED_OUT = 1969


def find_zeroed_page(data_dir: Path, session: Session) -> str:
    """Describe a zeroed page of a running server's tables, or return "" if there is none. Raises HostError."""
    # The names of temporary tables, such as the copy that ALTER TABLE makes, begin with "#".
    suspects = {path: pages for path in data_dir.glob("*/[!#]*.ibd") if (pages := list_zeroed_pages(path))}
    for _ in range(CHECKPOINT_COUNT):
        if suspects:
            write_dirty_pages(session)
            suspects = {path: left for path, pages in suspects.items() if (left := pages & list_zeroed_pages(path))}
    for path, pages in suspects.items():
        return f"page {min(pages)} of {path.relative_to(data_dir)} is zeroed"
    return ""


def write_dirty_pages(session: Session) -> None:
    """Make the server write all pages that it has changed so far. Raises HostError."""
    # The server repeats the checkpoint until no client has written meanwhile. The timeout ends only that repetition.
    statement = "SET STATEMENT max_statement_time = 1 FOR SET GLOBAL innodb_log_checkpoint_now = ON"
    try:
        session.query(statement, DATA_TIMEOUT_S)
    except SqlError as error:
        if error.code != _STATEMENT_TIMED_OUT:
            raise


def list_zeroed_pages(path: Path) -> set[int]:
    """Return the numbers of a tablespace's used pages that are zeroed or cut off; none if its table was dropped."""
    with suppress(FileNotFoundError):
        return set(_scan_tablespace(path))
    return set()


def _scan_tablespace(path: Path) -> Iterator[int]:
    with files.open_for_reading(path) as file:
        header = file.read(_DESCRIPTORS_OFFSET)
        flags = int.from_bytes(header[_FLAGS])
        # ROW_FORMAT=COMPRESSED has smaller pages.
        size_shift = 0 if flags & _FULL_CRC32_FLAG else flags >> 1 & 15
        page_bytes = 512 << size_shift if size_shift else PAGE_BYTES
        zeros, descriptors = bytes(page_bytes), b""
        file.seek(0)
        for number in range(max(int.from_bytes(header[_FREE_LIMIT]), 1)):
            page = file.read(page_bytes) or zeros
            # A page of descriptors covers as many pages as it has bytes, beginning with itself.
            index = number % page_bytes
            if index == 0:
                descriptors = page
            if page == zeros and (index == 0 or _is_used(descriptors, index)):
                yield number


def _is_used(descriptors: bytes, index: int) -> bool:
    extent, position = divmod(index, _EXTENT_PAGES)
    offset = _DESCRIPTORS_OFFSET + extent * _DESCRIPTOR_BYTES
    descriptor = descriptors[offset : offset + _DESCRIPTOR_BYTES]
    is_free = int.from_bytes(descriptor[_BITMAP], "little") >> 2 * position & 1
    return any(descriptor[_STATE]) and not is_free
