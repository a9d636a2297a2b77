"""How a MySQL dump comes into a running cluster: into a database beside, whose tables then take their place at once.

MariaDB commits each change of a table by itself, so a dump that is loaded in place would be seen half, and half of it
would stay when it ends too early. The account that loads it reaches only that database (`service/import_account.py`).
"""

from collections.abc import Iterable, Mapping
from functools import partial

from holdfast.components.galera.dump_export import portable
from holdfast.components.galera.dump_rules import CODE, Translation, default_of, texts, words
from holdfast.components.galera.names import beside, replaced
from holdfast.model.dump import TRIAL, Ask, Contents, DumpError, Dumps, Edit, Refusal, Statement, Talk, batched

# What the dump has set ends where its rows are in; nothing of ours depends on it.
_OWN_SETTINGS = b"SET NAMES utf8mb4, sql_mode = '', foreign_key_checks = 0"
# Kind of a thing, and how one asks for the names of all that a database has.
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


def known(begin: bytes) -> bool:
    """Tell whether a text begins as MySQL dumps do."""
    signs = (b"MySQL dump", b"MariaDB dump", b"phpMyAdmin SQL Dump", b"-- Adminer", b"/*!40", b"/*M!", b"`")
    return any(sign in begin for sign in signs)


def read(pieces: Iterable[bytes]) -> Contents:
    """Return what is in a dump. Raises DumpError."""
    translation = Translation()
    for _ in translation.steps(pieces):
        pass
    return translation.contents


def present(database: str) -> Talk[tuple[str, ...]]:
    """Return the tables and views that are there. Raises DumpError if one could not be replaced."""
    if stuck := (yield from _names("OTHER ENGINE", database)):
        raise DumpError(f"{stuck[0]} is not InnoDB, so it cannot be replaced: holdfast status says how to convert it")
    return (*(yield from _names("TABLE", database)), *(yield from _names("VIEW", database)))


def count(database: str, tables: Iterable[str]) -> Talk[Mapping[str, int | None]]:
    """Return how many rows the tables have that were loaded beside."""
    there = yield from _names("TABLE", database)
    found: dict[str, int | None] = {}
    for table in tables:
        question = f"SELECT count(*) FROM {_name(database)}.{_name(table)}"  # noqa: S608 (names are quoted)
        rows = (yield _ask(question)) if table in there else ()
        found[table] = rows[0][0] if isinstance(rows, tuple) and rows else None
    return found


def clean(database: str) -> Talk[None]:
    """Remove the databases beside. The application's own has all old tables or all new ones, at every moment."""
    for each in (beside(database), replaced(database)):
        yield _ask(f"DROP DATABASE IF EXISTS {_name(each)}")


def load(
    pieces: Iterable[bytes], target: str, replace: bool, edit: Edit | None = None
) -> Talk[Talk[tuple[str, ...]]]:
    """Load a dump into the database ``target``; return what puts it into the place of the application's data."""
    code, translation = list[Statement](), Translation(counts=False, edit=edit)
    database = target.partition("-")[0]
    aside = target if target.endswith(TRIAL) else beside(database)
    if target.endswith(TRIAL):
        yield _ask("CALL stop_replicating()")
    yield _ask(f"DROP DATABASE {_name(aside)}")
    yield _ask(f"CREATE DATABASE {_name(aside)}")
    yield _ask(f"USE {_name(aside)}")
    for batch in batched(translation.steps(pieces), b"START TRANSACTION", b"COMMIT"):
        verb, what = words(batch.text)
        answer = yield Ask(batch.text, batch.line, may_fail=verb == "SET")
        if (verb == "SET" or what in CODE) and not isinstance(answer, Refusal):
            code.append(batch)
    yield Ask(_OWN_SETTINGS)
    return _put_in_place(database, translation.collation, code, replace)


def _put_in_place(database: str, collation: str, code: Iterable[Statement], replace: bool) -> Talk[tuple[str, ...]]:
    aside, old = beside(database), replaced(database)
    # This is another session, perhaps on another member. A replicated statement waits there for all that was loaded.
    yield Ask(_OWN_SETTINGS)
    yield _ask(f"DROP DATABASE IF EXISTS {_name(old)}")
    # A table with a trigger cannot be moved.
    yield from _drop(aside, "TRIGGER")
    moves = yield from _moves(aside, database)
    if replace:
        yield _ask(f"CREATE DATABASE {_name(old)}")
        moves = (*(yield from _moves(database, old)), *moves)
        # Views too: one may have the name of a new table.
        yield from _drop(database, "TRIGGER", "VIEW")
    # One statement, which a crash leaves done or undone.
    yield _ask(f"RENAME TABLE {', '.join(moves)}")
    if replace:
        yield from _drop(database, "EVENT", "PROCEDURE", "FUNCTION")
    if collation:
        # Routines and later tables take it from here, and cannot be compared with columns of another one.
        yield _ask(f"ALTER DATABASE {_name(database)} COLLATE {collation}")
        yield Ask(f"SET character_set_collations = '{default_of(collation)}'".encode(), may_fail=True)
    yield _ask(f"USE {_name(database)}")
    # All this has been run before, beside: it is known to work.
    for each in code:
        yield Ask(each.text, each.line, may_fail=words(each.text)[0] == "SET")
    yield from clean(database)
    return ()


def _moves(source: str, target: str) -> Talk[tuple[str, ...]]:
    tables = yield from _names("TABLE", source)
    return tuple(f"{_name(source)}.{_name(each)} TO {_name(target)}.{_name(each)}" for each in tables)


def _drop(database: str, *kinds: str) -> Talk[None]:
    for kind in kinds:
        for name in (yield from _names(kind, database)):
            yield _ask(f"DROP {kind} {_name(database)}.{_name(name)}")


def _names(kind: str, database: str) -> Talk[tuple[str, ...]]:
    rows = yield _ask(f"{_THINGS[kind]}'{database}' ORDER BY 1")
    return tuple(str(row[0]) for row in rows) if isinstance(rows, tuple) else ()


def _ask(text: str) -> Ask:
    return Ask(text.encode())


def _name(text: str) -> str:
    return "`" + text.replace("`", "``") + "`"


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
