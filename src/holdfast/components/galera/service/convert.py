"""Make tables safe for Galera: galera-tool convert FACTS [--drop-old], on the writer.

Each table that is not InnoDB, or has no primary key, is copied into a new one. ALTER TABLE would not do: each member
would convert the rows that it has, and number them in its own order, so they would differ for good.

A table is missing while it is copied. The old one stays, with the rows of each member, as `holdfast_old_NAME`, until
--drop-old. If it is interrupted, the same command goes on.
"""

import re
import sys
from collections.abc import Iterator
from contextlib import closing, contextmanager
from hashlib import sha256

from holdfast.host.errors import Failed
from holdfast.model.backup_schedule import DATA_TIMEOUT_S

from .facts import Facts, read_facts
from .peers import state_of
from .roles import WRITER
from .session import Session, identifier, quoted
from .survey import unsafe_tables

OLD, NEW = "holdfast_old_", "holdfast_new_"
LONGEST_NAME = 64
KEY = "`holdfast_row` bigint unsigned NOT NULL AUTO_INCREMENT INVISIBLE PRIMARY KEY"
# Rows travel in pieces, so that a table may be larger than a write-set. An id of 0 stays.
SETTINGS = (
    "SET wsrep_trx_fragment_size = 16777216, wsrep_trx_fragment_unit = 'bytes', sql_mode = NO_AUTO_VALUE_ON_ZERO"
)
_PARTS = re.compile(r"CREATE TABLE `.*?` \(\n(?P<columns>.*?)\n\) ENGINE=\w+(?P<options>.*)", re.DOTALL)
_OF_OTHER_ENGINES = re.compile(r" (?:ROW_FORMAT|KEY_BLOCK_SIZE|PAGE_CHECKSUM|TRANSACTIONAL)=\w+")
_NUMBERED = re.compile(r"^  (`(?:[^`]|``)+`) [^']*?\bAUTO_INCREMENT\b", re.MULTILINE)


def beside(prefix: str, table: str) -> str:
    """Return the name of a table's old or new self."""
    name = prefix + table
    return name if len(name) <= LONGEST_NAME else name[: LONGEST_NAME - 8] + sha256(name.encode()).hexdigest()[:8]


def converted(definition: str, name: str, *, has_key: bool) -> str:
    """Return what creates a table as InnoDB with a key, from what SHOW CREATE TABLE says. Raises Failed."""
    if not (parts := _PARTS.fullmatch(definition)):
        raise Failed("its definition is not understood")
    numbered = _NUMBERED.search(parts["columns"])
    key = "" if has_key else f",\n  PRIMARY KEY ({numbered[1]})" if numbered else f",\n  {KEY}"
    options = _OF_OTHER_ENGINES.sub("", parts["options"])
    return f"CREATE TABLE {name} (\n{parts['columns']}{key}\n) ENGINE=InnoDB{options}"


@contextmanager
def other_engines_allowed(session: Session) -> Iterator[None]:
    """Let this server rename and drop tables of other engines, which it refuses as it refuses to create them."""
    session.query("SET GLOBAL wsrep_mode = ''")
    try:
        yield
    finally:
        session.query("SET GLOBAL wsrep_mode = 'STRICT_REPLICATION'")


def ask(session: Session, what: str, view: str, database: str, table: str, more: str = "") -> list[str]:
    """Return what a view of the information schema has about a table. Raises Failed."""
    where = f"TABLE_SCHEMA = {quoted(database)} AND BINARY TABLE_NAME = {quoted(table)} {more}"
    return session.query(f"SELECT {what} FROM information_schema.{view} WHERE {where}", DATA_TIMEOUT_S)  # noqa: S608


def begin(session: Session, database: str, table: str) -> None:
    """Create the new table, and move the old one out of the application's reach. Raises Failed."""
    live, old, new = (identifier(database, each) for each in (table, beside(OLD, table), beside(NEW, table)))
    where = f"EVENT_OBJECT_SCHEMA = {quoted(database)} AND EVENT_OBJECT_TABLE = {quoted(table)}"
    references = f"CONSTRAINT_SCHEMA = {quoted(database)} AND {quoted(table)} IN (TABLE_NAME, REFERENCED_TABLE_NAME)"
    if session.query(
        f"""SELECT 1 FROM information_schema.TRIGGERS WHERE {where}
        UNION SELECT 1 FROM information_schema.REFERENTIAL_CONSTRAINTS WHERE {references}""",  # noqa: S608
        DATA_TIMEOUT_S,
    ):
        raise Failed("its triggers or foreign keys would stay with the old table: drop them first")
    ((_, definition),) = session.rows(f"SHOW CREATE TABLE {live}", DATA_TIMEOUT_S)
    has_key = bool(ask(session, "1", "COLUMNS", database, table, "AND COLUMN_KEY = 'PRI'"))
    session.query(f"DROP TABLE IF EXISTS {new}", DATA_TIMEOUT_S)
    session.query(converted(definition, new, has_key=has_key), DATA_TIMEOUT_S)
    # Before the rename: this is how an interrupted run is found, and its table's name.
    session.query(f"REPLACE INTO holdfast.converting VALUES ({quoted(database)}, {quoted(table)}, @@wsrep_node_name)")  # noqa: S608
    with other_engines_allowed(session):
        session.query(f"RENAME TABLE {live} TO {old}", DATA_TIMEOUT_S)


def finish(session: Session, database: str, table: str) -> str:
    """Copy the rows and put the new table in place, else the old one. Returns a sentence. Raises Failed."""
    live, old, new = (identifier(database, each) for each in (table, beside(OLD, table), beside(NEW, table)))
    names = ask(session, "COLUMN_NAME", "COLUMNS", database, beside(OLD, table), "AND IS_GENERATED = 'NEVER'")
    columns = ", ".join(map(identifier, names))
    try:
        # One transaction: it has all rows or none.
        if not session.query(f"SELECT 1 FROM {new} LIMIT 1", DATA_TIMEOUT_S):  # noqa: S608
            session.query(f"INSERT INTO {new} ({columns}) SELECT {columns} FROM {old}", DATA_TIMEOUT_S)  # noqa: S608
    except Failed:
        with other_engines_allowed(session):
            session.query(f"RENAME TABLE {old} TO {live}", DATA_TIMEOUT_S)
        raise
    session.query(f"RENAME TABLE {new} TO {live}", DATA_TIMEOUT_S)
    (rows,) = session.query(f"SELECT count(*) FROM {live}", DATA_TIMEOUT_S)  # noqa: S608
    return f"converted, with the {rows} rows that this member had"


def convert(facts: Facts, session: Session) -> bool:
    """Convert every table, say how that went, and return whether all are safe now. Raises Failed."""
    session.query(SETTINGS)
    columns = "db VARCHAR(64), name VARCHAR(64), member VARCHAR(255), PRIMARY KEY (db, name)"
    session.query(f"CREATE TABLE IF NOT EXISTS holdfast.converting ({columns}) COLLATE utf8mb4_bin", DATA_TIMEOUT_S)
    noted = session.rows("SELECT db, name, member FROM holdfast.converting")
    begun = {(of, name): member for of, name, member in noted if not ask(session, "1", "TABLES", of, name)}
    unsafe = [(of, name) for of, name, *_ in unsafe_tables(session) if not name.startswith(OLD)]
    failures = 0
    for database, table in (*begun, *unsafe):
        try:
            if (member := begun.get((database, table), facts.own)) != facts.own:
                raise Failed(f"its conversion began on {member}, which has its rows: make that the writer again")
            if (database, table) not in begun:
                begin(session, database, table)
            print(f"{database}.{table}: {finish(session, database, table)}", flush=True)
            session.query(f"DELETE FROM holdfast.converting WHERE (db, name) = ({quoted(database)}, {quoted(table)})")  # noqa: S608
        except Failed as error:
            print(f"{database}.{table}: not converted: {error}", flush=True)
            failures += 1
    print(f"Rows that only other members had are in their tables {OLD}*; holdfast status counts them.")
    print("When you need none of those any more, run this command with --drop-old.")
    return not failures


def drop_old(session: Session) -> None:
    """Drop the old tables on all members, except one whose conversion has not ended. Raises Failed."""
    noted = session.rows("SELECT db, name FROM holdfast.converting")
    needed = {(database, beside(OLD, table)) for database, table in noted}
    for database, table, *_ in unsafe_tables(session):
        if table.startswith(OLD) and (database, table) not in needed:
            with other_engines_allowed(session):
                session.query(f"DROP TABLE {identifier(database, table)}", DATA_TIMEOUT_S)
            print(f"{database}.{table}: dropped", flush=True)


def main(facts: Facts, *words: str) -> None:
    """Do what the words ask for. Raises Failed, SystemExit."""
    if words not in ((), ("--drop-old",)):
        sys.exit(__doc__)
    if (state := state_of(facts, facts.own)).role != WRITER:
        raise Failed(f"run this on the writer ({state.writer or 'there is none'}): applications see its rows")
    with closing(Session()) as session:
        if words:
            drop_old(session)
        elif not convert(facts, session):
            sys.exit(1)


if __name__ == "__main__":
    try:
        main(read_facts(sys.argv[1]), *sys.argv[2:])
    except Failed as error:
        sys.exit(str(error))
