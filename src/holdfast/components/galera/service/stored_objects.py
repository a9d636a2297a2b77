"""Routines, views, triggers and events, which dumps here leave out.

Their text is an application's own. The client that loads a dump splits text by other rules than the server, so it
would find statements in there that the server never saw. A `Session` sends each definition whole, as one statement.
"""

from collections.abc import Iterator, Sequence
from contextlib import closing
from dataclasses import dataclass

from holdfast.host.errors import Failed
from holdfast.model.backup_schedule import DATA_TIMEOUT_S

from .session import MISSING, Session, SqlError, identifier, quoted

VIEW, TRIGGER, EVENT = "VIEW", "TRIGGER", "EVENT"
# No such table or database, column, function, or view that works.
_GONE = (*MISSING, 1054, 1305, 1356)
_LISTS = (
    "SELECT ROUTINE_TYPE, ROUTINE_NAME FROM information_schema.ROUTINES WHERE ROUTINE_SCHEMA = {} ORDER BY 1, 2",
    "SELECT 'VIEW', TABLE_NAME FROM information_schema.VIEWS WHERE TABLE_SCHEMA = {} ORDER BY 2",
    # Those of a table fire in the order in which they were made.
    "SELECT 'TRIGGER', TRIGGER_NAME FROM information_schema.TRIGGERS WHERE TRIGGER_SCHEMA = {} "
    "ORDER BY ACTION_ORDER, 2",
    "SELECT 'EVENT', EVENT_NAME FROM information_schema.EVENTS WHERE EVENT_SCHEMA = {} ORDER BY 2",
)
# What each column of SHOW CREATE is, after the name: a variable of the session that made it, or the definition.
_CHARSET = ("character_set_client", "collation_connection")
_COLUMNS = {VIEW: ("definition", *_CHARSET), EVENT: ("sql_mode", "time_zone", "definition", *_CHARSET)}
_OTHER_COLUMNS = ("sql_mode", "definition", *_CHARSET)


@dataclass(frozen=True, slots=True)
class StoredObject:
    """``kind``: as SHOW CREATE has it. ``definition``: in the character set that the statement ``context`` sets."""

    database: str
    kind: str
    name: str
    context: str
    definition: bytes


def stored_objects(source: Session, database: str) -> Iterator[StoredObject]:
    """Yield those of a database. Raises Failed."""
    listed = [row for query in _LISTS for row in source.rows(query.format(quoted(database)), DATA_TIMEOUT_S)]
    for kind, name in listed:
        show = f"SET STATEMENT character_set_results = binary FOR SHOW CREATE {kind} {identifier(database, name)}"
        (_, *row), columns = source.run(show, DATA_TIMEOUT_S)[0], _COLUMNS.get(kind, _OTHER_COLUMNS)
        found = {column: each or b"" for column, each in zip(columns, row, strict=False)}
        definition = found.pop("definition")
        context = ", ".join(f"{column} = {quoted(each.decode())}" for column, each in found.items())
        yield StoredObject(database, kind, name, f"SET {context}", definition)


def dump_options(objects: Sequence[StoredObject]) -> tuple[str, ...]:
    """Return the options by which mariadb-dump leaves them out."""
    views = (f"--ignore-table={each.database}.{each.name}" for each in objects if each.kind == VIEW)
    return ("--skip-routines", "--skip-triggers", "--skip-events", *views)


def create_all(objects: Sequence[StoredObject]) -> None:
    """Create them on this host's server, which has their tables. Views of what is gone are named. Raises Failed."""
    failed = {each: error for each in objects if (error := _create(each))}
    if 0 < len(failed) < len(objects):
        # A view may need another one, or a function, that came later.
        create_all(list(failed))
        return
    for each, error in failed.items():
        words = f"{each.kind.lower()} {each.database}.{each.name} cannot be created: {error}"
        if each.kind != VIEW or error.code not in _GONE:
            raise Failed(words)
        print(words, flush=True)


def _create(each: StoredObject) -> SqlError | None:
    """Return the error if the server refuses a definition. Each gets a new session, as it changes what text means."""
    opening = (f"USE {identifier(each.database)}", f"DROP {each.kind} IF EXISTS {identifier(each.name)}")
    with closing(Session()) as session:
        try:
            for statement in (*opening, each.context, each.definition):
                session.run(statement, DATA_TIMEOUT_S)
        except SqlError as error:
            return error
    return None
