"""Import the database of an old PostgreSQL server by logical replication, while the old server stays in use.

The import ends with a *cutover*: the old database is fenced, so that it refuses logins, and the cluster takes over.
`Follower` describes each step.

To track the progress, the import increments a counter in a replicated row on the old server: the *marker*. When the
cluster has received a value of the marker, it also has every transaction that committed before that value was set.
"""
# ruff: noqa: S608

import json
import time
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass

from holdfast.core.contract.hooks.live_import import Examination, Fence, FollowJob, FollowState, Shell
from holdfast.engines.database.postgres.dump_schemas import NAME_PREFIX, RELATIONS
from holdfast.engines.database.postgres.import_traps import choose_settings
from holdfast.engines.database.postgres.quoting import quote_identifier, quote_literal
from holdfast.host import records
from holdfast.host.errors import HostError

from . import following_checksums as checksums
from . import following_target as target_sql
from .following_source import IS_FENCED, Source, build_fence, build_is_published_sql, import_name
from .following_traps import UNREPLICATED_DATA, examine, find_traps, read_origin

CATCH_UP_TIMEOUT_S = 120.0
# How long `follow` waits for the marker that it has just written. After that, it computes the lag from an older one.
MARKER_WAIT_S = 0.5
# The timeout for statements that read whole tables.
SCAN_TIMEOUT_S = 6 * 3600.0
START_AGAIN_REMEDY = "Run holdfast app import --abort, and import again"
_DATABASE_COMMENT_SQL = (
    "SELECT shobj_description(oid, 'pg_database') FROM pg_database WHERE datname = current_database();"
)
_TIMELINE_SQL = "left(pg_walfile_name(pg_current_wal_lsn()), 8)"
_DUMP_OPTIONS = (
    "--schema-only", "--encoding=UTF8", "--no-owner", "--no-privileges", "--no-tablespaces", "--no-publications",
    "--no-subscriptions", "--no-security-labels", "--lock-wait-timeout=10s",
    f"--exclude-schema=holdfast|{NAME_PREFIX}*",
)  # fmt: skip


@dataclass(frozen=True, slots=True)
class SourceState:
    """The old database at the moment when a marker was written.

    - ``marker``, ``written_s``: the marker's value, and the time on the old server's clock.
    - ``wal_status``: as in pg_replication_slots; "" if there is no slot.
    - ``schema_changes``: an ID for each DDL statement that has run since the two databases' schemas last matched.
    - ``is_table_altered``: whether an ALTER TABLE is among those statements.
    """

    marker: int
    written_s: float
    wal_status: str
    is_streaming: bool
    is_fenced: bool
    schema_changes: Sequence[str]
    is_table_altered: bool
    unpublished_tables: Sequence[str]


@dataclass(frozen=True, slots=True)
class Subscription:
    """The subscription's progress. ``error_count`` counts the workers' failures since it was last read."""

    table_count: int
    copied_count: int
    error_count: int


class PostgresFollower:
    """PostgreSQL's `Follower`."""

    def __init__(self, job: FollowJob, old: Shell, new: Shell) -> None:
        self.job, self.old, self.name = job, old, import_name(job)
        self.source = Source(job.source_database, job.source_port, job.facts.get("bin_dir", ""))
        self.target = target_sql.Target(job, new)
        # The IDs of DDL statements that are known to have changed the schema. Remembering them avoids dumping the
        # schema again every few seconds.
        self._known_schema_changes: Sequence[str] = ()

    def examine(self) -> Examination:
        """Check the old database without changing anything."""
        return examine(self.job, self.old, self.target)

    def is_leader(self) -> bool:
        """Return whether this host's server takes writes."""
        return self.target.run_as_superuser("SELECT pg_is_in_recovery();") == "f"

    def follow(self) -> FollowState:
        """Start replication if necessary, and return its state. PostgreSQL resumes it by itself after a failover."""
        state = self._write_marker()
        subscription = self._read_subscription()
        if subscription is None:
            self._start(state)
            return FollowState(detail="the schema has been copied")
        if not state.is_fenced:
            self.target.run_as_owner(f"SET lock_timeout = '5s'; CALL {self.name}.set_open(false);")
        received_marker, written_s = self._await_marker(state.marker, MARKER_WAIT_S)
        is_copied = subscription.copied_count == subscription.table_count
        is_failing = subscription.error_count > 0 or not state.is_streaming
        problem = self._find_problem(state)
        is_up_to_date = is_copied and received_marker >= state.marker
        if not problem and is_failing and not is_up_to_date:
            problem = "replication has failed and is being retried; holdfast logs shows PostgreSQL's reason"
        lag_s = max(state.written_s - written_s, 0.0) if is_copied and written_s else None
        detail = f"{subscription.copied_count} of {subscription.table_count} tables"
        return FollowState(is_copied, lag_s, detail, problem)

    def compare(self) -> tuple[str, ...]:
        """Return the differences between the two databases, in their schemas or in their rows."""
        timeline = self.target.run_as_superuser(f"SELECT {_TIMELINE_SQL};")
        self.target.run_as_owner(f"UPDATE {self.name}.state SET compared_timeline = '';")
        if problem := self._find_problem(self._write_marker()):
            return (problem,)
        if traps := find_traps(self.old, self.source, UNREPLICATED_DATA):
            return tuple(f"{trap.problem}: {trap.remedy}" for trap in traps)
        subscription = self._read_subscription()
        if subscription is None or subscription.copied_count < subscription.table_count:
            return ("the first copy is not complete",)
        self._catch_up()
        differences = tuple(
            f"table {table.name} differs in at least {count} rows. If that persists: {START_AGAIN_REMEDY}"
            for table in records.parse(list[checksums.Table], self.target.run_as_owner(checksums.TABLES_SQL))
            if (count := checksums.count_differences(table, self._read_checksums, self._catch_up))
        )
        if not differences:
            self.target.run_as_owner(f"UPDATE {self.name}.state SET compared_timeline = '{timeline}';")
        return differences

    def prepare_cutover(self) -> Fence:
        """Collect statistics, fill the materialized views, catch up, and return the commands of the fence."""
        views_sql = f"SELECT to_json(ARRAY(SELECT name FROM {RELATIONS} WHERE relkind = 'm' AND relispopulated));"
        views = records.parse(list[str], self.old.run(self.source.sql(views_sql)))
        # Refresh the views in the order of their OIDs. That is the order in which the dump created them, so each view
        # comes after the views that it reads.
        refresh = """SELECT format('REFRESH MATERIALIZED VIEW %1$s; ANALYZE %1$s', name::regclass)
            FROM json_array_elements_text(current_setting('holdfast.views')::json) AS name ORDER BY name::regclass"""
        script = f"SET holdfast.views = {_quote_json(views)}; {target_sql.build_for_each_sql(refresh)}"
        # Vacuum the new tables now. Otherwise autovacuum would do so later, and hold locks that `drain` and `stop`
        # need.
        self.target.run_as_owner(f"VACUUM ANALYZE; {script}", SCAN_TIMEOUT_S)
        if "client_encoding" in (settings := choose_settings(read_origin(self.old, self.source))):
            self.target.run_as_owner(target_sql.build_configure_sql(settings, self.job.database))
        self._catch_up()
        return build_fence(self.source, self.name)

    def drain(self, timeout_s: float) -> None:
        """Apply the last changes, copy the sequences, and let the application write."""
        deadline_s = time.monotonic() + timeout_s
        state = self._write_marker()
        if not state.is_fenced:
            raise HostError("the old database is not fenced")
        if state.is_table_altered:
            # ALTER TABLE can rewrite rows without replicating them, even if the schema ends up the same.
            raise HostError("a table of the old database was altered after the comparison: cut over again")
        with ThreadPoolExecutor() as pool:
            sequences = pool.submit(self._read_sequences)
            unreplicated_data = pool.submit(find_traps, self.old, self.source, UNREPLICATED_DATA)
            if problem := self._find_problem(state) or "; ".join(trap.problem for trap in unreplicated_data.result()):
                raise HostError(problem)
            self._require_marker(state.marker, deadline_s - time.monotonic())
        # The commit waits for the synchronous replicas, which then have all earlier transactions too.
        script = f"""BEGIN;
            DO $$ BEGIN IF (SELECT compared_timeline FROM {self.name}.state) <> {_TIMELINE_SQL} THEN
                RAISE 'the databases have not been compared since this server became the leader: cut over again';
            END IF; END $$;
            SELECT count(setval((item ->> 0)::regclass, (item ->> 1)::bigint, (item ->> 2)::boolean))
                FROM json_array_elements({_quote_json(sequences.result())}) AS item;
            CALL {self.name}.set_open(true);
            SELECT pg_logical_emit_message(true, 'holdfast', '');
            COMMIT;"""
        remaining_s = max(deadline_s - time.monotonic(), 0.5)
        self.target.run_as_owner(f"SET lock_timeout = {int(remaining_s * 1000)}; {script}", remaining_s)

    def stop(self, *, keep_data: bool) -> None:
        """Drop the subscription and the import's own objects. Without ``keep_data``, empty the whole database."""
        # A host that is absent now may return with its importer, and become the leader.
        database = quote_identifier(self.job.database)
        self.target.run_as_superuser(f"COMMENT ON DATABASE {database} IS '{self.name} has ended';")
        if self._read_subscription():
            self.target.run_as_superuser(target_sql.build_unsubscribe_sql(self.name))
        if self.target.run_as_owner(f"SELECT to_regnamespace('{self.name}');"):
            clear_sql = f"BEGIN; {target_sql.CLEAR_SQL} COMMIT;"
            self.target.run_as_owner(target_sql.build_cleanup_sql(self.name) if keep_data else clear_sql, 600.0)

    def _start(self, state: SourceState) -> None:
        """Create the slot, load the schema and subscribe. `follow` repeats this until the subscription exists."""
        if state.is_fenced:
            raise HostError("the old database is fenced, so the cluster's data may be newer and is not replaced")
        if self.target.run_as_superuser(_DATABASE_COMMENT_SQL) == f"{self.name} has ended":
            raise HostError("the import has ended: run holdfast apply")
        if not state.wal_status:
            # Creating the slot waits until the old server's open transactions have ended.
            create_slot = f"SELECT pg_create_logical_replication_slot('{self.name}', 'pgoutput');"
            self.old.run(self.source.sql(f"SET lock_timeout = 0; SET statement_timeout = '45s'; {create_slot}"))
        self.target.run_as_owner(target_sql.build_load_sql(self.name, self._dump_schema()), 600.0)
        settings = choose_settings(read_origin(self.old, self.source))
        # The first copy would read its rows in this encoding, so `prepare_cutover` sets it.
        settings.pop("client_encoding", None)
        self.target.run_as_owner(target_sql.build_configure_sql(settings, self.job.database))
        self.target.run_as_superuser(target_sql.build_subscribe_sql(self.job))

    def _dump_schema(self) -> list[str]:
        # Use the pg_dump that is installed on the old server, because it matches that server's version.
        return target_sql.parse_schema(self.old.run(self.source.command("pg_dump", *_DUMP_OPTIONS, timeout_s=600.0)))

    def _write_marker(self) -> SourceState:
        slot = f"FROM pg_replication_slots WHERE slot_name = '{self.name}'"
        sql = f"""UPDATE {self.name}.marker SET number = number + 1, written_s = extract(epoch FROM clock_timestamp())
            RETURNING json_build_object('marker', number, 'written_s', written_s, 'is_fenced', {IS_FENCED},
                'wal_status', coalesce((SELECT wal_status {slot}), ''),
                'is_streaming', EXISTS (SELECT {slot} AND active),
                'schema_changes', ARRAY(SELECT id FROM {self.name}.schema_changes ORDER BY id),
                'is_table_altered', EXISTS (SELECT FROM {self.name}.schema_changes WHERE tag = 'ALTER TABLE'),
                'unpublished_tables', ARRAY(SELECT name FROM {RELATIONS}
                    WHERE relkind = 'r' AND NOT {build_is_published_sql(self.name)}));"""
        return records.parse(SourceState, self.old.run(self.source.sql(sql)))

    def _await_marker(self, number: int, timeout_s: float) -> tuple[int, float]:
        """Wait until a marker has arrived or the timeout has passed; return the newest one's value and time."""
        sql = f"""DO $$ BEGIN
            WHILE clock_timestamp() < statement_timestamp() + interval '{timeout_s:.3f} s'
                AND NOT EXISTS (SELECT FROM {self.name}.marker WHERE number >= {number})
            LOOP PERFORM pg_sleep(0.005); END LOOP;
        END $$;
        SELECT json_build_array(coalesce(max(number), 0), coalesce(max(written_s), 0)) FROM {self.name}.marker;"""
        return records.parse(tuple[int, float], self.target.run_as_owner(sql, timeout_s + 10.0))

    def _require_marker(self, number: int, timeout_s: float) -> None:
        if self._await_marker(number, timeout_s)[0] < number:
            raise HostError(
                f"the old database's last changes did not arrive in {timeout_s:.1f} s: see holdfast status"
            )

    def _catch_up(self) -> None:
        self._require_marker(self._write_marker().marker, CATCH_UP_TIMEOUT_S)

    def _read_subscription(self) -> Subscription | None:
        # One is subtracted from both table counts, to leave out the marker's table.
        sql = f"""SELECT json_build_object('table_count', table_count - 1,
                'copied_count', greatest(copied_count - 1, 0), 'error_count', apply_error_count + sync_error_count)
            FROM pg_stat_subscription_stats, LATERAL (SELECT count(*), count(*) FILTER (WHERE srsubstate = 'r')
                FROM pg_subscription_rel WHERE srsubid = subid) AS tables (table_count, copied_count)
            WHERE subname = '{self.name}';
            DO $$ BEGIN
                PERFORM pg_stat_reset_subscription_stats(oid) FROM pg_subscription WHERE subname = '{self.name}';
            END $$;"""
        output = self.target.run_as_superuser(sql)
        return records.parse(Subscription, output) if output else None

    def _find_problem(self, state: SourceState) -> str:
        """Return why the copy can no longer become equal to the old database; "" if it can."""
        if state.wal_status in ("", "lost"):
            reason = "it fell behind by more than max_slot_wal_keep_size" if state.wal_status else "it was dropped"
            return f"the replication slot on the old server is lost, because {reason}. {START_AGAIN_REMEDY}"
        if state.unpublished_tables:
            tables = ", ".join(state.unpublished_tables[:10])
            return (
                f"these tables are new or no longer have a key, so they are not replicated: {tables}. "
                f"{START_AGAIN_REMEDY}"
            )
        if state.schema_changes and self._has_schema_changed(state.schema_changes):
            return f"the old database's schema has changed, which replication cannot follow. {START_AGAIN_REMEDY}"
        return ""

    def _has_schema_changed(self, changes: Sequence[str]) -> bool:
        """Return whether the DDL statements with the IDs ``changes`` have made the old schema differ from its copy.

        If they have not, their IDs are deleted on the old server, so that they are not examined again.
        """
        if changes != self._known_schema_changes:
            loaded_digest = self.target.run_as_owner(f"SELECT schema_digest FROM {self.name}.state;")
            if target_sql.digest_schema(self._dump_schema()) == loaded_digest:
                ids = f"SELECT json_array_elements_text({_quote_json(changes)})::uuid"
                self.old.run(self.source.sql(f"DELETE FROM {self.name}.schema_changes WHERE id IN ({ids});"))
                return False
            self._known_schema_changes = changes
        return True

    def _read_checksums(self, sql: str) -> tuple[checksums.Checksums, checksums.Checksums]:
        with ThreadPoolExecutor() as pool:
            # Parallel workers would take CPU time from the application, which still uses the old server.
            serial_sql = f"SET max_parallel_workers_per_gather = 0; {sql}"
            original = pool.submit(self.target.run_on_source, serial_sql, SCAN_TIMEOUT_S)
            copy = self.target.run_as_owner(sql, SCAN_TIMEOUT_S)
        return records.parse(dict[int, str], original.result()), records.parse(dict[int, str], copy)

    def _read_sequences(self) -> list[tuple[str, int, bool]]:
        # Each sequence is queried directly, because the view pg_sequences shows no value while is_called is false.
        sql = f"""SELECT format('SELECT json_build_array(%L, last_value, is_called) FROM %s', name, name)
            FROM {RELATIONS} WHERE relkind = 'S' \\gexec"""
        lines = self.old.run(self.source.sql(sql)).split("\n")
        return [records.parse(tuple[str, int, bool], line) for line in lines if line]


def _quote_json(value: object) -> str:
    """Encode a value as JSON, and quote that as an SQL literal. The result has only printable ASCII characters."""
    return quote_literal(json.dumps(value))
