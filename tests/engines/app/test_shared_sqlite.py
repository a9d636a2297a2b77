"""A database that a program uses in a shared folder stops an apply. One that was only uploaded does not."""

import os
import sqlite3
import subprocess
import sys
from contextlib import closing
from pathlib import Path

import pytest

from holdfast.engines.app.service import sqlite
from holdfast.host.errors import HostError
from holdfast.host.waiting import holds_within
from tests.support.cluster_files import build_design
from tests.support.gluster_rig import MOUNT, running_servers

HOLD = """
import fcntl, sqlite3, sys
{}
print("holding", flush=True)
sys.stdin.read()
"""
USE = "db = sqlite3.connect(sys.argv[1]); db.execute('PRAGMA journal_mode=WAL'); db.execute('SELECT * FROM notes')"
LOCK_WHOLE_FILE = "file = open(sys.argv[1]); fcntl.lockf(file, fcntl.LOCK_SH)"


def execute(path: Path, *statements: str) -> None:
    with closing(sqlite3.connect(path, isolation_level=None)) as database:
        for statement in statements:
            database.execute(statement)


def create(path: Path, mode: str = "DELETE") -> Path:
    execute(path, f"PRAGMA journal_mode={mode}", "CREATE TABLE notes (text)")
    os.utime(path, (0, 0))
    return path


def search(folder: Path) -> None:
    sqlite.main(str(folder / "report"), "uploads", str(folder))


def test_uploads_do_not_count(tmp_path: Path) -> None:
    upload = create(tmp_path / "holiday.jpg")
    (tmp_path / "holiday.jpg-journal").write_text("uploaded too")
    search(tmp_path)
    search(tmp_path)
    (tmp_path / "new").write_bytes(upload.read_bytes())
    (tmp_path / "new").rename(upload)
    search(tmp_path)
    assert (tmp_path / "report").read_text() == ""


@pytest.mark.parametrize("mode", ["DELETE", "WAL"])
def test_a_database_counts_from_its_next_write_on(tmp_path: Path, mode: str) -> None:
    create(tmp_path / "holiday.jpg")
    (tmp_path / "deeper").mkdir()
    store = create(tmp_path / "deeper/store", mode)
    search(tmp_path)
    execute(store, "INSERT INTO notes VALUES (1)")
    for _ in range(2):
        with pytest.raises(HostError, match="database uploads/deeper/store: "):
            search(tmp_path)
    store.unlink()
    search(tmp_path)


@pytest.mark.parametrize(("code", "is_used"), [(USE, True), (LOCK_WHOLE_FILE, False)], ids=["sqlite", "download"])
def test_only_a_lock_of_sqlite_counts(tmp_path: Path, code: str, is_used: bool) -> None:
    argv = (sys.executable, "-c", HOLD.format(code), create(tmp_path / "store", "WAL"))
    with subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as holder:
        assert holder.stdout.readline() == b"holding\n"
        assert sqlite.is_locked_by_sqlite(tmp_path / "store") == is_used


@pytest.mark.long
@pytest.mark.skipif(os.geteuid() != 0, reason="a rig needs root")
def test_one_host_sees_what_another_does_on_real_glusterfs(tmp_path: Path) -> None:
    layers = "{edge: {}, app: {source: shop, command: shop, files: [uploads]}, uploads: {kind: files}}"
    design = build_design(f"name: shop\nhosts: {{a: 10.5.0.1, b: 10.5.0.2, c: 10.5.0.3}}\nlayers: {layers}")
    store = f"{MOUNT}/app/store"
    connect = f"import sqlite3; db = sqlite3.connect('{store}', autocommit=True)"
    with running_servers(tmp_path, design) as servers:

        def read_report() -> str:
            imports = f"import contextlib; from {sqlite.__name__} import HostError, main"
            call = f"main('/run/report', 'uploads', '{MOUNT}/app')"
            servers["a"].python(f"{imports}\nwith contextlib.suppress(HostError): {call}")
            return servers["a"].read("/run/report")

        servers["b"].python(f"{connect}; db.execute('CREATE TABLE notes (text)')")
        assert (read_report(), read_report()) == ("", "")
        code = HOLD.format(f"{connect}; db.execute('BEGIN'); db.execute('SELECT * FROM notes')")
        argv = servers["b"].argv("python3", "-c", code)
        with subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as holder:
            assert holder.stdout.readline() == b"holding\n"
            assert read_report() == "uploads/store"
        assert read_report() == ""
        servers["b"].python(f"{connect}; db.execute('INSERT INTO notes VALUES (1)')")
        assert holds_within(lambda: read_report() == "uploads/store", 10, 1)
