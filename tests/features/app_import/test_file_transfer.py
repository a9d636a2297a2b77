"""Importing files with the real rsync. The application's folder is on this computer."""

import asyncio
import os
import shutil
import tarfile
from contextlib import nullcontext
from dataclasses import replace
from pathlib import Path

import pytest

from holdfast.core.contract.member import Member
from holdfast.features.app_import import transfer
from holdfast.features.app_import.inventory import list_unwanted, measure_folder, read_inventory, select_changed
from holdfast.features.app_import.uploads import (
    INCOMING,
    FileTree,
    LocalCopy,
    UploadFolder,
    examine_uploads,
    open_file_tree,
)
from holdfast.ssh.connection import WireError
from holdfast.ssh.local import LocalWire

pytestmark = pytest.mark.skipif(not shutil.which("rsync"), reason="rsync is not installed")

ODD_NAMES = ("#hash", ";semicolon", "-dash", "new\nline", "back\\#012slash", "Größe | *.png", os.fsdecode(b"\xff"))


def write(root: Path, contents: dict[str, str], mtime_s: int = 1_700_000_000) -> None:
    for name, text in contents.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(text)
        os.utime(root / name, (mtime_s, mtime_s))


def read(root: Path) -> dict[str, str]:
    return {str(path.relative_to(root)): path.read_text() for path in root.rglob("*") if path.is_file()}


def local_folder(live: Path) -> UploadFolder:
    return UploadFolder(Member("app", "a"), live.name, lambda argv: ("env", f"STATE_DIRECTORY={live.parent}", *argv))


def import_files(old: Path, live: Path, *, publishes: bool = True) -> list[str]:
    """Import a folder or an archive; return the files that differed."""
    wire, place = LocalWire(), local_folder(live)

    async def run(tree: FileTree) -> list[str]:
        inventory = await read_inventory(wire, place)
        changed, unwanted = select_changed(tree, inventory), list_unwanted(inventory, tree.sizes)
        await transfer.deliver(wire, place, changed, transfer.Reporter(lambda *_: nullcontext(print), print))
        if publishes:
            assert await transfer.publish(wire, place, changed, unwanted) == tree.size
        return list(changed.sizes)

    with open_file_tree(examine_uploads(old, live.name), live.parent / "scratch") as tree:
        return asyncio.run(run(tree))


@pytest.fixture
def old(tmp_path: Path) -> Path:
    write(tmp_path / "old", {f"{number % 7}/{number}": str(number) for number in range(200)})
    return tmp_path / "old"


@pytest.fixture
def live(tmp_path: Path) -> Path:
    (tmp_path / "scratch").mkdir()
    (tmp_path / "uploads").mkdir()
    return tmp_path / "uploads"


@pytest.mark.slow
def test_a_second_import_sends_only_what_changed(old: Path, live: Path) -> None:
    write(old, dict.fromkeys(ODD_NAMES, "odd"))
    assert len(import_files(old, live)) == 200 + len(ODD_NAMES)
    assert read(live) == read(old)

    write(old, {"1/1": "X", "new/file": "new"}, mtime_s=1_800_000_000)
    (old / "2/2").unlink()
    shutil.rmtree(old / "3")
    assert import_files(old, live) == ["1/1", "new/file"]
    assert read(live) == read(old)
    assert not (live / "3").exists()
    assert import_files(old, live) == []


@pytest.mark.slow
def test_files_for_existing_folders_are_staged_without_them(old: Path, live: Path) -> None:
    import_files(old, live)
    odd_paths = [f"2/{name}" for name in ODD_NAMES]
    ambiguous_paths = ["1/index.php", "2/index.php", "1/new", "new/file"]
    write(old, {name: ascii(name) for name in ("1/8", *odd_paths, *ambiguous_paths)})
    import_files(old, live, publishes=False)
    assert set(read(live / INCOMING)) == {"8", *ODD_NAMES, *ambiguous_paths}
    import_files(old, live)
    assert read(live) == read(old)


@pytest.mark.slow
def test_an_interrupted_import_changes_nothing_and_is_continued(old: Path, live: Path) -> None:
    write(live, {"present": "kept"})
    import_files(old, live, publishes=False)
    assert {path.name for path in live.iterdir()} == {"present", INCOMING}
    write(live / INCOMING, {"1/1": "", "left/by-another-import": "x"}, mtime_s=1)
    staged = (live / INCOMING / "2/2").stat()
    import_files(old, live)
    assert read(live) == read(old)
    assert (live / "2/2").stat().st_ctime_ns == staged.st_ctime_ns


def test_an_upload_that_arrives_during_the_copy_is_kept(tmp_path: Path, live: Path) -> None:
    write(tmp_path / "old", {"photos/imported": "imported"})
    write(live, {"photos/obsolete": "obsolete"})
    tree = FileTree(tmp_path / "old", {"photos/imported": 8})
    uploads = {"photos/uploaded": "uploaded", "new/uploaded": "uploaded"}
    uploading_reporter = transfer.Reporter(lambda *_: nullcontext(lambda _: write(live, uploads)), print)
    size = asyncio.run(transfer.replace_files(LocalWire(), local_folder(live), tree, uploading_reporter))
    assert read(live) == {"photos/imported": "imported", **uploads}
    assert size.file_count == 3


def test_files_folders_and_links_take_each_others_places(old: Path, live: Path, tmp_path: Path) -> None:
    shutil.copytree(old / "1", tmp_path / "outside")
    before = read(tmp_path / "outside")
    write(old, {"was-a-folder": "file"})
    (old / "1/8").unlink()
    write(live, {"0": "was a file", "was-a-folder/file": "x", ".released": "ours"})
    (live / "1").symlink_to(tmp_path / "outside")
    import_files(old, live)
    assert read(live) == read(old) | {".released": "ours"}
    assert not (live / "1").is_symlink()
    assert read(tmp_path / "outside") == before


@pytest.mark.parametrize(("mtime_s", "sent_again"), [(1_700_000_000, []), (0, ["a"])])
def test_an_archive_is_compared_by_its_times_if_it_has_any(
    live: Path, tmp_path: Path, mtime_s: int, sent_again: list[str]
) -> None:
    write(tmp_path / "packed", {"a": "new"}, mtime_s)
    write(live, {"a": "new" if mtime_s else "old"}, mtime_s)
    with tarfile.open(tmp_path / "files.tar", "w") as archive:
        archive.add(tmp_path / "packed", "wp-content/uploads")
    assert import_files(tmp_path / "files.tar", live) == sent_again
    assert read(live) == {"a": "new"}
    assert not list((tmp_path / "scratch").iterdir())


def test_a_failure_on_the_server_is_reported(old: Path, live: Path) -> None:
    live.rmdir()
    with pytest.raises(WireError, match="folder uploads of the application cannot be read"):
        import_files(old, live)


def test_a_failed_copy_is_reported(old: Path, live: Path) -> None:
    reporter = transfer.Reporter(lambda *_: nullcontext(print), print)
    with pytest.raises(WireError, match="files for uploads on a were not copied"):
        asyncio.run(transfer.send(LocalWire(), local_folder(live), FileTree(old, {"missing": 1}), reporter))


def test_a_local_copy_is_listed_only_while_it_is_current(old: Path, live: Path) -> None:
    for is_current, files in (("true", 200), ("false", 0)):
        folder = replace(local_folder(live), local_copy=LocalCopy(str(old), (is_current,), str(live)))
        assert asyncio.run(measure_folder(LocalWire(), folder)).file_count == files
