"""Dumps of strangers become statements that an application runs in its own database; no line of them is a command."""

import gzip
import io
import tarfile
import zipfile
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Any

import pytest

from holdfast.common.errors import Exit
from holdfast.core.contract.hooks.dumps import Answer, DumpContents, DumpError, Query, Refusal, SqlScript
from holdfast.engines.database.mariadb import dump_loading as mysql
from holdfast.engines.database.mariadb.dump_rules import DumpTranslator as MysqlTranslation
from holdfast.engines.database.postgres import dump_loading as postgres
from holdfast.engines.database.postgres.dump_rules import DumpTranslator as PostgresTranslation
from holdfast.features.app_import.source import InputFile
from holdfast.features.app_import.uploads import Size, examine_uploads, open_uploads
from tests.support.cli import Desk
from tests.support.project import ROOT

DATA = ROOT / "tests/data/dumps"


def pieces(text: bytes, size: int = 7) -> Iterator[bytes]:
    """A text in small pieces, so that everything is cut somewhere."""
    return (text[at : at + size] for at in range(0, len(text), size))


def run_of(translation: MysqlTranslation | PostgresTranslation, text: bytes) -> list[str]:
    """What is run of a dump, each in one line; rows after an arrow."""
    found = []
    for each in translation.translate(pieces(text)):
        rows = b"".join(each.rows or ()).decode()
        found.append(" ".join(each.text.decode().split()) + (f" → {rows!r}" if each.rows is not None else ""))
    return found


def held(talk: SqlScript[Any], answers: dict[bytes, Answer]) -> tuple[list[str], Any]:
    """Hold a talk to its end; return what it asked, and its result. ``answers``: by what a question begins with."""
    asked, answer = list[str](), None
    while True:
        try:
            ask: Query = talk.send(answer)  # type: ignore[arg-type]
        except StopIteration as end:
            return asked, end.value
        asked.append(" ".join(ask.text.decode().split()))
        for _ in ask.data or ():
            pass
        answer = next((each for begin, each in answers.items() if ask.text.lstrip().startswith(begin)), ())


# MySQL

HEAD = b"-- MySQL dump 10.13\n/*!40101 SET NAMES utf8mb4 */;\n"
END = b"-- Dump completed on 2026-12-24\n"
OLD_CLEANED = "DROP DATABASE IF EXISTS `app-replaced`"
CLEANED = "DROP DATABASE IF EXISTS `app-import`"


def test_a_dump_of_mysql_is_read_whatever_is_in_its_texts() -> None:
    text = rb"""CREATE TABLE `a` (`id` int, `t` text COMMENT 'ENGINE=MyISAM; -- it''s',
PRIMARY KEY (`id`)) ENGINE=MyISAM;
INSERT INTO `a` VALUES (1,'a;\n\'b\\'),(2,'),('),
(3,'-- no comment
/* nor this'); # a comment; with 'one
"""
    translation = MysqlTranslation()
    made, inserted = run_of(translation, HEAD + text + END)[1:]
    assert made.endswith("COMMENT 'ENGINE=MyISAM; -- it''s', PRIMARY KEY (`id`)) ENGINE=InnoDB")
    assert inserted.startswith(r"INSERT INTO `a` VALUES (1,'a;\n\'b\\'),(2,'),(')")
    assert translation.contents.rows == {"a": 3}


def test_what_concerns_the_old_server_is_left_out() -> None:
    text = b"""SET @@SESSION.SQL_LOG_BIN= 0;
SET @@GLOBAL.GTID_PURGED=/*!80000 '+'*/ 'be37e596-ffd6-11f1-ab39-02fc00000001:1-2';
CREATE DATABASE /*!32312 IF NOT EXISTS*/ `wp` /*!40100 DEFAULT CHARACTER SET utf8mb4 */;
USE `wp`;
LOCK TABLES `a` WRITE;
/*!40000 ALTER TABLE `a` DISABLE KEYS */;
START TRANSACTION;
COMMIT;
UNLOCK TABLES;
GRANT ALL ON *.* TO `root`@`localhost`;
"""
    assert run_of(MysqlTranslation(), HEAD + text + END) == [
        "/*!40101 SET NAMES utf8mb4 */",
        "ALTER DATABASE COLLATE utf8mb4_general_ci",
    ]


@pytest.mark.parametrize(
    ("written", "run"),
    [
        ("SET AUTOCOMMIT = 0", "SET AUTOCOMMIT = 1"),
        ("SET @OLD_AUTOCOMMIT=@@AUTOCOMMIT, @@AUTOCOMMIT=0", "SET @OLD_AUTOCOMMIT=@@AUTOCOMMIT, @@AUTOCOMMIT=1"),
        ("SET foreign_key_checks=0, SESSION autocommit = OFF", "SET foreign_key_checks=0, SESSION autocommit = 1"),
    ],
)
def test_a_dump_cannot_turn_autocommit_off(written: str, run: str) -> None:
    assert run_of(MysqlTranslation(), f"{written};\n".encode() + END) == [run]


def test_triggers_and_views_belong_to_whoever_loads_them() -> None:
    text = rb"""DELIMITER ;;
/*!50003 CREATE*/ /*!50017 DEFINER=`root`@`localhost`*/ /*!50003 TRIGGER `t` BEFORE INSERT ON `a` FOR EACH ROW BEGIN
SET NEW.x = 'DEFINER=`me`'; END */;;
DELIMITER ;
/*!50001 CREATE ALGORITHM=UNDEFINED */
/*!50013 DEFINER='old'@'%' SQL SECURITY DEFINER */
/*!50001 VIEW `v` AS select 1 AS `x` */;
"""
    trigger, view = run_of(MysqlTranslation(), text + END)
    assert "root" not in trigger
    assert trigger.endswith("END */")
    assert "old" not in view


@pytest.mark.parametrize(
    ("columns", "key"),
    [
        (b"`x` int", "`holdfast_row` bigint unsigned NOT NULL AUTO_INCREMENT INVISIBLE PRIMARY KEY, `x` int"),
        (b"`n` int NOT NULL AUTO_INCREMENT, KEY `n` (`n`)", "PRIMARY KEY (`n`), `n` int"),
        (b"`id` int, PRIMARY KEY (`id`)", "`id` int"),
    ],
)
def test_every_table_has_a_primary_key(columns: bytes, key: str) -> None:
    (made,) = run_of(MysqlTranslation(), b"CREATE TABLE `a` (" + columns + b");\n" + END)
    assert made.startswith(f"CREATE TABLE `a` ({key}")


def test_phpmyadmin_brings_keys_after_the_rows() -> None:
    text = b"""/*!40101 SET @OLD_COLLATION_CONNECTION=@@COLLATION_CONNECTION */;
CREATE TABLE `a` (\n  `id` int(11) NOT NULL\n) ENGINE=InnoDB;
CREATE TABLE `b` (\n  `x` int(11)\n) ENGINE=InnoDB;
INSERT INTO `a` (`id`) VALUES\n(1),\n(2);
ALTER TABLE `a`\n  ADD PRIMARY KEY (`id`);
ALTER TABLE `a`\n  MODIFY `id` int(11) NOT NULL AUTO_INCREMENT, AUTO_INCREMENT=3;
/*!40101 SET COLLATION_CONNECTION=@OLD_COLLATION_CONNECTION */;
"""
    translation = MysqlTranslation()
    found = run_of(translation, text)
    assert "ALTER TABLE `a` DROP COLUMN `holdfast_row`, ADD PRIMARY KEY (`id`)" in found
    assert "ALTER TABLE `a` MODIFY `id` int(11) NOT NULL AUTO_INCREMENT, AUTO_INCREMENT=3" in found
    assert translation.contents.rows == {"a": 2, "b": 0}
    assert [*translation.contents.changes.values()] == [{"b": None}]


@pytest.mark.parametrize(
    ("text", "why"),
    [
        (HEAD + b"INSERT INTO `a` VALUES (1,'x", "in the middle of the statement on line 3"),
        (HEAD + b"INSERT INTO `a` VALUES (1);\n", "is truncated"),
        (b"USE `a`;\nUSE `b`;\n" + END, "several databases, a and b"),
    ],
)
def test_half_a_dump_and_two_in_one_are_refused(text: bytes, why: str) -> None:
    with pytest.raises(DumpError, match=why):
        mysql.read_contents(pieces(text))


def test_tables_take_their_place_at_once_and_code_is_made_there() -> None:
    text = (
        b"SET a = 1;\nCREATE TABLE `a` (`x` int PRIMARY KEY);\nINSERT INTO a VALUES (1);\nINSERT INTO a VALUES (2);\n"
    )
    text += b"CREATE VIEW `v` AS SELECT 1;\n" + END
    asked, in_place = held(mysql.load_into_database(pieces(text), "app-import", replace=True), {})
    assert asked[:3] == ["DROP DATABASE `app-import`", "CREATE DATABASE `app-import`", "USE `app-import`"]
    inserts = "INSERT INTO a VALUES (1); SHOW WARNINGS; INSERT INTO a VALUES (2); SHOW WARNINGS"
    assert f"START TRANSACTION; {inserts}; COMMIT" in asked
    asked, _ = held(in_place, {b"SELECT TABLE_NAME FROM information_schema.TABLES WHERE TABLE_TYPE <>": (("a",),)})
    assert "RENAME TABLE `app`.`a` TO `app-replaced`.`a`, `app-import`.`a` TO `app`.`a`" in asked
    assert not [each for each in asked if each.startswith("DROP TABLE")]
    assert asked[-5:] == ["SET sql_mode = DEFAULT", "SET a = 1", "CREATE VIEW `v` AS SELECT 1", CLEANED, OLD_CLEANED]


# PostgreSQL

DONE = b"--\n-- PostgreSQL database dump complete\n--\n\n\\unrestrict abc\n"


def test_a_dump_of_postgresql_is_read_whatever_is_in_it() -> None:
    text = rb"""\restrict abc
CREATE FUNCTION public.f(integer) RETURNS integer LANGUAGE plpgsql AS $_$ BEGIN RETURN $1; -- it's
END; $_$;
CREATE FUNCTION public.g(a integer) RETURNS integer LANGUAGE sql
    BEGIN ATOMIC
 SELECT CASE WHEN (a = 1) THEN 2 ELSE 3 END;
 SELECT 1;
END;
CREATE RULE r AS ON INSERT TO public.v DO INSTEAD ( INSERT INTO a VALUES (1); INSERT INTO a VALUES (2); );
CREATE TABLE public."Order Items" (t text DEFAULT 'a;b''');
COPY public."Order Items" (t) FROM stdin;
one;
\\.
\N
\.

COPY public.a (x) FROM stdin;
\.

INSERT INTO public.b VALUES (E'it\'s;', '\'), (2, '),(');
"""
    translation = PostgresTranslation()
    found = run_of(translation, text + DONE)
    assert [each.split()[1] for each in found] == [
        "FUNCTION",
        "FUNCTION",
        "RULE",
        "TABLE",
        *["public." + each for each in ('"Order', "a")],
        "INTO",
    ]
    assert found[1].endswith("SELECT 1; END")
    assert found[4].endswith(repr("one;\n\\\\.\n\\N\n"))
    assert translation.contents.rows == {'public."Order Items"': 3, "public.a": 0, "public.b": 2}


def test_old_owners_and_their_rights_are_left_out() -> None:
    text = b"""SET SESSION AUTHORIZATION 'joe';
ALTER TABLE public.a OWNER TO joe;
ALTER FUNCTION public.f(integer) OWNER TO "Joe";
GRANT SELECT ON TABLE public.a TO reader;
ALTER DEFAULT PRIVILEGES FOR ROLE joe GRANT SELECT ON TABLES TO reader;
CREATE ROLE joe;
COMMENT ON EXTENSION citext IS 'x';
SELECT * FROM pg_catalog.pg_restore_relation_stats('version', '180000'::integer);
CREATE SCHEMA shop AUTHORIZATION joe;
"""
    translation = PostgresTranslation()
    assert run_of(translation, text + DONE) == ["CREATE SCHEMA IF NOT EXISTS shop"]
    assert {"joe": None, "Joe": None} in translation.contents.changes.values()


def test_unlogged_tables_become_logged_and_settings_that_are_left_out_are_named() -> None:
    text = b"ALTER DATABASE old SET work_mem TO '1GB';\nCREATE UNLOGGED TABLE public.a (n int);\n"
    translation = PostgresTranslation()
    assert run_of(translation, text + DONE) == ["CREATE TABLE public.a (n int)"]
    assert [*translation.contents.changes.values()] == [{"work_mem": None}, {"public.a": None}]
    assert translation.contents.rows == {"public.a": 0}


@pytest.mark.parametrize(
    ("text", "why"),
    [
        (b"\\! rm -rf /\n" + DONE, r"line 1 is a psql command .*not run"),
        (b"SELECT 1;\n\\copy a from program 'id'\n" + DONE, "line 2 is a psql command"),
        (b"\\connect a\n\\connect b\n" + DONE, "several databases: a and b"),
        (b"COPY a (x) FROM stdin;\n1\n2\n", "ends inside COPY data"),
        (b"SELECT 1;\n", "is truncated"),
        (b"SELECT 'x", "ends in the middle"),
    ],
)
def test_commands_and_half_a_dump_are_refused(text: bytes, why: str) -> None:
    with pytest.raises(DumpError, match=why):
        postgres.read_contents(pieces(text))


def test_an_archive_is_read_as_the_text_of_the_same_database() -> None:
    """Both were written by pg_dump 17 of one database."""
    archive, text = ((DATA / name).read_bytes() for name in ("shop.dump", "shop.sql"))
    assert postgres.is_postgres_dump(archive[:100])
    assert postgres.read_contents(pieces(archive)).rows == postgres.read_contents(pieces(text)).rows
    with pytest.raises(DumpError, match="ends in the middle"):
        postgres.read_contents(pieces(archive[:2900]))


def test_what_was_refused_before_explains_a_failure() -> None:
    text = b"CREATE EXTENSION pg_buffercache;\nCREATE TABLE a (x pg_buffercache);\n" + DONE
    talk = postgres.load_dump(pieces(text), "app", replace=False)
    answer: Any = None
    for _ in range(20):
        ask = talk.send(answer)
        answer = Refusal("permission denied") if b"CREATE EXTENSION" in ask.text else ()
        if b"CREATE TABLE" in ask.text:
            break
    with pytest.raises(DumpError, match=r"no such type\nrefused earlier: line 1: permission denied"):
        talk.throw(DumpError("no such type"))


def test_a_transaction_ends_only_when_all_is_loaded() -> None:
    text = b"CREATE TABLE a (x int);\nCOMMIT;\n" + DONE
    asked, in_place = held(postgres.load_dump(pieces(text), "app", replace=True), {b"SELECT nspname": (("public",),)})
    assert not [each for each in asked if "COMMIT" in each]
    assert 'ALTER SCHEMA "public" RENAME TO "public before the import"' in asked
    asked, _ = held(in_place, {})
    assert asked == ['DROP SCHEMA "public before the import" CASCADE', "COMMIT", "ANALYZE"]


# The command


@pytest.mark.slow
def test_nobody_is_asked_for_a_dump_that_cannot_be_loaded(desk: Desk) -> None:
    desk.down = set("abc")
    whole = (DATA / "shop.sql").read_bytes()
    for text, why in (
        (whole[:-200], "ends"),
        (HEAD + END, "is not a dump for layer database. That layer accepts pg_dump output"),
        (b"-- PostgreSQL database dump\n" + DONE, "has no table"),
    ):
        (desk.folder / "old.sql").write_bytes(text)
        code, _, said = desk.holdfast("app", "import", "old.sql")
        assert (code, why in said) == (Exit.ERROR, True), said
    (desk.folder / "old.sql").write_bytes(whole)
    code, _, said = desk.holdfast("app", "import", "old.sql")
    assert (code, "old.sql: 2 tables, 3 rows" in said, "no answer" in said) == (Exit.DEGRADED, True, True)


def test_uploads_need_a_folder_that_is_kept(desk: Desk) -> None:
    code, _, said = desk.holdfast("app", "import", "--files", "examples")
    assert (code, "add `files: [uploads]` to it" in said) == (Exit.USAGE, True)
    assert desk.holdfast("app", "import")[0] == Exit.USAGE


# Files


def packed(path: Path, text: bytes) -> Path:
    if path.suffix == ".zip":
        with zipfile.ZipFile(path, "w") as archive:
            archive.writestr("dump.sql", text)
    elif path.suffix == ".gz":
        path.write_bytes(gzip.compress(text))
    else:
        path.write_bytes(text)
    return path


@pytest.mark.parametrize("name", ["a.sql", "a.gz", "a.zip"])
def test_a_file_is_unpacked_whatever_packed_it(tmp_path: Path, name: str) -> None:
    heard: list[int] = []
    path = packed(tmp_path / name, b"text " * 200_000)
    assert b"".join(InputFile(path, heard.append).pieces()) == b"text " * 200_000
    assert heard[-1] <= path.stat().st_size


def test_a_packed_file_that_is_cut_off_is_named(tmp_path: Path) -> None:
    path = packed(tmp_path / "a.gz", bytes(range(256)) * 4000)
    path.write_bytes(path.read_bytes()[:-20])
    with pytest.raises(DumpError, match=r"a\.gz is damaged or truncated"):
        b"".join(InputFile(path).pieces())


def tar(path: Path, names: Iterable[str]) -> Path:
    with tarfile.open(path, "w:gz") as archive:
        for name in names:
            head = tarfile.TarInfo(name)
            head.size = 3
            archive.addfile(head, io.BytesIO(b"abc"))
        link = tarfile.TarInfo("uploads/link")
        link.type, link.linkname = tarfile.SYMTYPE, "/etc/passwd"
        archive.addfile(link)
    return path


def test_uploads_have_the_same_names_from_a_folder_and_an_archive(tmp_path: Path) -> None:
    folder = tmp_path / "old"
    (folder / "2024").mkdir(parents=True)
    (folder / "2024/a.png").write_bytes(b"abc")
    (folder / "link").symlink_to("/etc/passwd")
    archive = tar(tmp_path / "a.tgz", ["./wp-content/uploads/2024/a.png"])
    for path in (folder, archive):
        old = examine_uploads(path, "uploads")
        with open_uploads(old) as every:
            assert [each.name for each in every] == ["2024/a.png"]
        assert (old.size, len(old.skipped_names)) == (Size(1, 3), 1)


@pytest.mark.parametrize("prefix", ["", "uploads/", "wp-content/uploads/"])
def test_a_plugins_own_folder_of_uploads_keeps_its_name(tmp_path: Path, prefix: str) -> None:
    names = ["formidable/uploads/cv.pdf", "cv.pdf"]
    with open_uploads(
        examine_uploads(tar(tmp_path / "a.tgz", [prefix + name for name in names]), "uploads")
    ) as every:
        assert [each.name for each in every] == names


def test_an_archive_of_nothing_but_a_link_is_refused(tmp_path: Path) -> None:
    with pytest.raises(DumpError, match="no file, only links such as uploads/link"):
        examine_uploads(tar(tmp_path / "a.tgz", []), "uploads")


def test_an_archive_that_leads_out_of_the_folder_is_refused(tmp_path: Path) -> None:
    with pytest.raises(DumpError, match="outside"):
        examine_uploads(tar(tmp_path / "a.tar", ["../../etc/x"]), "uploads")


def test_sentences_of_a_dump_name_each_thing_once() -> None:
    contents = DumpContents()
    for _ in range(2):
        contents.record_change("became InnoDB", "a")
    assert contents.changes == {"became InnoDB": {"a": None}}
