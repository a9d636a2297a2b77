"""Text in the strings, quoted names and comments of a PostgreSQL dump is never taken for SQL."""

import random

import pytest

from holdfast.core.contract.hooks.dumps import DumpError
from holdfast.engines.database.postgres.dump_loading import read_contents
from holdfast.engines.database.postgres.dump_rules import DumpTranslator
from holdfast.engines.database.postgres.dump_text import mask, split_statements
from holdfast.engines.database.postgres.import_traps import choose_settings

END = b"\n-- PostgreSQL database dump complete\n"
FRAGMENTS = (
    *("'", '"', "\\", ";", "(", ")", "),(", "$$", "$a$", "--", "/*", "*/", "\n", " ", "é", "e", "\n\\.\n"),
    *(" BEGIN ATOMIC ", "\nEND", " OWNER TO joe", " FROM stdin", END.decode()),
)
TEMPLATES = (
    "CREATE TABLE t (a$a$ text DEFAULT {string}, {name} date DEFAULT date'\\' {comment})",
    "CREATE RULE {name} AS ON INSERT TO t DO INSTEAD (SELECT {string}; {comment} SELECT 2;)",
    "CREATE FUNCTION begin() RETURNS text BEGIN ATOMIC SELECT CASE WHEN true THEN {string} END; {comment} END",
    "CREATE FUNCTION {name}() RETURNS text LANGUAGE sql AS {string}",
    "ALTER TABLE t ALTER a SET DEFAULT {string} {comment}",
    "ALTER TABLE t RENAME COLUMN owner TO {name}",
    "INSERT INTO t ({name}) VALUES ({string}) {comment}",
)


def make_statement(generator: random.Random) -> bytes:
    text = "".join(generator.choices(FRAGMENTS, k=generator.randrange(1, 6)))
    strings = (
        "'" + text.replace("'", "''") + "'",
        "E'" + text.replace("\\", "\\\\").replace("'", generator.choice(("''", "\\'"))) + "'",
        f"$é${text} $é$",
    )
    comments = ("-- " + text.replace("\n", " ") + "\n", f"/* /* {text.replace('*', '')} */ ; */")
    name = '"' + text.replace('"', '""') + '"'
    template = generator.choice(TEMPLATES)
    return template.format(string=generator.choice(strings), name=name, comment=generator.choice(comments)).encode()


@pytest.mark.parametrize("seed", range(5))
def test_statements_arrive_unchanged_whatever_their_text_says(seed: int) -> None:
    generator = random.Random(seed)
    statements = [make_statement(generator) for _ in range(100)]
    dump, size = b"/* a /* nested; */ comment */ " + b";\n".join(statements) + b";" + END, 1 + seed * 3
    translator = DumpTranslator()
    translated = translator.translate(dump[start : start + size] for start in range(0, len(dump), size))
    assert [statement.text for statement in translated] == statements
    assert translator.contents.rows == {"public.t": sum(text.startswith(b"INSERT") for text in statements)}
    for statement in statements:
        assert len(mask(statement)) == len(statement)
        with pytest.raises(DumpError, match="ends in the middle"):
            list(split_statements([statement[: generator.randrange(1, len(statement))].rstrip(b";")]))


def test_a_copy_with_many_columns_has_rows() -> None:
    columns = ", ".join(f"a_rather_long_column_name_{number}" for number in range(500)).encode()
    assert read_contents([b"COPY t (%b) FROM stdin;\n1\n\\.\n%b" % (columns, END)]).rows == {"public.t": 1}


def test_the_old_databases_properties_are_read() -> None:
    dump = b"""SET client_encoding = 'WIN1252';
CREATE DATABASE "LOCALE = 'C'" WITH TEMPLATE = template0 ENCODING = 'WIN1252' LOCALE = 'German_Germany.1252';
\\connect old
ALTER DATABASE old SET search_path TO '$user', 'a;b';
ALTER DATABASE old SET synchronous_commit TO 'off';
ALTER ROLE rdsadmin SET "TimeZone" TO 'utc';
\\connect old
CREATE SCHEMA shop;
CREATE TABLE shop."caf\xe9" ();
ALTER TABLE shop."caf\xe9" OWNER TO shop;"""
    translator = DumpTranslator()
    assert len(list(translator.translate([dump + END]))) == 3
    assert (translator.origin.locale, translator.contents.rows) == ("German_Germany.1252", {'shop."café"': 0})
    assert choose_settings(translator.origin) == {"search_path": "'shop', 'a;b'", "client_encoding": "'WIN1252'"}
