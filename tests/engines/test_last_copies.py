"""No backup stops in silence, no stranger has one deleted, and nothing unimportant blocks an update."""

import stat
from dataclasses import replace
from pathlib import Path

from holdfast.core.contract.probes import Output
from holdfast.core.contract.warnings import Code
from holdfast.engines.backup.pgbackrest.service.wal import set_archive_writable
from holdfast.engines.backup.restic.readings import read_files
from holdfast.engines.backup.restic.service.backups import count_backed_up_files
from holdfast.engines.backup.restic.service.retention import find_expired
from holdfast.engines.backup.schedule import DAY_S, HOUR_S
from holdfast.engines.database.mariadb.migrations import read_stall_estimate
from holdfast.engines.database.mariadb.service.catalog import CatalogEntry, lacks_binlog
from holdfast.engines.database.mariadb.service.convert import (
    MAX_NAME_LENGTH,
    OLD_PREFIX,
    is_unfinished,
    prefixed_name,
)
from holdfast.engines.database.mariadb.service.state import RecoveryTarget
from holdfast.features.patch.engine.service.apt import failed_third_party_sources, old_kernels
from tests.support.backups import KEEP_S, NOW, gone, made


def test_files_are_kept_hourly_then_daily_and_the_newest_always() -> None:
    ages = {"new": 1, "hourly": 2 * HOUR_S, "evening": 3.1 * DAY_S, "morning": 3.9 * DAY_S, "old": 8 * DAY_S}
    assert sorted(gone([made(*each) for each in ages.items()], [])) == ["morning", "old"]
    assert gone([made("last", 99 * DAY_S)], []) == []


def test_a_snapshot_with_a_forged_time_replaces_none() -> None:
    true = [made("new", 1), made("daily", 3.9 * DAY_S)]
    assert gone(true, [made("future", -99 * DAY_S), made("backdated", 3.1 * DAY_S)]) == []
    full = made("full", HOUR_S, application="", database="galera", kind="full")
    forged = replace(full, id="forged", started_at=NOW + 99 * DAY_S, ended_at=NOW - 9 * DAY_S)
    assert gone([full], [forged], is_store=True) == []


def test_a_repository_that_was_copied_keeps_its_only_backups() -> None:
    assert (
        find_expired([made("only", 99 * DAY_S)], {"only": NOW - 50 * DAY_S}, NOW, KEEP_S, holds_databases=False) == []
    )


def test_a_backup_with_far_fewer_files_is_named() -> None:
    found = [
        made("long ago", 9 * DAY_S, file_count=9000),
        made("whole", DAY_S, file_count=500),
        made("empty", 1, file_count=0),
    ]
    seen = count_backed_up_files(found, "a", NOW)
    assert seen == {"app": (0, 500)}
    answer = {"now": NOW, "note": {"newest": {"b": NOW}, "counts": seen}, "checks": {}}
    warning = read_files(answer, has_files=True).warnings[Code.BACKUP_SHRUNK]
    assert "has 0 files, but one in the past week had 500" in warning


def test_an_archive_is_closed_and_opened_with_all_its_folders(tmp_path: Path) -> None:
    (segments := tmp_path / "archive/postgres/17-1/0000000100000000").mkdir(parents=True)
    for is_open in (False, True):
        set_archive_writable(tmp_path, is_writable=is_open)
        assert {bool(each.stat().st_mode & stat.S_IWUSR) for each in (segments, segments.parent)} == {is_open}


def test_the_latest_state_is_not_one_before_a_gap() -> None:
    base = CatalogEntry("b", "1", "all", "c", 10, 11, 0, 0, is_full=True, history="h", after_number=5)
    later = replace(base, id="2", is_full=False, started_at=50, after_number=20, last_number=30)
    assert lacks_binlog([base, later], base, RecoveryTarget("h"), 5)
    assert not lacks_binlog([base], base, RecoveryTarget("h"), 5)


def test_tables_with_long_names_keep_apart_when_they_are_converted() -> None:
    long = {prefixed_name(OLD_PREFIX, "x" * 63 + last) for last in "ab"}
    assert list(map(len, long)) == [MAX_NAME_LENGTH] * 2


def test_a_release_names_only_tables_that_take_long() -> None:
    assert read_stall_estimate(Output(0, f"big\t{100 * 2**20}\nsmall\t65536\n", "")).reason.endswith(
        "s for big (100 MB)"
    )
    assert "less than a second" in read_stall_estimate(Output(0, "", "")).reason


def test_a_dead_source_of_a_vendor_holds_up_no_update_of_debian() -> None:
    vendor, debian = "Err:4 http://vendor.test/apt stable InRelease\n  no answer\n", ["http://mirror.test/debian/"]
    assert failed_third_party_sources(vendor, debian) == ("http://vendor.test/apt",)
    assert failed_third_party_sources(vendor + "Err:1 http://mirror.test/debian trixie InRelease\n", debian) == ()
    assert failed_third_party_sources(vendor + "Err:2 http://new.test/s trixie-security InRelease\n", debian) == ()
    assert failed_third_party_sources(vendor, []) == (), "no list of Debian has ever come"


def test_the_running_kernel_and_the_newest_other_one_stay() -> None:
    kernels = [f"linux-image-6.12.{patch}+deb13-amd64" for patch in (9, 38, 43, 100)]
    found = old_kernels(["linux-image-amd64", "bash", *kernels], "6.12.38+deb13-amd64")
    assert found == [kernels[0], kernels[2]]


def test_a_table_that_the_application_makes_again_ends_no_conversion() -> None:
    assert is_unfinished(has_live=True, has_old=True, has_new=False, copied=False)
    assert is_unfinished(has_live=True, has_old=True, has_new=True, copied=True)
    assert not is_unfinished(has_live=True, has_old=True, has_new=False, copied=True)
    assert not is_unfinished(has_live=True, has_old=False, has_new=False, copied=False)
