"""How dumps are read and checked. tests/lab/test_mariadb_imports.py has the tests with real servers."""

import random
from codecs import BOM_UTF8

import pytest

from holdfast.core.contract.hooks.dumps import DumpError
from holdfast.engines.database.mariadb.dump_loading import load_into_database, read_contents
from holdfast.engines.database.mariadb.dump_rules import DumpTranslator, is_optional_setting, translate_definition
from holdfast.engines.database.mariadb.import_checks import (
    ImportSource,
    check_settings,
    depends_on_account,
    find_databases,
)
from holdfast.engines.database.mariadb.sql_tokens import Quoting, Sql
from tests.support.mariadb_dumps import END, START, TRICKY

FRAGMENTS = (
    *("DEFINER=x@y", "DISABLE KEYS", "AUTO_INCREMENT", "PRIMARY KEY", "ENGINE=MyISAM", "CHARSET=utf8", "GLOBAL"),
    *("autocommit=0", "nextval(a.b)", "cache 5", "),(", "(", ",", ";", "'", '"', "`", "\\", "-- ", "#", "/*!", "é"),
)
# Each statement has places for a name, a string and a comment.
TEMPLATES = (
    "CREATE TABLE {name} ({name} int {comment} COMMENT {string}) ENGINE=MyISAM COMMENT={string} {comment}",
    "ALTER TABLE {name} {comment} MODIFY {name} int AUTO_INCREMENT COMMENT {string}",
    "CREATE DEFINER=a@b TRIGGER {name} {comment} BEFORE INSERT ON {name} FOR EACH ROW SET NEW.{name} = {string}",
    "INSERT INTO {name} ({name}) VALUES ({string}) {comment}, ({string})",
    "SET @a = {string} {comment}, autocommit = 0",
)


def translate(statements: str) -> list[str]:
    return [statement.text.decode() for statement in DumpTranslator().translate([(statements + END).encode()])]


@pytest.mark.parametrize("sql_mode", ["", "NO_BACKSLASH_ESCAPES", "ANSI_QUOTES"])
def test_the_text_in_names_strings_and_comments_changes_nothing(sql_mode: str) -> None:
    template = f"SET sql_mode = '{sql_mode}';\n" + "".join(f"{statement};\n" for statement in TEMPLATES)
    plain = {"name": "`@name@`", "string": "'@string@'", "comment": "/* @comment@ */"}
    plain_result, quote = "\n".join(translate(template.format(**plain))), '"' if sql_mode == "ANSI_QUOTES" else "`"
    for seed in range(60):
        text = " ".join(random.Random(seed).choices(FRAGMENTS, k=5))
        escaped = text if sql_mode == "NO_BACKSLASH_ESCAPES" else text.replace("\\", "\\\\")
        tricky = {
            "name": quote + text.replace(quote, 2 * quote) + quote,
            "string": "'" + escaped.replace("'", "''") + "'",
            "comment": f"/* {text} */",
        }
        expected = plain_result
        for kind, placeholder in plain.items():
            expected = expected.replace(placeholder, tricky[kind])
        dump = template.format(**tricky)
        assert "\n".join(translate(dump)) == expected, seed
        assert read_contents([(dump + END).encode()]).rows == {text: 2}, seed


def test_a_dump_is_read_alike_in_pieces_and_after_a_byte_order_mark() -> None:
    dump = BOM_UTF8 + (START + TRICKY + END).encode()
    rows = read_contents(dump[offset : offset + 1] for offset in range(len(dump))).rows
    assert rows == {"tickets": 1, "locks": 0, "odd`),(": 2, "words": 2, "bills": 0, "prices": 2}


@pytest.mark.parametrize(
    ("written", "run"),
    [
        ("(a int PRIMARY KEY) CHARSET=utf8", "(a int PRIMARY KEY) CHARSET=utf8 COLLATE utf8_general_ci"),
        ("(a int PRIMARY KEY) COLLATE utf8_bin CHARSET utf8", ""),
        ("(a char(1) CHARACTER SET utf8 BINARY PRIMARY KEY)", ""),
        ("(type int PRIMARY KEY CHECK (type=1), engine int) PARTITION BY HASH (engine)", ""),
        ("(a int PRIMARY KEY, b int /*!80023 INVISIBLE */)", "(a int PRIMARY KEY, b int INVISIBLE)"),
        ("(a int PRIMARY KEY, KEY k (a) /*!80000 INVISIBLE */)", ""),
        (
            "(a int, n int AUTO_INCREMENT, PRIMARY KEY (a, n))",
            "(KEY (n), a int, n int AUTO_INCREMENT, PRIMARY KEY (a, n))",
        ),
    ],
)
def test_a_table_keeps_its_meaning(written: str, run: str) -> None:
    assert translate(f"CREATE TABLE t {written};") == [f"CREATE TABLE t {run or written}"]


@pytest.mark.parametrize(
    ("statement", "cause"),
    [
        ("CREATE TABLE t (a int) ENGINE=MRG_MyISAM UNION=(u)", "would not have the same rows"),
        ("CREATE TABLE t (a int, CHECK (a > 0) /*!80016 NOT ENFORCED */)", "MariaDB would ignore"),
        ("CREATE TABLE t (a point /*!80003 SRID 4326 */)", "MariaDB would ignore"),
        ("/*!40101 SET NAMES sjis */", "cannot be read safely"),
        ("ROLLBACK", "cannot be imported"),
        ("SET sql_mode = 'NO_BACKSLASH_ESCAPES'; SELECT '/*!99997'", "suspicious comment"),
    ],
)
def test_what_cannot_keep_its_meaning_is_refused(statement: str, cause: str) -> None:
    with pytest.raises(DumpError, match=cause):
        translate(f"{statement};\n")


@pytest.mark.parametrize(
    ("column", "names"), [("", "(due, row_end) "), (", until timestamp(6) GENERATED ALWAYS AS ROW END", "")]
)
def test_the_current_rows_of_an_older_server_do_not_become_history(column: str, names: str) -> None:
    last = "'2038-01-19 03:14:07.999999'"
    insert = f"INSERT INTO t {names}VALUES (NULL,'2021-01-01'),({last},%s)"
    dump = f"CREATE TABLE t (due datetime(6){column}) WITH SYSTEM VERSIONING;\n{insert % last};\n"
    assert translate(dump)[-1] == insert % "DEFAULT"


def test_a_setting_may_fail_only_if_nothing_depends_on_it() -> None:
    settings = (b"SET unknown = 1", b"SET sql_mode = @saved", b"SET @@session.sql_mode = 'X'", b"SET NAMES x")
    assert list(map(is_optional_setting, settings)) == [True, True, False, False]


def test_a_value_that_the_server_changes_stops_the_import() -> None:
    script = load_into_database([f"INSERT INTO t VALUES (300);\n{END}".encode()], "app-import", replace=False)
    query = next(script)
    while not query.line:
        query = script.send(())
    with pytest.raises(DumpError, match=r"line 1 .*Out of range"):
        script.send((("Warning", 1264, "Out of range value for column 'n' at row 1"),))


def test_heidisql_ends_by_restoring_its_settings() -> None:
    dump = b"SET @OLD_CHECKS=@@CHECKS;\nCREATE TABLE t (a int);\nSET CHECKS=IF(@OLD_CHECKS IS NULL, 1, @OLD_CHECKS);"
    assert read_contents([dump]).rows == {"t": 0}


def test_a_live_import_reads_a_definition_in_its_own_mode() -> None:
    body = rb"""TRIGGER %b"t" BEFORE INSERT ON %b"a" FOR EACH ROW SET NEW.b = '\', NEW.c = 'DEFINER=x'"""
    definition = b'CREATE DEFINER="root"@"%" ' + body % (b'"shop".', b"shop.")
    text = translate_definition(definition, "app", "SET sql_mode = 'ANSI,NO_BACKSLASH_ESCAPES'")
    assert text == b"CREATE DEFINER=app " + body % (b"", b"")


@pytest.mark.parametrize(
    ("code", "databases"),
    [
        ("SELECT o.id, 1.5, 'shop.orders', @a.b, NEW.x FROM orders o -- shop.orders", set()),
        ("SELECT orders.id FROM orders, information_schema.tables", set()),
        ("SELECT shop FROM `shop` . `orders`", {"shop"}),
        ("SELECT 1 FROM orders, blog.posts", {"blog"}),
        ("EXECUTE IMMEDIATE CONCAT('DELETE FROM shop.orders WHERE o.id = ', 1)", {"shop"}),
    ],
)
def test_the_databases_in_a_definition_are_found(code: str, databases: set[str]) -> None:
    assert find_databases(Sql(code.encode(), Quoting()), "shop", {"orders"}) == databases


def test_an_account_may_be_recorded_but_not_decide() -> None:
    codes = (b"IF a THEN SET b = USER(); END IF", b"SELECT 1 WHERE user = 'USER()'", b"IF CURRENT_USER = 'a' THEN")
    assert [depends_on_account(Sql(code)) for code in codes] == [False, False, True]


def test_another_zone_or_mode_needs_a_parameter() -> None:
    def count_traps(settings: dict[str, str], *parameters: str) -> int:
        return len(list(check_settings(ImportSource("shop", "shop", "app", settings, parameters))))

    assert count_traps({"time_zone": "UTC", "sql_mode": "STRICT_TRANS_TABLES,ONLY_FULL_GROUP_BY"}) == 0
    assert count_traps({"time_zone": "CET", "sql_mode": ""}) == 2
    assert count_traps({"time_zone": "CET", "sql_mode": ""}, "default_time_zone", "sql_mode") == 0
