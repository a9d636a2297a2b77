"""Make tables safe for Galera: galera-tool convert FACTS [--drop-old [--force]], on the writer.

Each table that is not InnoDB, or has no primary key, is copied into a new one. ALTER TABLE alone would not be
enough: each member would convert its own rows and number them in its own order, so the members would diverge.

All writes wait while a table is altered, and the table is missing while its rows are copied. If the conversion is
interrupted, the same command resumes it.

The old table stays as `holdfast_old_NAME` until --drop-old removes it; never change its rows. An old table that was
not InnoDB may have different rows on each member, so it is dropped only with --force.
"""

import sys
from collections.abc import Iterator
from contextlib import closing, contextmanager
from functools import partial
from hashlib import sha256

from holdfast.core.contract.thresholds import DATA_TIMEOUT_S
from holdfast.host import disks
from holdfast.host.errors import HostError

from .accounts import grant_patterns
from .facts import DATA, USER, GaleraFacts, read_facts
from .peers import fetch_state, fetch_states
from .roles import WRITER
from .session import Session, identifier, quoted
from .survey import find_unsafe_tables

OLD_PREFIX, NEW_PREFIX = "holdfast_old_", "holdfast_new_"
CONFINED_USER_PREFIX = "holdfast_confined_"
UNFINISHED_REASON = "its conversion is unfinished; run this command without --drop-old to finish it"
UNREPLICATED_REASON = "other members may have rows in it that the writer lacks; check each member, then add --force"
MAX_NAME_LENGTH = 64
# A conversion needs disk space for three copies on every member: the altered old table, the new table, and the
# binlog.
NEEDED_COPIES = 3
ROW_ID_DEFINITION = "`holdfast_row` bigint unsigned NOT NULL AUTO_INCREMENT INVISIBLE PRIMARY KEY"
# With streaming replication, a table can be copied even if it exceeds the size limit of a write-set. The sql_mode
# keeps an AUTO_INCREMENT value of 0 from being replaced with a new number.
SESSION_SETTINGS = (
    "SET wsrep_trx_fragment_size = 16777216, wsrep_trx_fragment_unit = bytes, sql_mode = NO_AUTO_VALUE_ON_ZERO"
)
# The tables whose conversion has begun but not ended, each with the member whose rows are authoritative.
CREATE_CONVERTING = """CREATE TABLE IF NOT EXISTS holdfast.converting
    (db VARCHAR(64), name VARCHAR(64), member VARCHAR(255), PRIMARY KEY (db, name)) COLLATE utf8mb4_bin"""
# One row for each old table. ``replicated``: all members had the same rows. ``copied``: the new table has received
# all rows of the old one.
CREATE_OLD_TABLES = """CREATE TABLE IF NOT EXISTS holdfast.old_tables (db VARCHAR(64), name VARCHAR(64),
    replicated BOOL DEFAULT FALSE, copied BOOL DEFAULT FALSE, PRIMARY KEY (db, name)) COLLATE utf8mb4_bin"""


def prefixed_name(prefix: str, table: str) -> str:
    """Return the name of a table's old or new version. A name that is too long is shortened with a hash."""
    name = prefix + table
    if len(name) <= MAX_NAME_LENGTH:
        return name
    digest = sha256(name.encode()).hexdigest()[:8]
    return name[: MAX_NAME_LENGTH - len(digest)] + digest


def query_schema(
    session: Session, expression: str, view: str, database: str, table: str, condition: str = ""
) -> list[str]:
    """Select ``expression`` from the rows of information_schema.``view`` that describe a table. Raises HostError."""
    where = f"TABLE_SCHEMA = {quoted(database)} AND BINARY TABLE_NAME = {quoted(table)} {condition}"
    return session.query(f"SELECT {expression} FROM information_schema.{view} WHERE {where}", DATA_TIMEOUT_S)  # noqa: S608


def table_exists(session: Session, database: str, table: str) -> bool:
    """Return whether a table exists on this member. Raises HostError."""
    return bool(query_schema(session, "1", "TABLES", database, table))


def record_old_table(session: Session, database: str, table: str, **flags: bool) -> None:
    """Set the ``flags`` in the row of holdfast.old_tables that describes a table's old version. Raises HostError."""
    values = ", ".join(f"{name} = {int(value)}" for name, value in flags.items())
    row = f"db = {quoted(database)}, name = {quoted(prefixed_name(OLD_PREFIX, table))}, {values}"
    session.query(f"INSERT INTO holdfast.old_tables SET {row} ON DUPLICATE KEY UPDATE {values}", DATA_TIMEOUT_S)


def build_conversion_clauses(session: Session, database: str, table: str) -> str:
    """Return the ALTER TABLE clauses that make a table InnoDB and give it a primary key. Raises HostError."""
    engine = "ENGINE=InnoDB, ROW_FORMAT=DYNAMIC, KEY_BLOCK_SIZE=0"
    find_columns = partial(query_schema, session, "COLUMN_NAME", "COLUMNS", database, table)
    if find_columns("AND COLUMN_KEY = 'PRI'"):
        return engine
    if auto_increment_columns := find_columns("AND EXTRA LIKE '%auto_increment%'"):
        return f"ADD PRIMARY KEY ({identifier(auto_increment_columns[0])}), {engine}"
    return f"ADD {ROW_ID_DEFINITION}, {engine}"


def begin_conversion(session: Session, database: str, table: str) -> None:
    """Alter a table on every member, and rename it so that the application cannot use it. Raises HostError."""
    trigger_condition = f"EVENT_OBJECT_SCHEMA = {quoted(database)} AND EVENT_OBJECT_TABLE = {quoted(table)}"
    foreign_key_condition = (
        f"CONSTRAINT_SCHEMA = {quoted(database)} AND {quoted(table)} IN (TABLE_NAME, REFERENCED_TABLE_NAME)"
    )
    if session.query(
        f"""SELECT 1 FROM information_schema.TRIGGERS WHERE {trigger_condition}
        UNION SELECT 1 FROM information_schema.REFERENTIAL_CONSTRAINTS WHERE {foreign_key_condition}""",  # noqa: S608
        DATA_TIMEOUT_S,
    ):
        raise HostError("its triggers or foreign keys would stay with the old table: drop them first")
    (size_bytes,) = query_schema(session, "coalesce(sum(DATA_LENGTH + INDEX_LENGTH), 0)", "TABLES", database, table)
    if refusal := disks.find_copy_obstacle(DATA, NEEDED_COPIES * int(size_bytes)):
        raise HostError(refusal)
    if table_exists(session, database, prefixed_name(OLD_PREFIX, table)):
        raise HostError(f"{prefixed_name(OLD_PREFIX, table)} is left from an earlier conversion: use --drop-old")
    is_replicated = query_schema(session, "ENGINE", "TABLES", database, table) == ["InnoDB"]
    record_old_table(session, database, table, replicated=is_replicated, copied=False)
    row = f"{quoted(database)}, {quoted(table)}, @@wsrep_node_name"
    session.query(f"REPLACE INTO holdfast.converting VALUES ({row})", DATA_TIMEOUT_S)  # noqa: S608
    # Alter and rename in one statement. Members refuse to rename a table that is not InnoDB, and the application must
    # not write to the table between the two changes.
    clauses = build_conversion_clauses(session, database, table)
    live_table, old_table = identifier(database, table), identifier(database, prefixed_name(OLD_PREFIX, table))
    # IF EXISTS is for the other members. They lack the table if CREATE TABLE … SELECT made it with another engine.
    session.query(f"ALTER TABLE IF EXISTS {live_table} {clauses}, RENAME TO {old_table}", DATA_TIMEOUT_S)


@contextmanager
def confined_user(session: Session, database: str) -> Iterator[str]:
    """Yield the name of a temporary user who can access only one database. Raises HostError.

    The application that owns the database could replace a table with a view, or add a trigger. The code of such a
    view or trigger must not run in a superuser's session.
    """
    name = f"{CONFINED_USER_PREFIX}{sha256(database.encode()).hexdigest()[:8]}"
    user = f"{name}@localhost"
    session.query(f"CREATE OR REPLACE USER {user} IDENTIFIED VIA unix_socket AS {quoted(USER)}", DATA_TIMEOUT_S)
    try:
        session.query(f"GRANT ALL ON {identifier(grant_patterns(database).database)}.* TO {user}", DATA_TIMEOUT_S)
        yield name
    finally:
        session.query(f"DROP USER {user}", DATA_TIMEOUT_S)


def finish_conversion(session: Session, database: str, table: str) -> str:
    """Copy this member's rows to a new table, give it the original name, and return a message. Raises HostError."""
    old_name, new_name = prefixed_name(OLD_PREFIX, table), prefixed_name(NEW_PREFIX, table)
    live_table, old_table, new_table = (identifier(database, name) for name in (table, old_name, new_name))
    if table_exists(session, database, table):
        raise HostError(
            f"its rows are in {old_table}, and another table has taken its name: "
            "rename that other table, and run this command again"
        )
    record_old_table(session, database, table, copied=False)
    column_names = query_schema(session, "COLUMN_NAME", "COLUMNS", database, old_name, "AND IS_GENERATED = 'NEVER'")
    columns = ", ".join(map(identifier, column_names))
    with confined_user(session, database) as user, closing(Session(user=user)) as confined_session:
        confined_session.query(SESSION_SETTINGS)
        # Copy the definition as text, because CREATE TABLE … LIKE would fail on members that lack the old table.
        definition = confined_session.run(f"SHOW CREATE TABLE {old_table}", DATA_TIMEOUT_S)[0][1] or b""
        head = f"CREATE TABLE {identifier(old_name)}".encode()
        confined_session.run(
            f"CREATE OR REPLACE TABLE {new_table}".encode() + definition.removeprefix(head), DATA_TIMEOUT_S
        )
        confined_session.query(
            f"INSERT INTO {new_table} ({columns}) SELECT {columns} FROM {old_table}",  # noqa: S608
            DATA_TIMEOUT_S,
        )
        (row_count,) = confined_session.query(f"SELECT count(*) FROM {new_table}", DATA_TIMEOUT_S)  # noqa: S608
        record_old_table(session, database, table, copied=True)
        confined_session.query(f"RENAME TABLE {new_table} TO {live_table}", DATA_TIMEOUT_S)
    return f"converted, with the {row_count} rows that this member had"


def is_unfinished(has_live: bool, has_old: bool, has_new: bool, *, copied: bool) -> bool:
    """Return whether a conversion is unfinished, given which versions of its table exist.

    The live table is the one with the original name. Its existence does not prove that the conversion has finished,
    because the application may have created it again. ``copied`` means that the new table has received all rows.
    """
    if copied:
        return has_new
    return has_old or not has_live


def find_unfinished(session: Session) -> dict[tuple[str, str], str]:
    """Return the tables whose conversion is unfinished, each with the member on which it began. Raises HostError."""
    session.query(CREATE_CONVERTING, DATA_TIMEOUT_S)
    session.query(CREATE_OLD_TABLES, DATA_TIMEOUT_S)
    copied_tables = session.rows("SELECT db, name FROM holdfast.old_tables WHERE copied")
    conversions = session.rows("SELECT db, name, member FROM holdfast.converting")
    unfinished = {}
    for database, name, member in conversions:
        live_name, old_name, new_name = (prefixed_name(prefix, name) for prefix in ("", OLD_PREFIX, NEW_PREFIX))
        versions_exist = (table_exists(session, database, version) for version in (live_name, old_name, new_name))
        if is_unfinished(*versions_exist, copied=(database, old_name) in copied_tables):
            unfinished[database, name] = member
    return unfinished


def convert(facts: GaleraFacts, session: Session) -> bool:
    """Convert every unsafe table, print the outcome, and return whether all are safe now. Raises HostError."""
    session.query(SESSION_SETTINGS)
    unfinished, failure_count = find_unfinished(session), 0
    for name, state in fetch_states(facts, facts.other_members).items():
        for table_name in state.tables.unreplicated:
            print(f"{table_name} is not replicated: its rows on {name} will stay in {OLD_PREFIX}*, unconverted")
    unsafe_tables = [(schema, name) for schema, name, *_ in find_unsafe_tables(session)]
    for database, table in (*unfinished, *unsafe_tables):
        try:
            if (member := unfinished.get((database, table), facts.host)) != facts.host:
                raise HostError(f"its conversion began on {member}, which has its rows: make {member} the writer")
            if (database, table) not in unfinished:
                begin_conversion(session, database, table)
            print(f"{database}.{table}: {finish_conversion(session, database, table)}", flush=True)
            row = f"{quoted(database)}, {quoted(table)}"
            session.query(f"DELETE FROM holdfast.converting WHERE (db, name) = ({row})", DATA_TIMEOUT_S)  # noqa: S608
        except HostError as error:
            print(f"{database}.{table}: not converted: {error}", flush=True)
            failure_count += 1
    print(f"When you no longer need the tables {OLD_PREFIX}*, run this command with --drop-old.")
    return not failure_count


def drop_old(session: Session, *, force: bool) -> bool:
    """Drop the old tables on all members, unless rows may be lost. Return whether all are gone. Raises HostError."""
    needed_tables = {(database, prefixed_name(OLD_PREFIX, name)) for database, name in find_unfinished(session)}
    replicated_tables = session.rows("SELECT db, name FROM holdfast.old_tables WHERE replicated")
    tables = session.rows("SELECT TABLE_SCHEMA, TABLE_NAME FROM information_schema.TABLES", 60.0)
    kept_count = 0
    old_tables = [(database, name) for database, name in tables if name.startswith(OLD_PREFIX)]
    for table in old_tables:
        if table in needed_tables or not (force or table in replicated_tables):
            reason = UNFINISHED_REASON if table in needed_tables else UNREPLICATED_REASON
            print(f"{'.'.join(table)}: kept: {reason}", flush=True)
            kept_count += 1
        else:
            session.query(f"DROP TABLE IF EXISTS {identifier(*table)}", DATA_TIMEOUT_S)
            print(f"{'.'.join(table)}: dropped", flush=True)
    return not kept_count


def main(facts: GaleraFacts, *args: str) -> None:
    """Convert the tables, or drop the old ones. Raises HostError, SystemExit."""
    if args not in ((), ("--drop-old",), ("--drop-old", "--force")):
        sys.exit(__doc__)
    if (state := fetch_state(facts, facts.host)).role != WRITER:
        raise HostError(
            f"run this on the writer ({state.writer or 'there is none'}): it has the rows that the applications see"
        )
    with closing(Session()) as session:
        succeeded = drop_old(session, force="--force" in args) if args else convert(facts, session)
        if not succeeded:
            sys.exit(1)


if __name__ == "__main__":
    main(read_facts(sys.argv[1]), *sys.argv[2:])
