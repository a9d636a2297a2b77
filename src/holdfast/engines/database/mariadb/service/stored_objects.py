"""Routines, views, triggers and events, which our dumps leave out.

Applications control the text of these objects. The command-line client that loads a dump splits statements
differently from the server. So an application could hide a statement in a definition, and the client would run it.
This module copies the objects through a `Session` instead, which sends each definition whole, as one statement.
"""

from collections.abc import Callable, Iterator, Sequence
from contextlib import closing
from dataclasses import dataclass

from holdfast.core.contract.thresholds import DATA_TIMEOUT_S
from holdfast.host.errors import HostError

from .session import MISSING_OBJECT_ERRORS, Session, SqlError, identifier, quoted

VIEW, TRIGGER, EVENT = "VIEW", "TRIGGER", "EVENT"
# Error codes for a missing table, database, column or function, and for an invalid view.
_MISSING_DEPENDENCY = (*MISSING_OBJECT_ERRORS, 1054, 1305, 1356)
_LIST_QUERIES = (
    "SELECT ROUTINE_TYPE, ROUTINE_NAME FROM information_schema.ROUTINES WHERE ROUTINE_SCHEMA = {} ORDER BY 1, 2",
    "SELECT 'VIEW', TABLE_NAME FROM information_schema.VIEWS WHERE TABLE_SCHEMA = {} ORDER BY 2",
    # The triggers of a table fire in the order of their creation.
    "SELECT 'TRIGGER', TRIGGER_NAME FROM information_schema.TRIGGERS WHERE TRIGGER_SCHEMA = {} "
    "ORDER BY ACTION_ORDER, 2",
    "SELECT 'EVENT', EVENT_NAME FROM information_schema.EVENTS WHERE EVENT_SCHEMA = {} ORDER BY 2",
)
# The columns that SHOW CREATE returns after the object's name, for each kind of object. Apart from the definition,
# they are variables of the session that created the object.
_CHARSET = ("character_set_client", "collation_connection")
_COLUMNS = {VIEW: ("definition", *_CHARSET), EVENT: ("sql_mode", "time_zone", "definition", *_CHARSET)}
_ROUTINE_AND_TRIGGER_COLUMNS = ("sql_mode", "definition", *_CHARSET)
# Makes MariaDB return a definition without converting its character set. MySQL ignores this prefix, so a session on a
# MySQL server must set character_set_results itself.
_BINARY_RESULTS_PREFIX = "/*M! SET STATEMENT character_set_results = binary FOR */"


@dataclass(frozen=True, slots=True)
class StoredObject:
    """A routine, view, trigger or event; ``kind`` is its keyword in SHOW CREATE.

    ``set_statement`` restores the variables of the session that created the object, including the character set of
    ``definition``.
    """

    database: str
    kind: str
    name: str
    set_statement: str
    definition: bytes


def stored_objects(source: Session, database: str) -> Iterator[StoredObject]:
    """Yield the stored objects of a database. Raises HostError."""
    kinds_and_names = [
        row for query in _LIST_QUERIES for row in source.rows(query.format(quoted(database)), DATA_TIMEOUT_S)
    ]
    for kind, name in kinds_and_names:
        show_statement = f"{_BINARY_RESULTS_PREFIX} SHOW CREATE {kind} {identifier(database, name)}"
        _, *row = source.run(show_statement, DATA_TIMEOUT_S)[0]
        columns = _COLUMNS.get(kind, _ROUTINE_AND_TRIGGER_COLUMNS)
        values = {column: value or b"" for column, value in zip(columns, row, strict=False)}
        definition = values.pop("definition")
        assignments = ", ".join(f"{column} = {quoted(value.decode())}" for column, value in values.items())
        yield StoredObject(database, kind, name, f"SET {assignments}", definition)


def dump_options(objects: Sequence[StoredObject]) -> tuple[str, ...]:
    """Return the options that make mariadb-dump skip the stored objects."""
    view_names = (f"{view.database}.{view.name}" for view in objects if view.kind == VIEW)
    return ("--skip-routines", "--skip-triggers", "--skip-events", *(f"--ignore-table={name}" for name in view_names))


def create_all(objects: Sequence[StoredObject], open_session: Callable[[], Session] = Session) -> None:
    """Create the objects on the local server, which must have their tables. Raises HostError.

    If a view depends on something that no longer exists, the view is skipped with a message, and no error is raised.
    """
    errors = {stored_object: error for stored_object in objects if (error := _create(stored_object, open_session()))}
    if 0 < len(errors) < len(objects):
        # Retry the failed objects while there is progress: a view may depend on an object later in the list.
        create_all(list(errors), open_session)
        return
    for stored_object, error in errors.items():
        name = f"{stored_object.database}.{stored_object.name}"
        message = f"{stored_object.kind.lower()} {name} cannot be created: {error}"
        if stored_object.kind != VIEW or error.code not in _MISSING_DEPENDENCY:
            raise HostError(message)
        print(message, flush=True)


def _create(stored_object: StoredObject, session: Session) -> SqlError | None:
    """Create an object, and return the server's error, if any.

    The session is closed, because the object's session variables would change how later statements are parsed.
    """
    preamble = (
        f"USE {identifier(stored_object.database)}",
        f"DROP {stored_object.kind} IF EXISTS {identifier(stored_object.name)}",
    )
    with closing(session):
        try:
            for statement in (*preamble, stored_object.set_statement, stored_object.definition):
                session.run(statement, DATA_TIMEOUT_S)
        except SqlError as error:
            return error
    return None
