"""Backups: where they are kept, when one is due, and what several members say together."""

import json
import time
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import pytest

from holdfast.common.finding import Severity
from holdfast.config.errors import SpecError
from holdfast.config.options.storage import repositories
from holdfast.core.contract.hooks.backups import Backup, BackupListing, merge_inventories
from holdfast.core.contract.member import Member
from holdfast.core.contract.parts import File
from holdfast.core.contract.probes import Output, State
from holdfast.core.contract.warnings import Code
from holdfast.core.design.design import Design, weaknesses
from holdfast.engines.backup.pgbackrest.inventory import read_inventory
from holdfast.engines.backup.pgbackrest.readings import read_backup
from holdfast.engines.backup.pgbackrest.service import listing, restore_test, restoring
from holdfast.engines.backup.pgbackrest.service.backups import INVALID_BACKUP, choose_backup_kind, count_invalid_wal
from holdfast.engines.backup.pgbackrest.service.engine import extract_error
from holdfast.engines.backup.pgbackrest.service.listing import unrestorable_periods
from holdfast.engines.backup.pgbackrest.service.restore_test import restored_until
from holdfast.engines.backup.pgbackrest.service.wal import find_gaps
from holdfast.host.errors import HostError
from holdfast.host.restore_tests import RestoreTest, least_recently_tested
from tests.support.cluster_files import build_design

AVAILABILITY = "promises: {durability: availability}\n"
TEXT = """\
name: shop
hosts:
  a: {address: 10.5.0.1, zone: rack1}
  b: {address: 10.5.0.2, zone: rack2}
  c: {address: 10.5.0.3, zone: rack3}
layers:
  database: {}
  backup: {}
"""
# Friday.
NOW = datetime(2026, 12, 18, 12, 0, tzinfo=UTC)


def homes(text: str) -> list[str]:
    spec = build_design(text).spec
    return [each.host for each in repositories(spec, spec.layers["backup"])]


def settings(made: Design, host: str, name: str) -> list[str]:
    parts = made.parts[Member("pgbackrest", host)]
    return next(part.content for part in parts if isinstance(part, File) and part.path.endswith(name)).splitlines()


def test_two_hosts_keep_backups_so_that_one_is_never_the_leaders() -> None:
    assert homes(TEXT) == ["b", "c"]


def test_hosts_without_a_database_come_first() -> None:
    assert homes(TEXT.replace("database: {}", "database: {hosts: [b, c]}") + AVAILABILITY) == ["a", "c"]


@pytest.mark.parametrize(("databases", "kept", "warned"), [("b, c", ["b", "c"], []), ("c", ["a", "c"], ["a"])])
def test_a_web_server_apart_from_the_database_is_the_last_choice(
    databases: str, kept: list[str], warned: list[str]
) -> None:
    text = TEXT.replace("database: {}", f"database: {{hosts: [{databases}]}}\n  app: {{source: s, command: x}}")
    text += AVAILABILITY
    assert homes(text) == kept
    found = (
        each.message for each in weaknesses(build_design(text).spec) if "trust the hosts that keep" in each.message
    )
    assert [what.split()[2] for what in found] == warned


def test_they_are_in_two_zones_where_there_are_some() -> None:
    assert homes(TEXT.replace("rack2", "rack3")) == ["a", "c"]


def test_a_repository_has_the_same_number_on_every_host() -> None:
    made = build_design(TEXT)
    assert "repo2-host=c" in settings(made, "a", "pgbackrest.conf")
    assert "repo2-path=/var/lib/pgbackrest" in settings(made, "c", "repository.conf")
    assert not [line for line in settings(made, "c", "repository.conf") if line.startswith("repo1-")]


def test_the_database_hands_its_log_over_only_where_somebody_keeps_it() -> None:
    def restarting(text: str) -> str:
        parts = build_design(text).parts[Member("postgres", "a")]
        return next(part.content for part in parts if isinstance(part, File) and part.path.endswith("restart.json"))

    assert '"archive_mode": "on"' in restarting(TEXT)
    assert "archive_mode" not in restarting(TEXT.replace("backup: {}", "backup: false"))


def test_nobody_else_gets_the_log_that_the_backups_need() -> None:
    own = "database: {parameters: {archive_mode: on, archive_command: cp %p /srv}}"
    with pytest.raises(SpecError, match="archive_command is set by Holdfast: the backups need WAL"):
        build_design(TEXT.replace("database: {}", own))
    assert build_design(TEXT.replace("database: {}", own).replace("backup: {}", "backup: false"))


@pytest.mark.parametrize(
    ("to", "message"),
    [
        ("[{hosts: [d]}]", "no host d; write one of a, b, c"),
        ("[{hosts: [b]}, {hosts: [b]}]", "host b is named twice"),
    ],
)
def test_places_are_hosts_of_the_file_each_once(to: str, message: str) -> None:
    with pytest.raises(SpecError, match=message):
        build_design(TEXT.replace("backup: {}", f"backup: {{to: {to}}}"))


def test_check_says_when_one_failure_takes_all_backups() -> None:
    one = build_design(TEXT.replace("backup: {}", "backup: {to: [{hosts: [c]}]}"))
    assert "all backups are on c" in " ".join(each.message for each in weaknesses(one.spec))
    same = build_design(TEXT.replace("rack3", "rack2").replace("backup: {}", "backup: {to: [{hosts: [b, c]}]}"))
    assert "all backups are in zone rack2" in " ".join(each.message for each in weaknesses(same.spec))


def test_check_reminds_that_the_store_elsewhere_has_to_keep_what_a_thief_deletes() -> None:
    box = 'sftp: {server: "box:23", user: me, path: /b, key: k, known_hosts: h}'
    found = weaknesses(build_design(TEXT.replace("backup: {}", f"backup: {{to: [{{hosts: [c]}}, {{{box}}}]}}")).spec)
    (reminder,) = (each for each in found if "sftp:box:23" in each.message)
    assert (reminder.severity, "snapshots" in reminder.remedy) == (Severity.LOW, True)


def made(kind: str, day: int, hour: int, minute: int) -> dict[str, Any]:
    begun = datetime(2026, 12, day, hour, minute, tzinfo=UTC).timestamp()
    return {"type": kind, "timestamp": {"start": begun, "stop": begun + 60}}


@pytest.mark.parametrize(
    ("backups", "kind"),
    [
        ([], "full"),
        ([made("full", 17, 2, 30)], "incr"),
        ([made("full", 17, 2, 30), made("incr", 18, 2, 30)], ""),
        ([made("full", 18, 11, 0)], ""),
        ([made("full", 11, 2, 31), made("incr", 17, 2, 30)], "full"),
        ([made("full", 12, 2, 30), made("incr", 17, 2, 30)], "incr"),
    ],
    ids=["none", "yesterday", "today", "by hand today", "full a week ago", "full six days ago"],
)
def test_a_backup_is_due_once_a_day_and_a_full_one_once_a_week(backups: list[dict[str, Any]], kind: str) -> None:
    assert choose_backup_kind(backups, NOW.timestamp(), "02:30") == kind


def test_before_its_time_todays_backup_is_not_due() -> None:
    assert choose_backup_kind([made("full", 17, 14, 0)], NOW.timestamp(), "14:00") == ""


def test_who_reaches_a_repository_knows_more_and_the_earlier_moment_is_certain() -> None:
    one = Backup("20261218-023000F", "full", NOW, NOW, 1, 1)
    early, late = (BackupListing("database", "c", (one,), NOW.replace(second=each)) for each in (1, 2))
    silent = BackupListing("database", "c", problem="no answer")
    torn = BackupListing("database", "c", (one,), NOW, problem="new log does not arrive")
    assert merge_inventories(((silent,), (late,), (early,))) == (early,)
    assert merge_inventories(((early,), (torn,))) == (torn,)


def test_of_several_repositories_the_one_is_tried_that_was_tried_longest_ago() -> None:
    earlier = {"1": RestoreTest(started_at=5), "3": RestoreTest(started_at=4)}
    assert least_recently_tested(("1", "2", "3"), earlier) == "2"
    assert least_recently_tested(("1", "3"), earlier) == "3"


def test_a_database_at_rest_is_as_new_as_its_backup() -> None:
    kept = [{"timestamp": {"start": 10, "stop": 20}}]
    assert restored_until(0.0, kept) == 20, "nobody wrote since: the copy has seen no commit"
    assert restored_until(30.0, kept) == 30


def test_each_host_knows_its_own_proofs_and_the_newest_counts() -> None:
    old, new = (
        BackupListing("database", "c", restorable_until=NOW, tested_at=NOW.replace(day=each)) for each in (3, 17)
    )
    assert merge_inventories(((old,), (new,)))[0].tested_at == new.tested_at


def test_every_host_tries_backups_on_a_night_of_its_own() -> None:
    made = build_design(TEXT)
    days = [settings(made, host, "pgbackrest-proof.timer")[5] for host in "abc"]
    assert days == [f"OnCalendar={day} 04:30 UTC" for day in ("Mon", "Wed", "Fri")]


def test_what_the_engine_tried_again_is_told_once() -> None:
    text = "ERROR: [103]: raised from local-2 protocol: no such file [FileError] on 2 retries from 1ms: no such file"
    assert extract_error(text) == "no such file"


def test_an_error_of_the_engine_is_one_sentence() -> None:
    text = (
        "P00  ERROR: [055]: unable to load info file\n      HINT: has a stanza-create been performed?\nP00 INFO: x\n"
    )
    assert extract_error(text) == "unable to load info file HINT: has a stanza-create been performed?"


def segment(timeline: int, log: int, number: int) -> str:
    return f"{timeline:08X}{log:08X}{number:08X}"


@pytest.mark.parametrize(
    ("names", "missing"),
    [
        ([segment(1, 0, 5), segment(1, 0, 6)], 0),
        ([segment(1, 0, 5), segment(1, 0, 7)], 1),
        ([segment(1, 0, 0x7FF), segment(1, 1, 0)], 0),
        ([segment(1, 0, 0xFF), segment(1, 1, 0)], 0),
        ([segment(1, 0, 0x7FE), segment(1, 1, 0)], 1),
        ([segment(1, 0, 8), segment(2, 0, 9)], 0),
        ([segment(1, 0, 8), segment(2, 0, 4), segment(2, 0, 5)], 0),
        ([segment(1, 0, 8), segment(2, 0, 10)], 1),
    ],
    ids=[
        "next",
        "one lost",
        "next log",
        "next log of larger segments",
        "last lost",
        "failover",
        "restored",
        "after it",
    ],
)
def test_missing_log_is_found(names: list[str], missing: int) -> None:
    assert len(find_gaps(names)) == missing


def test_no_range_ends_before_it_begins() -> None:
    first, late = "000000010000000000000002", "000000010000000000000004"
    timestamp, info = {"start": 40.0, "stop": 45.0}, {"size": 1, "repository": {"delta": 1}}
    made = {"label": "F", "type": "full", "timestamp": timestamp, "info": info}
    made["archive"] = {"start": first, "stop": first}
    # The next piece of log arrives before the one between: for a moment that is a gap, right after the backup.
    missing = unrestorable_periods([made], {first: 43.0, late: 46.0})
    assert missing == [(45.0, 0.0)]
    told = {"stanza": "shop", "repository": 1, "backups": [made], "error": "", "newest": 46.0}
    for open_gap in (missing, [(43.0, 0.0)]):
        (found,) = read_inventory(Output(0, json.dumps([told | {"gaps": open_gap}])), {1: "b"})
        assert found.restorable_until == found.restorable_from == datetime.fromtimestamp(45, UTC)


def test_a_damaged_backup_is_named() -> None:
    """As the engine says it, with exit code 0."""
    said = "stanza: x\nstatus: error\n  backup: 20261218-192558F, status: invalid, total files checked: 966\n"
    assert INVALID_BACKUP.findall(said) == ["20261218-192558F"]
    assert INVALID_BACKUP.findall("  backup: 20261218-192615F, status: valid, total files checked: 966") == []


def test_damaged_wal_is_a_warning_that_holds_up_no_gate() -> None:
    said = "status: error\n  archiveId: 17-1, total WAL checked: 8, total valid WAL: 7\n    other: 1\n"
    assert (count_invalid_wal(said), count_invalid_wal("")) == (1, 0)
    note = {"at": 9, "kept": {"postgres 1": {"why": "", "newest": 9, "damaged_wal": 1}}}
    found = read_backup({"units": ["inactive"], "last_run": note, "now": 10}, {})
    assert (found.state, list(found.warnings)) == (State.OK, [Code.RESTORE_TEST_FAILED])


def test_a_repository_that_cannot_be_listed_is_not_spared_its_restore_test() -> None:
    errors = {1: "no valid backups", 2: "timed out after 15 s"}
    found = [listing.Listing("shop", number, 0, error=error) for number, error in errors.items()]
    assert restore_test.testable_repositories([*found, listing.Listing("shop", 3, 0, backups=[{}])]) == [2, 3]


def test_a_restore_test_stays_with_its_repository_when_numbers_change(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    config = tmp_path / "pgbackrest.conf"
    for module in (listing, restore_test):
        monkeypatch.setattr(module, "DATABASE_CONFIG", config)
    monkeypatch.setattr(restore_test, "restore_and_read", lambda *_: "all read")
    config.write_text("[global]\nrepo1-host=10.0.0.3\n")
    tests = restore_test.test_next_repository("shop", [listing.Listing("shop", 1, 0, backups=[{}])], {})
    monkeypatch.setattr(listing, "read_restore_tests", lambda: {"shop": tests})
    monkeypatch.setattr(listing, "query_info", lambda *_: [])
    config.write_text("[global]\nrepo1-s3-bucket=new\nrepo2-host=10.0.0.3\n")
    assert [bool(listing.list_repository(config, "shop", number).tested_at) for number in (1, 2)] == [False, True]


@pytest.mark.parametrize(
    ("codes", "found"),
    [((1, 2), False), ((1, 0), True), (("silent", 0), True), ((1, "silent"), None), ((1, 99), None)],
)
def test_a_new_database_is_made_only_when_every_repository_says_that_it_has_no_backup(
    codes: tuple[int | str, ...], found: bool | None, monkeypatch: pytest.MonkeyPatch
) -> None:
    def info(_path: object, _stanza: str, number: int) -> list[dict[str, Any]]:
        code = codes[number - 1]
        if code == "silent":
            raise HostError("no answer")
        return [{"status": {"code": code, "message": "words"}}]

    monkeypatch.setattr(restoring, "query_info", info)
    monkeypatch.setattr(restoring, "read_repo_numbers", lambda _path: range(1, len(codes) + 1))
    monkeypatch.setattr(restoring, "stanza_of", lambda _data: "postgres")
    monkeypatch.setattr(restoring, "location_of", lambda number: f"place {number}")
    if found is None:
        with pytest.raises(HostError, match="place 2"):
            restoring.is_backed_up("/data")
    else:
        assert restoring.is_backed_up("/data") is found
    if "silent" in codes:
        with pytest.raises(HostError, match="no answer"):
            restoring.is_backed_up("/data", require_all=True)


def test_repositories_are_checked_one_after_the_other(monkeypatch: pytest.MonkeyPatch) -> None:
    """Since PostgreSQL 17, the second of two WAL switches at once names the new segment, which nothing fills."""
    events = []

    def check(*_: object, **__: object) -> None:
        events.append("begun")
        time.sleep(0.05)
        events.append("ended")

    backup = {"archive": {"start": "0"}, "timestamp": {"stop": 1}}
    answers = {"read_stanzas": ("shop",), "read_repo_numbers": (1, 2), "query_info": [], "current_backups": [backup]}
    for name, answer in (answers | {"is_leader": True, "list_segments": {}, "find_archived_until": 1}).items():
        monkeypatch.setattr(listing, name, lambda *_, answer=answer: answer)
    monkeypatch.setattr(listing, "pgbackrest", check)
    monkeypatch.setattr(listing, "read_test_results", lambda *_: {})
    monkeypatch.setattr(listing, "newest_fault", lambda *_: "")
    listing.list_repositories(thorough=True)
    assert events == ["begun", "ended"] * 2
