"""The state of a live import, in which the cluster copies an old server's database and then replicates from it.

The state is a row in the database, so that every member can continue the import.
"""

from contextlib import closing
from dataclasses import dataclass, replace

from holdfast.core.contract.thresholds import DATA_TIMEOUT_S
from holdfast.host import records
from holdfast.host.errors import HostError

from .session import MISSING_OBJECT_ERRORS, Session, SqlError, quoted

TABLE = "holdfast.live_imports"
TIMEOUT_S = 60.0
_COLUMNS = "token VARCHAR(64) PRIMARY KEY, revision BIGINT NOT NULL, state TEXT NOT NULL"
_TAKEOVER_QUERY = f"""SELECT JSON_VALUE(state, '$.takeover_number') FROM {TABLE}
    WHERE JSON_VALUE(state, '$.history') = (SELECT cluster_uuid FROM mysql.wsrep_cluster)"""  # noqa: S608


@dataclass(frozen=True, slots=True)
class ImportState:
    """The state of an import.

    - ``revision``: counts the changes of the row. A member that finds an unexpected revision stops, because another
      member has taken over the import.
    - ``known_drift``: the unexpected accounts and grants that already existed before the import began.
    - ``file``, ``offset``, ``gtids``: the position of the copied snapshot in the old server's binlog.
    - ``stale_gtids``: the cluster's GTID position at the end of the copy. Replication must not resume from these
      GTIDs, because they predate the copy.
    - ``replica``: the member that replicates, or did so last. That member clears the field when it stops replicating.
    - ``has_replicated``: whether the data may be ahead of the snapshot.
    - ``reason``: why the previous copy was discarded.
    - ``takeover_number``: the number of the cluster's first transaction after replication has ended.
    - ``history``: the cluster UUID to which ``takeover_number`` refers.
    - ``has_ended``: the database belongs to the application again, and must not be touched.
    """

    revision: int = 0
    known_drift: tuple[str, ...] = ()
    file: str = ""
    offset: int = 0
    gtids: str = ""
    stale_gtids: str = ""
    replica: str = ""
    has_replicated: bool = False
    reason: str = ""
    takeover_number: int = 0
    history: str = ""
    has_ended: bool = False

    @property
    def is_copied(self) -> bool:
        """Whether a snapshot has been copied completely."""
        return bool(self.file)


def _query_if_table_exists(session: Session, query: str) -> list[str]:
    try:
        return session.query(query, TIMEOUT_S)
    except SqlError as error:
        if error.code in MISSING_OBJECT_ERRORS:
            return []
        raise


class StateRow:
    """The row of one import. The constructor and the methods raise HostError."""

    def __init__(self, session: Session, token: str) -> None:
        self._session, self._token = session, quoted(token)
        values = _query_if_table_exists(session, f"SELECT state FROM {TABLE} WHERE token = {self._token}")  # noqa: S608
        self.exists = bool(values)
        self.state = records.parse(ImportState, values[0]) if values else ImportState()

    def create(self, state: ImportState) -> None:
        """Insert the row."""
        self._session.query(f"CREATE TABLE IF NOT EXISTS {TABLE} ({_COLUMNS})", TIMEOUT_S)
        values = f"{self._token}, {state.revision}, {quoted(records.to_json(state))}"
        self._session.query(f"INSERT INTO {TABLE} VALUES ({values})", TIMEOUT_S)  # noqa: S608
        self.state = state

    def commit(self, state: ImportState) -> None:
        """Store a state, and commit it together with the session's open transaction, if there is one."""
        state = replace(state, revision=self.state.revision + 1)
        assignments = f"revision = {state.revision}, state = {quoted(records.to_json(state))}"
        condition = f"token = {self._token} AND revision = {self.state.revision}"
        self._session.query(f"UPDATE {TABLE} SET {assignments} WHERE {condition}", TIMEOUT_S)  # noqa: S608
        if self._session.query("SELECT ROW_COUNT()", TIMEOUT_S) != ["1"]:
            raise HostError("another member has taken over the import")
        self._session.query("COMMIT", DATA_TIMEOUT_S)
        self.state = state


def read_import_takeover() -> int:
    """Return the number of the first transaction after the latest live import.

    Returns 0 if there was no import, or if the server is down.

    Replicated transactions keep the old server's GTIDs, and a recovery skips such transactions. So the binlog before
    the returned number is useless for a recovery.
    """
    try:
        with closing(Session()) as session:
            return max(map(int, _query_if_table_exists(session, _TAKEOVER_QUERY)), default=0)
    except HostError:
        return 0
