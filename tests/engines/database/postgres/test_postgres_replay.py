"""Which backup a restore of PostgreSQL takes, and that it never takes missing WAL for the end of the data."""

import subprocess
from datetime import UTC, datetime, timedelta
from typing import Any

import pytest

from holdfast.core.contract.hooks.backups import Backup, BackupListing
from holdfast.engines.backup.pgbackrest.service import restoring
from holdfast.engines.database.postgres.service import recovery, replay, restored_copy
from holdfast.engines.database.postgres.service.replay import (
    ArchiveEnd,
    describe_missing_wal,
    last_record_target_settings,
)
from holdfast.features.restore.steps import restore_warnings

NINTH, TENTH = "000000010000000000000009", "00000001000000000000000A"
REPLAYED = f"""\
LOG:  restored log file "{NINTH}" from archive
LOG:  redo done at 0/1200108 system usage: CPU: user: 0.00 s, system: 0.00 s, elapsed: 3.10 s
LOG:  last completed transaction was at log time 2026-12-18 14:00:00.94959+00
"""
ENDED = f"{REPLAYED}FATAL:  {replay.ENDED_TOO_EARLY}"
TO = "LOG:  starting point-in-time recovery to "


@pytest.mark.parametrize(
    ("log", "newest", "is_complete"),
    [
        (REPLAYED, NINTH, True),
        (REPLAYED, TENTH, False),
        (REPLAYED, "000000020000000000000009", False),
        (f"{REPLAYED}LOG:  recovery stopping before commit of transaction 7", TENTH, True),
        (f"{TO}2026-12-18 14:03:00+00\n{ENDED}", NINTH, True),
        (f"{TO}2026-12-18 14:03:00+00\n{ENDED}", TENTH, False),
        (f"{TO}2026-12-18 14:00:00.94959+00\n{ENDED}", TENTH, True),
        (f'{TO}WAL location (LSN) "0/1400028"\n{ENDED}', NINTH, False),
    ],
)
def test_a_gap_is_not_the_end_of_the_wal(log: str, newest: str, is_complete: bool) -> None:
    said = describe_missing_wal(log, ArchiveEnd(newest))
    assert not said if is_complete else "--to '2026-12-18 14:00:00.949590+00:00'" in said


def test_a_second_replay_ends_where_the_first_did() -> None:
    *others, target = last_record_target_settings(ENDED).items()
    assert target == ("recovery_target_lsn", "0/1200108")
    assert [text for _, text in others] == [""] * 4, "a backup of a replica sets every kind of target"


@pytest.mark.parametrize("settings", [recovery.ISOLATED_SETTINGS, restored_copy.COPY_SETTINGS])
def test_no_parameter_of_the_user_hides_the_log_of_a_replay(settings: dict[str, str]) -> None:
    names = ("logging_collector", "log_destination", "log_min_messages", "log_error_verbosity", "lc_messages")
    assert [settings.get(name) for name in names] == ["off", "stderr", "warning", "default", "C"]


@pytest.mark.parametrize(("timeline", "newest"), [(None, "000000030000000100000002"), (1, TENTH), (2, "")])
def test_the_wal_of_an_abandoned_timeline_ends_with_its_newest_whole_segment(
    timeline: int | None, newest: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    top, checksum = "archive/shop/17-1", "0" * 40
    folders = {
        top: ["00000003.history", "0000000100000000", "0000000100000001", "0000000300000001"],
        f"{top}/0000000100000000": [f"{TENTH}-{checksum}.zst", f"{NINTH}-{checksum}.zst"],
        f"{top}/0000000100000001": [f"000000010000000100000000.partial-{checksum}.zst"],
    }
    monkeypatch.setattr(restoring, "list_folders", lambda *asked: folders[asked[-1][0]])
    archive = {"id": "17-1", "database": {"id": 1}, "max": "000000030000000100000002"}
    assert restoring.newest_segment("shop", 1, {"archive": [archive], "db": [{"id": 1}]}, timeline) == newest


def test_both_programs_mean_the_same_file() -> None:
    assert restoring.ARCHIVE_END_FILE == replay.ARCHIVE_END


@pytest.mark.parametrize(("codes", "status"), [("1 1", 1), ("49 0", 0), ("49 1", 200), ("1 49", 200)])
def test_an_error_of_a_repository_aborts_a_recovery(codes: str, status: int, monkeypatch: pytest.MonkeyPatch) -> None:
    """Each repository's number is its exit status here."""
    monkeypatch.setattr(restoring, "PGBACKREST", "get")
    line = restoring.restore_command("/data", "postgres", map(int, codes.split()))
    script = f"get() {{ return $repo; }}; sleep() {{ :; }}; {line}"
    assert subprocess.run(("sh", "-c", script), check=False).returncode == status


def repository(*ends_s: int) -> dict[str, Any]:
    backups = [
        {
            "label": end_s,
            "database": {"id": 1},
            "timestamp": {"start": end_s, "stop": end_s},
            "lsn": {"stop": f"0/{end_s:X}"},
            "archive": {"stop": f"{end_s // 10:08X}{0:016}"},
        }
        for end_s in ends_s
    ]
    return {"db": [{"id": 1, "system-id": 7}], "backup": backups}


@pytest.mark.parametrize(
    ("target", "order"),
    [
        (("latest", "", None), [(2, 40), (1, 10)]),
        (("latest", "", 2), [(2, 20), (1, 10)]),
        (("time", "1970-01-01 00:00:40.5+00", None), [(2, 20), (1, 10)]),
        (("lsn", "0/F", None), [(1, 10)]),
    ],
)
def test_the_newest_backup_before_the_target_comes_first(target: Any, order: list[tuple[int, int]]) -> None:
    what, at, timeline = target
    found = restoring.candidate_backups(
        {1: repository(10), 2: repository(20, 40), 3: repository()}, what, at, timeline, {}
    )
    assert [(number, each["label"]) for number, each in found.items()] == order


def test_the_operator_is_told_of_gaps_and_dead_repositories() -> None:
    hours = [datetime(2026, 12, 18, tzinfo=UTC) + timedelta(hours=each) for each in range(5)]
    made = (Backup("x", "full", hours[0], hours[0], 1, 1),)
    holed = BackupListing("database", "b", made, hours[4], ((hours[1], hours[3]),))
    cut = BackupListing("database", "c", made, hours[1], ends_at_gap=True)
    assert "every repository has a gap" in restore_warnings(hours[2], [holed, cut])[0]
    assert "every repository has a gap" in restore_warnings(None, [cut])[0]
    assert not restore_warnings(hours[1], [holed, cut])
    assert not restore_warnings(None, [holed, cut])
    assert (
        "s3 cannot be used"
        in restore_warnings(None, [holed, BackupListing("database", "s3", problem="no answer")])[0]
    )


@pytest.mark.parametrize(("ends_s", "chosen"), [((10, 15, 20), 10), ((10, 30), 30), ((10, 29), 29)])
def test_no_backup_is_taken_that_an_earlier_restore_has_abandoned(ends_s: tuple[int, ...], chosen: int) -> None:
    histories = {
        1: restoring.TimelineHistory(),
        2: restoring.TimelineHistory(3, "1\t0/C\tbefore 2026-12-18\n", valid_until=25),
    }
    found = restoring.candidate_backups({1: repository(*ends_s), 2: repository()}, "latest", "", None, histories)
    assert found[1]["label"] == chosen
