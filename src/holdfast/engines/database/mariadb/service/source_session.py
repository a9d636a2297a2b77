"""Read the old server of a live import through an SSH tunnel: its binlog position, and snapshots of its data."""

from collections.abc import Iterator
from contextlib import closing
from typing import Any, NamedTuple

import pymysql  # type: ignore[import-untyped]

from holdfast.core.contract.hooks.live_import import FollowJob
from holdfast.host.errors import HostError

from .session import Session, connection_options, identifier, quoted
from .source_changes import import_name, source_password

TIMEOUT_S = 60.0
# Values are returned as they are stored, without conversion. The timeouts are long, so that copying can pause while
# the cluster is busy. Only MariaDB executes the first SQL comment, and only MySQL the second.
_INIT_COMMAND = """SET SESSION character_set_results = binary, time_zone = '+00:00', sql_mode = '', autocommit = ON,
    sql_quote_show_create = ON, net_write_timeout = 600, wait_timeout = 600, lock_wait_timeout = 2
    /*M! , max_statement_time = 0, idle_transaction_timeout = 0 */
    /*!80003 , max_execution_time = 0, information_schema_stats_expiry = 0 */"""
_TABLES = "SELECT TABLE_NAME FROM information_schema.TABLES WHERE TABLE_SCHEMA = {} AND TABLE_TYPE = {} ORDER BY 1"


class Position(NamedTuple):
    """A position in the old server's binlog. Positions are ordered, because a file's number only grows."""

    file_number: int
    offset: int
    file: str

    @classmethod
    def at(cls, file: str, offset: str | int) -> "Position":
        """Return the position at an offset in a file. Raises ValueError."""
        return cls(int(file.rpartition(".")[2]), int(offset), file)


def list_tables(session: Session, database: str, table_type: str = "BASE TABLE") -> list[str]:
    """Return the names of a database's tables, or of its sequences. Raises HostError."""
    return session.query(_TABLES.format(quoted(database), quoted(table_type)), TIMEOUT_S)


class SourceSession(Session):
    """A session in the old database. Its methods raise HostError."""

    def __init__(self, job: FollowJob) -> None:
        super().__init__()
        self._job = job

    def _connect(self, timeout_s: float) -> Any:
        return pymysql.Connection(
            host="127.0.0.1",
            port=self._job.tunnel_port,
            user=import_name(self._job),
            password=source_password(self._job),
            database=self._job.source_database,
            connect_timeout=timeout_s,
            # The tunnel is encrypted.
            ssl_disabled=True,
            **connection_options(timeout_s) | {"init_command": _INIT_COMMAND},
        )

    def read_end_position(self) -> Position:
        """Return the end of the binlog."""
        for file, offset, *_ in self.rows("SHOW MASTER STATUS", TIMEOUT_S):
            return Position.at(file, offset)
        raise HostError("the old server no longer writes a binlog: abort the import, and start it again")

    def begin_snapshot(self) -> Position:
        """Begin a transaction that sees all commits up to the returned position, and no later ones."""
        self.query("SET SESSION TRANSACTION ISOLATION LEVEL REPEATABLE READ", TIMEOUT_S)
        with closing(SourceSession(self._job)) as locking_session:
            if self._job.facts["product"] == "MySQL":
                # MySQL does not report a snapshot's position. So block writes to this database until the snapshot
                # has begun and the end of the binlog has been read.
                locks = (f"{identifier(table)} READ" for table in list_tables(self, self._job.source_database))
                locking_session.query(f"LOCK TABLES {', '.join(locks)}", TIMEOUT_S)
            self.query("START TRANSACTION WITH CONSISTENT SNAPSHOT, READ ONLY", TIMEOUT_S)
            self.query("SAVEPOINT unlocked", TIMEOUT_S)
            status = {row[0]: row[1] for row in self.rows("SHOW STATUS LIKE 'Binlog_snapshot_%'", TIMEOUT_S)}
            if file := status.get("Binlog_snapshot_file"):
                return Position.at(file, status["Binlog_snapshot_position"])
            return self.read_end_position()

    def read_gtids(self, position: Position) -> str:
        """Return MariaDB's GTID position for a position in the binlog; "" for MySQL."""
        if self._job.facts["product"] == "MySQL":
            return ""
        (gtids,) = self.query(f"SELECT BINLOG_GTID_POS({quoted(position.file)}, {position.offset})", TIMEOUT_S)
        return gtids

    def stream_rows(self, statement: str, timeout_s: float) -> Iterator[tuple[bytes | None, ...]]:
        """Yield the rows of a query in the snapshot, without holding them in memory."""
        with self._connected(timeout_s) as connection:
            cursor = connection.cursor(pymysql.cursors.SSCursor)
            cursor.execute(statement)
            try:
                yield from iter(cursor.fetchone, None)
            finally:
                # PyMySQL would otherwise read the rest of an abandoned result.
                cursor._result.unbuffered_active = False
        # Release the table's metadata lock. Otherwise a schema change on the old server would wait for that lock, and
        # would block all later queries of the table.
        self.query("ROLLBACK TO unlocked", TIMEOUT_S)
