"""A background thread that detects slow replicated statements and unsafe tables.

A table is unsafe if it is not InnoDB or has no primary key. The server refuses to create such tables, but older ones
may exist, and CREATE TABLE … SELECT bypasses that check.

The same thread keeps the limit for temporary files below the free space of the data disk. It also measures how
close the AUTO_INCREMENT columns, called *keys* here, are to their maximum values.
"""

import math
import re
import shutil
import time
from collections.abc import Collection, Mapping, Sequence
from pathlib import Path

from holdfast.host import limits
from holdfast.host.errors import HostError
from holdfast.host.waiting import FOREVER, polls

from .facts import DATA, NAMES, read_options
from .key_query import KEYS_QUERY
from .session import Session
from .state import NO_UNSAFE_TABLES, UnsafeTables

POLL_S, TIMEOUT_S = 5.0, 60.0
# A scan opens every table, so it runs at most this often, and only after a schema change or while there are
# non-InnoDB tables.
TABLE_SCAN_INTERVAL_S = 30.0
MAX_LISTED_TABLES = 20
KEY_HISTORY_FILE = Path("/var/lib", NAMES.status_state_name, "limits.json")
# The limit for temporary files is a multiple of this, so that it seldom changes.
TEMPORARY_STEP_BYTES = 32 * 2**20
_TEMPORARY_SPACE = """SELECT @@max_tmp_total_space_usage, VARIABLE_VALUE FROM information_schema.GLOBAL_STATUS
    WHERE VARIABLE_NAME = 'TMP_SPACE_USED'"""
_USER_SCHEMAS = "TABLE_SCHEMA NOT IN ('mysql', 'information_schema', 'performance_schema', 'sys')"
_TABLES = f"""SELECT TABLE_SCHEMA, TABLE_NAME, ENGINE, COALESCE(TABLE_ROWS, 0) FROM information_schema.TABLES
    WHERE {_USER_SCHEMAS} AND TABLE_TYPE IN ('BASE TABLE', 'SYSTEM VERSIONED') AND ENGINE IS NOT NULL ORDER BY 1, 2"""  # noqa: S608
# A unique key on NOT NULL columns also counts as a primary key.
_TABLES_WITH_KEY = (
    f"SELECT TABLE_SCHEMA, TABLE_NAME FROM information_schema.COLUMNS WHERE {_USER_SCHEMAS} AND COLUMN_KEY = 'PRI'"  # noqa: S608
)
# Returns the number of the last commit, and the count of schema changes.
_COUNTERS = """SELECT SUM(IF(VARIABLE_NAME LIKE 'WSREP%', VARIABLE_VALUE, 0)),
    SUM(IF(VARIABLE_NAME LIKE 'COM%', VARIABLE_VALUE, 0)) FROM information_schema.GLOBAL_STATUS
    WHERE VARIABLE_NAME IN ('WSREP_LAST_COMMITTED', 'COM_CREATE_TABLE', 'COM_ALTER_TABLE', 'COM_RENAME_TABLE',
        'COM_DROP_TABLE', 'COM_DROP_DB', 'COM_DROP_INDEX')"""
_APPLIERS = """SELECT CONCAT(ID, ' ', LEFT(INFO, 200)) FROM information_schema.PROCESSLIST
    WHERE USER = 'system user' AND INFO IS NOT NULL AND STATE NOT LIKE 'wsrep applier%'"""
# Captures only the start of a statement, which contains no user data.
_STATEMENT_START = re.compile(
    r"\d+ \s*((?:(?:ALTER|OPTIMIZE) TABLE|CREATE (?:UNIQUE )?INDEX|DELETE FROM|INSERT INTO|UPDATE) [\w$.`-]+)",
    re.IGNORECASE,
)


def find_unsafe_tables(session: Session) -> list[tuple[str, str, str, str]]:
    """Return the database, name, engine and estimated row count of every unsafe table. Raises HostError."""
    tables_with_key = set(session.rows(_TABLES_WITH_KEY, TIMEOUT_S))
    return [
        (database, table, engine, rows)
        for database, table, engine, rows in session.rows(_TABLES, TIMEOUT_S)
        if engine != "InnoDB" or (database, table) not in tables_with_key
    ]


def summarize_tables(tables: Sequence[tuple[str, str, str, str]]) -> UnsafeTables:
    """Format the result of `find_unsafe_tables` for `holdfast status`."""
    unreplicated = [
        f"{database}.{name} ({engine}, {rows} rows here)"
        for database, name, engine, rows in tables
        if engine != "InnoDB"
    ]
    keyless = [f"{database}.{name}" for database, name, engine, _ in tables if engine == "InnoDB"]
    return UnsafeTables(tuple(unreplicated[:MAX_LISTED_TABLES]), tuple(keyless[:MAX_LISTED_TABLES]))


def describe_long_change(appliers: Collection[str]) -> str:
    """Describe the change that is being applied; "" if none. ``appliers`` has "ID STATEMENT" for each thread."""
    statements = (match[1] for applier in sorted(appliers) if (match := _STATEMENT_START.match(applier)))
    return next(statements, "a large change" if appliers else "")


def limit_temporary_files(session: Session, options: Mapping[str, str]) -> None:
    """Limit temporary files to half of the data disk's free space, if they are on that disk.

    A query that needs more space fails. Without the limit it would fill the disk, which makes the member restart. A
    limit that the user has set in ``options`` is left alone. Raises HostError, OSError.
    """
    folder = Path(options.get("tmpdir", "/tmp").strip("'").partition(":")[0])  # noqa: S108
    # This service has a private /tmp and /var/tmp, so the folder may not exist here. In that case, use the
    # disk of its nearest existing parent.
    device = next(path for path in (folder, *folder.parents) if path.exists()).stat().st_dev
    if "max_tmp_total_space_usage" in options or device != DATA.stat().st_dev:
        return
    ((limit_bytes, used_bytes),) = session.rows(_TEMPORARY_SPACE, TIMEOUT_S)
    half_free_bytes = (shutil.disk_usage(DATA).free + int(used_bytes)) // 2
    new_limit_bytes = max(half_free_bytes // TEMPORARY_STEP_BYTES, 1) * TEMPORARY_STEP_BYTES
    if new_limit_bytes != int(limit_bytes):
        session.query(f"SET GLOBAL max_tmp_total_space_usage = {new_limit_bytes}", TIMEOUT_S)


class ServerSurvey:
    """The background thread and its results.

    - ``slow_change``: the change that the server has been applying since the previous poll, or "".
    - ``tables``: the unsafe tables that the last scan found.
    - ``limits``: the usage of the keys that are closest to their maximum, as `limits.track_shares` returns it.
    """

    def __init__(self, parameters_file: Path) -> None:
        self.slow_change, self.tables = "", NO_UNSAFE_TABLES
        self._session, self._parameters_file = Session(), parameters_file
        self._position = self._schema_change_count = ""
        self._appliers = set[str]()
        self._scanned_at_s = self._next_key_scan_s = -math.inf
        self.limits: dict[str, str] = {}

    def watch(self) -> None:
        """Update the results until the program ends."""
        for _ in polls(FOREVER, POLL_S):
            try:
                self._poll()
                limit_temporary_files(self._session, read_options(self._parameters_file))
                self._scan_keys()
            except (HostError, OSError):
                # The server may come back with different data. Forgetting the count forces a new scan of the tables.
                self.slow_change = self._schema_change_count = ""

    def _scan_keys(self) -> None:
        if (started_s := time.monotonic()) >= self._next_key_scan_s:
            try:
                rows = self._session.query(f"SET STATEMENT lock_wait_timeout = 0 FOR {KEYS_QUERY}", TIMEOUT_S)
                self.limits = limits.track_shares(KEY_HISTORY_FILE, limits.parse_key_shares(rows))
            finally:
                self._next_key_scan_s = limits.schedule_next_scan(started_s)

    def _poll(self) -> None:
        ((position, schema_change_count),) = self._session.rows(_COUNTERS, TIMEOUT_S)
        is_stalled, self._position = position == self._position, position
        previous_appliers, self._appliers = self._appliers, set(self._session.query(_APPLIERS, TIMEOUT_S))
        self.slow_change = describe_long_change(previous_appliers & self._appliers) if is_stalled else ""
        is_scan_needed = schema_change_count != self._schema_change_count or self.tables.unreplicated
        if is_scan_needed and time.monotonic() - self._scanned_at_s > TABLE_SCAN_INTERVAL_S:
            self._scanned_at_s = time.monotonic()
            self.tables = summarize_tables(find_unsafe_tables(self._session))
            self._schema_change_count = schema_change_count
