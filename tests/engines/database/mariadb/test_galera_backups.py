"""Backups of Galera: what the binary log says, which pieces lead to a moment, and when a member makes one."""

import io
import subprocess
import time
from dataclasses import replace
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import pytest

from holdfast.engines.backup.restic.service.repository import Snapshot
from holdfast.engines.backup.restic.service.retention import expired_streams
from holdfast.engines.backup.schedule import last_scheduled
from holdfast.engines.database.mariadb.service import archive
from holdfast.engines.database.mariadb.service.archive import describe_repository, due_repositories
from holdfast.engines.database.mariadb.service.archive_progress import ArchiveProgress, RepositoryState
from holdfast.engines.database.mariadb.service.catalog import (
    NoBackupError,
    binlogs_after,
    choose_base_backup,
    find_archive_position,
    has_gap_after,
    history_at,
    lacks_binlog,
    without_newest_backup,
)
from holdfast.engines.database.mariadb.service.restore import PUT_IN_PLACE_SCRIPT, ROLL_BACK_SCRIPT
from holdfast.engines.database.mariadb.service.roles import choose_archiver
from holdfast.engines.database.mariadb.service.session import read_first_error
from holdfast.engines.database.mariadb.service.state import MemberState, RecoveryTarget
from tests.support.backups import full, log
from tests.support.galera import member_a

NOON = datetime(2026, 12, 18, 12, 0, tzinfo=UTC).timestamp()
DAY = 86400.0


def test_the_log_of_one_member_goes_on_where_that_of_another_ends() -> None:
    kept = (full(100, 5), log(5, 20, 110), log(0, 30, 120, "b"), log(30, 40, 130, "b"), log(50, 60, 150, "b"))
    chain = binlogs_after(kept, kept[0], 8)
    assert [(each.host, each.last_number) for each in chain] == [("c", 20), ("b", 30), ("b", 40)]
    assert find_archive_position(kept, "one", 0) == 40
    assert find_archive_position(kept[1:], "one", 0) is None


def test_log_goes_on_behind_the_oldest_backup_that_it_can_still_be_joined_to() -> None:
    kept = (full(100, 5), full(200, 20), log(20, 30, 210))
    assert find_archive_position(kept, "one", 3) == 5
    assert find_archive_position(kept, "one", 8) == 30
    # What the server still has begins later: log is missing, and the next backup is due.
    assert find_archive_position(kept, "one", 50) == 30


def test_a_backup_fits_only_if_it_ended_before_the_moment_and_is_of_its_history() -> None:
    kept = (full(100, 5), full(200, 9), full(300, 7, "two"))
    assert choose_base_backup(kept, RecoveryTarget("one", before_time=250)).ended_at == 200
    assert choose_base_backup(kept, RecoveryTarget("one", before_time=150)).ended_at == 100
    assert choose_base_backup(kept, RecoveryTarget("one")).ended_at == 200
    assert [history_at(kept, {}, at) for at in (250, 295)] == ["one", "two"]
    with pytest.raises(NoBackupError, match="no backup ended before"):
        choose_base_backup(kept, RecoveryTarget("two", before_time=250))
    with pytest.raises(NoBackupError, match="no backup is that old; c does not answer"):
        history_at(kept, {"c": "c does not answer"}, 50)


def test_a_goal_ends_before_what_it_must_not_have() -> None:
    assert [RecoveryTarget("one", before_time=9, before_number=7).includes(number, 1) for number in (6, 7)] == [
        True,
        False,
    ]
    assert [RecoveryTarget("one", before_time=9).includes(1, began) for began in (8, 9)] == [True, False]
    assert RecoveryTarget("one").includes(10**9, NOON)


def test_a_moment_behind_missing_log_is_not_taken_for_reached() -> None:
    kept = (full(100, 5), log(5, 20, 140), log(30, 40, 200))
    assert [lacks_binlog(kept, kept[0], RecoveryTarget("one", before_time=at), 20) for at in (130, 170)] == [
        False,
        True,
    ]
    assert [lacks_binlog(kept, kept[0], RecoveryTarget("one", 130, before), 20) for before in (21, 22)] == [
        False,
        True,
    ]
    assert not lacks_binlog(kept[:2], kept[0], RecoveryTarget("one", before_time=170), 20), "nobody wrote since"


def test_a_restore_leaves_a_gap_until_the_next_backup() -> None:
    kept = [full(100, 5), log(5, 20, 140), full(200, 9, "two"), log(9, 12, 230, history="two")]
    found: Any = describe_repository("b", kept, "")
    assert (found["gaps"], found["newest"], len(found["backups"])) == ([(140, 200)], 230, 2)
    assert describe_repository("b", [], "")["problem"] == "no backup yet"


def test_a_time_without_writes_is_no_gap() -> None:
    kept = (full(100, 5), log(5, 9, 110), full(200, 9), full(300, 9))
    assert describe_repository("b", kept, "")["gaps"] == []
    assert describe_repository("b", (*kept, full(400, 9, "two")), "")["gaps"] == [(300, 400)]


def test_binlog_that_goes_on_behind_a_gap_is_cut() -> None:
    base = full(100, 5)
    assert not has_gap_after([base, log(3, 9, 110), log(9, 12, 120)], base)
    assert has_gap_after([base, log(3, 9, 110), log(10, 12, 120)], base)


def test_a_backup_is_due_once_a_day_and_when_log_is_missing() -> None:
    def is_due(now: float, **changes: Any) -> bool:
        known = replace(RepositoryState(last_backup_at=last_scheduled(NOON, "02:30") + 60), **changes)
        return due_repositories(now, "02:30", ArchiveProgress(repositories={"b": known})) == ["b"]

    assert not is_due(NOON)
    assert is_due(NOON + DAY)
    assert is_due(NOON, has_gap=True)
    assert is_due(NOON, last_backup_at=0)
    assert not is_due(NOON, last_backup_at=0, error="b does not answer")
    assert last_scheduled(NOON, "12:30") < NOON - DAY / 2


def test_who_takes_no_writes_makes_the_backups_if_there_is_such_a_member() -> None:
    assert choose_archiver(("a", "b", "c"), "a") == "c"
    assert choose_archiver(("a", "b", "c"), "c") == "b"
    assert choose_archiver(("a",), "a") == "a"
    assert choose_archiver((), "a") == ""


@pytest.mark.parametrize(("b", "archives"), [("replica", False), ("", True)])
def test_the_writer_archives_when_all_others_are_joining(
    b: str, archives: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(
        archive, "fetch_states", lambda *_: {"b": MemberState("runs", b), "c": MemberState("runs", wsrep_state=1)}
    )
    writer = MemberState("runs", "writer", members=("a", "b", "c"), writer="a")
    assert archive.is_archiver(member_a(Path("/")), writer) is archives


def test_a_restore_test_begins_with_the_backup_before_only_if_binlog_leads_on_from_there() -> None:
    older, newest = full(100, 5), full(200, 20)
    for binlog, base in ((log(5, 25, 210), older), (log(5, 19, 150), newest), (log(9, 25, 210), newest)):
        assert (
            choose_base_backup(without_newest_backup([older, newest, binlog], "one"), RecoveryTarget("one")) == base
        )
    assert without_newest_backup([newest], "one") == [newest]


def test_an_answer_ends_with_the_error_that_quotes_the_word_whatever_came_before() -> None:
    def error_in(*packets: bytes) -> bytes:
        answer = io.BytesIO(b"".join(len(each).to_bytes(4, "little") + each for each in (*packets, b"\xffnear word")))
        found = read_first_error(answer.read, b"word")
        assert not answer.read()
        return found

    assert error_in(b"\x04", b"columns", b"\xfe", b"\x04word", b"\x00") == b""
    assert error_in(b"\x04", b"\xffrefused") == b"\xffrefused"
    assert error_in(bytes(2**24 - 1), b"\xffthe rest of a row", b"\x00") == b""


def test_only_what_leads_to_a_moment_that_is_kept_stays_in_a_place() -> None:
    def stored(what: str, name: str, begun: float, number: str) -> Snapshot:
        return Snapshot(number, "c", begun, begun, database="galera", kind=what, name=name)

    found = [
        stored("log", "1", 10, "too old"),
        stored("full", "all", 20, "older"),
        stored("log", "2", 25, "log of the older"),
        stored("full", "all", 30, "the base"),
        stored("log", "3", 35, "half of a file"),
        stored("log", "3", 40, "the file"),
        stored("full", "all", 60, "new"),
    ]
    assert expired_streams(found, 50) == ["too old", "older", "log of the older", "half of a file"]
    assert expired_streams(found, 15) == ["half of a file"]


# Where files are when the power is cut in the middle of either.
CUT = {
    "not begun": {"old": ".", "older": ".", "new": ".copies/restored", "newer": ".copies/restored"},
    "old go": {"old": ".copies/former", "older": ".", "new": ".copies/restored", "newer": ".copies/restored"},
    "old went": {
        "old": ".copies/former",
        "older": ".copies/former",
        "new": ".copies/fresh",
        "newer": ".copies/fresh",
    },
    "new come": {"old": ".copies/former", "older": ".copies/former", "new": ".", "newer": ".copies/fresh"},
    "new are there": {"old": ".copies/former", "older": ".copies/former", "new": ".", "newer": "."},
}


@pytest.mark.parametrize("cut", CUT)
def test_data_are_replaced_and_come_back_wherever_that_was_cut_off(tmp_path: Path, cut: str) -> None:
    def run(name: str, *scripts: str) -> list[str]:
        data = tmp_path / name
        for file, folder in CUT[cut].items():
            (data / folder).mkdir(parents=True, exist_ok=True)
            (data / folder / file).touch()
        for script in scripts:
            subprocess.run(["sh", "-c", script], cwd=data / ".copies", check=True)
        return sorted(path.name for path in data.iterdir() if path.is_file())

    assert run("on", PUT_IN_PLACE_SCRIPT) == ["new", "newer"]
    assert run("forth and back", PUT_IN_PLACE_SCRIPT, ROLL_BACK_SCRIPT) == ["old", "older"]
    assert run("back", ROLL_BACK_SCRIPT, ROLL_BACK_SCRIPT) == ["old", "older"]


def test_a_backup_of_another_place_is_as_good() -> None:
    kept = (full(100, 5), replace(full(200, 9), repository="c"))
    assert choose_base_backup(kept, RecoveryTarget("one")).repository == "c"


def test_a_repository_that_never_failed_is_listed_again_after_an_hour() -> None:
    now = time.time()
    known = RepositoryState("history", updated_at=now, last_archived=7, listed_at=now - 3000)
    assert not archive.is_stale(known, "history", 7)
    assert archive.is_stale(replace(known, listed_at=now - 4000), "history", 7)
