"""Copies and exports of SQLite databases are consistent, whatever their programs do meanwhile."""

import random
import shutil
import sqlite3
import subprocess
import sys
import tarfile
from contextlib import closing
from pathlib import Path

import pytest

from holdfast.core.contract.member import Member
from holdfast.features.app_export.streams import pack_command
from holdfast.features.app_import.uploads import UploadFolder
from holdfast.host import sqlite_copies
from tests.support import sqlite_ledger

pytestmark = pytest.mark.slow


def export(state: Path, folder: str, is_shared: bool = False) -> "subprocess.CompletedProcess[bytes]":
    upload_folder = UploadFolder(Member("app", "a"), folder, lambda argv: argv, is_shared)
    argv = ("env", f"STATE_DIRECTORY={state}", *pack_command([upload_folder]))
    return subprocess.run(argv, capture_output=True, check=False)


def unpack(done: "subprocess.CompletedProcess[bytes]", target: Path) -> list[str]:
    """Unpack the regular files of an export, and return their names."""
    assert (done.returncode, done.stderr) == (0, b"")
    target.with_suffix(".tar").write_bytes(done.stdout)
    with tarfile.open(target.with_suffix(".tar")) as archive:
        members = [member for member in archive if member.isfile()]
        archive.extractall(target, members, filter="data")
    return sorted(Path(member.name).name for member in members)


@pytest.mark.parametrize("journal_mode", ["wal", "delete", "persist"])
@pytest.mark.parametrize(("folder", "name"), [("data", "store"), (".", "-a [1]*?\\n\n%41#.db")])
def test_an_export_under_writes_is_consistent(tmp_path: Path, journal_mode: str, folder: str, name: str) -> None:
    (tmp_path / "app/data").mkdir(parents=True)
    (tmp_path / "app/data/picture").write_text("other files stay")
    argv = (sys.executable, sqlite_ledger.__file__, str(tmp_path / "app/data" / name), journal_mode)
    with subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as writer:
        assert writer.stdout
        assert writer.stdout.readline() == b"ready\n"
        done = export(tmp_path / "app", folder)
    assert writer.returncode == 0
    assert unpack(done, tmp_path / "export") == sorted([name, "picture"])
    assert sqlite_ledger.is_consistent(tmp_path / "export/data" / name)


@pytest.mark.parametrize("journal_mode", ["wal", "delete"])
def test_an_idle_database_keeps_its_bytes_and_mode(tmp_path: Path, journal_mode: str) -> None:
    original, copy = tmp_path / "upload", tmp_path / "copies/upload"
    sqlite_ledger.create(original, journal_mode).close()
    original.chmod(0o640)
    content = original.read_bytes()
    sqlite_copies.copy_database(original, copy)
    assert copy.read_bytes() == original.read_bytes() == content
    assert (copy.stat().st_mode, copy.stat().st_mtime_ns) == (original.stat().st_mode, original.stat().st_mtime_ns)


def test_a_database_that_stays_locked_is_copied_with_its_log(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sqlite_copies, "LOCK_TIMEOUT_S", 0.01)
    with closing(sqlite_ledger.create(tmp_path / "store", "wal")) as database:
        database.execute("PRAGMA locking_mode=exclusive")
        sqlite_ledger.transfer(database, random.Random(1))
        sqlite_copies.copy_database(tmp_path / "store", tmp_path / "copies/store")
        assert [path.name for path in (tmp_path / "copies").iterdir()] == ["store"]
        assert sqlite_ledger.is_consistent(tmp_path / "copies/store")

        monkeypatch.setattr(shutil, "copyfile", lambda *_: sqlite_ledger.transfer(database, random.Random(2)))
        with pytest.raises(OSError, match="it keeps changing"):
            sqlite_copies.copy_database(tmp_path / "store", tmp_path / "copies/store")


def test_a_damaged_database_is_kept_as_it_is_and_no_link_is_followed(tmp_path: Path) -> None:
    content = sqlite_copies.MAGIC + random.Random(1).randbytes(4096 - len(sqlite_copies.MAGIC))
    for folder in ("data", "other"):
        (tmp_path / folder).mkdir()
        (tmp_path / folder / "damaged").write_bytes(content)
    (tmp_path / "data/folder-link").symlink_to("../other")
    (tmp_path / "data/file-link").symlink_to("../other/damaged")
    assert list(sqlite_copies.find_databases(str(tmp_path / "data"))) == [str(tmp_path / "data/damaged")]
    assert unpack(export(tmp_path, "data"), tmp_path / "export") == ["damaged"]
    assert (tmp_path / "export/data/damaged").read_bytes() == content


def test_a_database_in_a_shared_folder_is_not_opened(tmp_path: Path) -> None:
    """SQLite would replay and delete the log that another host is writing."""
    (tmp_path / "data").mkdir()
    with closing(sqlite3.connect(tmp_path / "data/store")) as database:
        database.execute("PRAGMA journal_mode=wal")
    (tmp_path / "data/store-wal").write_text("of another host")
    assert unpack(export(tmp_path, "data", is_shared=True), tmp_path / "export") == ["store", "store-wal"]


def test_a_copy_does_not_fill_the_disk(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "store").write_bytes(sqlite_copies.MAGIC.ljust(4096, b"\0"))
    monkeypatch.setattr(sqlite_copies, "RESERVE_BYTES", shutil.disk_usage(tmp_path).total)
    with pytest.raises(SystemExit, match="store' cannot be copied: the disk has no space"):
        sqlite_copies.main("copy", str(tmp_path / "copies"), str(tmp_path))
