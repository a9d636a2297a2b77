"""The life of a backup that all engines share: due, retry, restore test, a copy beside, and what `status` says."""

import json
import time
from dataclasses import replace
from datetime import UTC, datetime
from itertools import count
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from holdfast.core.contract.probes import State
from holdfast.core.contract.warnings import Code
from holdfast.engines.backup import status
from holdfast.engines.backup.pgbackrest.readings import read_backup
from holdfast.engines.backup.pgbackrest.service import backups, engine, flags, restore_test
from holdfast.engines.backup.restic.readings import read_files
from holdfast.engines.backup.restic.service import backups as file_backups
from holdfast.engines.backup.restic.service.progress import BackupProgress as FilesProgress
from holdfast.engines.backup.restic.service.settings import Repository, ResticSettings
from holdfast.engines.backup.schedule import DAY_S, HOUR_S, WEEK_S, is_backup_due, is_due, retry_at
from holdfast.engines.database.mariadb.readings import read_archive
from holdfast.engines.database.mariadb.service import archive, archive_progress
from holdfast.engines.database.mariadb.service.archive import unresolved_failures
from holdfast.engines.database.mariadb.service.archive_progress import ArchiveProgress, BackupRun, RepositoryState
from holdfast.engines.database.mariadb.service.catalog import CatalogEntry, LocalBinlog
from holdfast.engines.database.mariadb.service.state import MemberState
from holdfast.host import commands, records, restore_tests, restored_copies
from holdfast.host.errors import HostError
from holdfast.host.restore_tests import NO_REPOSITORY, RestoreTest, run_next_test
from holdfast.host.restored_copies import RestoredCopy
from tests.support.backups import full

NOON = datetime(2026, 12, 18, 12, 0, tzinfo=UTC).timestamp()


def fail(*_: object, **__: object) -> str:
    raise HostError("the disk is full")


# Due, and retry


@pytest.mark.parametrize(
    ("schedule", "age_s", "due"),
    [
        ("02:30", NOON, True),
        ("02:30", 9 * HOUR_S, False),
        ("02:30", 10 * HOUR_S, True),
        ("14:00", 21 * HOUR_S, False),
    ],
    ids=["never", "after today's time", "before it", "today's time has not come"],
)
def test_a_backup_is_due_unless_one_began_since_its_time(schedule: str, age_s: float, due: bool) -> None:
    assert is_backup_due(NOON, schedule, NOON - age_s) is due


@pytest.mark.parametrize("period_s", [HOUR_S, DAY_S, WEEK_S])
def test_a_timer_that_is_a_minute_early_skips_no_turn(period_s: float) -> None:
    assert is_due(NOON, NOON - period_s + 60, period_s)
    assert not is_due(NOON, NOON - period_s / 2, period_s)


@pytest.mark.parametrize(("took_s", "pause_s"), [(1, 60), (100, 1000), (5 * HOUR_S, DAY_S)])
def test_a_failed_retry_waits_ten_times_as_long_as_it_ran_within_bounds(took_s: float, pause_s: float) -> None:
    assert retry_at(NOON - took_s, NOON, was_retry=True) == NOON + pause_s


def test_postgres_backs_off_from_the_second_failure(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(backups, "back_up", fail)
    monkeypatch.setattr(backups, "time", SimpleNamespace(time=count(NOON, 100).__next__))
    first = backups.try_backup("shop", 1, "full", backups.BackupState())
    pause_s = first.retry_at - (NOON + 100)
    assert (pause_s, backups.try_backup("shop", 1, "full", first).retry_at - (NOON + 300)) == (60, 1000)


def test_postgres_retries_after_the_pause_and_not_before(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(backups, "query_info", lambda *_: [])
    monkeypatch.setattr(backups, "back_up", fail)
    first = backups.back_up_if_due("shop", 1, "02:30", backups.BackupState(newest_end=5))
    assert (first.error, first.newest_end, first.retry_at > time.time()) == ("the disk is full", 5, True)
    assert backups.back_up_if_due("shop", 1, "02:30", first) is first
    assert backups.back_up_if_due("shop", 1, "02:30", replace(first, retry_at=1)).retry_at > time.time()


@pytest.mark.parametrize(("was_retry", "pause_s"), [(False, 60), (True, 1000)])
def test_mariadb_retries_after_the_pause_and_not_before(was_retry: bool, pause_s: float) -> None:
    known = ArchiveProgress(
        repositories={"b": RepositoryState()}, last_run=BackupRun(NOON - 100, 100, {"b": "it is full"}, was_retry)
    )
    assert [archive.due_repositories(NOON + pause_s + each, "02:30", known) for each in (-1, 1)] == [[], ["b"]]


@pytest.fixture
def mariadb(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Any:
    """The facts of a member that serves, with two empty repositories; ``uploads`` names those that got something."""
    facts = SimpleNamespace(host="a", repositories=["b", "c"], schedule="02:30", uploads=[])
    for module in (archive, archive_progress):
        monkeypatch.setattr(module, "FOLDER", tmp_path)
    monkeypatch.setattr(archive, "fetch_state", lambda *_: MemberState("runs", "replica", cluster="one"))
    monkeypatch.setattr(archive, "local_binlogs", lambda: [LocalBinlog("", "binlog.1", 0, 9, 0)])
    monkeypatch.setattr(archive, "upload", lambda _facts, repository, *_: facts.uploads.append(repository))
    return facts


def test_mariadb_backs_off_from_the_second_failure(mariadb: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(archive, "upload", fail)
    for was_retry in (False, True):
        archive.back_up(mariadb)
        assert archive_progress.read_progress().last_run.was_retry is was_retry


def test_the_scheduled_backup_of_mariadb_after_a_manual_one_does_nothing(mariadb: Any) -> None:
    archive_progress.update_progress(repositories={"b": RepositoryState(), "c": RepositoryState()})
    archive.main(mariadb, "run")
    after = archive_progress.read_progress()
    archive.main(mariadb, "due")
    assert (mariadb.uploads, archive_progress.read_progress()) == (["b", "c"], after)


def test_no_backup_is_claimed_when_the_only_one_that_was_due_fails(
    mariadb: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    archive_progress.update_progress(
        repositories={"b": RepositoryState(), "c": RepositoryState(last_backup_at=time.time())}
    )
    monkeypatch.setattr(archive, "upload", fail)
    assert archive.back_up(mariadb, only_due=True) == {"b": "the disk is full"}
    assert not archive_progress.read_progress().newest_backup_at


def test_a_repository_that_stays_silent_is_reported(mariadb: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(archive, "read_catalog", lambda _: ((), {"c": "c does not answer"}))
    archive_progress.update_progress(
        repositories={"c": RepositoryState(error="c does not answer", failing_since=NOON)}
    )
    known = ArchiveProgress(repositories=archive.archive_binlogs(mariadb, "one"))
    found = read_archive(records.dump({"now": NOON + status.ARCHIVE_LAG_S + 1, "note": known}))
    said = "the binlog has not reached the repository on c since 2026-12-18 12:00 UTC: c does not answer"
    assert found.warnings == {Code.ARCHIVING_FAILING: said}


# Restore tests


def test_repositories_take_turns_and_a_failure_keeps_the_last_success() -> None:
    first = run_next_test(
        ["1", "2"], {"1": RestoreTest(started_at=5, last_passed_at=5)}, lambda name: f"{name} was read"
    )
    assert (first["1"].started_at, first["2"].last_passed_at, first["2"].summary) == (
        5,
        first["2"].started_at,
        "2 was read in 0 s",
    )
    second = run_next_test(["1", "2"], first, fail)
    assert (second["1"].failure_reason, second["1"].last_passed_at, second["2"]) == (
        "the disk is full",
        5,
        first["2"],
    )


def test_a_test_before_the_first_backup_is_no_failure_but_one_after_the_last_has_vanished_is() -> None:
    assert run_next_test([], {}, fail) == {}
    none = run_next_test([], {"1": RestoreTest(started_at=5, last_passed_at=5)}, fail)
    assert none[NO_REPOSITORY].failure_reason
    assert list(run_next_test(["1"], none, str)) == ["1"], "until one is tested"


def test_an_operator_is_told_only_of_tests_that_ran_for_the_command(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(commands, "systemctl", lambda *_, **__: None)
    old = ("old", RestoreTest(5, "it was damaged"))
    with pytest.raises(HostError, match="no backup was tested: if a backup exists, see journalctl -u unit"):
        restore_tests.run_test_unit("unit", lambda: [("old", RestoreTest(5, last_passed_at=5))])
    assert restore_tests.run_test_unit("unit", lambda: [old, ("new", RestoreTest(time.time(), summary="all read"))])
    assert capsys.readouterr().out == "new: all read\n"
    assert not restore_tests.run_test_unit("unit", lambda: [("new", RestoreTest(time.time(), "it is damaged"))])


# A copy beside the database


@pytest.fixture
def copy(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> RestoredCopy:
    """A copy of which an interrupted run has left something."""
    monkeypatch.setattr(restored_copies, "SPARE_BYTES", 0)
    (tmp_path / "copy/left").mkdir(parents=True)
    return RestoredCopy(tmp_path / "copy", restored_copies.run, lambda _: None)


def test_a_copy_begins_empty_and_stays_only_if_it_is_meant_to(copy: RestoredCopy) -> None:
    with copy.restoring(1) as folder:
        assert (list(folder.iterdir()), folder.stat().st_mode & 0o777) == ([], 0o700)
    assert folder.exists()
    with copy.restoring_temporarily(1):
        pass
    assert not folder.exists()


def test_nothing_is_restored_without_room(copy: RestoredCopy) -> None:
    with pytest.raises(HostError, match="no space for a copy"), copy.restoring(10**18):
        pytest.fail("it would fill the disk of the database")
    assert not copy.folder.exists()


def test_a_failed_restore_is_removed_and_its_own_error_is_reported(copy: RestoredCopy) -> None:
    with pytest.raises(HostError, match="full"), copy.restoring(1):
        fail()
    assert not copy.folder.exists()

    def stop(folder: Path) -> None:
        if folder.exists():
            raise HostError("the server does not stop")

    stuck = replace(copy, stop_server=stop)
    with pytest.raises(HostError, match="full"), stuck.restoring_temporarily(1):
        fail()
    assert copy.folder.exists(), "files are not removed under a server that still runs"


@pytest.mark.parametrize("starts", [True, False])
def test_an_open_copy_ends_by_itself_and_one_that_does_not_start_is_removed(
    copy: RestoredCopy, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, starts: bool
) -> None:
    for name in ("systemctl", "systemd-run"):
        (tmp_path / name).write_text(f'#!/bin/sh\necho "$@" >>{tmp_path}/calls\nexit {int(not starts)}\n')
        (tmp_path / name).chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=":")
    try:
        with copy.restoring_and_serving(1, "copy.service", ("server",)):
            pass
    except HostError:
        assert not starts
    stop, start = (tmp_path / "calls").read_text().splitlines()
    assert (stop, copy.folder.exists()) == ("stop copy.service", starts)
    assert start.endswith(f"RuntimeMaxSec=604800 --property=ExecStopPost=/bin/rm -rf {copy.folder} server")


# Status


def test_every_engine_reports_a_failed_restore_test_in_the_same_words() -> None:
    tests = {"b": RestoreTest(NOON, "a page is damaged", 5)}
    postgres = read_backup({"tests": records.dump({"shop": tests}), "now": NOON}, {})
    mariadb = read_archive(records.dump({"now": NOON, "note": ArchiveProgress(test_results=tests)}))
    said = "failed its restore test at 2026-12-18 12:00 UTC: a page is damaged"
    assert postgres.reason == f"the backup of shop {said}"
    assert mariadb.warnings == {Code.RESTORE_TEST_FAILED: f"the backup on b {said}"}
    assert postgres.facts == mariadb.facts == {"proven": "5"}


def test_what_never_happened_is_not_late() -> None:
    mariadb = read_archive(
        records.dump({"now": NOON, "note": ArchiveProgress(repositories={"b": RepositoryState()})})
    )
    files = read_files(records.dump({"now": NOON, "note": FilesProgress(), "checks": {}}), has_files=True)
    assert ([*mariadb.warnings], mariadb.facts, files.state) == ([Code.NO_BACKUP_YET], {}, State.OK)


def test_a_stalled_timer_and_a_missed_backup_are_reported() -> None:
    known = ArchiveProgress(NOON - HOUR_S, {"b": RepositoryState(last_backup_at=NOON - 2 * DAY_S)})
    found = read_archive(records.dump({"now": NOON, "note": known}))
    assert set(found.warnings) == {Code.BACKUP_TIMER_STALLED, Code.BACKUP_OVERDUE}


def test_the_records_of_the_last_version_are_read() -> None:
    sample = Path(archive.__file__).parents[1] / "samples/archive-well.json"
    found = records.load(ArchiveProgress, json.loads(sample.read_text())["note"])
    assert (found.repositories["a"].last_archived, found.test_results["a"].failure_reason, found.last_run.errors) == (
        22,
        "",
        {},
    )
    old = '{"at": 7.5, "kept": {"postgres 2": {"why": "", "newest": 0, "again": 6.1}}}'
    assert records.parse(backups.LastRun, old).states == {"postgres 2": backups.BackupState(retry_at=6.1)}


def test_a_gap_in_the_binlog_is_reported() -> None:
    known = ArchiveProgress(NOON, {"b": RepositoryState(last_backup_at=NOON, has_gap=True)})
    found = read_archive(records.dump({"now": NOON, "note": known}))
    assert "on b has a gap" in found.warnings[Code.ARCHIVING_FAILING]


def test_a_failed_backup_stands_until_a_later_one_or_another_archiver() -> None:
    last = BackupRun(NOON, 5, {"b": "off", "c": "full"})
    places = {"b": RepositoryState(last_backup_at=NOON + 60), "c": RepositoryState(last_backup_at=NOON - 60)}
    assert unresolved_failures(last, places, is_other_responsible=False) == {"c": "full"}
    assert not unresolved_failures(last, {}, is_other_responsible=True)
    assert unresolved_failures(last, {}, is_other_responsible=False) == last.errors
    assert not unresolved_failures(
        last, {"d": RepositoryState(last_backup_at=NOON - 60)}, is_other_responsible=False
    ), "both have left"


@pytest.mark.parametrize(
    ("tests", "is_reported"),
    [([(60, "")], False), ([(-60, "")], True), ([(60, ""), (90, "failed")], True), ([], True)],
)
def test_a_failed_restore_test_stands_until_any_host_passes_a_later_one(
    tests: list[tuple[int, str]], is_reported: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    catalog = [replace(full(NOON - DAY_S, 1), tested_at=NOON + after_s, fault=fault) for after_s, fault in tests]
    catalog.append(replace(full(NOON, 1, place="c"), tested_at=NOON + HOUR_S))
    monkeypatch.setattr(archive_progress, "FOLDER", tmp_path)
    monkeypatch.setattr(archive, "read_catalog", lambda _: (catalog, {}))
    archive_progress.update_progress(test_results={"b": RestoreTest(NOON, "no room")})
    archive.forget_superseded_tests(None)
    found = read_archive(records.dump({"now": NOON, "note": archive_progress.read_progress()}))
    assert (Code.RESTORE_TEST_FAILED in found.warnings) == is_reported


def test_postgres_repeats_a_backup_that_came_before_the_first_checkpoint(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    errors = ["WAL timeline 2 does not match pg_control timeline 1", "the second attempt"]

    def refuse(*_: object) -> None:
        raise HostError(errors.pop(0))

    monkeypatch.setattr(backups, "run_within_disk_limit", refuse)
    with pytest.raises(HostError, match="the second attempt"):
        backups.run_backup(tmp_path, "shop", 1, ("backup",))


@pytest.mark.parametrize(("in_charge_s", "is_late"), [(5, False), (HOUR_S, True)])
def test_a_site_is_not_late_for_the_time_when_it_stood_by(in_charge_s: float, is_late: bool) -> None:
    note = records.dump(backups.LastRun(NOON - WEEK_S, {"shop 1": backups.BackupState(newest_end=NOON - WEEK_S)}))
    answer = {"term": {"term": NOON - in_charge_s}, "units": ["inactive"], "last_run": note, "now": NOON}
    reason = read_backup(answer, {}).reason
    assert ("timer has not run" in reason, "the newest backup" in reason) == (is_late, is_late)


@pytest.mark.parametrize(
    ("failures", "goes_away", "damaged"), [(1, False, [False]), (2, False, [True]), (2, True, [])]
)
def test_only_a_check_that_fails_twice_in_a_repository_that_answers_is_damage(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, failures: int, goes_away: bool, damaged: list[bool]
) -> None:
    samples = list[int]()

    def check(_: Repository, sample: int) -> None:
        samples.append(sample)
        if len(samples) <= failures:
            fail()

    monkeypatch.setattr(file_backups, "CHECKS_FILE", tmp_path / "checks")
    monkeypatch.setattr(
        file_backups,
        "read_settings",
        lambda: ResticSettings("a", 7, (Repository("b", "", is_maintained_here=True),), {}),
    )
    monkeypatch.setattr(file_backups, "exists", lambda _: fail() if samples and goes_away else True)
    monkeypatch.setattr(file_backups, "check_data", check)
    file_backups.verify_if_due()
    assert [bool(each.failure_reason) for each in file_backups.read_checks().values()] == damaged
    monkeypatch.setattr(file_backups, "time", SimpleNamespace(time=lambda: time.time() + DAY_S))
    file_backups.verify_if_due()
    assert not any(each.failure_reason for each in file_backups.read_checks().values())
    assert len(set(samples)) == 1


def test_before_a_restore_the_writer_archives_what_the_archiver_may_lack(
    mariadb: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    backup = CatalogEntry("b", "1", "all", "c", 1, 2, 1, 1, True, "one", after_number=5)
    monkeypatch.setattr(archive, "read_catalog", lambda _: ((backup,), {}))
    monkeypatch.setattr(archive, "fetch_state", lambda *_: MemberState("runs", "writer", cluster="one"))
    monkeypatch.setattr(archive, "is_archiver", lambda *_: False)
    for thorough in (False, True):
        archive.list_repositories(mariadb, archive_first=thorough)
    assert mariadb.uploads == ["b"]


@pytest.mark.parametrize(
    ("results", "is_reported"),
    [
        ({"OLD.failed": -1, "NEW.passed": 60}, False),
        ({"OLD.passed": -1}, True),
        ({"NEW.passed": 60, "NEW.failed": 90}, True),
        ({}, True),
    ],
)
def test_postgres_forgets_a_failed_restore_test_once_any_host_passes_a_later_one(
    results: dict[str, int], is_reported: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    config, record = tmp_path / "config", tmp_path / "tests"
    config.write_text("[global]\nrepo1-host=b\nrepo2-host=c\n")
    records.write(record, {"db": {"b": RestoreTest(time.time() - HOUR_S, "no room")}})
    listings = {1: {name: time.time() + after_s for name, after_s in results.items()}, 2: {"X.passed": 9e9}}
    monkeypatch.setattr(restore_test, "DATABASE_CONFIG", config)
    for module in (restore_test, engine):
        monkeypatch.setattr(module, "RESTORE_TESTS_FILE", record)
    monkeypatch.setattr(flags, "has_repo_put", lambda: True)
    monkeypatch.setattr(flags, "list_folders", lambda _config, _stanza, number, _folders: listings[number])
    restore_test.forget_superseded_tests()
    found = read_backup({"now": time.time(), "tests": json.loads(record.read_text())}, {})
    assert ("failed its restore test" in found.reason) == is_reported


def test_a_failure_under_a_wrong_clock_postpones_no_backup() -> None:
    def due_after_failure(at: float) -> list[str]:
        run = BackupRun(started_at=at, errors={"b": "failed"})
        return archive.due_repositories(
            NOON, "02:30", ArchiveProgress(last_run=run, repositories={"b": RepositoryState()})
        )

    assert (due_after_failure(NOON), due_after_failure(NOON + 400 * DAY_S)) == ([], ["b"])
