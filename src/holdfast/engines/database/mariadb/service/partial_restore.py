"""Restore a table or a database into the running server: galera-tool partial_restore FACTS TARGET DATABASE TABLE

TARGET is a `state.RecoveryTarget` as JSON. Either DATABASE or TABLE may be empty. Nothing is overwritten.
"""

import sys
import time
from contextlib import closing
from pathlib import Path

from holdfast.core.contract.thresholds import DATA_TIMEOUT_S
from holdfast.host import commands, records
from holdfast.host.counters import merge_marks
from holdfast.host.errors import HostError

from .archive_progress import update_progress
from .binlog_files import LOADING_TABLE
from .convert import build_conversion_clauses, confined_user
from .counters import advance, read_counters
from .facts import LARGE_PACKETS, SMALL_TRANSACTIONS, SOCKET, GaleraFacts, read_facts_as_root
from .restored_copy import build_dump_command, run_sql, temporary_copy
from .session import Session, identifier, quoted
from .state import RecoveryTarget
from .store import AS_SERVER_USER, read_catalog
from .stored_objects import TRIGGER, StoredObject, create_all, dump_options, stored_objects
from .survey import find_unsafe_tables

LIVE_SOCKET = Path(SOCKET)
SYSTEM_SCHEMAS = ("information_schema", "performance_schema", "sys", "mysql")
# The name of an empty table that exists in a database until the restore of that database is complete.
INCOMPLETE_MARKER = f"{LOADING_TABLE}_database"
_TRIGGERS = "SELECT TRIGGER_NAME FROM information_schema.TRIGGERS WHERE TRIGGER_SCHEMA = {}"
# mariadb-dump rounds the values of these columns to six digits.
_FLOAT_COLUMNS = """SELECT TABLE_NAME, COLUMN_NAME FROM information_schema.COLUMNS
    WHERE TABLE_SCHEMA = {database} AND DATA_TYPE = 'float' AND NUMERIC_SCALE IS NULL AND IS_GENERATED = 'NEVER'
    AND TABLE_NAME NOT IN (SELECT TABLE_NAME FROM information_schema.VIEWS WHERE TABLE_SCHEMA = {database})"""


def partial_restore(facts: GaleraFacts, target: RecoveryTarget, database: str, table: str) -> None:
    """Recover a copy, and load a table or a whole database from it. Raises HostError."""
    catalog, _ = read_catalog(facts, target.folder)
    with temporary_copy(facts, "part", target, catalog) as copy_socket:
        matches = find_matching_databases(copy_socket, database, table)
        if not matches:
            raise HostError(f"{table or database} was not found in the data as of the recovery target")
        if len(matches) > 1:
            raise HostError(f"{table or database} was found in {', '.join(matches)}: choose one with --database")
        advance_counters(copy_socket, matches[0], table)
        print(restore_table(copy_socket, matches[0], table) if table else restore_database(copy_socket, matches[0]))
    update_progress(partial_restore_at=time.time())


def advance_counters(copy_socket: Path, database: str, table: str) -> None:
    """Advance the counters that are about to be restored, so that no id is given twice. Raises HostError.

    A live ``table`` that is behind its copy was truncated. Its counter is advanced too, because its new rows would
    get the ids of the restored ones, which the operator is about to copy back.
    """
    with closing(Session(str(copy_socket))) as copy_session, closing(Session()) as live_session:
        restored = read_counters(copy_session, database, table)
        marks = merge_marks({}, restored)
        for counter in read_counters(live_session, database, table, is_live=True) if table else ():
            if counter.name in marks and marks[counter.name].used > counter.used:
                advance(live_session, [counter], marks)
        advance(copy_session, restored, {})


def restore_database(copy_socket: Path, database: str) -> str:
    """Load a database from the copy, unless the live database already has tables. Raises HostError."""
    if has_tables(database, INCOMPLETE_MARKER):
        # The incomplete database is not dropped automatically: the application may have written to it since.
        remedy = "save what was written to it since then, drop it, and restore it again with --to"
        raise HostError(f"{database} is incomplete, because a restore was interrupted: {remedy}")
    if has_tables(database):
        raise HostError(f"database {database} already exists and has tables: nothing was changed")
    run_sql(LIVE_SOCKET, f"CREATE DATABASE IF NOT EXISTS {identifier(database)}")
    # Routines and new tables inherit the database's collation.
    collation = run_sql(copy_socket, f"USE {identifier(database)}; SELECT @@collation_database")
    run_sql(LIVE_SOCKET, f"ALTER DATABASE {identifier(database)} COLLATE {identifier(collation)}")
    run_sql(LIVE_SOCKET, f"CREATE TABLE {identifier(database, INCOMPLETE_MARKER)} (id INT PRIMARY KEY)")
    load(copy_socket, database)
    run_sql(LIVE_SOCKET, f"DROP TABLE {identifier(database, INCOMPLETE_MARKER)}")
    return f"{database} was restored"


def restore_table(copy_socket: Path, database: str, table: str) -> str:
    """Load a table from the copy, as restored_TABLE if the name TABLE is taken. Raises HostError."""
    name = f"restored_{table}" if has_tables(database, table) else table
    if name != table and has_tables(database, name):
        raise HostError(f"there is a table {database}.{name} already: rename or drop it")
    old_table, loading_table, new_table = (
        identifier(database, table_name) for table_name in (table, LOADING_TABLE, name)
    )
    run_sql(LIVE_SOCKET, f"CREATE DATABASE IF NOT EXISTS {identifier(database)}")
    triggers = read_lost_triggers(copy_socket, database, table) if name == table else []
    # The table gets its name only when complete, so that a power cut leaves no partial table under that name.
    run_sql(copy_socket, f"SET foreign_key_checks = 0; RENAME TABLE {old_table} TO {loading_table}")
    if name != table:
        drop_foreign_keys(copy_socket, database, LOADING_TABLE)
    if has_tables(database, LOADING_TABLE):
        run_sql(LIVE_SOCKET, f"DROP TABLE {loading_table}")
    load(copy_socket, database, LOADING_TABLE)
    run_sql(LIVE_SOCKET, f"SET foreign_key_checks = 0; RENAME TABLE {loading_table} TO {new_table}")
    create_all(triggers)
    # Count the rows in the copy. In the live database the application could have replaced the table with a view by
    # now. The view's code would then run in this session, which has superuser privileges.
    row_count = run_sql(copy_socket, f"SELECT count(*) FROM {loading_table}")  # noqa: S608
    return f"{database}.{name} was restored, with {row_count} rows"


def read_lost_triggers(copy_socket: Path, database: str, table: str) -> list[StoredObject]:
    """Return a table's triggers in the copy, except those whose names are in use. Raises HostError."""
    query = _TRIGGERS.format(quoted(database))
    if not (names := set(run_sql(copy_socket, f"{query} AND EVENT_OBJECT_TABLE = {quoted(table)}").splitlines())):
        return []
    names.difference_update(run_sql(LIVE_SOCKET, query).splitlines())
    with closing(Session(str(copy_socket))) as session:
        return [found for found in stored_objects(session, database) if found.kind == TRIGGER and found.name in names]


def drop_foreign_keys(copy_socket: Path, database: str, table: str) -> None:
    """Drop a table's foreign keys in the copy.

    The name of a foreign key must be unique in its database, and the live table already uses these names.
    """
    where = f"CONSTRAINT_SCHEMA = {quoted(database)} AND TABLE_NAME = {quoted(table)}"
    query = f"SELECT CONSTRAINT_NAME FROM information_schema.REFERENTIAL_CONSTRAINTS WHERE {where}"  # noqa: S608
    for key in run_sql(copy_socket, query).splitlines():
        run_sql(copy_socket, f"ALTER TABLE {identifier(database, table)} DROP FOREIGN KEY {identifier(key)}")


def load(copy_socket: Path, database: str, table: str = "") -> None:
    """Load a table, or all of a database, from a copy into the running server. Raises HostError."""
    with closing(Session(str(copy_socket))) as copy_session:
        convert_unsafe_tables(copy_session, database, table)
        objects = [] if table else list(stored_objects(copy_session, database))
        float_columns = copy_session.rows(_FLOAT_COLUMNS.format(database=quoted(database)), DATA_TIMEOUT_S)
    # The dump has no LOCK TABLES, which Galera does not replicate. It has no DROP TABLE either, because a later
    # `restore --before-drop` looks for the last DROP in the binlog, and would find ours, not the accidental one.
    options = ("--single-transaction", "--skip-add-locks", "--skip-disable-keys", "--skip-add-drop-table")
    tables = (table,) if table else ()
    selection = (*dump_options(objects), "--", database, *tables)
    pipe_dump(copy_socket, database, "--no-data", *options, *selection)
    # The live tables now have their columns. As DOUBLE, those of the copy are dumped with all their digits.
    for name, column in float_columns:
        if table in ("", name):
            run_sql(copy_socket, f"ALTER TABLE {identifier(database, name)} MODIFY {identifier(column)} DOUBLE")
    pipe_dump(copy_socket, database, "--no-create-info", "--complete-insert", "--dump-history", *options, *selection)
    create_all(objects)


def pipe_dump(copy_socket: Path, database: str, *options: str) -> None:
    """Dump from a copy, and run the dump in a database of the running server. Raises HostError."""
    dump_argv = build_dump_command(copy_socket, SMALL_TRANSACTIONS, *options)
    with closing(Session()) as live_session, confined_user(live_session, database) as user:
        login = (f"--socket={LIVE_SOCKET}", f"--user={user}", LARGE_PACKETS)
        client_argv = (*AS_SERVER_USER, "mariadb", "--no-defaults", *login, "--binary-mode", "--", database)
        result = commands.pipe(dump_argv, client_argv, DATA_TIMEOUT_S, cwd="/")
    if not result.ok:
        raise HostError(f"the data of {database} cannot be loaded: {result.stderr.strip() or result.failure}")


def convert_unsafe_tables(copy_session: Session, database: str, table: str) -> None:
    """Convert the copy's tables to InnoDB with a primary key, as the running server requires."""
    for schema, name, *_ in find_unsafe_tables(copy_session):
        if schema == database and table in ("", name):
            clauses = build_conversion_clauses(copy_session, schema, name)
            copy_session.query(f"ALTER TABLE {identifier(schema, name)} {clauses}", DATA_TIMEOUT_S)


def has_tables(database: str, table: str = "") -> bool:
    """Return whether a live database has ``table``. An empty ``table`` matches any table. Raises HostError."""
    table_condition = f" AND TABLE_NAME = {quoted(table)}" if table else ""
    where = f"TABLE_SCHEMA = {quoted(database)}{table_condition}"
    return bool(run_sql(LIVE_SOCKET, f"SELECT 1 FROM information_schema.TABLES WHERE {where} LIMIT 1"))  # noqa: S608


def find_matching_databases(copy_socket: Path, database: str, table: str) -> list[str]:
    """Return the copy's databases that match ``database`` and contain ``table``. An empty name matches all."""
    # Views are excluded: they are the application's code, and this runs as the superuser.
    tables_query = "SELECT TABLE_SCHEMA, TABLE_NAME FROM information_schema.TABLES WHERE TABLE_TYPE <> 'VIEW'"
    lines = run_sql(copy_socket, tables_query).splitlines()
    pairs = [tuple(line.split("\t")) for line in lines]
    matching = {schema for schema, name in pairs if table in ("", name) and database in ("", schema)}
    return sorted(matching.difference(SYSTEM_SCHEMAS))


if __name__ == "__main__":
    partial_restore(read_facts_as_root(sys.argv[1]), records.parse(RecoveryTarget, sys.argv[2]), *sys.argv[3:])
