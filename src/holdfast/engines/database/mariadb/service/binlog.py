"""Parse the binlog as far as backups need it: find its transactions, and replay them.

All members give a transaction the same GTID (`wsrep_gtid_mode`), so one member's binlog continues where another's
ends. GTIDs of other domains belong to changes that a member made only locally.
"""

import re
import struct
from base64 import b64encode
from collections.abc import Container, Iterator
from dataclasses import dataclass
from typing import NamedTuple

from holdfast.host.errors import HostError

MAGIC = b"\xfebin"
# The header of an event: its time, type, server_id, size, end offset and flags.
_EVENT_HEADER = struct.Struct("<IBIIIH")
# The type codes of events. An XID event is a commit.
_QUERY, _FORMAT, _XID, _GTID, _GTID_LIST = 2, 15, 16, 162, 163
_TABLE_MAP, _ROWS = 19, (23, 24, 25, 30, 31, 32)
_ALL_EVENTS = range(256)
# Events that describe the file itself, or carry comments or session values. Like Galera, a replay skips them.
_SKIPPED_EVENTS = (3, 4, 5, 13, 14, 160, 161, _GTID_LIST)
# A statement's changes are logged as one or more row events. This flag marks the last of them.
_STATEMENT_END_FLAG = 1
# The rows of one statement are replayed in pieces of about this size, because all of them together may exceed
# max_allowed_packet.
PIECE_BYTES = 4 * 2**20
# The flag of a statement that is a transaction by itself, with no COMMIT after it.
_STANDALONE_FLAG = 1
# The offsets of the flags in the body of a GTID event, and in that of a row event.
_GTID_FLAGS_OFFSET, _ROWS_FLAGS_OFFSET = 12, 6
_CHECKSUM_BYTES = 4
# DROP TEMPORARY TABLE is deliberately not matched: it loses no permanent data.
_DROP = re.compile(
    rb"\s*(?:/\*.*?\*/\s*)*(DROP\s+(?:TABLE|DATABASE|SCHEMA)|TRUNCATE(?:\s+TABLE)?)\s+(?:IF\s+EXISTS\s+)?(.+)",
    re.IGNORECASE | re.DOTALL,
)


@dataclass(frozen=True, slots=True)
class Transaction:
    """A transaction: its number, its start (Unix time), and its range of bytes in the file.

    ``drop_description`` names the object that it drops or truncates, as in "DROP TABLE t in app". For other
    transactions it is "".
    """

    number: int
    started_at: int
    start_offset: int
    end_offset: int
    drop_description: str = ""


@dataclass(frozen=True, slots=True)
class BinlogHeader:
    """A file's header: its creation time (Unix time), and the number of the last transaction before the file."""

    created_at: int
    after_number: int


class _Event(NamedTuple):
    type_code: int
    timestamp: int
    server_id: int
    start_offset: int
    end_offset: int
    body: bytes


def read_binlog_header(binlog: bytes, domain: int) -> BinlogHeader:
    """Parse the header of a file. ``binlog`` may be just the start of the file. Raises HostError."""
    created_at, after_number = 0, 0
    for event in _read_events(binlog, (_FORMAT, _GTID_LIST)):
        if event.type_code == _FORMAT:
            created_at = event.timestamp
        elif event.type_code == _GTID_LIST:
            after_number = _last_number_in_gtid_list(event.body, domain)
            break
    return BinlogHeader(created_at, after_number)


def read_domain(binlog: bytes) -> int:
    """Return the GTID domain of the site that wrote a file. Raises HostError.

    It is read from the server_id of the first event, because a site's servers use their domain as their id.
    """
    for event in _read_events(binlog, (_FORMAT,)):
        return event.server_id
    raise HostError("the file is not a binlog")


def read_transactions(binlog: bytes, domain: int) -> Iterator[Transaction]:
    """Yield a file's transactions of the cluster's GTID ``domain``, in order. Raises HostError.

    An incomplete last transaction is left out. It is either still being written, or a power cut interrupted it.
    """
    # The number, start time and start offset of the transaction that is being read.
    current: tuple[int, int, int] | None = None
    drop_description, is_standalone = "", False
    for event_type, timestamp, _, begin, end, body in _read_events(binlog, (_QUERY, _XID, _GTID)):
        if event_type == _GTID:
            number, gtid_domain, flags = struct.unpack_from("<QIB", body)
            current = (number, timestamp, begin) if gtid_domain == domain else None
            drop_description, is_standalone = "", bool(flags & _STANDALONE_FLAG)
        elif event_type in (_QUERY, _XID) and current:
            database, statement = _parse_query_event(body) if event_type == _QUERY else ("", b"COMMIT")
            drop_description = drop_description or describe_drop(database, statement)
            if is_standalone or statement == b"COMMIT":
                yield Transaction(*current, end, drop_description)
                current = None


def replay_statements(binlog: bytes, start_offset: int, end_offset: int) -> Iterator[tuple[int, str]]:
    """Yield (offset, statement) pairs that replay the transactions between two offsets. Raises HostError.

    `mariadb-binlog | mariadb` is unsafe: that client splits text by other rules than the server, so an application
    could hide a second statement inside one of its own, and the superuser would run it. This function therefore sends
    events only in base64, as BINLOG statements, and never as SQL text.
    """
    table_maps, rows = bytearray(), bytearray()
    for event_type, _, _, begin, end, body in _read_events(binlog, _ALL_EVENTS):
        if event_type in _SKIPPED_EVENTS or not (event_type == _FORMAT or start_offset <= begin < end_offset):
            continue
        if event_type == _GTID:
            if not body[_GTID_FLAGS_OFFSET] & _STANDALONE_FLAG:
                yield begin, "START TRANSACTION"
        elif event_type == _XID:
            yield begin, "COMMIT"
        elif event_type == _TABLE_MAP:
            table_maps += binlog[begin:end]
        elif event_type in _ROWS:
            rows += binlog[begin:end]
            ends_statement = body[_ROWS_FLAGS_OFFSET] & _STATEMENT_END_FLAG
            if ends_statement or len(rows) >= PIECE_BYTES:
                yield begin, _binlog_statement(table_maps + rows)
                rows.clear()
                if ends_statement:
                    table_maps.clear()
        else:
            # The server refuses any event that it cannot apply.
            yield begin, _binlog_statement(binlog[begin:end])


def _binlog_statement(events: bytes | bytearray) -> str:
    return f"BINLOG '{b64encode(events).decode()}'"


def _parse_query_event(body: bytes) -> tuple[str, bytes]:
    """Return the default database and the statement of a query event."""
    # The body has 13 fixed bytes, the session's variables, the database, a NUL, and the statement. Byte 8 is the
    # length of the database's name, and bytes 11 and 12 are the length of the variables.
    begin = 13 + int.from_bytes(body[11:13], "little")
    end = begin + body[8]
    return body[begin:end].decode(errors="replace"), body[end + 1 : -_CHECKSUM_BYTES]


def describe_drop(database: str, statement: bytes) -> str:
    """Describe the object that a statement drops or truncates, or return "". ``database`` is its default database."""
    match = _DROP.match(statement)
    if not match:
        return ""
    keywords = " ".join(match[1].decode().upper().split())
    name = re.sub(r"\s*/\*.*?\*/\s*", "", match[2].decode(errors="replace")).replace("`", "").strip(" ;")
    is_table = "TABLE" in keywords or "TRUNCATE" in keywords
    return f"{keywords} {name}" + (f" in {database}" if is_table and database and "." not in name else "")


def _read_events(binlog: bytes, event_types: Container[int]) -> Iterator[_Event]:
    """Yield the complete events of the given types. Raises HostError."""
    if binlog[: len(MAGIC)] != MAGIC:
        raise HostError("the file is not a binlog")
    begin, total_bytes = len(MAGIC), len(binlog)
    while begin + _EVENT_HEADER.size <= total_bytes:
        timestamp, event_type, server_id, size, _, _ = _EVENT_HEADER.unpack_from(binlog, begin)
        end = begin + size
        # After a power cut the rest of a file may be zeros.
        if size < _EVENT_HEADER.size or end > total_bytes:
            return
        if event_type in event_types:
            yield _Event(event_type, timestamp, server_id, begin, end, binlog[begin + _EVENT_HEADER.size : end])
        begin = end


def _last_number_in_gtid_list(body: bytes, domain: int) -> int:
    """Return a domain's last transaction number in a GTID list event, or 0 if the domain is not listed."""
    # A 28-bit count is followed by 16 bytes for each GTID: its domain, server_id and number.
    count = int.from_bytes(body[:4], "little") & 0x0FFFFFFF
    gtids = [struct.unpack_from("<IIQ", body, 4 + 16 * index) for index in range(count)]
    return max((number for gtid_domain, _, number in gtids if gtid_domain == domain), default=0)
