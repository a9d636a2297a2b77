"""Load a MySQL dump into a running cluster: first into an import database, whose tables are then swapped in at once.

MariaDB commits each schema change separately, so a dump loaded in place would be visible half done, and would stay so
if it is truncated. The account that loads it can access only the import database (`service/import_account.py`).
"""

from collections.abc import Iterable, Mapping
from functools import partial

from holdfast.components.galera.dump_export import portable
from holdfast.components.galera.dump_rules import CODE, Translation, default_of, texts, words
from holdfast.components.galera.names import beside, replaced
from holdfast.model.dump import TRIAL, Ask, Contents, DumpError, Dumps, Edit, Refusal, Statement, Talk, batched

# Resets the session after the dump, so that our own statements do not depend on the dump's settings.
_OWN_SETTINGS = b"SET NAMES utf8mb4, sql_mode = '', foreign_key_checks = 0"
# For each object type, the query that lists a database's objects. The database name is appended.
_THINGS = {
    "TRIGGER": "SELECT TRIGGER_NAME FROM information_schema.TRIGGERS WHERE TRIGGER_SCHEMA = ",
    "EVENT": "SELECT EVENT_NAME FROM information_schema.EVENTS WHERE EVENT_SCHEMA = ",
    "PROCEDURE": "SELECT ROUTINE_NAME FROM information_schema.ROUTINES WHERE ROUTINE_TYPE = 'PROCEDURE'"
    " AND ROUTINE_SCHEMA = ",
    "FUNCTION": "SELECT ROUTINE_NAME FROM information_schema.ROUTINES WHERE ROUTINE_TYPE = 'FUNCTION'"
    " AND ROUTINE_SCHEMA = ",
    "VIEW": "SELECT TABLE_NAME FROM information_schema.TABLES WHERE TABLE_TYPE = 'VIEW' AND TABLE_SCHEMA = ",
    "OTHER ENGINE": "SELECT TABLE_NAME FROM information_schema.TABLES WHERE ENGINE <> 'InnoDB' AND TABLE_SCHEMA = ",
    "TABLE": "SELECT TABLE_NAME FROM information_schema.TABLES WHERE TABLE_TYPE <> 'VIEW' AND TABLE_SCHEMA = ",
}


def known(head: bytes) -> bool:
    """Return whether the first bytes of a file look like a MySQL dump."""
    signatures = (b"MySQL dump", b"MariaDB dump", b"phpMyAdmin SQL Dump", b"-- Adminer", b"/*!40", b"/*M!", b"`")
    return any(signature in head for signature in signatures)


def read(chunks: Iterable[bytes]) -> Contents:
    """Return a summary of a dump's contents. Raises DumpError."""
    translation = Translation()
    for _ in translation.steps(chunks):
        pass
    return translation.contents


def present(database: str) -> Talk[tuple[str, ...]]:
    """Return the existing tables and views. Raises DumpError if one of them could not be replaced."""
    if non_innodb := (yield from _names("OTHER ENGINE", database)):
        raise DumpError(
            f"{non_innodb[0]} is not InnoDB, so it cannot be replaced: holdfast status says how to convert it"
        )
    return (*(yield from _names("TABLE", database)), *(yield from _names("VIEW", database)))


def count(database: str, tables: Iterable[str]) -> Talk[Mapping[str, int | None]]:
    """Return the row count of each loaded table, or None for a table that cannot be counted."""
    existing = yield from _names("TABLE", database)
    row_counts: dict[str, int | None] = {}
    for table in tables:
        query = f"SELECT count(*) FROM {_name(database)}.{_name(table)}"  # noqa: S608 (names are quoted)
        rows = (yield _ask(query)) if table in existing else ()
        row_counts[table] = rows[0][0] if isinstance(rows, tuple) and rows else None
    return row_counts


def clean(database: str) -> Talk[None]:
    """Drop the temporary databases. The application's database always has either all old or all new tables."""
    for temporary_database in (beside(database), replaced(database)):
        yield _ask(f"DROP DATABASE IF EXISTS {_name(temporary_database)}")


def load(
    chunks: Iterable[bytes], target: str, replace: bool, edit: Edit | None = None
) -> Talk[Talk[tuple[str, ...]]]:
    """Load a dump for the database ``target``. Returns the script that swaps it in for the application's data."""
    deferred, translation = list[Statement](), Translation(counts=False, edit=edit)
    database = target.partition("-")[0]
    import_database = target if target.endswith(TRIAL) else beside(database)
    if target.endswith(TRIAL):
        yield _ask("CALL stop_replicating()")
    yield _ask(f"DROP DATABASE {_name(import_database)}")
    yield _ask(f"CREATE DATABASE {_name(import_database)}")
    yield _ask(f"USE {_name(import_database)}")
    for batch in batched(translation.steps(chunks), b"START TRANSACTION", b"COMMIT"):
        verb, object_type = words(batch.text)
        answer = yield Ask(batch.text, batch.line, may_fail=verb == "SET")
        if (verb == "SET" or object_type in CODE) and not isinstance(answer, Refusal):
            deferred.append(batch)
    yield Ask(_OWN_SETTINGS)
    return _put_in_place(database, translation.collation, deferred, replace)


def _put_in_place(
    database: str, collation: str, deferred: Iterable[Statement], replace: bool
) -> Talk[tuple[str, ...]]:
    import_database, old_database = beside(database), replaced(database)
    # This is a new session, perhaps on another member. A replicated statement waits there until the load is applied.
    yield Ask(_OWN_SETTINGS)
    yield _ask(f"DROP DATABASE IF EXISTS {_name(old_database)}")
    # A table with a trigger cannot be moved.
    yield from _drop(import_database, "TRIGGER")
    moves = yield from _moves(import_database, database)
    if replace:
        yield _ask(f"CREATE DATABASE {_name(old_database)}")
        moves = (*(yield from _moves(database, old_database)), *moves)
        # Views too: one may have the name of a new table.
        yield from _drop(database, "TRIGGER", "VIEW")
    # A single statement, so it is atomic even in a crash.
    yield _ask(f"RENAME TABLE {', '.join(moves)}")
    if replace:
        yield from _drop(database, "EVENT", "PROCEDURE", "FUNCTION")
    if collation:
        # Routines and future tables inherit this collation, and cannot be compared with columns that have another.
        yield _ask(f"ALTER DATABASE {_name(database)} COLLATE {collation}")
        yield Ask(f"SET character_set_collations = '{default_of(collation)}'".encode(), may_fail=True)
    yield _ask(f"USE {_name(database)}")
    # These statements have already succeeded in the import database.
    for statement in deferred:
        yield Ask(statement.text, statement.line, may_fail=words(statement.text)[0] == "SET")
    yield from clean(database)
    return ()


def _moves(source: str, target: str) -> Talk[tuple[str, ...]]:
    tables = yield from _names("TABLE", source)
    return tuple(f"{_name(source)}.{_name(table)} TO {_name(target)}.{_name(table)}" for table in tables)


def _drop(database: str, *kinds: str) -> Talk[None]:
    for kind in kinds:
        for name in (yield from _names(kind, database)):
            yield _ask(f"DROP {kind} {_name(database)}.{_name(name)}")


def _names(kind: str, database: str) -> Talk[tuple[str, ...]]:
    rows = yield _ask(f"{_THINGS[kind]}'{database}' ORDER BY 1")
    return tuple(str(row[0]) for row in rows) if isinstance(rows, tuple) else ()


def _ask(text: str) -> Ask:
    return Ask(text.encode())


def _name(identifier: str) -> str:
    return "`" + identifier.replace("`", "``") + "`"


DUMPS = Dumps(
    known=known,
    takes="what mysqldump, mariadb-dump, phpMyAdmin and Adminer write as SQL",
    export="mysqldump --single-transaction --routines --triggers NAME",
    read=read,
    portable=portable,
    server_address=b"SELECT @@wsrep_node_address",
    beside=beside,
    present=present,
    load=load,
    count=count,
    clean=clean,
    texts=texts,
    editing=lambda edit: partial(load, edit=edit),
)
