"""An export is whole or not there, and `import` knows where its files belong."""

import os
import subprocess
import tarfile
from dataclasses import replace
from io import BytesIO
from pathlib import Path
from unittest.mock import Mock, patch

import pytest

from holdfast.common.errors import Exit
from holdfast.core.contract.member import Member
from holdfast.engines.database.mariadb.dump_export import DUMP_OPTIONS
from holdfast.engines.database.mariadb.service.facts import LARGE_PACKETS
from holdfast.features.app_export.streams import pack_command
from holdfast.features.app_import.uploads import LocalCopy, Size, UploadFolder, assign_to_folders, open_uploads
from holdfast.host import files
from holdfast.host.errors import HostError
from holdfast.host.packing import retry_on_deleted_files
from tests.support.cli import Desk, a_shop


@pytest.mark.slow
def test_an_export_that_fails_leaves_nothing(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    a_shop(tmp_path)
    desk = Desk(tmp_path, monkeypatch, capsys)
    before = desk.files()
    code, _, said = desk.holdfast("app", "export", "out")
    assert (code, "no host can provide database.sql.gz" in said) == (Exit.ERROR, True), said
    assert (desk.files() == before, (desk.folder / "out").exists()) == (True, False)
    assert desk.holdfast("app", "export", "examples")[0] == Exit.USAGE


def test_an_export_goes_back_into_each_of_its_folders(tmp_path: Path) -> None:
    def archive(*names: str) -> Path:
        with tarfile.open(tmp_path / "files.tar", "w") as made:
            for name in names:
                made.addfile(tarfile.TarInfo(name))
        return tmp_path / "files.tar"

    folders = ("web/uploads", "web/gallery")
    found = assign_to_folders(archive("web/uploads/./a", "web/gallery/./b/c"), folders)
    with open_uploads(found["web/gallery"]) as every:
        assert ([each.name for each in every], found["web/uploads"].size) == (["b/c"], Size(1, 0))
    assert list(assign_to_folders(archive("uploads/a", "uploads/gallery/b"), folders)) == ["web/uploads"]
    assert assign_to_folders(archive("web/uploads/a", "elsewhere/b"), folders) == {}


@pytest.mark.slow
@pytest.mark.parametrize("reads_local_copy", [False, True])
def test_a_local_copy_is_packed_under_the_name_of_its_folder(tmp_path: Path, reads_local_copy: bool) -> None:
    for name in ("state/web/uploads/a", "brick/app+web+uploads/a", "state/own/b"):
        files.replace(tmp_path / name, name)
    (tmp_path / "brick/handle").hardlink_to(tmp_path / "brick/app+web+uploads/a")
    own = UploadFolder(Member("app", "a"), "own", lambda argv: ("env", f"STATE_DIRECTORY={tmp_path}/state", *argv))
    local_copy = LocalCopy(f"{tmp_path}/brick/app+web+uploads", ("env",), f"{tmp_path}/state/web/uploads")
    shared = replace(own, folder="web/uploads", is_shared=True, local_copy=local_copy)
    with tarfile.open(fileobj=BytesIO(subprocess.check_output(pack_command([shared, own], reads_local_copy)))) as tar:
        contents = {member.name: tar.extractfile(member).read() for member in tar if member.isfile()}
    source = b"brick/app+web+uploads/a" if reads_local_copy else b"state/web/uploads/a"
    assert contents == {"web/uploads/./a": source, "own/./b": b"state/own/b"}


def test_a_local_copy_is_not_packed_while_the_application_still_has_its_own_folder(tmp_path: Path) -> None:
    for name in ("state/uploads", "shared", "brick"):
        (tmp_path / name).mkdir(parents=True)
    own = UploadFolder(
        Member("app", "a"), "uploads", lambda argv: ("env", f"STATE_DIRECTORY={tmp_path}/state", *argv)
    )
    folder = replace(own, is_shared=True, local_copy=LocalCopy(f"{tmp_path}/brick", ("env",), f"{tmp_path}/shared"))
    done = subprocess.run(pack_command([folder], reads_local_copy=True), capture_output=True, check=False)
    assert (done.returncode, done.stdout, done.stderr) == (2, b"", b"uploads is not shared yet\n")


def test_a_folder_that_cannot_be_read_is_not_taken_for_empty(tmp_path: Path) -> None:
    (tmp_path / "invoices").mkdir()
    (tmp_path / "logo.png").touch()
    with patch("os.scandir", side_effect=[os.scandir(tmp_path), PermissionError()]), pytest.raises(PermissionError):
        assign_to_folders(tmp_path, ("uploads",))


def test_mariadb_exports_rows_as_large_as_it_restores() -> None:
    assert LARGE_PACKETS in DUMP_OPTIONS


@pytest.mark.parametrize(
    ("why", "passes"), [("Stale file handle", 3), ("No such file or directory", 3), ("Input/output error", 1)]
)
def test_only_a_file_that_was_deleted_under_tar_repeats_the_packing(why: str, passes: int) -> None:
    pack = Mock(side_effect=HostError(f"tar: f: Read error at byte 0, while reading 3 bytes: {why}"))
    with pytest.raises(HostError, match=why):
        retry_on_deleted_files(pack, HostError)
    assert pack.call_count == passes
