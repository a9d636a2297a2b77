"""Inputs that once gave a traceback, or took minutes. Each gets an answer or a clear error."""

import pytest

from holdfast.common.errors import Exit
from holdfast.core.contract.hooks.dumps import DumpError
from holdfast.engines.database.mariadb.dump_loading import DUMPS as MARIADB
from holdfast.engines.database.postgres.dump_loading import DUMPS as POSTGRES
from tests.support.cli import Desk
from tests.support.mariadb_dumps import END, START

WEB = "services:\n  web:\n    image: example.org/web\n    ports: ['80:80']\n"
DIGITS = "9" * 5000


@pytest.mark.filterwarnings("ignore:Possible set difference")
@pytest.mark.parametrize(
    ("files", "exit_code"),
    [
        ({"index.php": "<?php", ".gitignore": "[b--]\n"}, Exit.OK),
        ({"Dockerfile": f"FROM a\nEXPOSE {DIGITS}\n"}, Exit.UNFIT),
        ({"compose.yaml": f"{WEB}    environment: {{A: {{b: c}}}}"}, Exit.ERROR),
        ({"compose.yaml": f"{WEB}    environment: {{A: {'true' * 20_000}}}"}, Exit.OK),
        ({"compose.yaml": f"{WEB}    environment: {{A: {'a/' * 20_000}}}\n    volumes: ['v:/data']"}, Exit.OK),
        (
            {"compose.yaml": f"{WEB}    volumes: ['./a:/a.ini']\n  db: {{image: redis}}", "a": "em" * 20_000},
            Exit.UNFIT,
        ),
    ],
    ids=("pattern", "port", "mapping", "word", "path", "settings"),
)
def test_init_ends_with_an_answer(tmp_path, monkeypatch, capsys, files, exit_code):
    for name, text in files.items():
        (tmp_path / name).write_text(text)
    assert Desk(tmp_path, monkeypatch, capsys).holdfast("init")[0] == exit_code


@pytest.mark.parametrize(
    "start", [b"CREATE TABLE a (b int", b"CREATE FUNCTION f() RETURNS int BEGIN ATOMIC SELECT 1"]
)
def test_a_statement_without_an_end_is_refused(start):
    with pytest.raises(DumpError, match="does not end within"):
        POSTGRES.read([b"-- PostgreSQL database dump\n" + start + b"; a" * 20_000])


def test_an_absurd_width_is_left_to_the_server():
    dump = f"{START}CREATE TABLE a (id int PRIMARY KEY, b varchar({DIGITS}));\n{END}".encode()
    assert MARIADB.read([dump]).rows == {"a": 0}


def test_many_comments_are_exported():
    statement = b"CREATE TABLE a " + b"/**/" * 100_000 + b"(b int);"
    assert statement in b"".join(MARIADB.make_portable([statement]))
