"""Load a PostgreSQL dump into a running database in one transaction, so that it arrives completely or not at all.

A function that returns a `SqlScript` is a generator: it yields each query, and the caller sends back the answer.
"""

import re
from collections.abc import Container, Iterable, Iterator, Mapping
from hashlib import sha256

from holdfast.components.postgres.dump_archive import MAGIC
from holdfast.components.postgres.dump_extensions import (
    CONFIG_TABLES_QUERY,
    CRON_OBJECTS,
    EXTENSION_SCHEMAS_QUERY,
    REPLACEABLE_EXTENSIONS_QUERY,
    extension_advice,
    parse_created_extension,
    parse_filled_relation,
)
from holdfast.components.postgres.dump_rules import DumpTranslator, is_optional_statement, leading_keywords
from holdfast.components.postgres.dump_schemas import CLEAR_SCHEMAS_QUERY, EXTENSION_OWNED_SCHEMAS_QUERY
from holdfast.components.postgres.names import PostgresNames
from holdfast.components.postgres.service.pinned import AS_POSTGRES, SUPERUSER_SESSION
from holdfast.model.dump import (
    TRIAL_SUFFIX,
    DumpContents,
    DumpError,
    Dumps,
    Query,
    Refusal,
    Rows,
    SqlScript,
    Statement,
    batch_inserts,
)

# The server's timeouts are switched off, because they must not interrupt a long load.
_BEGIN = """
SET client_encoding = 'UTF8'; SET idle_in_transaction_session_timeout = 0; SET statement_timeout = 0;
SET lock_timeout = 0; SET search_path = public; BEGIN
"""
# The schema of Holdfast's own records (`service/migrations.py`), which are not application data.
_HOLDFAST_SCHEMA = "holdfast"
_IS_USER_SCHEMA = f"nspname !~ '^pg_' AND nspname NOT IN ('information_schema', '{_HOLDFAST_SCHEMA}')"
_TABLES_QUERY = f"""
SELECT format('%I.%I', nspname, relname) FROM pg_catalog.pg_class
JOIN pg_catalog.pg_namespace ON pg_namespace.oid = relnamespace
WHERE relkind IN ('r', 'p', 'v', 'm', 'f') AND {_IS_USER_SCHEMA} AND NOT EXISTS (SELECT FROM pg_catalog.pg_depend
    WHERE classid = 'pg_catalog.pg_class'::pg_catalog.regclass AND objid = pg_class.oid AND deptype = 'e') ORDER BY 1
"""  # noqa: S608
_SCHEMAS_QUERY = (
    "SELECT nspname FROM pg_catalog.pg_namespace "  # noqa: S608
    f"WHERE {_IS_USER_SCHEMA} AND oid NOT IN ({EXTENSION_OWNED_SCHEMAS_QUERY}) ORDER BY 1"
)
# With ``replace``, `load_dump` renames the existing schemas with this suffix, and drops them when it commits.
_FORMER_SUFFIX = " before the import"
# Matches a COPY statement without strings or comments. In such a statement, a semicolon can only be part of a quoted
# name, and so cannot start a second statement.
_PLAIN_COPY = re.compile(rb'(?:[\w\s.,()]|"[^"]*")*')
# Matches the \restrict line at the start of a dump. That line disables psql's meta-commands.
_RESTRICTED = re.compile(rb"(?:(?:--.*)?\n)*\\restrict \w+\n")
# Matches the context that `_confine_to_transaction` adds to the server's errors. It repeats the whole statement.
_WRAPPER_CONTEXT = re.compile(
    r" (?:QUERY: |(?:CONTEXT: )?(?:SQL statement \"|PL/pgSQL function inline_code_block)).*"
)


def is_postgres_dump(head: bytes) -> bool:
    """Return whether the first bytes of a file are those of a PostgreSQL dump."""
    return head.startswith(MAGIC) or b"PostgreSQL database" in head


def read_contents(chunks: Iterable[bytes]) -> DumpContents:
    """Scan a dump and return a summary of its contents. Raises DumpError."""
    translator = DumpTranslator()
    for statement in translator.translate(chunks):
        # The translator counts the rows as they are consumed.
        for _ in statement.rows or ():
            pass
    sort_order_note = "text is sorted by code point (Z before a) unless it has a collation"
    translator.contents.record_change(sort_order_note, "C.UTF-8")
    return translator.contents


def list_tables(_database: str) -> SqlScript[tuple[str, ...]]:
    """Return the database's tables and views."""
    return _fetch_names(_TABLES_QUERY)


def count_rows(database: str, tables: Iterable[str]) -> SqlScript[Mapping[str, int | None]]:
    """Return the number of rows in each table, excluding child tables. A count is None if its query fails."""
    counts: dict[str, int | None] = {}
    # In an extension's table, count only the rows that a dump contains. A dump omits the extension's built-in rows.
    config_tables = yield from _fetch_rows(CONFIG_TABLES_QUERY)
    row_filters = {table: row_filter for table, row_filter, *_ in config_tables}
    skipped_names = _names_to_skip(config_tables, database)
    for table in (name for name in tables if name not in skipped_names):
        # The table's name comes from the dump. It is safe here, because it has matched a pattern for identifiers.
        query = f"SELECT count(*) FROM ONLY {table} {row_filters.get(table, '')}".rstrip()  # noqa: S608
        # The savepoint keeps a failed query from aborting the transaction in which the dump was loaded.
        yield _query("SAVEPOINT counted")
        rows = yield Query(query.encode(), may_fail=True)
        yield _query("ROLLBACK TO counted; RELEASE counted")
        counts[table] = None if isinstance(rows, Refusal) else int(rows[0][0])
    return counts


def require_restricted(chunks: Iterable[bytes]) -> None:
    """Raise DumpError unless a dump starts by disabling psql's meta-commands."""
    if not _RESTRICTED.match(next(iter(chunks), b"")):
        raise DumpError(
            "nothing was exported, because pg_dump before 17.6 allows psql commands to be injected into a dump. "
            "Run holdfast host patch to update it"
        )


def dump_command(names: PostgresNames) -> tuple[str, ...]:
    """Return the command that dumps a database as plain SQL, without owners and privileges."""
    exclusions = ("--no-owner", "--no-privileges", "--no-tablespaces", f"--exclude-schema={_HOLDFAST_SCHEMA}")
    prefix = (*AS_POSTGRES, "env", f"PGOPTIONS={SUPERUSER_SESSION}")
    return (*prefix, f"{names.bin_dir}/pg_dump", f"--port={names.port}", "--encoding=UTF8", *exclusions)


def load_dump(chunks: Iterable[bytes], database: str, replace: bool) -> SqlScript[SqlScript[tuple[str, ...]]]:
    """Load a dump in an open transaction, and return a second script that commits it.

    With ``replace``, the commit also drops the existing contents. The second script returns a message for each
    optional statement that the server refused.
    """
    refusals: list[str] = []
    yield _query(_BEGIN)
    yield _query(f"DROP SCHEMA IF EXISTS {_HOLDFAST_SCHEMA} CASCADE")
    dropped_extensions = (yield from _drop_extensions()) if replace else ()
    former_schemas = (yield from _set_schemas_aside()) if replace else ()
    extension_schemas: dict[str, str] = dict((yield from _fetch_rows(EXTENSION_SCHEMAS_QUERY)))
    skipped_names = _names_to_skip((yield from _fetch_rows(CONFIG_TABLES_QUERY)), database)
    try:
        for statement in batch_inserts(_skip_statements(skipped_names, DumpTranslator().translate(chunks))):
            if not is_optional_statement(statement.text):
                yield _confine_to_transaction(statement)
            elif problem := (yield from _try_statement(statement, extension_schemas)):
                refusals.append(f"line {statement.line}: {problem}")
    except DumpError as error:
        # A statement that was refused earlier often explains this failure.
        reason = _WRAPPER_CONTEXT.sub("", str(error))
        raise DumpError("\n".join((reason, *(f"refused earlier: {refusal}" for refusal in refusals)))) from None
    for extension in dropped_extensions:
        # Recreate each dropped extension that the dump did not create, because the cluster file may require it.
        quoted_name = _quote_identifier(extension)
        create_sql = f"SET search_path = public; CREATE EXTENSION IF NOT EXISTS {quoted_name} CASCADE"
        yield from _try_statement(Statement(create_sql.encode(), 0), extension_schemas)
    return _commit_load(former_schemas, refusals)


def _confine_to_transaction(statement: Statement, may_fail: bool = False) -> Query:
    """Wrap a dump's statement so that it cannot end the transaction, even if a COMMIT is hidden in its text."""
    if statement.rows is not None:
        if b";" in statement.text and not _PLAIN_COPY.fullmatch(statement.text):
            raise DumpError(f"line {statement.line} has a COPY that pg_dump would not write. Check the file's origin")
        return Query(statement.text, statement.line, statement.rows)
    # EXECUTE refuses COMMIT and other transaction control. The dollar quotes are tagged with the statement's hash.
    # A statement cannot contain its own hash, so it cannot close the quotes.
    tag = sha256(statement.text).hexdigest()[:24].encode()
    block = b"DO $a%b$BEGIN EXECUTE $b%b$%b\n$b%b$; END$a%b$" % (tag, tag, statement.text, tag, tag)
    return Query(block, statement.line, may_fail=may_fail)


def _skip_statements(skipped_names: Container[str], statements: Iterable[Statement]) -> Iterator[Statement]:
    """Yield the statements, except those that fill a table or create an extension in ``skipped_names``."""
    for statement in statements:
        object_name = parse_filled_relation(statement.text) or parse_created_extension(statement.text)[0]
        if object_name not in skipped_names:
            yield statement
        else:
            # The rows of a COPY must be consumed before the next statement can be read.
            for _ in statement.rows or ():
                pass


def _try_statement(statement: Statement, extension_schemas: Mapping[str, str]) -> SqlScript[str]:
    """Run a statement of a dump that is allowed to fail. Return a message for the user, or "" if none is needed."""
    yield _query("SAVEPOINT tried")
    answer = yield _confine_to_transaction(statement, may_fail=True)
    yield _query("ROLLBACK TO tried" if isinstance(answer, Refusal) else "RELEASE tried")
    advice = extension_advice(statement.text, extension_schemas)
    if not isinstance(answer, Refusal):
        return advice if parse_created_extension(statement.text)[0] in extension_schemas else ""
    message = _WRAPPER_CONTEXT.sub("", answer.message)
    if advice:
        # Only the first line is kept, because the hints that follow it are meant for superusers.
        return f"{message.splitlines()[0]}: {advice}"
    return "" if leading_keywords(statement.text).startswith(("SET", "COMMENT")) else message


def _commit_load(former_schemas: Iterable[str], refusals: Iterable[str]) -> SqlScript[tuple[str, ...]]:
    for schema in former_schemas:
        yield _query(f"DROP SCHEMA {_quote_identifier(schema + _FORMER_SUFFIX)} CASCADE")
    yield _query("COMMIT")
    # Without ANALYZE, the first queries would be planned without statistics.
    yield _query("ANALYZE")
    return tuple(refusals)


def _drop_extensions() -> SqlScript[tuple[str, ...]]:
    """Drop the application's own extensions, and return their names.

    Unlike a schema, an extension cannot be renamed to make way for the dump's version, so it is dropped at once.
    Sessions that use these extensions are blocked until the load ends.
    """
    extensions = yield from _fetch_names(REPLACEABLE_EXTENSIONS_QUERY)
    for extension in extensions:
        yield _query(f"DROP EXTENSION IF EXISTS {_quote_identifier(extension)} CASCADE")
    return extensions


def _set_schemas_aside() -> SqlScript[tuple[str, ...]]:
    """Rename all schemas, and return their former names. Other sessions still see those names until the commit."""
    # A schema that contains an extension must keep its name, so that schema is emptied instead. Sessions that use it
    # are blocked until the load ends.
    for (statement,) in (yield from _fetch_rows(CLEAR_SCHEMAS_QUERY)):
        yield _query(statement)
    for table, row_filter, is_writable, is_table in (yield from _fetch_rows(CONFIG_TABLES_QUERY)):
        if is_writable and is_table:
            yield _query(f"DELETE FROM {table} {row_filter}")  # noqa: S608
    schemas = yield from _fetch_names(_SCHEMAS_QUERY)
    for schema in schemas:
        new_name = _quote_identifier(schema + _FORMER_SUFFIX)
        yield _query(f"ALTER SCHEMA {_quote_identifier(schema)} RENAME TO {new_name}")
    yield _query("CREATE SCHEMA IF NOT EXISTS public")
    yield _query("GRANT USAGE ON SCHEMA public TO PUBLIC")
    return schemas


def _names_to_skip(config_tables: Rows, database: str) -> set[str]:
    """Return the names of the objects that a load skips.

    These are the read-only tables of extensions. A trial import, which only tests a dump in a temporary database,
    also skips `CRON_OBJECTS`.
    """
    tables = {table for table, _, is_writable, _ in config_tables if not is_writable}
    return tables | CRON_OBJECTS if database.endswith(TRIAL_SUFFIX) else tables


def _fetch_rows(text: str) -> SqlScript[Rows]:
    answer = yield _query(text)
    return () if isinstance(answer, Refusal) else answer


def _fetch_names(text: str) -> SqlScript[tuple[str, ...]]:
    return tuple(str(row[0]) for row in (yield from _fetch_rows(text)))


def _query(text: str) -> Query:
    return Query(text.encode())


def _quote_identifier(text: str) -> str:
    return '"' + text.replace('"', '""') + '"'


DUMPS = Dumps(
    recognizes=is_postgres_dump,
    format_description="pg_dump output in plain or custom format",
    export_command="pg_dump -Fc NAME",
    import_bytes_per_s=3.8e6,
    read=read_contents,
    existing_tables=list_tables,
    load=load_dump,
    count=count_rows,
    make_portable=require_restricted,
    server_address=b"SELECT pg_catalog.host(pg_catalog.inet_server_addr())",
)
