"""A member that is alive and stuck: how a sick disk is noticed, who may stand aside, and what `status` says."""

import json
import sys
import time
from dataclasses import replace
from pathlib import Path

import pytest

from holdfast.core.contract.probes import State
from holdfast.engines.database.mariadb.readings import read_member
from holdfast.engines.database.mariadb.service import guard, run, stuck
from holdfast.engines.database.mariadb.service.roles import parse_server_status, role_of, should_claim
from holdfast.engines.database.mariadb.service.state import MemberState, dump_without_none
from holdfast.engines.database.mariadb.service.stuck import (
    Remedy,
    StuckSigns,
    choose_remedy,
    is_dispensable,
    update_pausing,
)
from holdfast.engines.database.mariadb.service.survey import describe_long_change
from holdfast.engines.database.postgres.service.guard import find_failover_obstacle
from holdfast.engines.database.postgres.service.start import remove_temporary_files
from holdfast.host import disks
from holdfast.host.waiting import holds_within
from tests.support.galera import member_a
from tests.support.probing import http_answer

WELL = MemberState("runs", "replica", wsrep_state=4, members=("a", "b", "c"))
SLEEP = (sys.executable, "-c", "import time; time.sleep(30)")


def test_a_disk_is_stalled_after_seven_seconds_without_a_quick_write(tmp_path: Path) -> None:
    disk = disks.DiskMonitor(tmp_path)
    for second in range(7):
        disk.tick(second)
    assert (disk.describe_fault(), "6 s" in disk.describe_fault(disks.SUSPECT_AFTER_S)) == ("", True)
    disk.tick(7)
    assert "7 s" in disk.describe_fault()
    disk.start()
    assert holds_within(lambda: not disk.describe_fault(), 10)
    assert list(tmp_path.iterdir()) == []


def test_a_machine_that_was_paused_does_not_blame_its_disk(tmp_path: Path) -> None:
    disk = disks.DiskMonitor(tmp_path / "not" / "there")
    disk.tick(0)
    disk.tick(3600)
    assert disk.describe_fault(disks.SUSPECT_AFTER_S) == ""


def test_a_backup_is_cut_off_as_soon_as_there_is_no_room() -> None:
    full_s = time.monotonic() + 0.2
    with pytest.raises(disks.BackupSpaceError, match="full"):
        disks.run_backup(SLEEP, 60, lambda: "full" if time.monotonic() > full_s else "")
    assert time.monotonic() - full_s < 10
    assert disks.run_backup(("false",), 60, lambda: "").exit_code == 1


@pytest.mark.parametrize(
    ("signs", "act"),
    [
        (StuckSigns(), Remedy.NOTHING),
        (StuckSigns(disk_fault="full"), Remedy.KILL),
        (StuckSigns(silent_s=11), Remedy.NOTHING),
        (StuckSigns(silent_s=12), Remedy.KILL),
        (StuckSigns(pausing_s=2.9), Remedy.NOTHING),
        (StuckSigns(pausing_s=3), Remedy.STAND_ASIDE),
        (StuckSigns(pausing_s=6, aside_pausing_s=29), Remedy.NOTHING),
        (StuckSigns(pausing_s=6, aside_pausing_s=30), Remedy.KILL),
        (StuckSigns(aside_pausing_s=0, caught_up_s=1), Remedy.NOTHING),
        (StuckSigns(aside_pausing_s=0, caught_up_s=5), Remedy.RETURN),
        (StuckSigns(caught_up_s=5), Remedy.NOTHING),
    ],
)
def test_the_mildest_remedy_comes_first(signs: StuckSigns, act: Remedy) -> None:
    assert choose_remedy(signs)[0] is act


@pytest.mark.parametrize(("of_ten", "acts"), [(10, True), (9, True), (7, False), (1, False)])
def test_flow_control_counts_when_it_lasts_most_of_the_time(of_ten: int, acts: bool) -> None:
    levels = [0.0]
    for step in range(300):
        levels.append(update_pausing(levels[-1], step % 10 < of_ten, 0.2))
    assert (max(levels) >= stuck.STAND_ASIDE_AFTER_S) is acts


def test_only_who_leaves_a_healthy_quorum_stands_aside() -> None:
    assert is_dispensable("c", "abc", 0, [WELL, WELL])
    assert is_dispensable("c", "abc", 1, [WELL])
    assert not is_dispensable("c", "abc", 0, [WELL]), "one does not answer"
    assert not is_dispensable("c", "ac", 0, [WELL]), "half is no quorum"
    assert not is_dispensable("c", "c", 0, [])
    assert not is_dispensable("c", "abc", 0, [WELL, replace(WELL, trouble="holds up all writes")])
    assert not is_dispensable("c", "abc", 0, [WELL, replace(WELL, role="")])
    assert not is_dispensable("c", "abc", 0, [replace(WELL, members=("a", "b"))] * 2), "it is out already"


def test_a_member_that_stands_aside_neither_serves_nor_becomes_the_writer() -> None:
    status = {"wsrep_cluster_status": "Primary", "wsrep_ready": "ON", "wsrep_local_state": "2"}
    donor, lagging = (parse_server_status(status | {"stands_aside": each}, "bc", "a") for each in ("OFF", "ON"))
    assert (role_of("b", donor), should_claim(donor)) == ("replica", True)
    assert (role_of("b", lagging), should_claim(lagging)) == ("", False)


def test_status_says_what_all_wait_for_and_no_value() -> None:
    assert describe_long_change(["8 ALTER TABLE `app`.big ADD x CHAR(9) DEFAULT 'secret'"]) == "ALTER TABLE `app`.big"
    assert describe_long_change(["8 ALTER USER app IDENTIFIED BY 'secret'"]) == "a large change"
    assert describe_long_change([]) == ""
    applying = describe_long_change(["8 delete from visits where token = 'secret'"])
    reading = read_member(http_answer(json.dumps(dump_without_none(replace(WELL, slow_change=applying)))))
    assert (reading.state, reading.role) == (State.DEGRADED, "replica")
    assert reading.reason == "all writes wait while it applies delete from visits"


def test_a_backlog_that_would_fill_the_disk_is_dropped(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    for module in (guard, run):
        monkeypatch.setattr(module, "DATA", tmp_path)
    monkeypatch.setattr(guard, "used_percent", lambda _: 91)
    assert guard.backlog_fault() == ""
    (tmp_path / "gcache.page.000000").touch()
    assert "no space" in guard.backlog_fault()
    run.wait_for_free_space(member_a(tmp_path))
    assert guard.backlog_fault() == ""


def test_temporary_files_are_removed_only_when_postgres_has_ended(tmp_path: Path) -> None:
    (sorts := tmp_path / "base/pgsql_tmp").mkdir(parents=True)
    (pid := tmp_path / "postmaster.pid").touch()
    remove_temporary_files(tmp_path)
    assert sorts.exists()
    pid.unlink()
    remove_temporary_files(tmp_path)
    assert not sorts.exists()


def test_a_leader_of_postgres_steps_down_only_if_others_can_commit_without_it() -> None:
    leader = {"name": "a", "role": "leader", "state": "running"}
    b, c = ({"name": name, "role": "quorum_standby", "state": "streaming", "lag": 0} for name in "bc")
    usual = {"synchronous_mode_strict": False}
    assert find_failover_obstacle({"members": [leader, b]}, {}, ()), "Patroni has not answered"
    strict = {"synchronous_mode_strict": True, "synchronous_node_count": 1}
    assert find_failover_obstacle({"members": [leader, b]}, usual, ()) == ""
    assert find_failover_obstacle({"members": [leader, b, c]}, strict, ()) == ""
    assert "paused" in find_failover_obstacle({"members": [leader, b], "pause": True}, usual, ())
    assert find_failover_obstacle({"members": [leader, b, c]}, usual, ("b", "c")), "their disks are full, too"
    assert find_failover_obstacle({"members": [leader, b, c | {"state": "stopped"}]}, strict, ()), (
        "b would wait for a standby"
    )
    assert find_failover_obstacle({"members": [leader, b | {"role": "replica", "lag": 2**21}]}, usual, ()), (
        "it would not be promoted"
    )
