"""Load a MySQL dump into a temporary import database, then move its tables to the application's database atomically.

MariaDB commits each schema change separately, so clients would see a half-loaded database if the dump were loaded in
place, and a truncated dump would leave it in that state. The account that loads the dump can access only the import
database (`service/import_account.py`).

A `SqlScript` is a generator that yields queries. Its caller runs each query, and sends the answer back into it.
"""

from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import replace
from functools import cache, partial
from itertools import chain

from holdfast.core.contract.hooks.dumps import (
    TRIAL_SUFFIX,
    Answer,
    DumpContents,
    DumpError,
    Dumps,
    EditText,
    Query,
    Refusal,
    SqlScript,
    Statement,
    batch_inserts,
)
from holdfast.core.contract.hooks.live_import import Trap
from holdfast.engines.database.mariadb.dump_export import is_export, make_portable
from holdfast.engines.database.mariadb.dump_rules import (
    CODE_OBJECT_TYPES,
    DumpTranslator,
    classify_statement,
    extract_table_strings,
    format_default_collation,
    is_optional_setting,
    is_plain_insert,
)
from holdfast.engines.database.mariadb.import_checks import ImportSource, find_refusals, format_names
from holdfast.engines.database.mariadb.names import import_database_name, replaced_database_name
from holdfast.engines.database.mariadb.sql_tokens import quote_name

# Resets the session after the dump, so that our own statements do not depend on the dump's settings.
_RESET_SESSION = b"SET NAMES utf8mb4, sql_mode = '', foreign_key_checks = 0"
# Dumps turn strict mode off, so the server only warns when it stores another value than the given one. These are the
# codes of those warnings: NULL, out of range, truncated, and invalid.
_CHANGED_VALUE_WARNINGS = {1048, 1263, 1264, 1265, 1292, 1366, 1406}
_SEQUENCE_DEFAULTS = """SELECT TABLE_NAME, COLUMN_NAME, COLUMN_DEFAULT FROM information_schema.COLUMNS
    WHERE TABLE_SCHEMA = '{}' AND COLUMN_DEFAULT NOT LIKE '''%' AND INSTR(COLUMN_DEFAULT, 'val({}.')"""
# For each object type, the query that lists a database's objects. The database name is appended. "OTHER ENGINE"
# stands for the tables that are not InnoDB.
_LIST_QUERIES = {
    "TRIGGER": "SELECT TRIGGER_NAME FROM information_schema.TRIGGERS WHERE TRIGGER_SCHEMA = ",
    "EVENT": "SELECT EVENT_NAME FROM information_schema.EVENTS WHERE EVENT_SCHEMA = ",
    "PROCEDURE": "SELECT ROUTINE_NAME FROM information_schema.ROUTINES WHERE ROUTINE_TYPE = 'PROCEDURE'"
    " AND ROUTINE_SCHEMA = ",
    "FUNCTION": "SELECT ROUTINE_NAME FROM information_schema.ROUTINES WHERE ROUTINE_TYPE = 'FUNCTION'"
    " AND ROUTINE_SCHEMA = ",
    "VIEW": "SELECT TABLE_NAME FROM information_schema.TABLES WHERE TABLE_TYPE = 'VIEW' AND TABLE_SCHEMA = ",
    "OTHER ENGINE": "SELECT TABLE_NAME FROM information_schema.TABLES WHERE ENGINE <> 'InnoDB' AND TABLE_SCHEMA = ",
    "VERSIONED": "SELECT TABLE_NAME FROM information_schema.TABLES WHERE TABLE_TYPE = 'SYSTEM VERSIONED'"
    " AND TABLE_SCHEMA = ",
    "TABLE": "SELECT TABLE_NAME FROM information_schema.TABLES WHERE TABLE_TYPE <> 'VIEW' AND TABLE_SCHEMA = ",
}


def is_mysql_dump(head: bytes) -> bool:
    """Return whether the first bytes of a file look like a MySQL dump."""
    signatures = (b"MySQL dump", b"MariaDB dump", b"phpMyAdmin SQL Dump", b"-- Adminer", b"/*!40", b"/*M!", b"`")
    return any(signature in head for signature in signatures)


def read_contents(chunks: Iterable[bytes]) -> DumpContents:
    """Return a summary of a dump's contents. Raises DumpError."""
    translator = DumpTranslator()
    for _ in translator.translate(chunks):
        pass
    return translator.contents


def list_existing_tables(database: str) -> SqlScript[tuple[str, ...]]:
    """Return the existing tables and views. Raises DumpError if one of them cannot be replaced."""
    if non_innodb := (yield from _list_names("OTHER ENGINE", database)):
        raise DumpError(
            f"{non_innodb[0]} is not InnoDB, so it cannot be replaced: holdfast status says how to convert it"
        )
    tables = yield from _list_names("TABLE", database)
    views = yield from _list_names("VIEW", database)
    return (*tables, *views)


def count_rows(database: str, tables: Iterable[str]) -> SqlScript[Mapping[str, int | None]]:
    """Return the row count of each loaded table, or None for a table that cannot be counted."""
    existing = yield from _list_names("TABLE", database)
    versioned = yield from _list_names("VERSIONED", database)
    row_counts: dict[str, int | None] = {}
    for table in tables:
        history = " FOR SYSTEM_TIME ALL" if table in versioned else ""
        query = f"SELECT count(*) FROM {quote_name(database, table)}{history}"  # noqa: S608 (names are quoted)
        rows = (yield _make_query(query)) if table in existing else ()
        row_counts[table] = rows[0][0] if isinstance(rows, tuple) and rows else None
    return row_counts


def drop_temporary_databases(database: str) -> SqlScript[None]:
    """Drop the import database and the database that holds the replaced tables."""
    for temporary_database in (import_database_name(database), replaced_database_name(database)):
        yield _make_query(f"DROP DATABASE IF EXISTS {quote_name(temporary_database)}")


def load_into_database(
    chunks: Iterable[bytes],
    target: str,
    replace: bool,
    edit: EditText | None = None,
    parameters: Collection[str] = (),
) -> SqlScript[SqlScript[tuple[str, ...]]]:
    """Load a dump into the import database. Returns the script that moves its tables to the application's database.

    ``target`` names the import database: APP-import for a real import, or APP-trial for a trial, which only tests
    the dump and is not replicated. With ``replace``, the returned script removes the application's existing objects.
    If ``edit`` is given, it is applied to each string in the rows. ``parameters`` names those that the cluster file
    sets. Raises DumpError if the data would not keep its meaning.
    """
    deferred_statements: list[Statement] = []
    translator = DumpTranslator(count_rows=False, edit=edit)
    head = next(chunks := iter(chunks), b"")
    database = target.partition("-")[0]
    import_database = target if target.endswith(TRIAL_SUFFIX) else import_database_name(database)
    if target.endswith(TRIAL_SUFFIX):
        # `service/import_account.py` has created this procedure in the trial's database.
        yield _make_query("CALL stop_replicating()")
    yield _make_query(f"DROP DATABASE {quote_name(import_database)}")
    yield _make_query(f"CREATE DATABASE {quote_name(import_database)}")
    yield _make_query(f"USE {quote_name(import_database)}")
    yield Query(b"SET max_error_count = 65535")
    statements = _ask_for_warnings(translator.translate(chain([head], chunks)))
    for batch in batch_inserts(statements, b"START TRANSACTION", b"COMMIT"):
        verb, object_type = classify_statement(batch.text)
        answer = yield Query(batch.text, batch.line, may_fail=is_optional_setting(batch.text))
        if verb in ("START", "INSERT", "REPLACE"):
            _require_unchanged_values(answer, translator, batch.line)
        elif (verb == "SET" or object_type in (*CODE_OBJECT_TYPES, "DATABASE")) and not isinstance(answer, Refusal):
            deferred_statements.append(batch)
    # Commit any transaction that the dump has left open. Otherwise its rows would be lost when this session ends.
    yield Query(b"COMMIT")
    yield Query(_RESET_SESSION)
    # Some tools write times in the old server's zone. Most write them in UTC, and do not show that zone.
    settings = {"time_zone": translator.first_values.get("time_zone", "UTC")}
    if is_export(head):
        # It comes from a cluster, whose connections are Unicode unless its file says otherwise.
        settings["character_set_server"] = "utf8mb4"
    traps = yield from find_refusals(
        ImportSource(import_database, translator.database, database, settings, parameters)
    )
    versioned = yield from _list_names("VERSIONED", import_database)
    # An export from before version 2.0 has no history, and its database may be gone.
    if versioned and "system_versioning_insert_history" not in translator.variables and not is_export(head):
        problem = f"the dump lacks the history of system-versioned tables: {format_names(versioned)}"
        traps.append(Trap(problem, "dump again with --dump-history, or remove the versioning from these tables"))
    if traps:
        raise DumpError("\n".join((*(f"{trap.problem}\n  → {trap.remedy}" for trap in traps), "nothing was changed")))
    return _swap_in_tables(database, translator.collation, deferred_statements, replace)


def _ask_for_warnings(statements: Iterable[Statement]) -> Iterator[Statement]:
    for statement in statements:
        is_insert = is_plain_insert(statement.text)
        yield Statement(statement.text + b";\nSHOW WARNINGS", statement.line) if is_insert else statement


def _require_unchanged_values(warnings: Answer, translator: DumpTranslator, line: int) -> None:
    """Raise DumpError if the warnings of INSERT statements show that the server has stored other values."""
    for level, code, message in (row for row in warnings if len(row) == 3) if isinstance(warnings, tuple) else ():
        # The empty value of an ENUM column is stored exactly, but with a warning.
        enums = (f"column '{column}' at" for table in translator.tables.values() for column in table.enum_columns)
        is_changed = level == "Warning" and code in _CHANGED_VALUE_WARNINGS
        if is_changed and not any(text in message.lower() for text in enums):
            raise DumpError(
                f"line {line} or one of the next: the database cannot store a value as it is ({message}). "
                "Correct that value on the old server, or the character set of the dump"
            )


def _swap_in_tables(
    database: str, collation: str, deferred_statements: Iterable[Statement], replace: bool
) -> SqlScript[tuple[str, ...]]:
    import_database, replaced_database = import_database_name(database), replaced_database_name(database)
    # This script runs in a new session, perhaps on another member that is still applying the loaded rows. The DROP
    # DATABASE below is replicated, so it returns only after that member has applied all earlier changes.
    yield Query(_RESET_SESSION)
    yield _make_query(f"DROP DATABASE IF EXISTS {quote_name(replaced_database)}")
    # A table with a trigger cannot be moved.
    yield from _drop_all(import_database, "TRIGGER")
    moves = yield from _rename_clauses(import_database, database)
    if replace:
        yield _make_query(f"CREATE DATABASE {quote_name(replaced_database)}")
        old_table_moves = yield from _rename_clauses(database, replaced_database)
        moves = (*old_table_moves, *moves)
        # The old views are dropped too, because one may have the name of a new table.
        yield from _drop_all(database, "TRIGGER", "VIEW")
    # All tables move in a single statement, which is atomic even in a crash.
    yield _make_query(f"RENAME TABLE {', '.join(moves)}")
    if replace:
        yield from _drop_all(database, "EVENT", "PROCEDURE", "FUNCTION")
    if collation:
        # Routines and future tables inherit the database's collation. If it differed from that of the loaded tables,
        # comparing their strings with the loaded columns would fail.
        yield _make_query(f"ALTER DATABASE {quote_name(database)} COLLATE {collation}")
        yield Query(f"SET character_set_collations = '{format_default_collation(collation)}'".encode(), may_fail=True)
    yield _make_query(f"USE {quote_name(database)}")
    # A column whose default is a sequence's next value still names the import database.
    defaults = yield _make_query(_SEQUENCE_DEFAULTS.format(database, quote_name(import_database)))
    for table, column, default in defaults if isinstance(defaults, tuple) else ():
        change = f"{quote_name(column)} SET DEFAULT ({default.replace(f'{quote_name(import_database)}.', '')})"
        yield _make_query(f"ALTER TABLE {quote_name(table)} ALTER COLUMN {change}")
    yield Query(b"SET sql_mode = DEFAULT")
    # Views, triggers, routines and events do not move with the tables. Create them again, repeating the dump's SET
    # statements. All these statements have already succeeded in the import database.
    for statement in deferred_statements:
        yield Query(statement.text, statement.line, may_fail=classify_statement(statement.text)[0] == "SET")
    yield from drop_temporary_databases(database)
    return ()


def _rename_clauses(source: str, target: str) -> SqlScript[tuple[str, ...]]:
    tables = yield from _list_names("TABLE", source)
    return tuple(f"{quote_name(source, table)} TO {quote_name(target, table)}" for table in tables)


def _drop_all(database: str, *object_types: str) -> SqlScript[None]:
    for object_type in object_types:
        for name in (yield from _list_names(object_type, database)):
            yield _make_query(f"DROP {object_type} {quote_name(database, name)}")


def _list_names(object_type: str, database: str) -> SqlScript[tuple[str, ...]]:
    rows = yield _make_query(f"{_LIST_QUERIES[object_type]}'{database}' ORDER BY 1")
    return tuple(str(row[0]) for row in rows) if isinstance(rows, tuple) else ()


def _make_query(text: str) -> Query:
    return Query(text.encode())


DUMPS = Dumps(
    recognizes=is_mysql_dump,
    format_description="SQL dumps from mysqldump, mariadb-dump, phpMyAdmin and Adminer",
    export_command="mysqldump --single-transaction --routines --triggers NAME",
    import_bytes_per_s=1.8e6,
    read=read_contents,
    make_portable=make_portable,
    server_address=b"SELECT @@wsrep_node_address",
    load_target=import_database_name,
    existing_tables=list_existing_tables,
    load=load_into_database,
    count=count_rows,
    clean=drop_temporary_databases,
    texts=extract_table_strings,
    load_with_edits=lambda edit: partial(load_into_database, edit=edit),
    table_export_command=(
        *("sh", "-c", '"$(command -v mariadb-dump || echo mysqldump)" "$@"', "dump"),
        *("--single-transaction", "--hex-blob", "--"),
    ),
)


@cache
def make_dumps(parameters: frozenset[str]) -> Dumps:
    """Return `DUMPS` for a layer whose cluster file sets the named parameters."""
    load = partial(load_into_database, parameters=parameters)
    return replace(DUMPS, load=load, load_with_edits=lambda edit: partial(load, edit=edit))
