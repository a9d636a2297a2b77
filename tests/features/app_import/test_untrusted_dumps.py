"""Truncated and hostile dumps and archives. `lab/test_untrusted_dumps.py` has what takes a database.

`data/dumps/mariadb.sql` is from mariadb-dump 11.8. The dumps of phpMyAdmin and Adminer are imitations.
"""

import gzip
import io
import re
import tarfile
import zipfile
import zlib
from itertools import chain, repeat
from pathlib import Path

import pytest

from holdfast.core.contract.hooks.dumps import BATCH_BYTES, DumpError, Dumps
from holdfast.engines.database.mariadb.dump_export import is_export, make_portable
from holdfast.engines.database.mariadb.dump_loading import DUMPS as MARIADB
from holdfast.engines.database.postgres.dump_archive import _inflate
from holdfast.engines.database.postgres.dump_loading import DUMPS as POSTGRES
from holdfast.features.app_import.source import InputFile
from holdfast.features.app_import.uploads import measure_archive
from tests.support.dumps import accepted_cuts, is_accepted
from tests.support.project import ROOT

DATA = ROOT / "tests/data/dumps"
REAL, SHOP = ((DATA / name).read_bytes() for name in ("mariadb.sql", "shop.sql"))
TABLE = b"CREATE TABLE `a` (`id` int PRIMARY KEY);\nINSERT INTO `a` VALUES (1);\n"
PHPMYADMIN = b"""-- phpMyAdmin SQL Dump
SET SQL_MODE = "NO_AUTO_VALUE_ON_ZERO";
START TRANSACTION;
/*!40101 SET @OLD_CHARACTER_SET_CLIENT=@@CHARACTER_SET_CLIENT */;
/*!40101 SET @OLD_COLLATION_CONNECTION=@@COLLATION_CONNECTION */;
%bCOMMIT;
/*!40101 SET CHARACTER_SET_CLIENT=@OLD_CHARACTER_SET_CLIENT */;
/*!40101 SET COLLATION_CONNECTION=@OLD_COLLATION_CONNECTION */;
"""
COMPLETE = {
    "mariadb-dump": (MARIADB, REAL),
    "without comments": (MARIADB, re.sub(rb"(?m)^--.*\n", b"", REAL)),
    "marker in a name": (MARIADB, REAL.replace(b"for table `prices", b"for table `\n-- Dump completed\n-- ")),
    "phpMyAdmin": (MARIADB, PHPMYADMIN % TABLE),
    "Adminer": (MARIADB, b"-- Adminer 5.2.1 MariaDB dump\n" + TABLE + b"-- 2027-01-02 10:00:00 UTC\n"),
    "pg_dump": (POSTGRES, SHOP),
    "marker in a comment": (POSTGRES, SHOP.replace(b"-- Name: ", b"-- Name: PostgreSQL database dump complete")),
}


@pytest.mark.parametrize("name", COMPLETE)
def test_a_dump_is_refused_wherever_it_is_cut(name: str) -> None:
    assert accepted_cuts(*COMPLETE[name]) == []


@pytest.mark.parametrize("name", ["mariadb-dump", "pg_dump"])
def test_both_of_two_dumps_in_one_file_must_be_complete(name: str) -> None:
    dumps, dump = COMPLETE[name]
    half = dump[: dump.rindex(b"CREATE TABLE")]
    assert [is_accepted(dumps, text) for text in (dump + dump, dump + half, half + dump)] == [True, False, False]


def test_a_table_that_phpmyadmin_could_not_read_is_noticed() -> None:
    with pytest.raises(DumpError, match="could not be read"):
        MARIADB.read([PHPMYADMIN % (TABLE + b"-- Error reading data for table shop.b: #1194\n")])


def test_a_compressed_block_is_inflated_piece_by_piece() -> None:
    block = zlib.compress(bytes(8 * BATCH_BYTES))
    sizes = list(map(len, _inflate([block])))
    assert (sum(sizes), max(sizes)) == (8 * BATCH_BYTES, BATCH_BYTES)
    for damaged in (block[:-1], block + b"x", b"x" + block):
        with pytest.raises(DumpError, match="damaged"):
            list(_inflate([damaged]))


@pytest.mark.parametrize("dumps", [MARIADB, POSTGRES])
def test_an_endless_statement_is_refused(dumps: Dumps, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("holdfast.core.contract.hooks.dumps.STATEMENT_BYTES_MAX", 10_000)
    with pytest.raises(DumpError, match="too long to load"):
        dumps.read(chain([b"SELECT '"], repeat(b"x" * 1000, 1000)))


def test_an_export_is_edited_outside_of_strings_only() -> None:
    export = b"".join(make_portable([REAL]))
    assert (is_export(export), is_export(REAL)) == (True, False)
    assert export.startswith(rb"/*M!999999\- enable the sandbox mode */")
    assert b"'it''s\nALTER DATABASE ',\n'\n\\! touch" in export
    assert (re.findall(rb"DEFINER=\S+", export), b"uca1400" in export) == ([b"DEFINER=`a`@`b`"], False)
    assert MARIADB.read([export]).rows == MARIADB.read([REAL]).rows


@pytest.mark.parametrize(
    "text",
    [
        rb"CREATE PROCEDURE p() SELECT 1 AS [\! id];",
        b"CREATE PROCEDURE p() SELECT 1 AS [;\nsystem id;",
        b"/*M!100000 */ source x;",
        rb"SELECT /*M! ' */ \! id ';",
        rb"SELECT `a\`, ` \! id `;",
        rb"/*!50003 SET sql_mode = 'NO_BACKSLASH_ESCAPES' */; SELECT 'a\' \! id ';",
        b"DELIMITER //\nSELECT 1;; system id//",
    ],
)
def test_an_export_in_which_a_client_could_find_a_command_is_refused(text: bytes) -> None:
    with pytest.raises(DumpError, match="a client could run a command"):
        list(make_portable([text]))


def test_an_export_that_leaves_the_commands_of_psql_on_is_refused() -> None:
    with pytest.raises(DumpError, match="psql commands"):
        POSTGRES.make_portable([re.sub(rb"\\restrict .*", b"", SHOP)])


def make_zip(content: bytes, method: int = zipfile.ZIP_STORED) -> bytes:
    with zipfile.ZipFile(buffer := io.BytesIO(), "w", method) as archive:
        archive.writestr("a", content)
    return buffer.getvalue()


def test_an_archive_of_uploads_is_refused_wherever_it_is_cut(tmp_path: Path) -> None:
    path, inner = tmp_path / "uploads", make_zip(b"a plugin")
    with tarfile.open(path, "w") as archive:
        for name in ("a.zip", "b.zip"):
            header = tarfile.TarInfo(name)
            header.size = len(inner)
            archive.addfile(header, io.BytesIO(inner))
    assert measure_archive(path).file_count == 2
    whole = path.read_bytes()
    cuts = [whole[:length] for length in range(0, 5 * tarfile.BLOCKSIZE, 256)]
    for damaged in (*cuts, *map(gzip.compress, cuts), gzip.compress(whole)[:-4], make_zip(inner)[:-30]):
        path.write_bytes(damaged)
        with pytest.raises(DumpError, match="truncated"):
            measure_archive(path)


def test_a_zip_archive_that_python_would_unpack_without_a_limit_is_refused(tmp_path: Path) -> None:
    (path := tmp_path / "a.zip").write_bytes(make_zip(REAL, zipfile.ZIP_BZIP2))
    with pytest.raises(DumpError, match="unpack it first"):
        InputFile(path).first_piece()
