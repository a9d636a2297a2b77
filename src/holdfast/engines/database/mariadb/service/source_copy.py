"""Copy the old server's database into the cluster during a live import, and compare the copy with the original.

Both are done with SQL queries, not with a dump. All functions may raise HostError. For the *fence*, whose triggers
stop writes on the old server, see `source_changes.py`.
"""

from binascii import hexlify
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, replace

from holdfast.core.contract.hooks.live_import import FollowJob
from holdfast.core.contract.thresholds import DATA_TIMEOUT_S
from holdfast.engines.database.mariadb.dump_rules import translate_definition
from holdfast.engines.database.mariadb.dump_tables import ROW_ID_COLUMN
from holdfast.host.errors import HostError

from .session import Session, identifier, quoted
from .source_changes import import_name
from .source_session import TIMEOUT_S, SourceSession, list_tables
from .stored_objects import StoredObject, create_all, stored_objects

INSERT_BATCH_BYTES = 2 * 2**20
# Values are copied as binary literals. A plain SELECT would not reproduce values of these types: it rounds a FLOAT to
# six digits, and returns the other types as text. So they are selected through these expressions.
_EXACT_VALUE_EXPRESSIONS = {"float": "{} + 0e0", **dict.fromkeys(("uuid", "inet4", "inet6"), "CAST({} AS BINARY)")}
_COLUMNS = """SELECT TABLE_NAME, COLUMN_NAME, DATA_TYPE FROM information_schema.COLUMNS
    WHERE TABLE_SCHEMA = {} AND IFNULL(GENERATION_EXPRESSION, '') = '' ORDER BY ORDINAL_POSITION"""
_COUNTERS = """SELECT TABLE_NAME, AUTO_INCREMENT FROM information_schema.TABLES
    WHERE TABLE_SCHEMA = {} AND AUTO_INCREMENT IS NOT NULL"""

# These queries describe the columns, indexes, views, routines and triggers of a database, one line for each. They use
# only properties that MariaDB and MySQL report identically.
_SCHEMA_PARTS = (
    f"""SELECT CONCAT('column ', ORDINAL_POSITION, ' of ', TABLE_NAME, ': ', COLUMN_NAME, ' ',
    REPLACE(DATA_TYPE, 'geomcoll', 'geometrycoll'), IF(DATA_TYPE LIKE '%char', CHARACTER_MAXIMUM_LENGTH, ''))
    FROM information_schema.COLUMNS WHERE TABLE_SCHEMA = {{database}} AND COLUMN_NAME <> '{ROW_ID_COLUMN}'
    AND TABLE_NAME NOT IN (SELECT TABLE_NAME FROM information_schema.VIEWS WHERE TABLE_SCHEMA = {{database}})""",  # noqa: S608
    """SELECT CONCAT('the index ', INDEX_NAME, ' of ', TABLE_NAME) FROM information_schema.STATISTICS
    WHERE TABLE_SCHEMA = {database}""",
    "SELECT CONCAT('the view ', TABLE_NAME) FROM information_schema.VIEWS WHERE TABLE_SCHEMA = {database}",
    "SELECT CONCAT('the routine ', ROUTINE_NAME) FROM information_schema.ROUTINES WHERE ROUTINE_SCHEMA = {database}",
    "SELECT CONCAT('the trigger ', TRIGGER_NAME) FROM information_schema.TRIGGERS WHERE TRIGGER_SCHEMA = {database}",
)
# Lists the objects whose definer is not the application's account. An object that arrives by replication keeps the
# definer that it has on the old server, which may be root.
_OBJECTS_WITH_OTHER_DEFINER = """SELECT name FROM (
    SELECT TABLE_NAME AS name, DEFINER FROM information_schema.VIEWS WHERE TABLE_SCHEMA = {database}
    UNION SELECT ROUTINE_NAME, DEFINER FROM information_schema.ROUTINES WHERE ROUTINE_SCHEMA = {database}
    UNION SELECT TRIGGER_NAME, DEFINER FROM information_schema.TRIGGERS WHERE TRIGGER_SCHEMA = {database}
    UNION SELECT EVENT_NAME, DEFINER FROM information_schema.EVENTS WHERE EVENT_SCHEMA = {database}
    ) AS objects WHERE DEFINER <> CONCAT({database}, '@%')"""


def read_schema(session: Session, database: str, ignored_name: str) -> set[str]:
    """Describe the columns, indexes and stored objects of a database, except those that contain ``ignored_name``."""
    queries = (query.format(database=quoted(database)) for query in _SCHEMA_PARTS)
    return {part for query in queries for part in session.query(query, TIMEOUT_S) if ignored_name not in part}


def read_columns(session: Session, database: str) -> dict[str, dict[str, str]]:
    """Return the columns of each table, except generated ones, each with an expression for its exact value."""
    tables: dict[str, dict[str, str]] = {table: {} for table in list_tables(session, database)}
    for table, column, data_type in session.rows(_COLUMNS.format(quoted(database)), TIMEOUT_S):
        if table in tables:
            tables[table][column] = _EXACT_VALUE_EXPRESSIONS.get(data_type, "{}").format(identifier(column))
    return tables


def make_inserts(target: str, rows: Iterable[tuple[bytes | None, ...]]) -> Iterator[bytes]:
    """Yield statements that insert rows into ``target``, which has the form ``table (column, ...)``."""
    head, values = f"INSERT INTO {target} VALUES ".encode(), bytearray()  # noqa: S608
    for row in rows:
        literals = [b"NULL" if value is None else b"x'%s'" % hexlify(value) for value in row]
        values += b"(%s)," % b",".join(literals)
        if len(values) >= INSERT_BATCH_BYTES:
            yield head + values[:-1]
            values.clear()
    if values:
        yield head + values[:-1]


@dataclass(frozen=True, slots=True)
class DatabasePair:
    """The old database and its copy. ``target`` is a session of the superuser."""

    job: FollowJob
    source: SourceSession
    target: Session

    def create_tables(self) -> None:
        """Replace the application's database by one with the old database's sequences and empty tables."""
        old_name, database = self.job.source_database, identifier(self.job.database)
        (collation,) = self.source.query("SELECT @@collation_database", TIMEOUT_S)
        self.target.query(f"DROP DATABASE IF EXISTS {database}", DATA_TIMEOUT_S)
        self.target.query(f"CREATE DATABASE {database}", TIMEOUT_S)
        if self.target.query(f"SHOW COLLATION LIKE {quoted(collation)}", TIMEOUT_S):
            self.target.query(f"ALTER DATABASE {database} COLLATE {identifier(collation)}", TIMEOUT_S)
        self.target.query(f"USE {database}", TIMEOUT_S)
        for kind, table_type in (("SEQUENCE", "SEQUENCE"), ("TABLE", "BASE TABLE")):
            for name in list_tables(self.source, old_name, table_type):
                definition = self.source.run(f"SHOW CREATE {kind} {identifier(name)}", TIMEOUT_S)[0][1] or b""
                try:
                    self.target.run(translate_definition(definition), TIMEOUT_S)
                except HostError as error:
                    raise HostError(f"{kind.lower()} {name} cannot be created: {error}") from error

    def copy_rows(self) -> Iterator[tuple[str, bytes]]:
        """Yield pairs of a progress message and an INSERT statement, for all rows of the source's snapshot."""
        tables = read_columns(self.source, self.job.source_database)
        for number, (table, columns) in enumerate(tables.items()):
            query = f"SELECT {', '.join(columns.values())} FROM {identifier(table)}"  # noqa: S608
            target = f"{identifier(self.job.database, table)} ({', '.join(map(identifier, columns))})"
            for insert in make_inserts(target, self.source.stream_rows(query, TIMEOUT_S)):
                yield f"{number} of {len(tables)} tables", insert

    def create_stored_objects(self, open_session: Callable[[], Session]) -> None:
        """Create the routines, views, triggers and events. The application's account becomes their definer."""
        definer, translated_objects = f"{quoted(self.job.database)}@'%'", []
        for stored_object in self._read_source_objects():
            definition = translate_definition(stored_object.definition, definer, stored_object.set_statement)
            translated_objects.append(replace(stored_object, database=self.job.database, definition=definition))
        create_all(translated_objects, open_session)

    def _read_source_objects(self) -> list[StoredObject]:
        """Return the old database's stored objects, without the triggers of the fence."""
        objects = stored_objects(self.source, self.job.source_database)
        return [
            stored_object for stored_object in objects if not stored_object.name.startswith(import_name(self.job))
        ]

    def compare_schemas(self) -> Iterator[str]:
        """Yield a message for each difference between the two schemas.

        They can differ because replication skips a schema change whose session had another default database.
        """
        old_parts = read_schema(self.source, self.job.source_database, import_name(self.job))
        new_parts = read_schema(self.target, self.job.database, import_name(self.job))
        yield from (f"the cluster lacks {part}" for part in sorted(old_parts - new_parts))
        # An extra primary key is expected: the import adds one to each table that has none.
        extra_parts = sorted(part for part in new_parts - old_parts if not part.startswith("the index PRIMARY "))
        yield from (f"only the cluster has {part}" for part in extra_parts)
        for name in self.target.query(
            _OBJECTS_WITH_OTHER_DEFINER.format(database=quoted(self.job.database)), TIMEOUT_S
        ):
            yield f"{name} was defined during the import, and its definer is not the application's account"

    def compare_rows(self) -> Iterator[str]:
        """Yield a message for each table that differs. Replication must be paused at the source's snapshot."""
        for table, columns in read_columns(self.source, self.job.source_database).items():
            checksums = ", ".join(f"IFNULL(CRC32({value}), 'null')" for value in columns.values())
            total = f"IFNULL(SUM(CRC32(CONCAT_WS(',', {checksums}))), 0)"
            query = f"SELECT CONCAT(COUNT(*), ' rows with the checksum ', {total})"
            ((old_summary,),) = self.source.stream_rows(f"{query} FROM {identifier(table)}", DATA_TIMEOUT_S)
            (new_summary,) = self.target.query(f"{query} FROM {identifier(self.job.database, table)}", DATA_TIMEOUT_S)
            if (old_text := (old_summary or b"").decode(errors="replace")) != new_summary:
                yield f"table {table} has {old_text} on the old server, but {new_summary} in the cluster"

    def has_fence_triggers(self) -> bool:
        """Return whether every old table has the fence's three triggers."""
        query = f"""SELECT COUNT(*) FROM information_schema.TRIGGERS
            WHERE TRIGGER_SCHEMA = DATABASE() AND TRIGGER_NAME LIKE '{import_name(self.job)}%'"""  # noqa: S608
        table_count = len(list_tables(self.source, self.job.source_database))
        return self.source.query(query, TIMEOUT_S) == [str(3 * table_count)]

    def read_table_ids(self) -> list[tuple[str, ...]]:
        """Return InnoDB's id of each old table. It changes when a table is emptied, rebuilt or replaced."""
        view = "INNODB_TABLES" if self.job.facts["product"] == "MySQL" else "INNODB_SYS_TABLES"
        # InnoDB lists tables by their file names, in which a hyphen is encoded as @002d.
        folder = self.job.source_database.replace("-", "@002d")
        query = f"SELECT NAME, TABLE_ID FROM information_schema.{view} ORDER BY 2"  # noqa: S608
        return [row for row in self.source.rows(query, TIMEOUT_S) if row[0].startswith(f"{folder}/")]

    def copy_counters(self) -> None:
        """Advance the AUTO_INCREMENT counters and the sequences to their values on the old server.

        The binlog omits the values that failed transactions have consumed. These values must not be used again,
        because the application may already have given them to other systems.
        """
        old_name, database = self.job.source_database, self.job.database
        new_counters = {
            row[0]: int(row[1]) for row in self.target.rows(_COUNTERS.format(quoted(database)), TIMEOUT_S)
        }
        for table, counter in self.source.rows(_COUNTERS.format(quoted(old_name)), TIMEOUT_S):
            if table in new_counters and new_counters[table] < int(counter):
                change = f"AUTO_INCREMENT = {int(counter)}, ALGORITHM = INSTANT"
                self.target.query(f"ALTER TABLE {identifier(database, table)} {change}", TIMEOUT_S)
        for sequence in list_tables(self.target, database, "SEQUENCE"):
            query = f"SELECT next_not_cached_value FROM {identifier(sequence)}"  # noqa: S608
            (value,) = self.source.query(query, TIMEOUT_S)
            statement = f"ALTER SEQUENCE {identifier(database, sequence)} NOCACHE RESTART {int(value)}"
            self.target.query(statement, TIMEOUT_S)
