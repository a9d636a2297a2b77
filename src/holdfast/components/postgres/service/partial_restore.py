# Written by Holdfast. Changes made here are shown as drift and undone by the next apply.
"""A table or a database out of a copy comes back into the running server. Its owner loads it, with his own rights."""

import re
import subprocess
import tempfile
from collections.abc import Iterator, Sequence
from contextlib import suppress
from pathlib import Path

from .dropped_tables import LOADING
from .sessions import Failed, databases, environment_of, login, owner_of, program, run, sql, way

# What comes back while something of its name is there is put beside it: into this schema, or a database named so.
RESTORED = "restored"
NAME = r'"(?:[^"]|"")+"'
# A row: the number of an object's catalogue, its own, its kind, and its whole name, which is the same everywhere.
NEEDED = """
WITH RECURSIVE tables (oid) AS (
    SELECT :'table'::regclass::oid UNION SELECT inhrelid FROM pg_inherits JOIN tables ON inhparent = tables.oid),
own (classid, objid) AS (
    SELECT 'pg_class'::regclass::oid, oid FROM tables
    UNION SELECT d.classid, d.objid FROM pg_depend AS d
    JOIN own ON d.refclassid = own.classid AND d.refobjid = own.objid
    WHERE d.deptype IN ('a', 'i', 'P', 'S')),
needed (classid, objid) AS (
    SELECT classid, objid FROM own
    UNION SELECT d.refclassid, d.refobjid FROM pg_depend AS d
    JOIN needed ON d.classid = needed.classid AND d.objid = needed.objid
    WHERE d.refobjid >= 16384 AND NOT EXISTS (SELECT FROM pg_class
        WHERE d.refclassid = 'pg_class'::regclass AND oid = d.refobjid AND relkind IN ('r', 'p', 'v', 'm')))
SELECT classid, objid, type, identity FROM (SELECT * FROM needed EXCEPT SELECT * FROM own) AS others,
    pg_identify_object(classid, objid, 0) ORDER BY objid;
"""
PRESENT = """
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
    UNION ALL SELECT 'pg_ts_dict'::regclass, oid FROM pg_ts_dict) AS every (catalogue, number),
    pg_identify_object(catalogue, number, 0) WHERE number >= 16384;
"""
TABLES = """
SELECT nspname, relname, format('%I.%I', nspname, relname)
FROM pg_class JOIN pg_namespace ON pg_namespace.oid = relnamespace
WHERE relkind IN ('r', 'p') AND nspname <> 'information_schema' AND nspname !~ '^pg_'
ORDER BY nspname <> 'public', nspname;
"""
EXTENSIONS = """
SELECT format('CREATE EXTENSION %I SCHEMA %I CASCADE', extname, nspname), extname FROM pg_extension
JOIN pg_namespace ON pg_namespace.oid = extnamespace
WHERE nspname IN ('public', 'pg_catalog') AND extname <> 'plpgsql'
AND NOT EXISTS (SELECT FROM pg_available_extension_versions WHERE name = extname AND trusted);
"""
# Between the columns of an answer: no name has it.
SPLIT = "\x1f"


def give(copy: Path, production: Path, database: str, table: str) -> str:
    """Bring a table or a database back; say where it is now. Raises Failed."""
    if not table:
        return give_database(copy, production, database)
    return give_table(copy, production, database or only_one_with(copy, table), table)


def give_database(copy: Path, production: Path, name: str) -> str:
    """Bring a whole database back, under another name when there is one of its name. Raises Failed."""
    if name not in databases(copy):
        raise Failed(f"there was no database {name}; there were: {', '.join(databases(copy))}")
    there = databases(production)
    target = f"{name}_{RESTORED}" if name in there else name
    if target in there:
        raise Failed(f"{target} is there from an earlier time: DROP DATABASE it, or rename it")
    owner = owner_of(copy, name)
    # It gets its name when it is whole: an empty one would pass for it after a power cut.
    names = {"loading": LOADING, "target": target, "owner": owner}
    sql(production, "postgres", 'DROP DATABASE IF EXISTS :"loading"', **names)
    sql(production, "postgres", 'CREATE DATABASE :"loading" OWNER :"owner" TEMPLATE template0', **names)
    try:
        sql(production, "postgres", 'REVOKE ALL ON DATABASE :"loading" FROM PUBLIC', **names)
        # Only the superuser may make some extensions. Now, while nothing of the owner's is there.
        extensions = rows(copy, name, EXTENSIONS)
        sql(production, LOADING, "".join(f"{make};\n" for make, _ in extensions))
        there_now = (f"--exclude-extension={extension}" for _, extension in extensions)
        pour(production, LOADING, owner, [dump(copy, name, *there_now)])
        sql(production, "postgres", 'ALTER DATABASE :"loading" RENAME TO :"target"', **names)
    except Failed:
        sql(production, "postgres", 'DROP DATABASE :"loading"', **names)
        raise
    return f"database {name} is back" + (f" as {target}: the present one stays as it is" if target != name else "")


def give_table(copy: Path, production: Path, database: str, table: str) -> str:
    """Bring a table back with its indexes, into a schema of its own when there is one of its name. Raises Failed."""
    if database not in databases(production):
        raise Failed(f"there is no database {database} now: bring all of it back, without --table")
    found = known_as(copy, database, table)
    if not found:
        raise Failed(f"there was no table {table} in {database}")
    name, owner = found, owner_of(production, database)
    if is_there(production, database, found):
        # The copy is thrown away: there the table can move with all that belongs to it.
        move = 'CREATE SCHEMA IF NOT EXISTS :"there"; ALTER TABLE :table SET SCHEMA :"there"'
        sql(copy, database, move, there=RESTORED, table=found)
        name = f"{RESTORED}.{found[len(schema_of(found)) + 1 :]}"
        if is_there(production, database, name):
            raise Failed(f"{name} is there from an earlier time: DROP TABLE {name}, or rename it")
        sql(production, database, 'CREATE SCHEMA IF NOT EXISTS :"there"', owner, there=RESTORED)
    with tempfile.TemporaryDirectory() as folder:
        parts = [*missing(copy, production, database, name, Path(folder))]
        pour(production, database, owner, [*parts, dump(copy, database, f"--table-and-children={name}")])
    count = sql(production, database, "SELECT count(*) FROM :table", owner, table=name)
    beside = f" as {name}: the present one stays as it is" if name != found else ""
    return f"table {found} is back in {database}{beside}; {count} rows"


# Names


def only_one_with(copy: Path, table: str) -> str:
    """Return the database that has a table. Raises Failed unless there is exactly one."""
    names = [name for name in databases(copy) if known_as(copy, name, table)]
    if not names:
        raise Failed(f"there was no table {table} in any database")
    if len(names) > 1:
        raise Failed(f"{' and '.join(names)} had a table {table}: name one of them, with --database")
    return str(names[0])


def known_as(data: Path, database: str, table: str) -> str:
    """Return a table's whole name, as SQL takes it; "" when it is not there."""
    return meant(table, [(schema, name, whole) for schema, name, whole in rows(data, database, TABLES)])


def meant(text: str, tables: Sequence[tuple[str, str, str]]) -> str:
    """Return the table that a person means: by its name as it is, as SQL reads it, with its schema or without.

    ``tables``: schema, name, and both as SQL takes them. "" when there is none.
    """
    folded = [part if part.startswith('"') else part.lower() for part in re.findall(f"{NAME}|[^.]+", text)]
    sought = [part[1:-1].replace('""', '"') if part.startswith('"') else part for part in folded]
    ways = (
        lambda schema, name: text == name,
        lambda schema, name: text == f"{schema}.{name}",
        lambda schema, name: sought in ([name], [schema, name]),
    )
    return next((whole for fits in ways for schema, name, whole in tables if fits(schema, name)), "")


def schema_of(whole: str) -> str:
    """Return the schema of a table's whole name, as SQL takes it."""
    found = re.match(f"{NAME}|[^.]+", whole)
    return found[0] if found else ""


def is_there(data: Path, database: str, whole: str) -> bool:
    """Tell whether there is something of that name."""
    return bool(sql(data, database, "SELECT to_regclass(:'whole') IS NOT NULL", whole=whole) == "t")


def rows(data: Path, database: str, question: str, **values: str) -> list[list[str]]:
    """Return the rows of an answer."""
    text = sql(data, database, f"\\pset fieldsep '{SPLIT}'\n{question}", **values)
    return [line.split(SPLIT) for line in text.splitlines() if line]


# What comes along


def missing(copy: Path, production: Path, database: str, table: str, folder: Path) -> Iterator[tuple[str, ...]]:
    """Yield the commands that print what a table needs and is gone: types, functions, sequences."""
    present = {tuple(row) for row in rows(production, database, PRESENT)}
    gone = [row for row in rows(copy, database, NEEDED, table=table) if tuple(row[2:]) not in present]
    sequences = [f"--table={identity}" for _, _, kind, identity in gone if kind == "sequence"]
    numbers = {f"{catalogue} {number}" for catalogue, number, kind, _ in gone if kind != "sequence"}
    if numbers:
        whole, chosen = folder / "all", folder / "list"
        run(copy, "pg_dump", *way(copy), "-d", database, "--section=pre-data", "-Fc", "-f", str(whole))
        listed = run(copy, "pg_restore", "-l", str(whole))
        # NUMBER; CATALOGUE OBJECT KIND …
        lines = [line for line in listed.splitlines() if " ".join(line.split()[1:3]) in numbers]
        chosen.write_text("\n".join(lines) + "\n")
        yield (program(copy, "pg_restore"), "--no-owner", "-L", str(chosen), "-f", "-", str(whole))
    if sequences:
        yield dump(copy, database, *sequences)


def dump(copy: Path, database: str, *what: str) -> tuple[str, ...]:
    """Return the command that prints a database, or some of it. Whoever loads it is the owner of all."""
    return program(copy, "pg_dump"), "--no-owner", *way(copy), "-d", database, *what


def pour(production: Path, database: str, owner: str, parts: Sequence[tuple[str, ...]]) -> None:
    """Load what commands print into the running server, as the owner: all of it or nothing. Raises Failed."""
    name, *words = login(production, database, owner)
    load = (program(production, name), *words, "-o", "/dev/null")
    environment = environment_of(owner)
    with (
        tempfile.TemporaryFile("w+") as said,
        subprocess.Popen(load, stdin=subprocess.PIPE, stderr=said, env=environment) as sink,
    ):
        assert sink.stdin
        with suppress(BrokenPipeError):
            sink.stdin.write(b"BEGIN;\n")
            sink.stdin.flush()
            for part in parts:
                if subprocess.run(part, stdout=sink.stdin, stderr=said).returncode:
                    # Not its end, which would look like that of the data.
                    sink.kill()
                    break
            sink.stdin.write(b"COMMIT;\n")
            sink.stdin.flush()
        with suppress(BrokenPipeError):
            sink.stdin.close()
        if sink.wait():
            said.seek(0)
            why = " / ".join(said.read().strip().splitlines()[-3:])
            raise Failed(f"nothing came back: {why}; restore --beside opens a copy that has all")
