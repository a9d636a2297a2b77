"""Load a PostgreSQL dump into a running database in one transaction, so that it arrives completely or not at all."""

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

# The server's timeouts for forgotten sessions must not interrupt a load.
_BEGIN = """
SET client_encoding = 'UTF8'; SET idle_in_transaction_session_timeout = 0; SET statement_timeout = 0;
SET lock_timeout = 0; SET search_path = public; BEGIN
"""
# The schema of Holdfast's own records (`service/migrations.py`), which are not application data.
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
# The context that `_in_transaction` adds to the server's errors; it repeats the whole statement.
_WRAPPER_CONTEXT = re.compile(
    r" (?:QUERY: |(?:CONTEXT: )?(?:SQL statement \"|PL/pgSQL function inline_code_block)).*"
)


def known(head: bytes) -> bool:
    """Return whether the first bytes of a file are those of a PostgreSQL dump."""
    return head.startswith(MAGIC) or b"PostgreSQL database" in head


def read(chunks: Iterable[bytes]) -> Contents:
    """Scan a dump and return a summary of its contents. Raises DumpError."""
    translation = Translation()
    for statement in translation.steps(chunks):
        for _ in statement.rows or ():
            pass
    translation.contents.note("text is sorted by code point (Z before a) unless it has a collation", "C.UTF-8")
    return translation.contents


def present(_database: str) -> Talk[tuple[str, ...]]:
    """Return the database's tables and views."""
    rows = yield _ask(_TABLES)
    return tuple(str(row[0]) for row in _rows(rows))


def count(database: str, tables: Iterable[str]) -> Talk[Mapping[str, int | None]]:
    """Return each table's row count, excluding inheriting tables; None if the count is refused."""
    counts: dict[str, int | None] = {}
    # A dump omits the rows of an extension's table that the extension itself created.
    config_tables = _rows((yield _ask(SETTINGS)))
    conditions = {table: row_filter for table, row_filter, *_ in config_tables}
    read_only = _closed(config_tables, database)
    for table in (name for name in tables if name not in read_only):
        # The name comes from the dump, but through a pattern that matches only identifiers.
        query = f"SELECT count(*) FROM ONLY {table} {conditions.get(table, '')}".rstrip()  # noqa: S608
        # A refusal must not end the transaction of the load.
        yield _ask("SAVEPOINT counted")
        rows = yield Ask(query.encode(), may_fail=True)
        yield _ask("ROLLBACK TO counted; RELEASE counted")
        counts[table] = None if isinstance(rows, Refusal) else int(rows[0][0])
    return counts


def require_restricted(chunks: Iterable[bytes]) -> None:
    """Raise DumpError unless a dump starts by disabling psql's meta-commands."""
    if not _RESTRICTED.match(next(iter(chunks), b"")):
        raise DumpError("nothing was exported: a pg_dump before 17.6 lets commands for psql in. Run holdfast patch")


def dump_command(names: Names) -> tuple[str, ...]:
    """Return the command that dumps a database as plain SQL, without owners and privileges."""
    exclusions = ("--no-owner", "--no-privileges", "--no-tablespaces", f"--exclude-schema={_NOTES}")
    prefix = (*AS_POSTGRES, "env", f"PGOPTIONS={SAFE_SESSION}")
    return (*prefix, f"{names.programs}/pg_dump", f"--port={names.port}", "--encoding=UTF8", *exclusions)


def load(chunks: Iterable[bytes], database: str, replace: bool) -> Talk[Talk[tuple[str, ...]]]:
    """Load a dump; return the script that commits it, and thereby replaces the existing contents."""
    refused: list[str] = []
    yield _ask(_BEGIN)
    yield _ask(f"DROP SCHEMA IF EXISTS {_NOTES} CASCADE")
    dropped = (yield from _drop_extensions()) if replace else ()
    former_schemas = (yield from _put_aside()) if replace else ()
    extension_schemas: dict[str, str] = dict(_rows((yield _ask(PLACES))))
    read_only = _closed(_rows((yield _ask(SETTINGS))), database)
    try:
        for statement in batched(_without(read_only, Translation().steps(chunks))):
            if not is_tried(statement.text):
                yield _in_transaction(statement)
            elif problem := (yield from _tried(statement, extension_schemas)):
                refused.append(f"line {statement.line}: {problem}")
    except DumpError as error:
        # A statement that was refused earlier often explains this failure.
        reason = _WRAPPER_CONTEXT.sub("", str(error))
        raise DumpError("\n".join((reason, *(f"refused before: {refusal}" for refusal in refused)))) from None
    for extension in dropped:
        # The cluster file may list an extension that the dump lacks.
        recreate = f"SET search_path = public; CREATE EXTENSION IF NOT EXISTS {_name(extension)} CASCADE"
        yield from _tried(Statement(recreate.encode(), 0), extension_schemas)
    return _put_in_place(former_schemas, refused)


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
    """Yield the statements, except those that fill a table or create an extension named in ``tables``."""
    for statement in statements:
        if (filled_by(statement.text) or created_by(statement.text)[0]) not in tables:
            yield statement
        else:
            for _ in statement.rows or ():
                pass


def _tried(statement: Statement, extension_schemas: Mapping[str, str]) -> Talk[str]:
    """Run an optional statement of a dump; return a message for the user, or ""."""
    yield _ask("SAVEPOINT tried")
    answer = yield _in_transaction(statement, may_fail=True)
    yield _ask("ROLLBACK TO tried" if isinstance(answer, Refusal) else "RELEASE tried")
    remedy = advice(statement.text, extension_schemas)
    if not isinstance(answer, Refusal):
        return remedy if created_by(statement.text)[0] in extension_schemas else ""
    message = _WRAPPER_CONTEXT.sub("", answer.message)
    if remedy:
        # The server's hints are for superusers.
        return f"{message.splitlines()[0]}: {remedy}"
    return "" if first_words(statement.text).startswith(("SET", "COMMENT")) else message


def _put_in_place(former_schemas: Iterable[str], refused: Iterable[str]) -> Talk[tuple[str, ...]]:
    for schema in former_schemas:
        yield _ask(f"DROP SCHEMA {_name(schema + _BEFORE)} CASCADE")
    yield _ask("COMMIT")
    # Otherwise the first queries would be planned without statistics.
    yield _ask("ANALYZE")
    return tuple(refused)


def _drop_extensions() -> Talk[tuple[str, ...]]:
    """Drop the application's own extensions, as a database can have each only once. Sessions using them block."""
    extensions = tuple(str(row[0]) for row in _rows((yield _ask(REPLACEABLE))))
    for extension in extensions:
        yield _ask(f"DROP EXTENSION IF EXISTS {_name(extension)} CASCADE")
    return extensions


def _put_aside() -> Talk[tuple[str, ...]]:
    """Rename all schemas and return their former names, which other sessions see until the commit."""
    # The schema of a remaining extension must keep its name, so it is emptied instead. Sessions using it block.
    for (statement,) in _rows((yield _ask(CLEARING))):
        yield _ask(statement)
    for table, row_filter, is_writable, is_table in _rows((yield _ask(SETTINGS))):
        if is_writable and is_table:
            yield _ask(f"DELETE FROM {table} {row_filter}")  # noqa: S608
    schemas = tuple(str(row[0]) for row in _rows((yield _ask(_SCHEMAS))))
    for schema in schemas:
        yield _ask(f"ALTER SCHEMA {_name(schema)} RENAME TO {_name(schema + _BEFORE)}")
    yield _ask("CREATE SCHEMA IF NOT EXISTS public")
    yield _ask("GRANT USAGE ON SCHEMA public TO PUBLIC")
    return schemas


def _closed(config_tables: Rows, database: str) -> set[str]:
    """Return the tables of extensions that the application may not write to; a load leaves them out."""
    read_only = {table for table, _, is_writable, _ in config_tables if not is_writable}
    return read_only | CRON_OBJECTS if database.endswith(TRIAL) else read_only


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
