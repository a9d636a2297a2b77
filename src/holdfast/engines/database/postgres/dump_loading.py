"""Load a PostgreSQL dump into a running database in one transaction, so that it arrives completely or not at all.

A function that returns a `SqlScript` is a generator: it yields each query, and the caller sends back the answer.
"""
# ruff: noqa: S608

import dataclasses
import json
import re
from collections.abc import Container, Iterable, Iterator, Mapping
from functools import partial
from hashlib import sha256

from holdfast.core.contract.hooks.dumps import (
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
from holdfast.core.contract.hooks.live_import import Trap
from holdfast.engines.database.postgres.database_settings import COPY_SETTINGS_QUERY
from holdfast.engines.database.postgres.dump_archive import MAGIC
from holdfast.engines.database.postgres.dump_extensions import (
    CONFIG_TABLES_QUERY,
    CRON_OBJECTS,
    EXTENSION_SCHEMAS_QUERY,
    OBSERVING_EXTENSIONS,
    REPLACEABLE_EXTENSIONS_QUERY,
    extension_advice,
    parse_created_extension,
    parse_filled_relation,
)
from holdfast.engines.database.postgres.dump_rules import DumpTranslator, is_optional_statement, leading_keywords
from holdfast.engines.database.postgres.dump_schemas import (
    CLEAR_SCHEMAS_QUERY,
    EXTENSION_OWNED_SCHEMAS_QUERY,
    FORMER_SUFFIX,
    RELATIONS,
)
from holdfast.engines.database.postgres.import_traps import (
    END_SESSIONS_SQL,
    LOCALE_PREFIX,
    SOLE_OWNER_LINE,
    build_cluster_traps,
    build_row_traps,
    build_schema_traps,
    build_settings_sql,
    build_traps_query,
    choose_settings,
    select_traps,
)
from holdfast.engines.database.postgres.names import PostgresNames
from holdfast.engines.database.postgres.quoting import quote_identifier, quote_literal
from holdfast.engines.database.postgres.service.pinned import AS_POSTGRES, SUPERUSER_SESSION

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
"""
_SCHEMAS_QUERY = (
    "SELECT nspname FROM pg_catalog.pg_namespace "
    f"WHERE {_IS_USER_SCHEMA} AND oid NOT IN ({EXTENSION_OWNED_SCHEMAS_QUERY}) ORDER BY 1"
)
# Undoes what a dump may have set that would change the meaning of Holdfast's own queries.
_RESET_SESSION = "SET client_encoding = 'UTF8'; SET standard_conforming_strings = on; SET search_path = ''"
# Lets the owner see all rows, until the savepoint is rolled back.
_SHOW_ALL_ROWS = f"""SAVEPOINT all_rows; DO $$ DECLARE table_name text; BEGIN
    FOR table_name IN SELECT name FROM {RELATIONS} WHERE relforcerowsecurity LOOP
        EXECUTE format('ALTER TABLE %s NO FORCE ROW LEVEL SECURITY', table_name);
    END LOOP;
END $$"""
_TIME_ZONE_TRAP = Trap(
    "the dump has local times ({}), but the cluster's time zone is UTC, so days would begin at other moments",
    "set `timezone` under the database layer's `parameters`, to the old zone or to Etc/UTC, and apply",
)
_EXPORT_HEADER_QUERY = f"""SELECT '{SOLE_OWNER_LINE}'; SELECT '{LOCALE_PREFIX}' || datlocale FROM pg_database
    WHERE datname = current_database(); {COPY_SETTINGS_QUERY}"""
# Runs pg_dump from the folder $0, and inserts the results of the query $1 after the dump's \restrict line.
_EXPORT_SCRIPT = r"""set -eo pipefail; header=$("$0/psql" -XAt -c "$1" "${@: -1}")
"$0/pg_dump" "${@:2}" | { sed -u '/^\\restrict /q'; printf '%s\n' "$header"; cat; }"""
# Matches a COPY statement without strings or comments. In such a statement, a semicolon can only be part of a quoted
# name, and so cannot start a second statement.
_PLAIN_COPY = re.compile(rb'(?:[\w\s.,()]|"[^"]*")*')
# Matches the \restrict line at the start of a dump. That line disables psql's meta-commands.
_RESTRICTED = re.compile(rb"(?:(?:--.*)?\n)*\\restrict \w+\n")
# Matches the context that `_confine_to_transaction` adds to the server's errors. It repeats the whole statement.
_WRAPPER_CONTEXT = re.compile(
    r" (?:QUERY: |(?:CONTEXT: )?(?:SQL statement \"|PL/pgSQL function inline_code_block)).*"
)
# What to do about the server's errors that the dumps of hosters cause.
_ADVICE = {
    r'schema "[^"]*" does not exist': (
        "\nThe dump depends on a schema that it leaves out: dump again with --exclude-schema instead of --schema"
    ),
    r"permission denied to set parameter|must be superuser": (
        "\nOnly a superuser may run this statement. If only the hoster needs it, such as Supabase's schema "
        "realtime, dump again with --exclude-schema"
    ),
}


def is_postgres_dump(head: bytes) -> bool:
    """Return whether the first bytes of a file are those of a PostgreSQL dump."""
    return head.startswith(MAGIC) or (b"PostgreSQL database" in head and not head.startswith(b"toc.dat"))


def read_contents(chunks: Iterable[bytes]) -> DumpContents:
    """Scan a dump and return a summary of its contents. Raises DumpError."""
    translator = DumpTranslator()
    for statement in translator.translate(chunks):
        # The translator counts the rows as they are consumed.
        for _ in statement.rows or ():
            pass
    origin, record = translator.origin, translator.contents.record_change
    for name, value in choose_settings(origin).items():
        record("set for the database, as on the old server", f"{name} = {value}")
    if origin.sorts_by_language:
        record("needs the database layer's `collation`, as text is sorted by a locale", origin.locale)
    elif not origin.locale and not origin.is_sole_owner:
        record("not in this dump, unlike in one from pg_dump -Fc or --create", "the sort order and settings")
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
    yield _query(_SHOW_ALL_ROWS)
    for table in (name for name in tables if name not in skipped_names):
        # The table's name comes from the dump. It is safe here, because it has matched a pattern for identifiers.
        query = f"SELECT count(*) FROM ONLY {table} {row_filters.get(table, '')}".rstrip()
        # The savepoint keeps a failed query from aborting the transaction in which the dump was loaded.
        yield _query("SAVEPOINT counted")
        rows = yield Query(query.encode(), may_fail=True)
        yield _query("ROLLBACK TO counted; RELEASE counted")
        counts[table] = None if isinstance(rows, Refusal) else int(rows[0][0])
    yield _query("ROLLBACK TO all_rows")
    return counts


def require_restricted(chunks: Iterable[bytes]) -> None:
    """Raise DumpError unless a dump starts by disabling psql's meta-commands."""
    if not _RESTRICTED.match(next(iter(chunks), b"")):
        raise DumpError(
            "nothing was exported, because pg_dump before 17.6 allows psql commands to be injected into a dump. "
            "Run holdfast host patch to update it"
        )


def dump_command(names: PostgresNames) -> tuple[str, ...]:
    """Return the command that dumps a database as plain SQL, with its settings but no owners or privileges."""
    exclusions = ("--no-owner", "--no-privileges", "--no-tablespaces", f"--exclude-schema={_HOLDFAST_SCHEMA}")
    prefix = (*AS_POSTGRES, "env", f"PGOPTIONS={SUPERUSER_SESSION}", f"PGPORT={names.port}")
    script = ("bash", "-c", _EXPORT_SCRIPT, names.bin_dir, _EXPORT_HEADER_QUERY)
    return (*prefix, *script, "--encoding=UTF8", *exclusions)


def load_dump(
    chunks: Iterable[bytes], database: str, replace: bool, *, accepts_code_points: bool = False
) -> SqlScript[SqlScript[tuple[str, ...]]]:
    """Load a dump in an open transaction, and return a second script that commits it.

    With ``replace``, the commit also drops the existing contents. The second script returns a message for each
    optional statement that the server refused. For ``accepts_code_points``, see `build_cluster_traps`.
    """
    refusals: list[str] = []
    translator, has_rows = DumpTranslator(), False
    list_cluster_traps = partial(build_cluster_traps, translator.origin, accepts_code_points=accepts_code_points)
    yield _query(_BEGIN)
    yield _query(f"DROP SCHEMA IF EXISTS {_HOLDFAST_SCHEMA} CASCADE")
    dropped_extensions = (yield from _drop_extensions()) if replace else ()
    former_schemas = (yield from _set_schemas_aside()) if replace else ()
    extension_schemas: dict[str, str] = dict((yield from _fetch_rows(EXTENSION_SCHEMAS_QUERY)))
    skipped_names = _names_to_skip((yield from _fetch_rows(CONFIG_TABLES_QUERY)), database)
    try:
        for statement in batch_inserts(_skip_statements(skipped_names, translator.translate(chunks))):
            if not has_rows and parse_filled_relation(statement.text):
                # Some traps show before the rows, whose load may take hours.
                has_rows = True
                yield _query(f"SAVEPOINT session; {_RESET_SESSION}")
                yield from _refuse_traps(list_cluster_traps())
                yield _query("ROLLBACK TO session; RELEASE session")
            if not is_optional_statement(statement.text):
                yield _confine_to_transaction(statement)
            elif problem := (yield from _try_statement(statement, extension_schemas)):
                refusals.append(f"line {statement.line}: {problem}")
                translator.record_lost_policy(statement.text)
    except DumpError as error:
        # A statement that was refused earlier often explains this failure.
        reason = _WRAPPER_CONTEXT.sub("", str(error))
        reason += "".join(advice for pattern, advice in _ADVICE.items() if re.search(pattern, reason))
        raise DumpError("\n".join((reason, *(f"refused earlier: {refusal}" for refusal in refusals)))) from None
    yield _query(_RESET_SESSION)
    yield _query(_SHOW_ALL_ROWS)
    row_traps = build_row_traps(translator.origin, accepts_code_points=accepts_code_points)
    yield from _refuse_traps({_TIME_ZONE_TRAP: _build_time_zone_query(translator)} | row_traps)
    yield _query("ROLLBACK TO all_rows")
    yield from _refuse_traps(build_schema_traps(translator.origin) | list_cluster_traps())
    settings = build_settings_sql(choose_settings(translator.origin), database)
    for setting in settings:
        yield _confine_to_transaction(Statement(setting.encode(), 0))
    for extension in dropped_extensions:
        # Recreate each dropped extension that the dump did not create, because the cluster file may require it.
        quoted_name = quote_identifier(extension)
        create_sql = f"SET search_path = public; CREATE EXTENSION IF NOT EXISTS {quoted_name} CASCADE"
        yield from _try_statement(Statement(create_sql.encode(), 0), extension_schemas)
    return _commit_load(former_schemas, refusals, has_settings=bool(settings))


def _refuse_traps(queries: Mapping[Trap, str]) -> SqlScript[None]:
    """Raise DumpError if any of the queries finds its trap."""
    for (name_lists,) in (yield from _fetch_rows(build_traps_query(queries))):
        if traps := select_traps(queries, name_lists):
            raise DumpError("\n".join((*(f"{trap.problem}: {trap.remedy}" for trap in traps), "nothing was changed")))


def _build_time_zone_query(translator: DumpTranslator) -> str:
    """Return a query for the offset of a time that the old server has printed in a zone that is otherwise unknown.

    No dump has postgresql.conf. A sampled value counts only if it is found in a timestamptz column.
    """
    local_times = {} if "timezone" in choose_settings(translator.origin) else translator.local_times
    return f"""SELECT substring(value, '[-+][0-9:]+$')
        FROM json_each_text({quote_literal(json.dumps(local_times))})
        JOIN pg_attribute ON attrelid = to_regclass(key) AND atttypid = 'timestamptz'::regtype
        WHERE current_setting('timezone') = 'UTC' AND CASE WHEN pg_input_is_valid(value, 'timestamptz')
            THEN query_to_xml(format('SELECT FROM %s WHERE %I = %L LIMIT 1', attrelid::regclass, attname, value),
                false, true, '')::text <> '' END LIMIT 1"""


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
    """Run a statement of a dump that is allowed to fail. Return a message for the user, or "" if none is needed.

    Raises DumpError for an extension that the application may need, and that is missing or in another schema.
    """
    yield _query("SAVEPOINT tried")
    answer = yield _confine_to_transaction(statement, may_fail=True)
    yield _query("ROLLBACK TO tried" if isinstance(answer, Refusal) else "RELEASE tried")
    extension = parse_created_extension(statement.text)[0]
    is_refused = isinstance(answer, Refusal)
    advice = (
        extension_advice(statement.text, extension_schemas) if is_refused or extension in extension_schemas else ""
    )
    message = _WRAPPER_CONTEXT.sub("", answer.message) if isinstance(answer, Refusal) else ""
    if advice:
        # Only the first line is kept, because the hints that follow it are meant for superusers.
        message = ": ".join((*message.splitlines()[:1], advice))
    if message and extension and extension not in OBSERVING_EXTENSIONS:
        raise DumpError(f"line {statement.line}: {message}; nothing was changed")
    return "" if leading_keywords(statement.text).startswith(("SET", "COMMENT")) else message


def _commit_load(
    former_schemas: Iterable[str], refusals: Iterable[str], *, has_settings: bool
) -> SqlScript[tuple[str, ...]]:
    for schema in former_schemas:
        yield _query(f"DROP SCHEMA {quote_identifier(schema + FORMER_SUFFIX)} CASCADE")
    yield _query("COMMIT")
    if has_settings:
        yield _query(END_SESSIONS_SQL)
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
        yield _query(f"DROP EXTENSION IF EXISTS {quote_identifier(extension)} CASCADE")
    return extensions


def _set_schemas_aside() -> SqlScript[tuple[str, ...]]:
    """Rename all schemas, and return their former names. Other sessions still see those names until the commit."""
    # A schema that contains an extension must keep its name, so that schema is emptied instead. Sessions that use it
    # are blocked until the load ends.
    for (statement,) in (yield from _fetch_rows(CLEAR_SCHEMAS_QUERY)):
        yield _query(statement)
    for table, row_filter, is_writable, is_table in (yield from _fetch_rows(CONFIG_TABLES_QUERY)):
        if is_writable and is_table:
            yield _query(f"DELETE FROM {table} {row_filter}")
    schemas = yield from _fetch_names(_SCHEMAS_QUERY)
    for schema in schemas:
        new_name = quote_identifier(schema + FORMER_SUFFIX)
        yield _query(f"ALTER SCHEMA {quote_identifier(schema)} RENAME TO {new_name}")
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


DUMPS = Dumps(
    recognizes=is_postgres_dump,
    format_description="pg_dump output in plain or custom format; convert others with pg_restore --create -f old.sql",
    export_command="pg_dump -Fc NAME",
    import_bytes_per_s=3.8e6,
    read=read_contents,
    existing_tables=list_tables,
    load=load_dump,
    count=count_rows,
    make_portable=require_restricted,
    server_address=b"SELECT pg_catalog.host(pg_catalog.inet_server_addr())",
)
# For a layer with `collation: C.UTF-8`.
CODE_POINT_DUMPS = dataclasses.replace(DUMPS, load=partial(load_dump, accepts_code_points=True))
