"""Partial restore: load one table or database from a backup into production.

The *copy* is a temporary server that runs the restored backup.
The data is loaded with the privileges of the database's owner, not of the superuser.
``copy_data`` and ``production_data`` are the data directories of the two servers, which both run on this host.
"""

import csv
import io
import os
import re
import tempfile
from collections.abc import Iterator, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path

from holdfast.engines.database.postgres.database_settings import COPY_SETTINGS_QUERY, LOCALE_OPTIONS_QUERY
from holdfast.host import commands
from holdfast.host.counters import Counter, merge_marks
from holdfast.host.errors import HostError
from holdfast.host.waiting import FOREVER

from .counters import advance, read_counters
from .dropped_tables import LOADING_DATABASE
from .key_query import SEQUENCE_COLUMNS
from .sessions import (
    PSQL_OPTIONS,
    SUPERUSER,
    connection_options,
    dump_options,
    find_bin_dir,
    list_databases,
    query_database_owner,
    run_pg_tool,
    session_env,
    sql,
)

# Used when the original name is taken in production: as the schema of a restored table, or as the suffix of a
# restored database.
RESTORED = "restored"
QUOTED_NAME = r'"(?:[^"]|"")+"'
# The objects that a table depends on. Columns: the catalogue's OID, the object's OID, its kind, its qualified name.
# table_parts are the objects that are dropped with the table, such as its indexes. OIDs below 16384 are built in.
DEPENDENCIES_SQL = """
WITH RECURSIVE tables (oid) AS (
    SELECT :'table'::regclass::oid UNION SELECT inhrelid FROM pg_inherits JOIN tables ON inhparent = tables.oid),
table_parts (classid, objid) AS (
    SELECT 'pg_class'::regclass::oid, oid FROM tables
    UNION SELECT d.classid, d.objid FROM pg_depend AS d
    JOIN table_parts ON d.refclassid = table_parts.classid AND d.refobjid = table_parts.objid
    WHERE d.deptype IN ('a', 'i', 'P', 'S')),
needed (classid, objid) AS (
    SELECT classid, objid FROM table_parts
    UNION SELECT d.refclassid, d.refobjid FROM pg_depend AS d
    JOIN needed ON d.classid = needed.classid AND d.objid = needed.objid
    WHERE d.refobjid >= 16384 AND NOT EXISTS (SELECT FROM pg_class
        WHERE d.refclassid = 'pg_class'::regclass AND oid = d.refobjid AND relkind IN ('r', 'p', 'v', 'm')))
SELECT classid, objid, type, identity FROM (SELECT * FROM needed EXCEPT SELECT * FROM table_parts) AS others,
    pg_identify_object(classid, objid, 0) ORDER BY objid;
"""
# The kind and the qualified name of every object that is not built in. Built-in objects have OIDs below 16384.
USER_OBJECTS_SQL = """
SELECT type, identity FROM (
    SELECT 'pg_class'::regclass, oid FROM pg_class UNION ALL SELECT 'pg_type'::regclass, oid FROM pg_type
    UNION ALL SELECT 'pg_proc'::regclass, oid FROM pg_proc
    UNION ALL SELECT 'pg_namespace'::regclass, oid FROM pg_namespace
    UNION ALL SELECT 'pg_extension'::regclass, oid FROM pg_extension
    UNION ALL SELECT 'pg_collation'::regclass, oid FROM pg_collation
    UNION ALL SELECT 'pg_operator'::regclass, oid FROM pg_operator
    UNION ALL SELECT 'pg_opclass'::regclass, oid FROM pg_opclass
    UNION ALL SELECT 'pg_opfamily'::regclass, oid FROM pg_opfamily
    UNION ALL SELECT 'pg_ts_config'::regclass, oid FROM pg_ts_config
    UNION ALL SELECT 'pg_ts_dict'::regclass, oid FROM pg_ts_dict) AS objects (classid, objid),
    pg_identify_object(classid, objid, 0) WHERE objid >= 16384;
"""
TABLES_SQL = """
SELECT nspname, relname, format('%I.%I', nspname, relname)
FROM pg_class JOIN pg_namespace ON pg_namespace.oid = relnamespace
WHERE relkind IN ('r', 'p') AND nspname <> 'information_schema' AND nspname !~ '^pg_'
ORDER BY nspname <> 'public', nspname;
"""
# The extensions that a superuser has created, and their dependencies, in dependency order.
# Columns: the extension's name, its schema, and whether that schema is neither public nor pg_catalog.
EXTENSIONS_SQL = """
WITH superusers AS (SELECT oid FROM pg_roles WHERE rolsuper)
SELECT extname, nspname, nspname NOT IN ('public', 'pg_catalog') FROM pg_extension AS candidate
JOIN pg_namespace ON pg_namespace.oid = extnamespace
WHERE extname <> 'plpgsql' AND (nspname IN ('public', 'pg_catalog') OR nspowner IN (SELECT oid FROM superusers))
AND EXISTS (SELECT FROM pg_extension AS other WHERE extowner IN (SELECT oid FROM superusers)
    AND (other.oid = candidate.oid
    OR (other.oid, candidate.oid) IN (SELECT objid, refobjid FROM pg_depend WHERE classid = candidate.tableoid)))
ORDER BY candidate.oid;
"""
# The OIDs of the sequences that fill a table's columns.
TABLE_SEQUENCES_SQL = f"WITH {SEQUENCE_COLUMNS} SELECT sequence FROM filled WHERE relation = :'table'::regclass"  # noqa: S608
# Counts rows that row security would hide from the table's owner, too.
COUNT_SQL = r"""BEGIN;
SELECT format('ALTER TABLE %s NO FORCE ROW LEVEL SECURITY', oid::regclass) FROM pg_class
WHERE oid = :'table'::regclass AND relforcerowsecurity \gexec
SELECT count(*) FROM :table;
ROLLBACK;"""
# The non-empty tables that the given pg_dump options exclude. These tables belong to extensions, but a user may have
# added rows to them.
EXCLUDED_TABLES_SQL = """
SELECT string_agg(format('%I.%I', nspname, relname), ', ' ORDER BY nspname, relname)
FROM pg_class JOIN pg_namespace ON pg_namespace.oid = relnamespace, string_to_array(:'options', ' ') AS exclusions
WHERE relkind = 'r' AND pg_relation_size(pg_class.oid) > 0 AND ('--exclude-schema=' || nspname = ANY (exclusions)
    OR pg_class.oid IN (
        SELECT unnest(extconfig) FROM pg_extension WHERE '--exclude-extension=' || extname = ANY (exclusions)));
"""


def restore_database(copy_data: Path, production_data: Path, name: str) -> str:
    """Restore a whole database, under another name if its own is taken. Raises HostError."""
    if name not in list_databases(copy_data):
        raise HostError(f"the backup has no database {name}; it has: {', '.join(list_databases(copy_data))}")
    existing_names = list_databases(production_data)
    target = f"{name}_{RESTORED}" if name in existing_names else name
    if target in existing_names:
        raise HostError(f"database {target} exists already: drop or rename it first")
    owner = query_database_owner(copy_data, name)
    advance_copy(copy_data, production_data, name)
    # The database gets its final name only after the load. Otherwise, after a power cut, an empty database could be
    # mistaken for the restored one.
    variables = {"loading": LOADING_DATABASE, "target": target, "owner": owner}
    sql(production_data, "postgres", 'DROP DATABASE IF EXISTS :"loading"', **variables)
    create_sql = 'CREATE DATABASE :"loading" OWNER :"owner" TEMPLATE template0 :encoding'
    encoding_options = sql(copy_data, "postgres", LOCALE_OPTIONS_QUERY, name=name)
    sql(production_data, "postgres", create_sql, encoding=encoding_options, **variables)
    try:
        sql(production_data, "postgres", 'REVOKE ALL ON DATABASE :"loading" FROM PUBLIC', **variables)
        # Some extensions need the superuser. Create them before any of the owner's code is loaded.
        exclusions = create_extensions(copy_data, production_data, name, owner)
        excluded_tables = sql(copy_data, name, EXCLUDED_TABLES_SQL, options=" ".join(exclusions))
        load(production_data, LOADING_DATABASE, owner, [build_dump_command(copy_data, name, *exclusions)])
        sql(production_data, LOADING_DATABASE, sql(copy_data, name, COPY_SETTINGS_QUERY), owner)
        sql(production_data, "postgres", 'ALTER DATABASE :"loading" RENAME TO :"target"', **variables)
    except HostError:
        sql(production_data, "postgres", 'DROP DATABASE :"loading"', **variables)
        raise
    message = f"database {name} is back" + (f" as {target}: the current one is unchanged" if target != name else "")
    if excluded_tables:
        message += f"; if you added rows to {excluded_tables}, they are only in the backup"
    return message


def read_live_counters(production_data: Path, database: str) -> dict[int, Counter]:
    """Return the sequences of a database that is in use, by OID. Its owner reads them; see `READ_SCRIPT`."""
    owner = query_database_owner(production_data, database)
    return read_counters(lambda name, script: sql(production_data, name, script, owner), database)


def advance_copy(copy_data: Path, production_data: Path, database: str) -> None:
    """Advance a database's sequences in the copy, so that no id is given twice by those that are dumped from it."""
    is_present = database in list_databases(production_data)
    live_counters = read_live_counters(production_data, database) if is_present else {}
    copy_sql = partial(sql, copy_data)
    advance(copy_sql, database, read_counters(copy_sql, database), merge_marks({}, live_counters.values()))


def advance_restarted(copy_data: Path, production_data: Path, database: str, table: str) -> None:
    """Advance the sequences of a live table that were restarted after the recovery target.

    Otherwise its new rows would get the ids of the restored ones, which the operator is about to copy back.
    """
    restored = {counter.name: counter for counter in read_counters(partial(sql, copy_data), database).values()}
    oids = set(map(int, sql(production_data, database, TABLE_SEQUENCES_SQL, table=table).split()))
    marks = merge_marks({}, restored.values())
    restarted = {
        oid: counter
        for oid, counter in read_live_counters(production_data, database).items()
        if oid in oids and counter.name in restored and counter.generation != restored[counter.name].generation
    }
    advance(partial(sql, production_data), database, restarted, marks)


def create_extensions(copy_data: Path, production_data: Path, database: str, owner: str) -> list[str]:
    """In the database that is being loaded, create the extensions that `EXTENSIONS_SQL` finds in the copy.

    Returns the pg_dump options that exclude those extensions from the dump.
    """
    options = []
    for extension, schema, has_own_schema in query_rows(copy_data, database, EXTENSIONS_SQL):
        create_sql = 'CREATE EXTENSION IF NOT EXISTS :"extension" SCHEMA :"schema" CASCADE;'
        options.append(f"--exclude-extension={extension}")
        if has_own_schema == "t":
            create_sql = (
                f'CREATE SCHEMA IF NOT EXISTS :"schema"; GRANT USAGE ON SCHEMA :"schema" TO :"owner"; {create_sql}'
            )
            options.append(f"--exclude-schema={schema}")
        # pg_cron is skipped, because it can be created only in the database named by cron.database_name.
        if extension != "pg_cron":
            sql(production_data, LOADING_DATABASE, create_sql, extension=extension, schema=schema, owner=owner)
    return options


def restore_table(copy_data: Path, production_data: Path, database: str, table: str) -> str:
    """Restore a table with its indexes, into another schema if its name is taken. Raises HostError."""
    if database not in list_databases(production_data):
        raise HostError(f"database {database} no longer exists: restore all of it, without --table")
    original_name = find_qualified_name(copy_data, database, table)
    if not original_name:
        raise HostError(f"the backup has no table {table} in {database}")
    name, owner = original_name, query_database_owner(production_data, database)
    if relation_exists(production_data, database, original_name):
        unqualified_name = original_name.removeprefix(f"{extract_schema(original_name)}.")
        name = f"{RESTORED}.{unqualified_name}"
        if relation_exists(production_data, database, name):
            raise HostError(f"table {name} exists already: drop or rename it first")
        advance_restarted(copy_data, production_data, database, original_name)
    advance_copy(copy_data, production_data, database)
    if name != original_name:
        # The copy is disposable, so the table's schema is changed there, before the dump.
        move_sql = 'CREATE SCHEMA IF NOT EXISTS :"schema"; ALTER TABLE :table SET SCHEMA :"schema"'
        sql(copy_data, database, move_sql, schema=RESTORED, table=original_name)
        sql(production_data, database, 'CREATE SCHEMA IF NOT EXISTS :"schema"', owner, schema=RESTORED)
    with tempfile.TemporaryDirectory() as folder:
        dump_commands = [*dump_missing_dependencies(copy_data, production_data, database, name, Path(folder))]
        dump_commands.append(build_dump_command(copy_data, database, f"--table-and-children={name}"))
        load(production_data, database, owner, dump_commands)
    row_count = sql(production_data, database, COUNT_SQL, owner, table=name)
    suffix = f" as {name}: the current one is unchanged" if name != original_name else ""
    return f"table {original_name} is back in {database}{suffix}; {row_count} rows"


# Names


def find_database_with_table(copy_data: Path, table: str) -> str:
    """Return the database that contains a table. Raises HostError unless there is exactly one."""
    names = [name for name in list_databases(copy_data) if find_qualified_name(copy_data, name, table)]
    if not names:
        raise HostError(f"the backup has no table {table} in any database")
    if len(names) > 1:
        raise HostError(f"{' and '.join(names)} each have a table {table}: choose one with --database")
    return str(names[0])


def find_qualified_name(data: Path, database: str, table: str) -> str:
    """Return a table's qualified name, quoted for SQL; "" if the table does not exist."""
    return resolve_table_name(table, query_rows(data, database, TABLES_SQL))


def resolve_table_name(text: str, tables: Sequence[Sequence[str]]) -> str:
    """Resolve a table name that a user typed; return its quoted, qualified name, or "" if nothing matches.

    The name is tried literally, then as an SQL identifier, each with or without a schema.
    ``tables``: the schema, name and qualified name of each table.
    """
    # As in SQL, a quoted part keeps its case, and an unquoted part is converted to lower case.
    parts = re.findall(f"{QUOTED_NAME}|[^.]+", text)
    identifiers = [part[1:-1].replace('""', '"') if part.startswith('"') else part.lower() for part in parts]
    matchers = (
        lambda schema, name: text == name,
        lambda schema, name: text == f"{schema}.{name}",
        lambda schema, name: identifiers in ([name], [schema, name]),
    )
    for matches in matchers:
        for schema, name, qualified_name in tables:
            if matches(schema, name):
                return qualified_name
    return ""


def extract_schema(qualified_name: str) -> str:
    """Return the schema of a table's qualified name, quoted for SQL."""
    match = re.match(f"{QUOTED_NAME}|[^.]+", qualified_name)
    return match[0] if match else ""


def relation_exists(data: Path, database: str, qualified_name: str) -> bool:
    """Return whether a relation of that name exists."""
    return bool(sql(data, database, "SELECT to_regclass(:'name') IS NOT NULL", name=qualified_name) == "t")


def query_rows(data: Path, database: str, query: str, **values: str) -> list[list[str]]:
    """Run a query and return its rows."""
    # The rows are read as CSV, because a name may contain any character.
    text = sql(data, database, f"\\pset format csv\n{query}", **values)
    return [row for row in csv.reader(io.StringIO(text)) if row]


# Dumping and loading


def dump_missing_dependencies(
    copy_data: Path, production_data: Path, database: str, table: str, folder: Path
) -> Iterator[tuple[str, ...]]:
    """Yield commands that dump a table's dependencies (types, functions, sequences) if production lacks them."""
    existing_objects = {tuple(row) for row in query_rows(production_data, database, USER_OBJECTS_SQL)}
    missing_objects = [
        (catalogue, oid, kind, identity)
        for catalogue, oid, kind, identity in query_rows(copy_data, database, DEPENDENCIES_SQL, table=table)
        if (kind, identity) not in existing_objects
    ]
    sequences = [f"--table={identity}" for _, _, kind, identity in missing_objects if kind == "sequence"]
    object_ids = {f"{catalogue} {oid}" for catalogue, oid, kind, _ in missing_objects if kind != "sequence"}
    if object_ids:
        dump_file, list_file = folder / "all", folder / "list"
        output_options = ("--section=pre-data", "-Fc", "-f", str(dump_file))
        run_pg_tool(copy_data, "pg_dump", *dump_options(copy_data, database), *output_options)
        contents = run_pg_tool(copy_data, "pg_restore", "-l", str(dump_file))
        # Each line of the listing begins with the entry's number, the catalogue's OID and the object's OID.
        lines = [line for line in contents.splitlines() if " ".join(line.split()[1:3]) in object_ids]
        list_file.write_text("\n".join(lines) + "\n")
        yield (f"{find_bin_dir(copy_data)}/pg_restore", "--no-owner", "-L", str(list_file), "-f", "-", str(dump_file))
    if sequences:
        yield build_dump_command(copy_data, database, *sequences)


def build_dump_command(copy_data: Path, database: str, *options: str) -> tuple[str, ...]:
    """Return the pg_dump command for a database or a part of it. The role that loads the dump will own everything."""
    return f"{find_bin_dir(copy_data)}/pg_dump", "--no-owner", *dump_options(copy_data, database), *options


def load(production_data: Path, database: str, owner: str, dump_commands: Sequence[tuple[str, ...]]) -> None:
    """Load the output of dump commands into production, as the owner, in one transaction. Raises HostError."""
    connection_args = (*connection_options(production_data, owner), "-d", database)
    psql = (f"{find_bin_dir(production_data)}/psql", *PSQL_OPTIONS, *connection_args)
    env, dump_env = os.environ | session_env(owner), os.environ | session_env(SUPERUSER)
    # No timeouts: the duration depends on the size of the data.
    with (
        tempfile.TemporaryFile("w+", errors="replace") as errors,
        commands.spawn(psql, FOREVER, stdin=commands.PIPE, stdout=commands.DEVNULL, stderr=errors, env=env) as loader,
    ):
        assert loader.stdin
        with suppress(BrokenPipeError), loader.stdin as statements:
            statements.write(b"BEGIN;\n")
            statements.flush()
            if all(
                commands.run(argv, FOREVER, stdout=statements, stderr=errors, env=dump_env).ok
                for argv in dump_commands
            ):
                statements.write(b"COMMIT;\n")
            else:
                # A dump has failed. Kill psql, or it would mistake the end of its input for the end of the data.
                loader.kill()
        if loader.wait():
            errors.seek(0)
            reason = " / ".join(errors.read().strip().splitlines()[-3:])
            raise HostError(f"nothing was restored: {reason}; to inspect the backup, use holdfast restore --beside")
