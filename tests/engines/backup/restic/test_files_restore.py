"""Restoring an application's files, with the real restic: undo, what is refused, and a restore that was cut off."""

import json
import os
import shutil
import signal
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

import pytest

from holdfast.core.contract.probes import Reading, State
from holdfast.core.contract.warnings import Code
from holdfast.engines.backup.restic.readings import read_files
from holdfast.engines.backup.restic.service import (
    placing,
    progress,
    pruning,
    repository,
    restoring,
    retention,
    rounds,
    settings,
)
from holdfast.engines.backup.restic.service.backups import back_up
from holdfast.engines.backup.restic.service.retention import expired_files
from holdfast.engines.backup.restic.service.rounds import back_up_all
from holdfast.engines.backup.schedule import DAY_S
from holdfast.host import commands, disks, locks, records
from holdfast.host.errors import HostError
from holdfast.host.peers import run_in_background
from holdfast.host.waiting import wait_until
from tests.support.file_backups import WITH_RESTIC, read, write

pytestmark = pytest.mark.slow


def fail(*_: object) -> None:
    raise HostError("the disk is full")


def cut_off(target: str) -> None:
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(restoring, "restore_folders", fail)
        with pytest.raises(HostError, match="full"):
            restoring.restore("app", target, only_missing=False)


@WITH_RESTIC
def test_uploads_since_a_restore_that_was_cut_off_are_saved(
    uploads: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    cut_off("latest")
    (uploads / "since").write_text("3")
    restoring.restore("app", "latest", only_missing=False)
    assert read(uploads) == {"old": "1"}
    restoring.restore("app", capsys.readouterr().out.split()[-1], only_missing=True)
    assert read(uploads) == {"old": "1", "new": "2", "since": "3"}


@WITH_RESTIC
def test_uploads_between_two_restores_from_the_other_site_come_back_by_undo(uploads: Path, tmp_path: Path) -> None:
    theirs = shutil.copytree(tmp_path / "repository", tmp_path.with_suffix(".site2") / "repository")
    target = f"latest@{theirs.parent.name}"
    restoring.restore("app", target, only_missing=True)
    (uploads / "since").write_text("3")
    for _ in range(2):
        restoring.restore("app", target, only_missing=False)
    assert read(uploads) == {"old": "1"}
    restoring.restore("app", repository.UNDO, only_missing=False)
    assert read(uploads) == {"old": "1", "new": "2", "since": "3"}


@WITH_RESTIC
def test_an_undo_that_was_cut_off_is_completed_by_the_next(uploads: Path) -> None:
    restoring.restore("app", "latest", only_missing=False)
    cut_off(repository.UNDO)
    restoring.restore("app", repository.UNDO, only_missing=False)
    assert read(uploads) == {"new": "2"}


@WITH_RESTIC
def test_an_undo_does_not_return_to_a_restore_of_long_ago(uploads: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(restoring, "REPEATED_WITHIN_S", 0)
    for target in ("latest", "latest", repository.UNDO):
        restoring.restore("app", target, only_missing=False)
    assert read(uploads) == {"old": "1"}


@WITH_RESTIC
def test_a_restore_can_be_undone_also_after_it_was_cut_off_and_given_twice_more(uploads: Path) -> None:
    cut_off("latest")
    write(uploads, old="")
    for _ in range(2):
        restoring.restore("app", "latest", only_missing=False)
        assert read(uploads) == {"old": "1"}
    restoring.restore("app", repository.UNDO, only_missing=False)
    assert read(uploads) == {"new": "2"}


@WITH_RESTIC
def test_only_what_is_missing_is_restored_if_the_present_files_cannot_be_saved(
    uploads: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(restoring, "back_up", lambda *_, **__: {"b": "the disk is full"})
    with pytest.raises(HostError, match="nothing was changed: the disk is full"):
        restoring.restore("app", "latest", only_missing=False)
    assert read(uploads) == {"new": "2"}
    restoring.restore("app", "latest", only_missing=True)
    assert read(uploads) == {"old": "1", "new": "2"}


@WITH_RESTIC
def test_without_a_fitting_backup_nothing_is_changed(uploads: Path, tmp_path: Path) -> None:
    refused = {
        ("other", "latest"): "no files of other on this host",
        ("app", repository.UNDO): "never restored here",
        ("app", "2020-01-01T00:00:00+00:00"): "is that old",
    }
    for (name, target), why in refused.items():
        with pytest.raises(HostError, match=why):
            restoring.restore(name, target, only_missing=False)
    (tmp_path / "KEY").write_text("another key")
    with pytest.raises(HostError, match=r"that old; b: .*wrong password"):
        restoring.restore("app", "latest", only_missing=False)
    assert read(uploads) == {"new": "2"}


@WITH_RESTIC
def test_the_second_host_backs_up_a_shared_folder_while_the_first_one_does_not(uploads: Path) -> None:
    first, shared = settings.read_settings(), (str(uploads),)
    first = replace(first, applications={"app": settings.Application(shared, "app-of-a-test", shared)})
    second = replace(first, host="b", applications={"app": settings.Application((), "app-of-a-test", (), shared)})

    def hosts_after_a_backup(late_s: float) -> list[str]:
        assert back_up_all(second.file_repositories, late_s) == {}
        return [each.host for each in repository.list_snapshots(second.file_repositories[0])]

    records.write(settings.SETTINGS, second)
    progress.set_restore_status("app")
    assert "only the first host" in back_up_all(second.file_repositories, 0)["b"]
    records.write(settings.SETTINGS, first)
    assert back_up_all(first.file_repositories) == {}
    records.write(settings.SETTINGS, second)
    (uploads / "later").write_text("3")
    assert hosts_after_a_backup(600) == ["a", "a"]
    assert hosts_after_a_backup(0) == ["a", "a", "b (shared)"]
    # A new volume: whatever is in it, it has not been restored yet.
    uploads.rename(uploads.with_name("lost"))
    uploads.mkdir()
    assert hosts_after_a_backup(0.001) == ["a", "a", "b (shared)"]
    records.write(settings.SETTINGS, first)
    restoring.restore("app", "latest", only_missing=False)
    assert read(uploads) == {"new": "2", "later": "3"}


def share(folder: Path) -> settings.Application:
    """Make it a folder that other hosts write to."""
    own = settings.Application((str(folder),), "app-of-a-test", (str(folder),))
    records.write(settings.SETTINGS, replace(settings.read_settings(), applications={"app": own}))
    return own


@WITH_RESTIC
@pytest.mark.skipif(
    "fd-based-mount" not in commands.run(("mount", "--version"), 10).stdout, reason="this mount ignores =recursive"
)
def test_a_new_server_follows_no_link_that_another_host_puts_into_a_shared_folder(
    uploads: Path, tmp_path: Path
) -> None:
    own, (place,) = share(uploads), settings.read_settings().file_repositories
    write(tmp_path / "programs", program="genuine")
    write(uploads / "a", **{str(each): os.urandom(50_000).hex() for each in range(300)})
    write(uploads / "z", program="of the application")
    (uploads / "link").symlink_to("a")
    with (uploads / "holes").open("w") as file:
        file.truncate(20_000_000)
    assert back_up("app", [place], lock_wait=repository.SHORT_LOCK_WAIT) == {}
    backup = repository.list_snapshots(place)[-1]
    write(uploads)

    def swap() -> None:
        wait_until("the directory", (uploads / "z").is_dir, 60, 0.001)
        (uploads / "z").rename(uploads / "y")
        (uploads / "z").symlink_to(tmp_path / "programs")

    run_in_background(swap)
    with suppress(HostError):
        restoring.restore_folders(place, backup, own, only_missing=False)
    assert read(tmp_path / "programs") == {"program": "genuine"}
    restoring.restore_folders(place, backup, own, only_missing=False)
    assert (read(uploads / "z"), (uploads / "link").readlink()) == ({"program": "of the application"}, Path("a"))
    assert (uploads / "holes").stat().st_blocks < 1000


def reading() -> Reading:
    """Return what `status` makes of the record."""
    answer = {
        "now": progress.read_progress().round_started_at,
        "note": json.loads(progress.PROGRESS.read_text()),
        "checks": {},
    }
    return read_files(answer, has_files=True)


@WITH_RESTIC
def test_a_backup_that_outlasts_its_turn_holds_up_no_other_one_and_still_ends(
    uploads: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    known = settings.read_settings()
    write(tmp_path / "large", film="1")
    slow = settings.Application((str(tmp_path / "large"),), "app-of-a-test")
    records.write(settings.SETTINGS, replace(known, applications={"a-slow-one": slow, **known.applications}))
    for name in settings.read_settings().applications:
        progress.set_restore_status(name)
    with (uploads / "holes").open("w") as file:
        file.truncate(2 * shutil.disk_usage(uploads).total)
    monkeypatch.setattr(rounds, "TURN_S", 0)
    running = dict[str, rounds.RunningBackup]()
    with locks.hold_lock(progress.application_lock("a-slow-one"), 0):
        assert rounds.run_round(running, known.file_repositories) == {}
        wait_until("the other backup", lambda: "app" not in running or running["app"].outcome.done(), 600)
        assert rounds.run_round(running, ()) == {}
        assert list(running) == ["a-slow-one"]
        found = reading()
        assert (found.state, "newest_backup" in found.facts) == (State.OK, False)
        assert "a-slow-one" in found.warnings[Code.BACKUP_OVERDUE]
        assert "uploads/holes" in found.warnings[Code.BACKUP_INCOMPLETE]
    running["a-slow-one"].outcome.result(600)
    assert rounds.run_round(running, ()) == {}
    assert Code.BACKUP_OVERDUE not in reading().warnings
    made = [(each.application, each.file_count) for each in repository.list_snapshots(known.file_repositories[0])]
    assert made == [("app", 1), ("app", 1), ("a-slow-one", 1)]


@WITH_RESTIC
def test_forged_duplicates_make_prune_delete_no_real_data(uploads: Path, tmp_path: Path) -> None:
    place = replace(settings.read_settings().file_repositories[0], is_local=True)
    root = Path(place.location)
    assert not pruning.has_duplicates(repository.restic(place, "prune", "--verbose"))
    twins = [shutil.copytree(root, tmp_path / f"twin{number}") for number in range(5)]
    (uploads / "new").write_text(text := os.urandom(50_000).hex())
    for each in (root, *twins):
        back_up("app", [replace(place, location=str(each))], lock_wait=repository.SHORT_LOCK_WAIT)
    for twin in twins:
        with max(twin.glob("data/*/*"), key=lambda each: each.stat().st_size).open("r+b") as pack:
            pack.write(bytes(1000))
        for part in ("data", "index"):
            shutil.copytree(twin / part, root / part, dirs_exist_ok=True)
    # One time in six restic keeps the real one by chance.
    with suppress(HostError):
        pruning.prune(place)
    assert repository.restic(place, "dump", "latest", str(uploads / "new")) == text


def test_the_backups_of_a_host_that_stood_in_expire_behind_those_of_the_first_one() -> None:
    def made(host: str, day: int, *paths: str) -> repository.Snapshot:
        return repository.Snapshot(f"{host} {day}", host, day * DAY_S, day * DAY_S, paths, application="app")

    found = [made("a", 1, "/own", "/shared"), made("b (shared)", 2, "/shared"), made("b", 20, "/own")]
    assert expired_files(found, 7 * DAY_S) == []
    assert expired_files([*found, made("a", 20, "/own", "/shared")], 7 * DAY_S) == ["a 1", "b (shared) 2"]


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can act as a folder's owner")
def test_files_are_not_called_restored_when_the_process_that_moves_them_is_killed(tmp_path: Path) -> None:
    with pytest.raises(HostError, match="was killed"):
        placing.run_as_owner(tmp_path.stat(), tmp_path, lambda: os.kill(os.getpid(), signal.SIGKILL))


@WITH_RESTIC
def test_files_that_do_not_fit_are_refused(uploads: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (place,) = settings.read_settings().file_repositories
    write(tmp_path / "restoring-killed", half="1")
    monkeypatch.setattr(placing, "ROOT", tmp_path)
    monkeypatch.setattr(disks, "START_FREE_MIB", shutil.disk_usage(uploads).total // disks.MIB)
    with pytest.raises(HostError, match="free disk space, and run it again"):
        placing.restore_via_staging(place, ("restore", f"latest:{uploads}"), uploads, ("--delete",), uploads.stat())
    assert (read(uploads), (tmp_path / "restoring-killed").exists()) == ({"new": "2"}, False)


@WITH_RESTIC
def test_a_restore_of_missing_files_says_how_many_came(uploads: Path, capsys: pytest.CaptureFixture[str]) -> None:
    for words in (f"restored in {uploads}: 1", "nothing was restored"):
        restoring.restore("app", "latest", only_missing=True)
        assert words in capsys.readouterr().out


@WITH_RESTIC
def test_files_that_the_last_round_lacked_do_not_wait_for_an_hour(uploads: Path) -> None:
    """When backups are added, the timer may come before the application's files are known to be here."""
    (place,) = settings.read_settings().file_repositories
    assert back_up_all([place]) == {}
    progress.set_restore_status("app")
    assert rounds.due_repositories() == [place]
    assert back_up_all([place]) == {}
    assert rounds.due_repositories() == []


@WITH_RESTIC
def test_retention_gives_way_to_a_lock_that_stays(uploads: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    place = replace(settings.read_settings().file_repositories[0], is_local=True)
    repository.run(place, "backup", "--stdin-from-command", "--", "sh", "-c", "kill -KILL $PPID")
    monkeypatch.setattr(retention, "find_expired", lambda found, *_, **__: [each.id for each in found])
    with ThreadPoolExecutor() as pool:
        try:
            for each in [pool.submit(retention.expire, place), pool.submit(pruning.prune, place)]:
                assert isinstance(each.exception(timeout=60), repository.LockedError)
        finally:
            shutil.rmtree(uploads.parent / "repository/locks")
    assert not Path(f"{place.location}.pruned").exists()
