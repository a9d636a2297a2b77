"""Detect damaged pages, and mark this member's data as corrupt.

MariaDB reports damage only in its log, where an application can plant text. So log lines about damage are mere hints.
They are collected in the folder `HINTS`, both from the server's log and from the log of a failed ``mariadb-backup``.
Only two things count as evidence: a wrong checksum on disk, and an error when this module reads an index.
"""

import re
import time
from contextlib import closing, suppress
from pathlib import Path

from holdfast.core.contract.thresholds import DATA_TIMEOUT_S
from holdfast.host import files
from holdfast.host.errors import HostError
from holdfast.host.waiting import FOREVER, polls

from .facts import DAMAGE_FILE, DATA, HINTS
from .session import TRANSIENT_ERRORS, Session, SqlError, identifier

POLL_S, REREAD_S = 2.0, 0.5
# Index scans may run for at most a tenth of the time, so that forged hints cannot overload the server.
SCAN_PAUSE_FACTOR = 10
PAGE_BYTES = 16384
# The offset of the tablespace flags in page 0, and their value for uncompressed pages with full_crc32 checksums.
_FLAGS_OFFSET, _SUPPORTED_FLAGS = 54, b"\0\0\0\x15"
# These pages of ibdata1 are the doublewrite buffer. They hold copies of pages in any format, so they are not checked.
_DOUBLEWRITE_PAGES = range(64, 192)
_CRC32C_POLYNOMIAL = 0x82F63B78
_FILE_NAME = re.compile(r"\./+(ibdata1|undo\d+|[\w@]+/[\w@#]+\.ibd)")
# The error codes for a damaged page and for a damaged root page. 1712 ("index is corrupted") is left out, because an
# application can provoke it with SQL alone.
_DAMAGE_ERRORS = (1034, 1877)
# InnoDB's error 194 means "Tablespace is missing for a table".
_UNREADABLE_FILE = "ERROR 1030: Got error 194 "
_INDEXES_QUERY = """SELECT TABLE_SCHEMA, TABLE_NAME, INDEX_NAME FROM information_schema.STATISTICS
    WHERE INDEX_TYPE = 'BTREE' AND SEQ_IN_INDEX = 1"""


def compute_crc32c(data: bytes) -> int:
    """Return the CRC-32C checksum, which InnoDB uses for its pages.

    Python's library has only CRC-32, and the tool innochecksum refuses to read the ibdata1 of a running server.
    """
    checksum = 0xFFFFFFFF
    for byte in data:
        checksum ^= byte
        for _ in range(8):
            checksum = (checksum >> 1) ^ (_CRC32C_POLYNOMIAL if checksum & 1 else 0)
    return checksum ^ 0xFFFFFFFF


def read_page(path: Path, number: int) -> bytes:
    """Return a page of a tablespace; b"" if there is none."""
    with suppress(OSError), files.open_for_reading(path) as file:
        file.seek(number * PAGE_BYTES)
        return file.read(PAGE_BYTES)
    return b""


def check_page(data_dir: Path, hint: str) -> str:
    """Verify the checksum of the page that a hint names. Describe the damage, or return "" if none is found."""
    file_match, page_match = _FILE_NAME.search(hint), re.search(r"page (\d{1,10})", hint)
    if not file_match:
        return ""
    path, number = data_dir / file_match[1], int(page_match[1]) if page_match else 0
    is_supported = read_page(path, 0).startswith(_SUPPORTED_FLAGS, _FLAGS_OFFSET)
    if not is_supported or (path.name == "ibdata1" and number in _DOUBLEWRITE_PAGES):
        return ""
    page = read_page(path, number)
    # A page of zeros may simply be unused. Any other page ends with its checksum.
    if not any(page) or compute_crc32c(page[:-4]) == int.from_bytes(page[-4:]):
        return ""
    # Read the page again, because the server may have been writing it during the first read.
    time.sleep(REREAD_S)
    return f"page {number} of {file_match[1]} has a wrong checksum" if read_page(path, number) == page else ""


def scan_indexes(session: Session, hints: str) -> str:
    """Read all indexes, starting with the tables in ``hints``. Describe any damage, or return "". Raises HostError.

    Unlike `check_page`, this finds zeroed pages, damaged compressed pages, and truncated or missing files.
    """
    # Hints name a table as DATABASE/TABLE.
    indexes = sorted(session.rows(_INDEXES_QUERY, DATA_TIMEOUT_S), key=lambda row: "/".join(row[:2]) not in hints)
    for database, table, index in indexes:
        # FORCE INDEX fails on a view. So an application cannot replace the table with a view that fakes a damage
        # error.
        source = f"{identifier(database, table)} FORCE INDEX ({identifier(index)})"
        try:
            session.query(f"SELECT COUNT(*) FROM {source}", DATA_TIMEOUT_S)  # noqa: S608
        except SqlError as error:
            if error.code in _DAMAGE_ERRORS or str(error).startswith(_UNREADABLE_FILE):
                return f"table {database}.{table} cannot be read (error {error.code})"
            if error.code in TRANSIENT_ERRORS:
                raise
    return ""


class CorruptionDetector:
    """Checks each hint once, and marks the member as corrupt if it finds damage."""

    def __init__(self) -> None:
        self._checked_hints, self._scanned_hints = set[str](), set[str]()
        self._next_scan_s = 0.0

    def watch(self) -> None:
        """Look for damage until the program ends. A check that raises an error is retried."""
        for _ in polls(FOREVER, POLL_S):
            with suppress(HostError, OSError):
                hints = {path.read_text(errors="replace") for path in HINTS.glob("*")}
                if hints and not DAMAGE_FILE.exists() and (damage := self._find_damage(hints)):
                    files.replace(DAMAGE_FILE, f"{damage}\n")
                    print(f"this member is corrupt: {damage}", flush=True)

    def _find_damage(self, hints: set[str]) -> str:
        for hint in hints - self._checked_hints:
            if damage := check_page(DATA, hint):
                return damage
        self._checked_hints, started_s = hints, time.monotonic()
        if hints <= self._scanned_hints or started_s < self._next_scan_s:
            return ""
        try:
            with closing(Session()) as session:
                if damage := scan_indexes(session, "".join(hints)):
                    return damage
        finally:
            self._next_scan_s = started_s + SCAN_PAUSE_FACTOR * (time.monotonic() - started_s)
        self._scanned_hints = hints
        return ""
