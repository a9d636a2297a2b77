"""A large source travels in parts, and later only those that changed do."""

import base64
import io
import json
import os
import shutil
import tarfile
from itertools import groupby
from operator import itemgetter
from pathlib import Path

import pytest

from holdfast.config.load import source_digest
from holdfast.config.sources.project_folder import ProjectFolder
from holdfast.core.service import build, manifests, pieces, unpack
from holdfast.core.service.archives import extract_safely
from holdfast.core.service.pieces import BUNDLES, LARGE_BYTES, PIECES
from holdfast.state import releases
from holdfast.state.releases import Releases, pack_to_bytes, pieces_of, split_tree

KIB = 1024


@pytest.fixture
def site(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """A site with 200 small files in 20 directories, a large one, a program and a link."""
    monkeypatch.setattr("holdfast.host.ledger.LEDGER", tmp_path / "ledger.json")
    monkeypatch.setattr(releases, "_SPLIT_THRESHOLD_BYTES", 512 * KIB)
    monkeypatch.setattr(pieces, "BUNDLE_BYTES", 128 * KIB)
    root = tmp_path / "site"
    for number in range(200):
        path = root / f"d{number % 20}" / f"{number}.php"
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(f"{number}" * 2 * KIB)
    (root / "media").mkdir()
    (root / "media/film").write_bytes(b"film" * LARGE_BYTES)
    (root / "run").write_text("#!/bin/sh\n")
    (root / "run").chmod(0o755)
    (root / "d1/link").symlink_to("../run")
    return root


def released(root: Path, monkeypatch: pytest.MonkeyPatch) -> tuple[Path, int]:
    """Bring a source to a server as an apply does; return where it is there, and how many parts had to travel."""
    store, digest = Releases(root.parent / "store"), source_digest(ProjectFolder(root))
    store.store(digest, lambda: ProjectFolder(root).list_files())
    place = {"path": str(root.parent / "releases" / digest[:12]), "beside": ""}
    parts = sorted(pieces_of(store.archive_path(digest)))

    def send(content: str, **more: str) -> None:
        data = store.archive_path(content).read_bytes()
        monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(data)))
        unpack.answer(place | more | {"size_bytes": len(data), "keep": 5})

    missing = unpack.answer(place | {"pieces": parts})["missing"] if parts else []
    for piece in missing:
        send(piece, piece=piece)
    send(digest)
    return Path(place["path"]), len(missing)


def contents(root: Path) -> dict[str, object]:
    own = (path for path in root.rglob("*") if not str(path.relative_to(root)).startswith((PIECES, BUNDLES[:-1])))
    return {
        str(path.relative_to(root)): path.readlink()
        if path.is_symlink()
        else (path.stat().st_mode, path.read_bytes())
        for path in own
        if path.is_symlink() or path.is_file()
    }


@pytest.mark.slow
def test_only_what_changed_travels(site: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    first, parts = released(site, monkeypatch)
    assert contents(first) == contents(site)
    assert parts > 5
    (site / "d3/3.php").write_text("new")
    second, changed = released(site, monkeypatch)
    assert contents(second) == contents(site)
    assert changed == 1
    assert (second / "media/film").samefile(first / "media/film")
    assert any(path.samefile(first / path.relative_to(second)) for path in second.rglob("*.php"))
    assert (first / "d3/3.php").read_bytes() != b"new"
    # What no release of the line has any more is gone here, too.
    store = Releases(site.parent / "store")
    store.select_releases({"app": source_digest(ProjectFolder(site))})
    kept = pieces_of(store.archive_path(source_digest(ProjectFolder(site))))
    assert store.stored_digests() == {source_digest(ProjectFolder(site)), *kept}


@pytest.mark.slow
def test_a_new_release_inherits_no_damage(site: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    first, _ = released(site, monkeypatch)
    for path in first.rglob("*.php"):
        path.write_text("damaged")
    (site / "d3/3.php").write_text("new")
    assert contents(released(site, monkeypatch)[0]) == contents(site)


def test_a_link_in_the_former_release_does_not_become_part_of_the_next(tmp_path: Path) -> None:
    (former := tmp_path / "former").mkdir()
    (outside := tmp_path / "outside").write_text("theirs")
    (former / "page").symlink_to(outside)
    (own := tmp_path / "own").write_text("ours")
    with tarfile.open(fileobj=io.BytesIO(pack_to_bytes([("page", own, 0o644)]))) as bundle:
        extract_safely(bundle, tmp_path / "next", unpacked_dirs={bundle: former})
    assert (tmp_path / "next/page").read_text() == "ours"


def test_each_application_keeps_its_own_number_of_releases(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("holdfast.host.ledger.LEDGER", tmp_path / "ledger.json")
    data = pack_to_bytes([])
    for path in ("one/releases/1", "two/releases/1", "two/releases/2"):
        monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(data)))
        unpack.answer({"path": str(tmp_path / path), "beside": "", "size_bytes": len(data), "keep": 1})
    kept = sorted(str(path.relative_to(tmp_path)) for path in tmp_path.glob("*/releases/[0-9]"))
    assert kept == ["one/releases/1", "two/releases/2"]


def test_a_small_source_travels_whole(site: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(releases, "_SPLIT_THRESHOLD_BYTES", 2**30)
    there, parts = released(site, monkeypatch)
    assert (contents(there), parts) == (contents(site), 0)


def test_one_large_directory_is_no_single_bundle() -> None:
    found = pieces.group_into_bundles({f"pictures/{number}": 100 * KIB for number in range(3000)})
    assert max(map(len, found.values())) < 200


def test_a_server_that_builds_gets_the_source_in_pieces(site: Path, tmp_path: Path) -> None:
    (kept := tmp_path / PIECES).mkdir()
    (kept / "former").touch()
    parts = split_tree(ProjectFolder(site).list_files(), tmp_path)
    for piece, file in parts.pieces.items():
        unpack.store_piece(kept / piece, io.BytesIO(pack_to_bytes([file])))
    (own := tmp_path / "own").mkdir()
    build.unpack_source(io.BytesIO(pack_to_bytes(parts.other_files)), dict(parts.names), kept, own)
    assert source_digest(ProjectFolder(own)) == source_digest(ProjectFolder(site))
    assert (own / "media/film").stat().st_nlink == 1, "the build may change its files, and not those of the next"
    assert {path.name for path in kept.iterdir()} == set(parts.pieces)


@pytest.mark.slow
def test_of_what_was_built_only_what_changed_travels(
    site: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    store = Releases(tmp_path / "store")

    def built() -> int:
        own = shutil.copytree(site, tmp_path / "own", symlinks=True)
        build.send_release(own, (), store.stored_digests())
        shutil.rmtree(own)
        events = [json.loads(line) for line in capsys.readouterr().out.splitlines()]
        for part, chunks in groupby(events, itemgetter("part")):
            with store.open_new_archive(source_digest(ProjectFolder(site)) if part == "release" else part) as file:
                file.writelines(base64.b64decode(each["data"]) for each in chunks)
        assert contents(released(site, monkeypatch)[0]) == contents(site)
        return len({each["part"] for each in events} - {"release"})

    monkeypatch.setattr(build, "FOLDER", tmp_path / "build")
    for name in ("--version", "two\nlines", "back\\slash", "caf\udce9"):
        (site / name).write_text("odd")
    assert built() > 5
    for path in site.rglob("*.php"):
        path.touch()
    (site / "d3/3.php").write_text("new")
    assert built() == 1


def test_a_release_gets_one_time_and_its_damage_is_not_hidden(site, monkeypatch):
    release, _ = released(site, monkeypatch)
    manifests.set_file_times(release, 1_000_000)
    assert {path.lstat().st_mtime for path in release.rglob("*") if not path.is_dir()} == {1_000_000}
    assert manifests.find_damaged_files(release) == []
    (release / "run").write_text("damaged")
    manifests.set_file_times(release, 2_000_000)
    assert manifests.find_damaged_files(release) == ["run"]


def test_the_time_of_a_release_advances_only_when_it_goes_live(tmp_path):
    store = Releases(tmp_path / "store")
    old, new = "a" * 64, "b" * 64

    def has_advanced(*history, is_undo=False):
        os.utime(store.archive_path(history[-1]), (1, 1))
        store.set_history("app", history, is_undo)
        return store.archive_path(history[-1]).stat().st_mtime > 1

    for digest in (old, new):
        store.store(digest, tuple)
    assert [has_advanced(old), has_advanced(old), has_advanced(old, new), has_advanced(old)] == [
        True,
        False,
        True,
        True,
    ]
    assert [has_advanced(old, new), has_advanced(old, is_undo=True)] == [True, False]
