"""Replicate from the old server during a live import, which moves a running website's database into the cluster.

The writer copies a snapshot, and then *follows* the old server as its replica. Whenever the binlog cannot bring the
copy up to date, the database is copied again. At the cutover the *fence* closes: triggers on the old server's tables
then refuse all writes. `core/contract/hooks/live_import.py` describes the interface.
"""

import time
from collections.abc import Generator, Iterator
from contextlib import closing, contextmanager
from dataclasses import replace
from pathlib import Path

from holdfast.core.contract.hooks.dumps import DumpError
from holdfast.core.contract.hooks.live_import import Examination, Fence, FollowJob, FollowState, Shell
from holdfast.core.contract.thresholds import DATA_TIMEOUT_S
from holdfast.host import records
from holdfast.host.errors import HostError

from . import source_changes, source_check, source_replica
from .accounts import grant_patterns
from .drift import compare_accounts
from .import_state import ImportState, StateRow
from .replication import read_last_logged_number, read_link
from .session import Session, identifier, quoted
from .source_copy import DatabasePair
from .source_session import TIMEOUT_S, SourceSession, list_tables

# How long `follow` copies before it reports its progress, and how long to wait for the replica to catch up.
REPORT_INTERVAL_S, CATCH_UP_TIMEOUT_S = 15.0, 600.0
# Checks are switched off, so that rows are stored exactly as the old server has them, even if they are invalid.
_TARGET_SETTINGS = """SET wsrep_dirty_reads = OFF, wsrep_sync_wait = 1, time_zone = '+00:00',
    foreign_key_checks = OFF, check_constraint_checks = OFF, sql_mode = 'NO_AUTO_VALUE_ON_ZERO,ALLOW_INVALID_DATES'"""

_OTHER_MEMBERS_QUERY = "SELECT node_name FROM mysql.wsrep_cluster_members WHERE node_name <> @@wsrep_node_name"


class GaleraFollower:
    """The `Follower` for an old server with MariaDB or MySQL."""

    def __init__(self, job: FollowJob, old: Shell, new: Shell) -> None:
        self._job, self._old, self._new = job, old, new
        self._running_copy: Generator[str] | None = None
        self._compared_table_ids: list[tuple[str, ...]] | None = None
        self._may_have_fence_triggers = True

    def examine(self) -> Examination:
        """Check the old database without changing anything."""
        return source_check.examine(self._job, self._old, self._new)

    def is_leader(self) -> bool:
        """Return whether this member is the writer. If it is not, it stops copying and replicating."""
        with self._open() as pair:
            ((name, writer),) = pair.target.rows("SELECT @@wsrep_node_name, name FROM holdfast.writer", TIMEOUT_S)
            if name != writer:
                self._end_copy()
                row = StateRow(pair.target, self._job.token)
                if row.exists:
                    source_replica.disconnect(pair.target)
                    if row.state.replica == name:
                        row.commit(replace(row.state, replica=""))
            return name == writer

    def follow(self) -> FollowState:
        """Continue copying the snapshot or, once it is copied, make sure that this member replicates."""
        with self._open() as pair:
            row = StateRow(pair.target, self._job.token)
            if row.state.has_ended or self._is_fenced(pair.source):
                return FollowState(is_copied=row.state.is_copied, detail="the old database is closed")
            if self._may_have_fence_triggers:
                # A cancelled cutover leaves the fence's triggers behind. They would end up in the old server's dumps.
                self._old.run(source_changes.drop_triggers(self._job, may_fail=True))
                self._may_have_fence_triggers = False
            if not row.exists:
                row.create(ImportState(known_drift=self._find_drift(pair.target)))
            self._set_write_access(pair.target, is_allowed=False)
            if row.state.is_copied:
                self._replicate(pair.target, row)
            # `_replicate` may have discarded the copy.
            if not row.state.is_copied:
                return self._continue_copy(row.state.reason)
            lag_s, problem = source_replica.read_lag(pair.target)
            return FollowState(is_copied=True, lag_s=lag_s, problem=problem)

    def compare(self) -> tuple[str, ...]:
        """Compare the copy with a snapshot of the old database, and return the differences.

        Replication is paused at the snapshot's position meanwhile. A copy that differs is discarded and made again.
        """
        with self._open() as pair:
            row = self._catch_up(pair, CATCH_UP_TIMEOUT_S)
            self._compared_table_ids = pair.read_table_ids()
            source_replica.pause(pair.target)
            position = pair.source.begin_snapshot()
            source_replica.resume(pair.target, until=position)
            source_replica.wait_for_position(pair.target, position, CATCH_UP_TIMEOUT_S)
            source_replica.pause(pair.target)
            differences = tuple(pair.compare_schemas()) or tuple(pair.compare_rows())
            if differences:
                self._discard_copy(pair.target, row, differences[0])
            else:
                source_replica.resume(pair.target)
            return (*self._describe_new_drift(pair.target, row), *differences)

    def prepare_cutover(self) -> Fence:
        """Update the table statistics, install the fence on the old server without closing it, and catch up."""
        with self._open() as pair:
            tables = list_tables(pair.target, self._job.database)
            names = ", ".join(identifier(self._job.database, table) for table in tables)
            pair.target.query(f"ANALYZE TABLE {names}", DATA_TIMEOUT_S)
        self._may_have_fence_triggers = True
        fence = source_changes.install_fence(self._job, self._old, tables)
        with self._open() as pair:
            self._catch_up(pair, CATCH_UP_TIMEOUT_S)
            pair.copy_counters()
            self._catch_up(pair, CATCH_UP_TIMEOUT_S)
        return fence

    def drain(self, timeout_s: float) -> None:
        """Apply the remaining binlog, check the schema, copy the AUTO_INCREMENT counters, and allow writes."""
        with self._open() as pair:
            if not (self._is_fenced(pair.source) and pair.has_fence_triggers()):
                raise HostError("the old database is not closed")
            row = self._catch_up(pair, timeout_s)
            source_replica.pause(pair.target)
            if pair.read_table_ids() != self._compared_table_ids:
                raise HostError("a table was replaced, or the writer has changed, since the tables were compared")
            for problem in (*self._describe_new_drift(pair.target, row), *pair.compare_schemas()):
                raise HostError(problem)
            pair.copy_counters()
            self._record_takeover(pair.target, row)
            self._set_write_access(pair.target, is_allowed=True)

    def stop(self, *, keep_data: bool) -> None:
        """End the import, and let the application write. The state row stays, so no later call starts a copy."""
        self._end_copy()
        with self._open() as pair:
            row = StateRow(pair.target, self._job.token)
            if not row.exists or row.state.has_ended:
                return
            source_replica.disconnect(pair.target)
            if not keep_data:
                self._discard_copy(pair.target, row, "")
                pair.target.query(f"CREATE OR REPLACE DATABASE {identifier(self._job.database)}", DATA_TIMEOUT_S)
                self._record_takeover(pair.target, row)
            self._set_write_access(pair.target, is_allowed=True)
            row.commit(replace(row.state, has_ended=True))

    @contextmanager
    def _open(self) -> Iterator[DatabasePair]:
        """Yield new sessions on the old and the local server. The old server is not contacted until it is queried."""
        with closing(SourceSession(self._job)) as source, closing(self._open_local()) as target:
            target.query(_TARGET_SETTINGS, TIMEOUT_S)
            try:
                yield DatabasePair(self._job, source, target)
            except (DumpError, ValueError, LookupError) as error:
                raise HostError(f"unexpected response from a database server: {error}") from error

    def _open_local(self) -> Session:
        return Session(self._job.settings["socket"], server_user=self._job.settings["user"])

    def _is_fenced(self, source: Session) -> bool:
        return source.query(source_changes.fence_state_query(self._job), TIMEOUT_S) == ["1"]

    def _find_drift(self, target: Session) -> tuple[str, ...]:
        passwords = records.read(dict[str, list[str]], Path(self._job.settings["accounts_file"]))
        return tuple(compare_accounts(target, passwords))

    def _describe_new_drift(self, target: Session, row: StateRow) -> list[str]:
        changes = (change for change in self._find_drift(target) if change not in row.state.known_drift)
        return [f"undo this account change, which may have come from the old server: {change}" for change in changes]

    def _set_write_access(self, target: Session, *, is_allowed: bool) -> None:
        """Grant or revoke the application's write privileges. Some applications write even during a health check."""
        user, pattern = quoted(self._job.database), grant_patterns(self._job.database).database
        query = f"SELECT Insert_priv FROM mysql.db WHERE User = {user} AND Db = {quoted(pattern)}"  # noqa: S608
        if (target.query(query, TIMEOUT_S) == ["Y"]) != is_allowed:
            privileges = f"INSERT, UPDATE, DELETE ON {identifier(pattern)}.*"
            statement = f"GRANT {privileges} TO {user}" if is_allowed else f"REVOKE {privileges} FROM {user}"
            target.query(statement, TIMEOUT_S)
            # End the application's sessions, because a session keeps the privileges that it began with.
            target.query(f"KILL USER {user}", TIMEOUT_S)

    def _continue_copy(self, reason: str) -> FollowState:
        """Copy for `REPORT_INTERVAL_S`, and return the progress. ``reason`` is why the last copy was discarded."""
        copy = self._running_copy or self._copy()
        # Clear the attribute first, so that the next call starts a new copy if this one raises an error.
        self._running_copy = None
        deadline_s = time.monotonic() + REPORT_INTERVAL_S
        for progress in copy:
            if time.monotonic() > deadline_s:
                self._running_copy = copy
                return FollowState(detail=f"{progress}; copying again because {reason}" if reason else progress)
        return FollowState(detail="the tables are copied")

    def _end_copy(self) -> None:
        if self._running_copy:
            self._running_copy.close()
        self._running_copy = None

    def _copy(self) -> Generator[str]:
        """Replace the application's database by a snapshot of the old one, and yield the progress."""
        with self._open() as pair:
            source_check.require_followable(pair.source, self._job.source_database)
            position, row = pair.source.begin_snapshot(), StateRow(pair.target, self._job.token)
            gtids = pair.source.read_gtids(position)
            # Committing the unchanged state fails if another member has taken over the import.
            row.commit(row.state)
            pair.create_tables()
            for progress, insert in pair.copy_rows():
                pair.target.query("BEGIN", TIMEOUT_S)
                pair.target.run(insert, DATA_TIMEOUT_S)
                row.commit(row.state)
                yield progress
            pair.create_stored_objects(self._open_local)
            (stale_gtids,) = pair.target.query("SELECT @@gtid_binlog_pos", TIMEOUT_S)
            state = replace(row.state, file=position.file, offset=position.offset, has_replicated=False)
            row.commit(replace(state, gtids=gtids, stale_gtids=stale_gtids))

    def _discard_copy(self, target: Session, row: StateRow, reason: str) -> None:
        source_replica.disconnect(target)
        row.commit(replace(row.state, file="", replica="", reason=reason))
        if reason:
            print(f"copying the database again: {reason}", flush=True)

    def _replicate(self, target: Session, row: StateRow) -> None:
        """Make this member the replica, or discard a copy that cannot be continued."""
        link = read_link(target)
        (name,) = target.query("SELECT @@wsrep_node_name")
        if link.broken:
            self._discard_copy(target, row, f"replication has ended with error {link.broken}")
        elif link.address and row.state.replica == name:
            if not link.runs:
                source_replica.resume(target)
        elif row.state.replica in target.query(_OTHER_MEMBERS_QUERY, TIMEOUT_S):
            raise HostError(f"the former writer {row.state.replica} has not yet stopped replicating")
        elif row.state.has_replicated and self._job.facts["product"] == "MySQL":
            self._discard_copy(target, row, "only the former writer knew its position in MySQL's binlog")
        else:
            source_replica.disconnect(target)
            row.commit(replace(row.state, replica=name, has_replicated=True))
            source_replica.connect(target, self._job, row.state)

    def _catch_up(self, pair: DatabasePair, timeout_s: float) -> StateRow:
        """Wait until all commits of the old server so far have been applied, and return the import's state row."""
        row = StateRow(pair.target, self._job.token)
        if row.state.is_copied and not row.state.has_ended:
            self._replicate(pair.target, row)
        if not row.state.is_copied or row.state.has_ended:
            explanation = f"; copying again because {row.state.reason}" if row.state.reason else ""
            raise HostError(f"the database has not been copied yet{explanation}")
        source_replica.wait_for_position(pair.target, pair.source.read_end_position(), timeout_s)
        return row

    def _record_takeover(self, target: Session, row: StateRow) -> None:
        """Record the number of the cluster's next transaction. Backups archive the binlog only from there on."""
        ((domain, history),) = target.rows("SELECT @@server_id, cluster_uuid FROM mysql.wsrep_cluster")
        number = read_last_logged_number(target, int(domain)) + 1
        row.commit(replace(row.state, takeover_number=number, history=history))
