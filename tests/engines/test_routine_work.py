"""Routine work on a shared folder touches what has changed, and misses none of it."""

import json
import os
import shutil
import time
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from typing import IO

import pytest

from holdfast.engines.backup.restic.service import backups, local_copy, placing, settings
from holdfast.engines.backup.schedule import DAY_S
from holdfast.engines.files.gluster.service import comparison, scrubbing
from holdfast.engines.files.gluster.service.comparison import Mounts
from holdfast.engines.files.gluster.service.freshness import is_confirmed
from holdfast.engines.files.gluster.service.witness import WitnessReply
from holdfast.engines.files.rsync.service import changes, copying
from holdfast.features.app_import.uploads import INCOMING
from holdfast.host import commands, records

SERVING = WitnessReply("b", "a", is_serving=True)
ODD_NAMES = ("#hash", "new\nline", "star*[", "back\\slash", "both\\*", "\\#012", "- dash", os.fsdecode(b"\xff"))


@pytest.mark.parametrize(
    ("witnesses", "confirmed"),
    [
        ([SERVING], True),
        ([], False),
        ([replace(SERVING, is_serving=False)], False),
        ([WitnessReply("", "", is_serving=True)], False),
        ([SERVING, replace(SERVING, pending_heals=1)], False),
    ],
)
def test_a_brick_is_current_only_if_another_in_service_says_so(
    witnesses: list[WitnessReply], confirmed: bool
) -> None:
    assert is_confirmed(witnesses) is confirmed


@pytest.fixture
def bricks(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Mounts:
    for name in ("DUE_FILE", "REPORT_FILE", "TORN_SINCE_FILE", "DIFFERING_FILE"):
        monkeypatch.setattr(scrubbing, name, tmp_path / name)
    monkeypatch.setattr(scrubbing, "find_sound_paths", lambda _: set())
    monkeypatch.setattr(comparison, "PAUSE_S", 0)
    monkeypatch.setattr(comparison, "HEAL_TIMEOUT_S", 0)
    for brick in "abc":
        (tmp_path / brick / "app").mkdir(parents=True)
        for name in ("old", "torn", "lost"):
            (tmp_path / brick / "app" / name).write_text("whole")
    return Mounts({brick: tmp_path / brick for brick in "abc"}, tmp_path / "a", "a", tmp_path / "a")


def test_after_an_unclean_stop_only_recent_changes_are_compared(bricks: Mounts) -> None:
    folder = bricks.local_brick_path / "app"
    time.sleep(0.05)
    records.write(scrubbing.TORN_SINCE_FILE, time.time() - 0.02)
    (folder / "torn").write_text("")
    # As in an import.
    os.utime(folder / "torn", (0, 0))
    (folder / "lost").unlink()
    assert sorted(map(str, scrubbing.suspect_paths(bricks, scrubbing.UNCLEAN_STOP) or ())) == [
        "app",
        "app/lost",
        "app/torn",
    ]
    (bricks.bricks["b"] / "app/old").write_text("wrong")
    assert comparison.scrub(bricks, scrubbing.suspect_paths(bricks, scrubbing.UNCLEAN_STOP))[1] == [
        "app/lost",
        "app/torn",
    ]
    assert scrubbing.suspect_paths(bricks, scrubbing.ROUTINE) is None


def test_a_partial_scrub_forgets_no_difference_and_postpones_no_full_one(bricks: Mounts) -> None:
    scrubbing.record_result(scrubbing.ROUTINE, 0, ["app/old"], is_full=True)
    full = scrubbing.last_report()
    records.write(scrubbing.TORN_SINCE_FILE, time.time() + 1)
    for cause in (scrubbing.UNCLEAN_STOP, scrubbing.RETRY):
        assert list(scrubbing.suspect_paths(bricks, cause) or ()) == [Path("app/old")]
    scrubbing.record_result(scrubbing.RETRY, 1, [], is_full=False)
    partial = scrubbing.last_report()
    assert full
    assert partial
    assert partial.ended_at > partial.last_full_at() == full.ended_at


@pytest.mark.usefixtures("bricks")
def test_a_repeated_request_does_not_make_a_due_scrub_younger(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(scrubbing, "read_settings", lambda: SimpleNamespace(servers="abc"))
    monkeypatch.setattr(commands, "systemctl", lambda *_, **__: None)
    scrubbing.DUE_FILE.write_text(scrubbing.UNCLEAN_STOP)
    os.utime(scrubbing.DUE_FILE, (0, 1000))
    scrubbing.request(scrubbing.next_cause())
    assert scrubbing.DUE_FILE.stat().st_mtime == 1000


def test_a_full_scrub_rests_and_heals_in_batches(bricks: Mounts, monkeypatch: pytest.MonkeyPatch) -> None:
    rests = list[float]()
    monkeypatch.setattr(comparison, "MAX_DIFFERENCES", 1)
    # Count only this module's sleeps: threads that other tests have left behind may sleep too.
    monkeypatch.setattr(comparison, "time", SimpleNamespace(monotonic=time.monotonic, sleep=rests.append))
    assert comparison.scrub(bricks, [Path("app/old")]) == ([], [])
    assert not rests
    paths = list(map(Path, ("app", "app/lost", "app/old", "app/torn")))
    assert comparison.scrub(bricks, paths, throttle=True) == ([], [])
    assert len(rests) == 4
    for name in ("old", "torn"):
        (bricks.bricks["b"] / "app" / name).write_text("")
    assert comparison.scrub(bricks, paths, throttle=True)[1] == ["app/old", "app/torn"]


@pytest.mark.parametrize(
    ("nodes", "is_reused"),
    [
        ([(1, 2000), (2, 2020)], False),
        pytest.param([(1, 2000), (1, 2000)], False, id="hard links"),
        ([(1, 2000), (1, 2020)], True),
        ([(1, 2020), (1, 2021)], True),
    ],
)
def test_an_inode_that_two_files_had_during_a_backup_is_found(nodes: list[tuple[int, int]], is_reused: bool) -> None:
    listing = [
        json.dumps({"type": "file", "path": "/srv/x", "inode": inode, "ctime": f"{year}-01-01T00:00:00.123456789Z"})
        for inode, year in nodes
    ]
    assert local_copy.has_reused_inode(map(str.encode, ["{}", *listing]), "/srv", started_at=1.3e9) is is_reused


@pytest.mark.parametrize(
    ("is_current", "outcome", "mount_age_s", "read", "signed"),
    [
        ("true", "sound", 0, ["copy"], "copy"),
        ("false", "sound", 0, ["mount"], "mount"),
        ("true", "unsound", 0, ["copy", "mount"], "mount"),
        ("true", "incomplete", 0, ["copy", "mount"], "mount"),
        ("true", "failed", 0, ["copy", "mount"], "mount"),
        ("true", "sound", DAY_S, ["mount"], "mount"),
    ],
)
def test_a_backup_reads_the_local_copy_only_while_it_can_be_trusted(
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    is_current: str,
    outcome: str,
    mount_age_s: float,
    read: list[str],
    signed: str,
) -> None:
    sources, receipts = list[str](), list[str]()

    def make_snapshot(_place: object, arguments: list[str], wrapper: tuple[str, ...], _: Path) -> tuple[object, str]:
        assert {f"--exclude={tmp_path}/{name}" for name in (placing.BULK_LOAD_FOLDER, INCOMING)} <= set(arguments)
        sources.append("copy" if "/copy" in wrapper else "mount")
        exit_code = {"incomplete": 3, "failed": 1}.get(outcome, 0)
        return commands.Result("restic", exit_code, stderr="error: read x: input/output error"), sources[-1]

    place, parent = settings.Repository("b", ""), tmp_path / "parent"
    copy = settings.LocalCopy("/copy", str(tmp_path), (is_current,))
    parent.touch()
    os.utime(parent, (0, time.time() - mount_age_s))
    monkeypatch.setattr(
        backups, "read_settings", lambda: settings.ResticSettings("a", 7, (place,), {}, local_copy=copy)
    )
    monkeypatch.setattr(backups, "parent_file", lambda *_: parent)
    monkeypatch.setattr(backups, "make_snapshot", make_snapshot)
    monkeypatch.setattr(backups, "sign_snapshot", lambda *arguments: receipts.append(arguments[-1]))
    monkeypatch.setattr(local_copy, "is_reliable", lambda *_: outcome != "unsound")
    folders = (str(tmp_path),)
    backups.back_up_one(settings.Application(folders, "app", folders), "a", place, "", ("app",))
    assert (sources, receipts) == (read, [signed])


def test_a_dry_run_is_read_from_a_pipe(monkeypatch: pytest.MonkeyPatch) -> None:
    def run(*_: object, stdout: IO[bytes]) -> commands.Result:
        stdout.write(b'{"message_type": "verbose_status", "action": "updated", "item": "/a", "size": 7}\n' * 5000)
        return commands.Result("restic", 1, stderr='{"message_type": "error", "item": "/b"}')

    monkeypatch.setattr(placing, "run", run)
    found = placing.list_differences(settings.Repository("b", ""))
    assert found == [placing.Difference("updated", "/a", 7)] * 5000 + [placing.Difference("restored", "/b")]


def test_an_empty_folder_is_restored_without_a_dry_run(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    calls = list[tuple[str, ...]]()
    monkeypatch.setattr(placing, "ROOT", tmp_path)
    monkeypatch.setattr(placing, "describe_space_shortage", lambda *_: "")
    monkeypatch.setattr(placing, "run_as_owner", lambda *_: None)
    monkeypatch.setattr(placing, "restic", lambda _, *arguments: calls.append(arguments[:-1]))
    monkeypatch.setattr(placing, "list_differences", lambda *_: pytest.fail("a dry run"))
    placing.restore_via_staging(
        settings.Repository("b", ""), ("restore",), tmp_path / "new", (), tmp_path.stat(), (), 100
    )
    assert calls == [("restore", "--quiet", "--target")]


def contents(folder: Path) -> dict[Path, str | None]:
    return {path.relative_to(folder): path.read_text() if path.is_file() else None for path in folder.rglob("*")}


@pytest.fixture
def transfer(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> copying.Transfer:
    """Two equal folders. Each is its own local copy."""
    if not shutil.which("rsync"):
        pytest.skip("needs rsync")
    monkeypatch.setattr(copying, "SLOW_PASS_S", 0)
    source, target = tmp_path / "source", tmp_path / "target"
    for name in ("same", "becomes-folder", "moved/deep/file", "becomes-file/x", *(f"odd/{x}" for x in ODD_NAMES)):
        (source / name).parent.mkdir(parents=True, exist_ok=True)
        (source / name).write_text("1")
    shutil.copytree(source, target)
    command, backup = ("rsync", "--links", "--perms", "--times"), ("--backup", f"--backup-dir={tmp_path}/replaced")
    folders = (f"{source}/", f"{target}/")
    locations = (*folders, f"{source}/", *folders)
    return copying.Transfer(str(target), command, backup, *locations, os.environ, lambda: None, False)


def test_a_quick_pass_copies_and_deletes_what_has_changed(transfer: copying.Transfer, tmp_path: Path) -> None:
    source, target = Path(transfer.source), Path(transfer.target)
    history = copying.copy_folder(transfer, None)
    (source / "moved").rename(source / "renamed")
    (source / "becomes-folder").unlink()
    (source / "becomes-folder").mkdir()
    shutil.rmtree(source / "becomes-file")
    (source / "becomes-file").write_text("2")
    for name in ODD_NAMES:
        (source / "odd" / name).rename(source / name)
    after = copying.copy_folder(transfer, history)
    assert contents(target) == contents(source)
    assert history
    assert after
    assert after.full_pass_ended_s == history.full_pass_ended_s, "it was no full pass"
    assert (tmp_path / "replaced/moved/deep/file").exists()
    assert b"same" not in after.updated_paths


def test_a_change_right_after_a_copy_is_not_missed(transfer: copying.Transfer) -> None:
    history = copying.copy_folder(transfer, None)
    for text, nanoseconds in (("2", 1), ("3", 2)):
        Path(transfer.source, "same").write_text(text)
        os.utime(Path(transfer.source, "same"), ns=(0, nanoseconds))
        history = copying.copy_folder(transfer, history)
        assert Path(transfer.target, "same").read_text() == text


@pytest.mark.parametrize("obstacle", ["refused", "many", "old"])
def test_a_full_pass_takes_the_place_of_a_quick_one(
    transfer: copying.Transfer, monkeypatch: pytest.MonkeyPatch, obstacle: str
) -> None:
    history = copying.copy_folder(transfer, None)
    Path(transfer.source, "new").write_text("1")
    stale = replace(transfer, local_source=transfer.target)
    if obstacle == "many":
        monkeypatch.setattr(changes, "MAX_PATHS", 0)
        stale = replace(transfer, local_source=f"{transfer.target}odd/")
    elif obstacle == "refused":
        stale = replace(transfer, local_source=f"{transfer.source}missing/")
    else:
        copying.copy_folder(stale, history)
        assert not Path(transfer.target, "new").exists(), "a quick pass trusts the local copies"
        monkeypatch.setattr(copying, "FULL_EVERY_S", 0)
    copying.copy_folder(stale, history)
    assert Path(transfer.target, "new").exists()


def test_a_name_that_a_server_cannot_be_asked_for_is_copied_all_the_same(
    transfer: copying.Transfer, tmp_path: Path
) -> None:
    module = f"[app]\npath = {transfer.source}\n" + ("" if os.getuid() else "uid = 0\n")
    (tmp_path / "rsyncd.conf").write_text(f"use chroot = no\nlog file = /dev/null\n{module}")
    server = {"RSYNC_CONNECT_PROG": f"rsync --daemon --config={tmp_path}/rsyncd.conf"}
    remote = replace(transfer, source="rsync://far/app/", environment=os.environ | server)
    history = copying.copy_folder(remote, None)
    Path(transfer.source, "both\\*").write_text("1")
    copying.copy_folder(remote, history)
    assert contents(Path(transfer.target)) == contents(Path(transfer.source))


def test_a_quick_pass_does_not_follow_a_source_that_was_emptied(transfer: copying.Transfer) -> None:
    history, before = copying.copy_folder(transfer, None), contents(Path(transfer.target))
    commands.output(("find", transfer.source, "-type", "f", "-delete"), 10)
    with pytest.raises(copying.SuspectSourceError):
        copying.copy_folder(transfer, history)
    assert contents(Path(transfer.target)) == before
