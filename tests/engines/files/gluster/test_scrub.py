"""Copies of shared files that differ: what is found, which copy is wrong, and what `status` says."""

import json
import os
import threading
import uuid
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import patch

import pytest

from holdfast.core.contract.probes import Output, State
from holdfast.engines.files.gluster.readings import read_folder
from holdfast.engines.files.gluster.service import admission, comparison, fingerprints, handles, scrubbing
from holdfast.engines.files.gluster.service.comparison import (
    MISSING,
    Mounts,
    Version,
    find_differences,
    find_outvoted_bricks,
    list_children,
)
from holdfast.engines.files.gluster.service.listings import Listings
from holdfast.engines.files.gluster.service.witness import WitnessReply
from holdfast.host import disks, quarantine


@pytest.fixture
def mounts(tmp_path: Path) -> Mounts:
    for name in "abc":
        (tmp_path / name / "app/2026").mkdir(parents=True)
        (tmp_path / name / "app/2026/picture").write_text("whole")
        (tmp_path / name / "app/link").symlink_to("/")
        (tmp_path / name / f".glusterfs-{name}").mkdir()
        os.mkfifo(tmp_path / name / "app/pipe")
    return Mounts({name: tmp_path / name for name in "abc"}, tmp_path / "a", "a", tmp_path / "a")


def differing(mounts: Mounts) -> list[str]:
    return sorted(map(str, find_differences(mounts, list_children(mounts, Listings(), Path()))))


def scrub_all(mounts: Mounts) -> tuple[list[str], list[str]]:
    """Scrub without fingerprints, so that every entry is a suspect."""
    with patch.object(scrubbing, "find_sound_paths", return_value=set()):
        return comparison.scrub(mounts, scrubbing.select_suspects(mounts, scrubbing.list_all_paths(mounts)))


def test_equal_copies_do_not_differ_and_no_link_is_followed(mounts: Mounts) -> None:
    assert differing(mounts) == []


@pytest.mark.parametrize("text", ["", "who", "wrong"])
def test_other_contents_are_found(mounts: Mounts, text: str) -> None:
    (mounts.bricks["b"] / "app/2026/picture").write_text(text)
    assert differing(mounts) == ["app/2026/picture"]


def test_holes_are_not_read_unless_a_copy_has_data_there(mounts: Mounts) -> None:
    for brick in mounts.bricks.values():
        os.truncate(brick / "app/2026/picture", 2**42)
    assert differing(mounts) == []
    os.truncate(mounts.bricks["b"] / "app/2026/picture", 2**41)
    assert differing(mounts) == ["app/2026/picture"]
    for brick in mounts.bricks.values():
        os.truncate(brick / "app/2026/picture", 2**21)
    (mounts.bricks["b"] / "app/2026/picture").write_bytes(os.urandom(2**21))
    assert differing(mounts) == ["app/2026/picture"]


def test_what_only_some_copies_have_is_found(mounts: Mounts) -> None:
    (mounts.bricks["a"] / "app/2026/picture").unlink()
    (mounts.bricks["c"] / "app/.glusterfs").mkdir()
    assert differing(mounts) == ["app/.glusterfs", "app/2026/picture"]


def test_a_file_that_is_not_healed_is_reported(mounts: Mounts, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(comparison, "PAUSE_S", 0)
    monkeypatch.setattr(comparison, "HEAL_TIMEOUT_S", 0)
    (mounts.bricks["c"] / "app/2026/picture").write_text("")
    assert scrub_all(mounts) == ([], ["app/2026/picture"])


def test_a_file_that_is_healed_late_is_not_given_up(mounts: Mounts, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(comparison, "PAUSE_S", 0.01)
    picture = mounts.bricks["a"] / "app/2026/picture"
    picture.write_text("")
    threading.Timer(0.5, picture.write_text, ["whole"]).start()
    assert scrub_all(mounts) == (["app/2026/picture"], [])


def test_new_bricks_do_not_outvote_the_files_below_a_directory_that_they_lack(mounts: Mounts) -> None:
    (mounts.bricks["a"] / "app/new/deep").mkdir(parents=True)
    (mounts.bricks["a"] / "app/new/deep/picture").write_text("whole")
    paths = map(Path, ("app/new", "app/new/deep", "app/new/deep/picture"))
    assert list(find_differences(mounts, paths)) == [Path("app/new")]


@pytest.mark.parametrize(
    ("answers", "sound"),
    [
        ({"b": ("1", "2", ""), "c": ("1", "9", "")}, {"equal"}),
        ({"b": ("1", "2", ""), "c": ()}, set()),
        ({"b": ("1", "2", "")}, set()),
    ],
)
def test_an_entry_is_sound_only_if_all_servers_have_one_fingerprint(monkeypatch, answers, sound) -> None:
    def ask_witness(host, _request):
        if host not in answers:
            raise ConnectionRefusedError
        return WitnessReply(host, "a", fingerprints=answers[host])

    settings = SimpleNamespace(local_host="a", servers="abc", brick_path=Path("/brick"))
    monkeypatch.setattr(scrubbing, "read_settings", lambda: settings)
    monkeypatch.setattr(scrubbing, "read_fingerprints", lambda *_: ("1", "2", fingerprints.SUSPECT))
    monkeypatch.setattr(scrubbing, "ask_witness", ask_witness)
    assert scrubbing.find_sound_paths([Path("equal"), Path("differs"), Path("marked")]) == set(map(Path, sound))


def test_no_fingerprint_is_read_outside_the_brick(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(handles, "GFID_XATTR", "user.gfid")
    monkeypatch.setattr(fingerprints, "require_known_format", lambda: None)
    monkeypatch.setattr(fingerprints, "current_marks", set)
    brick, gfid = tmp_path / "brick", uuid.uuid4()
    (brick / "app").mkdir(parents=True)
    (brick / "app").chmod(0o777)
    (brick / "app/link").symlink_to(tmp_path)
    (brick / "app/file").write_text("whole")
    os.setxattr(brick / "app/file", "user.gfid", gfid.bytes)
    handles.create(brick / "app/file", handles.handle_of(brick, str(gfid)), "")
    (tmp_path / "outside").hardlink_to(brick / "app/file")
    paths = ("app/file", "app/link/outside", "../outside", f"{tmp_path}/outside")
    assert list(map(bool, fingerprints.read_fingerprints(brick, paths))) == [True, False, False, False]


WHOLE, CHANGED, OTHER, EMPTY = (Version("file", len(text), text) for text in ("whole", "wrong", "other", ""))


@pytest.mark.parametrize(
    ("versions", "wrong"),
    [
        ((WHOLE, CHANGED, WHOLE), ["b"]),
        ((WHOLE, CHANGED, OTHER), []),
        ((WHOLE, WHOLE, Version("file", 6, "longer")), ["c"]),
        ((EMPTY, EMPTY, WHOLE), ["a", "b"]),
        ((MISSING, MISSING, WHOLE), ["c"]),
        ((Version("unreadable", 5), Version("unreadable", 5), WHOLE), []),
    ],
)
def test_a_majority_outvotes_a_copy_unless_it_is_empty(versions: tuple[Version, ...], wrong: list[str]) -> None:
    assert find_outvoted_bricks(dict(zip("abc", versions, strict=True))) == wrong


def last(**found: object) -> dict[str, object]:
    return {"scrub": {"last": {"age_s": 60, "cause": scrubbing.ROUTINE, "healed": 0, "differing": 0, **found}}}


def due(cause: str, for_s: int) -> dict[str, object]:
    return {"scrub": {"due": {"cause": cause, "for_s": for_s}}}


@pytest.mark.parametrize(
    ("found", "state", "words"),
    [
        (last(), State.OK, ""),
        (last(healed=2, cause=scrubbing.UNCLEAN_STOP), State.OK, ""),
        (last(healed=2), State.OK, "check the disks"),
        (last(differing=1, example="'app/x'"), State.DEGRADED, "app/x"),
        (due(scrubbing.UNCLEAN_STOP, 5), State.STARTING, "being compared"),
        (due(scrubbing.UNCLEAN_STOP, 900), State.OK, "being compared"),
        (due(scrubbing.ROUTINE, 900), State.OK, ""),
        (last(cause=scrubbing.FIRST, healed=28), State.OK, ""),
        (due(scrubbing.ROUTINE, 3 * 86400), State.OK, "overdue"),
        ({"held_back": "b does not answer"}, State.DOWN, "out of date: b does not answer"),
        ({"file_system": "xfs"}, State.OK, "not on ext4"),
        ({"synchronous": False}, State.OK, "holdfast apply"),
    ],
)
def test_status_tells_of_scrubs_and_of_durability(found: dict[str, object], state: State, words: str) -> None:
    answer = {"mounted": True, "copies": dict.fromkeys("abc", True), "waiting": 0, **found}
    reading = read_folder(Output(0, json.dumps(answer)), brick_host="a")
    said = reading.reason or reading.warning
    assert reading.state is state
    assert words in said if words else not said


@pytest.mark.parametrize("has_space", [True, False])
def test_what_one_brick_alone_has_is_removed_if_the_quarantine_takes_it(
    mounts: Mounts, monkeypatch: pytest.MonkeyPatch, has_space: bool
) -> None:
    monkeypatch.setattr(disks, "UPLOADS_REFUSED_PERCENT", 100 if has_space else 0)
    monkeypatch.setattr(comparison, "PAUSE_S", 0)
    monkeypatch.setattr(comparison, "HEAL_TIMEOUT_S", 0)
    monkeypatch.setattr(handles, "GFID_XATTR", "user.gfid")
    own, other = mounts.bricks["a"] / "app", mounts.bricks["b"] / "app"
    for folder in ("folder", "full-folder"):
        (own / folder).mkdir()
    for file in ("file", "with-id", "on-two", "full-folder/file"):
        (own / file).touch()
    for file in ("on-two", "elsewhere"):
        (other / file).touch()
    (own / "new-link").symlink_to("2026")
    (own / "written").write_text("data")
    os.setxattr(own / "with-id", "user.gfid", uuid.uuid4().bytes)
    removed, left = ([Path(each).name for each in paths] for paths in scrub_all(mounts))
    unfinished, outvoted_names = {"file", "folder", "new-link"}, {"elsewhere", "full-folder", "with-id", "written"}
    kept = {path.name for path in quarantine.default_path(mounts.local_brick_path).glob("*/*/app/*")}
    assert kept == (outvoted_names if has_space else set())
    assert set(removed) == unfinished | kept
    assert set(left) == {"on-two"} | (outvoted_names - kept)


@pytest.mark.parametrize("is_serving", [False, True])
def test_unfinished_entries_are_removed_before_a_brick_starts(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, is_serving: bool
) -> None:
    monkeypatch.setattr(handles, "GFID_XATTR", "user.gfid")
    monkeypatch.setattr(admission, "read_settings", lambda: SimpleNamespace(brick_path=tmp_path))
    monkeypatch.setattr(admission, "has_volume_id", lambda: True)
    monkeypatch.setattr(admission, "is_serving", lambda: is_serving)
    admission.discard_unfinished_entries()
    assert tmp_path.is_dir()

    for folder in (".glusterfs", "folder"):
        (tmp_path / folder).mkdir()
    for file in ("file", "with-id"):
        (tmp_path / file).touch()
    (tmp_path / "link").symlink_to("with-id")
    (tmp_path / "written").write_text("data")
    os.setxattr(tmp_path / "with-id", "user.gfid", uuid.uuid4().bytes)
    before = set(tmp_path.iterdir())
    admission.discard_unfinished_entries()
    removed_names = {path.name for path in before - set(tmp_path.iterdir())}
    assert removed_names == (set() if is_serving else {"file", "folder", "link"})


def test_an_entry_gets_back_the_handle_that_a_power_cut_took(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(handles, "SETTLE_S", 0)
    # Only root may set the engine's own attribute.
    monkeypatch.setattr(handles, "GFID_XATTR", "user.gfid")
    (tmp_path / "app").mkdir()
    for name in ("app/picture", "app/without-an-id"):
        (tmp_path / name).write_text("whole")
    top, app, picture = (f"{digit * 8}-0000-0000-0000-000000000001" for digit in "0ab")
    for name, gfid in {"": top, "app": app, "app/picture": picture}.items():
        os.setxattr(tmp_path / name, "user.gfid", uuid.UUID(gfid).bytes)
    assert handles.restore(tmp_path) == ["app", "app/picture"]
    assert (tmp_path / ".glusterfs/aa/aa" / app).readlink() == Path(f"../../00/00/{top}/app")
    assert (tmp_path / ".glusterfs/bb/bb" / picture).samefile(tmp_path / "app/picture")
    assert handles.restore(tmp_path) == []
