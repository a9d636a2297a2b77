"""How a PostgreSQL dump comes into a running database: in one transaction, so that it is there as a whole or not."""

import re
from collections.abc import Container, Iterable, Iterator, Mapping
from hashlib import sha256

from holdfast.components.postgres.dump_archive import MAGIC
from holdfast.components.postgres.dump_extensions import (
    CLEARING,
    CRON_OBJECTS,
    HELD,
    PLACES,
    REPLACEABLE,
    SETTINGS,
    advice,
    created_by,
    filled_by,
)
from holdfast.components.postgres.dump_rules import Translation, first_words, is_tried
from holdfast.components.postgres.names import AS_POSTGRES, Names
from holdfast.components.postgres.service.pinned import SAFE_SESSION
from holdfast.model.dump import TRIAL, Ask, Contents, DumpError, Dumps, Refusal, Rows, Statement, Talk, batched

# No limit of the server for forgotten sessions holds for one that is at work.
_BEGIN = """
SET client_encoding = 'UTF8'; SET idle_in_transaction_session_timeout = 0; SET statement_timeout = 0;
SET lock_timeout = 0; SET search_path = public; BEGIN
"""
# What Holdfast itself keeps there (`service/migrations.py`) is no data of the application.
_NOTES = "holdfast"
_OWN = f"nspname !~ '^pg_' AND nspname NOT IN ('information_schema', '{_NOTES}')"
_TABLES = f"""
SELECT format('%I.%I', nspname, relname) FROM pg_catalog.pg_class AS one
JOIN pg_catalog.pg_namespace AS place ON place.oid = relnamespace
WHERE relkind IN ('r', 'p', 'v', 'm', 'f') AND {_OWN} AND NOT EXISTS (SELECT FROM pg_catalog.pg_depend
    WHERE classid = 'pg_catalog.pg_class'::pg_catalog.regclass AND objid = one.oid AND deptype = 'e') ORDER BY 1
"""  # noqa: S608
_SCHEMAS = f"SELECT nspname FROM pg_catalog.pg_namespace WHERE {_OWN} AND oid NOT IN ({HELD}) ORDER BY 1"  # noqa: S608
_BEFORE = " before the import"
# Without strings or comments, a semicolon can only be in a name.
_PLAIN_COPY = re.compile(rb'(?:[\w\s.,()]|"[^"]*")*')
_RESTRICTED = re.compile(rb"(?:(?:--.*)?\n)*\\restrict \w+\n")
# What the server says about `_in_transaction`; it repeats the whole statement.
_WRAPPER_CONTEXT = re.compile(
    r" (?:QUERY: |(?:CONTEXT: )?(?:SQL statement \"|PL/pgSQL function inline_code_block)).*"
)


def known(begin: bytes) -> bool:
    """Tell whether a dump begins as those of PostgreSQL do."""
    return begin.startswith(MAGIC) or b"PostgreSQL database" in begin


def read(pieces: Iterable[bytes]) -> Contents:
    """Return what is in a dump. Raises DumpError."""
    translation = Translation()
    for each in translation.steps(pieces):
        for _ in each.rows or ():
            pass
    translation.contents.note("text is sorted by code point (Z before a) unless it has a collation", "C.UTF-8")
    return translation.contents


def present(_database: str) -> Talk[tuple[str, ...]]:
    """Return the tables and views that are there."""
    rows = yield _ask(_TABLES)
    return tuple(str(row[0]) for row in _rows(rows))


def count(database: str, tables: Iterable[str]) -> Talk[Mapping[str, int | None]]:
    """Return how many rows the tables have, without those of others that inherit from them."""
    found: dict[str, int | None] = {}
    # A dump has only those rows of an extension's table that the extension did not bring.
    settings = _rows((yield _ask(SETTINGS)))
    conditions = {table: own_rows for table, own_rows, *_ in settings}
    closed = _closed(settings, database)
    for table in (each for each in tables if each not in closed):
        # A name as the dump writes it, found by a pattern that takes nothing else.
        question = f"SELECT count(*) FROM ONLY {table} {conditions.get(table, '')}".rstrip()  # noqa: S608
        # A refusal must not end the transaction of the load.
        yield _ask("SAVEPOINT counted")
        rows = yield Ask(question.encode(), may_fail=True)
        yield _ask("ROLLBACK TO counted; RELEASE counted")
        found[table] = None if isinstance(rows, Refusal) else int(rows[0][0])
    return found


def require_restricted(pieces: Iterable[bytes]) -> None:
    """Raise DumpError unless a dump begins by switching psql's commands off."""
    if not _RESTRICTED.match(next(iter(pieces), b"")):
        raise DumpError("nothing was exported: a pg_dump before 17.6 lets commands for psql in. Run holdfast patch")


def dump_command(names: Names) -> tuple[str, ...]:
    """Return what prints a database as plain SQL, without owners and rights."""
    without = ("--no-owner", "--no-privileges", "--no-tablespaces", f"--exclude-schema={_NOTES}")
    pinned = (*AS_POSTGRES, "env", f"PGOPTIONS={SAFE_SESSION}")
    return (*pinned, f"{names.programs}/pg_dump", f"--port={names.port}", "--encoding=UTF8", *without)


def load(pieces: Iterable[bytes], database: str, replace: bool) -> Talk[Talk[tuple[str, ...]]]:
    """Load a dump; return what ends its transaction, and so puts it into the place of all that is there."""
    refused: list[str] = []
    yield _ask(_BEGIN)
    yield _ask(f"DROP SCHEMA IF EXISTS {_NOTES} CASCADE")
    dropped = (yield from _drop_extensions()) if replace else ()
    former = (yield from _put_aside()) if replace else ()
    places: dict[str, str] = dict(_rows((yield _ask(PLACES))))
    closed = _closed(_rows((yield _ask(SETTINGS))), database)
    try:
        for each in batched(_without(closed, Translation().steps(pieces))):
            if not is_tried(each.text):
                yield _in_transaction(each)
            elif why := (yield from _tried(each, places)):
                refused.append(f"line {each.line}: {why}")
    except DumpError as error:
        # What was left out is often why something else cannot be made.
        reason = _WRAPPER_CONTEXT.sub("", str(error))
        raise DumpError("\n".join((reason, *(f"refused before: {each}" for each in refused)))) from None
    for extension in dropped:
        # The cluster file may want one that the dump does not have.
        again = f"SET search_path = public; CREATE EXTENSION IF NOT EXISTS {_name(extension)} CASCADE"
        yield from _tried(Statement(again.encode(), 0), places)
    return _put_in_place(former, refused)


def _in_transaction(statement: Statement, may_fail: bool = False) -> Ask:
    """Return a dump's statement in a form that cannot end the transaction, however the server splits its text."""
    if statement.rows is not None:
        if b";" in statement.text and not _PLAIN_COPY.fullmatch(statement.text):
            raise DumpError(f"line {statement.line} has a COPY that pg_dump does not write. Who made this file?")
        return Ask(statement.text, statement.line, statement.rows)
    # EXECUTE refuses COMMIT and its like. No text contains its own hash, so none can close these quotes.
    tag = sha256(statement.text).hexdigest()[:24].encode()
    block = b"DO $a%b$BEGIN EXECUTE $b%b$%b\n$b%b$; END$a%b$" % (tag, tag, statement.text, tag, tag)
    return Ask(block, statement.line, may_fail=may_fail)


def _without(tables: Container[str], statements: Iterable[Statement]) -> Iterator[Statement]:
    """Yield the statements that fill none of some tables, and create no extension that is named among them."""
    for each in statements:
        if (filled_by(each.text) or created_by(each.text)[0]) not in tables:
            yield each
        else:
            for _ in each.rows or ():
                pass


def _tried(statement: Statement, places: Mapping[str, str]) -> Talk[str]:
    """Run a statement that a dump may do without; return what the user should know of it, if anything."""
    yield _ask("SAVEPOINT tried")
    answer = yield _in_transaction(statement, may_fail=True)
    yield _ask("ROLLBACK TO tried" if isinstance(answer, Refusal) else "RELEASE tried")
    cure = advice(statement.text, places)
    if not isinstance(answer, Refusal):
        return cure if created_by(statement.text)[0] in places else ""
    message = _WRAPPER_CONTEXT.sub("", answer.message)
    if cure:
        # The server's hints are for superusers.
        return f"{message.splitlines()[0]}: {cure}"
    return "" if first_words(statement.text).startswith(("SET", "COMMENT")) else message


def _put_in_place(former: Iterable[str], refused: Iterable[str]) -> Talk[tuple[str, ...]]:
    for schema in former:
        yield _ask(f"DROP SCHEMA {_name(schema + _BEFORE)} CASCADE")
    yield _ask("COMMIT")
    # Else the first queries would be planned without knowing the tables.
    yield _ask("ANALYZE")
    return tuple(refused)


def _drop_extensions() -> Talk[tuple[str, ...]]:
    """Drop the application's own extensions, as a database has each only once. Whoever uses one waits."""
    extensions = tuple(str(row[0]) for row in _rows((yield _ask(REPLACEABLE))))
    for extension in extensions:
        yield _ask(f"DROP EXTENSION IF EXISTS {_name(extension)} CASCADE")
    return extensions


def _put_aside() -> Talk[tuple[str, ...]]:
    """Give all schemas other names; until the end everybody else sees the former ones."""
    # The schema of an extension that stays must keep its name, so it is emptied. Whoever uses it waits.
    for (statement,) in _rows((yield _ask(CLEARING))):
        yield _ask(statement)
    for table, own_rows, is_open, is_table in _rows((yield _ask(SETTINGS))):
        if is_open and is_table:
            yield _ask(f"DELETE FROM {table} {own_rows}")  # noqa: S608
    schemas = tuple(str(row[0]) for row in _rows((yield _ask(_SCHEMAS))))
    for schema in schemas:
        yield _ask(f"ALTER SCHEMA {_name(schema)} RENAME TO {_name(schema + _BEFORE)}")
    yield _ask("CREATE SCHEMA IF NOT EXISTS public")
    yield _ask("GRANT USAGE ON SCHEMA public TO PUBLIC")
    return schemas


def _closed(settings: Rows, database: str) -> set[str]:
    """Return the tables of extensions that the application may not write to; a load leaves them out."""
    closed = {table for table, _, is_open, _ in settings if not is_open}
    return closed | CRON_OBJECTS if database.endswith(TRIAL) else closed


def _rows(answer: Rows | Refusal) -> Rows:
    return () if isinstance(answer, Refusal) else answer


def _ask(text: str) -> Ask:
    return Ask(text.encode())


def _name(text: str) -> str:
    return '"' + re.sub('"', '""', text) + '"'


DUMPS = Dumps(
    known=known,
    takes="what pg_dump writes as plain text, or with --format=custom",
    export="pg_dump -Fc NAME",
    read=read,
    present=present,
    load=load,
    count=count,
    portable=require_restricted,
    server_address=b"SELECT pg_catalog.host(pg_catalog.inet_server_addr())",
)
