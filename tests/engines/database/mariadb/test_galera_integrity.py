"""MariaDB's repairs: what counts as evidence, who is chosen last, and what is kept."""

from dataclasses import replace
from pathlib import Path

import pytest

from holdfast.core.contract.hooks.site_state import Report, Term
from holdfast.core.contract.probes import State
from holdfast.core.contract.warnings import Code
from holdfast.engines.database.mariadb.readings import read_member
from holdfast.engines.database.mariadb.service import corruption, datadir, drift, run, switchover
from holdfast.engines.database.mariadb.service.decision import decide
from holdfast.engines.database.mariadb.service.roles import choose_archiver
from holdfast.engines.database.mariadb.service.standby import Heartbeat, Lineage, check_restore
from holdfast.engines.database.mariadb.service.state import MemberState, dump_without_none
from holdfast.host import files, quarantine, records
from holdfast.host.errors import HostError
from tests.support.galera import ORDER, REPLICA, WRITER, member_a, ready, starters
from tests.support.probing import http_answer


def crashed(name: str, position: int, members: str) -> MemberState:
    return replace(ready(position), last_view=(name, members, frozenset(members)), was_synced=True)


def test_a_snapshot_of_a_lone_member_never_bootstraps() -> None:
    reverted = {"a": crashed("a", 5, "a")}
    assert starters(reverted) == []
    assert starters(reverted | {"b": ready(9), "c": ready(9)}) == ["b"]
    assert starters(reverted | {name: crashed(name, 9, "bc") for name in "bc"}) == ["b"]


def test_two_snapshots_give_way_to_a_newer_member() -> None:
    answers = {"a": crashed("a", 5, "ab"), "b": crashed("b", 5, "ab"), "c": ready(9)}
    assert [decide(name, ORDER, answers).action for name in ORDER] == ["forget", "wait", "wait"]
    assert starters(answers | {"a": ready(5)}) == ["c"]


@pytest.mark.parametrize(("position", "expected"), [(9, "b"), (10, "a")])
def test_a_corrupt_member_bootstraps_only_to_save_commits(position: int, expected: str) -> None:
    assert starters({"a": replace(ready(position), damage="a page"), "b": ready(9), "c": ready(9)}) == [expected]


def test_a_corrupt_member_is_the_last_donor_writer_and_backup_source() -> None:
    corrupt = replace(REPLICA, damage="a page", position=9)
    assert run.donor_options({"b": corrupt, "c": WRITER}) == ["--wsrep-sst-donor=c"]
    assert run.donor_options({"b": corrupt}) == []
    assert choose_archiver(ORDER, "a", corrupt_members=("b", "c")) == "a"
    assert switchover.choose_successor({"b": corrupt, "c": REPLICA}, "") == "c"
    with pytest.raises(HostError, match="a page"):
        switchover.choose_successor({"b": corrupt, "c": REPLICA}, "b")


def test_a_log_line_counts_only_if_the_disk_confirms_it(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(corruption, "REREAD_S", 0.0)
    assert corruption.compute_crc32c(b"123456789") == 0xE3069283
    body = (bytes(57) + b"\x15").ljust(corruption.PAGE_BYTES - 4, b"x")
    page = body + corruption.compute_crc32c(body).to_bytes(4)
    files.replace(tmp_path / "app/t.ibd", page + bytes(len(page)) + page.replace(b"x", b"y", 1))
    hint = "[ERROR] InnoDB: Failed to read page {} from file './app/t.ibd': Page read from tablespace is corrupted."
    assert [number for number in range(4) if corruption.check_page(tmp_path, hint.format(number))] == [2]


@pytest.mark.parametrize("moves_before_cut", range(4))
def test_interrupted_transfers_leave_one_whole_copy_in_quarantine(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, moves_before_cut: int
) -> None:
    # A flush would wait for all that this computer has written.
    monkeypatch.setattr(files, "_flush_file_system", lambda _: None)
    names, moves, move = {"ibdata1", "shop/orders.ibd", "blog/posts.MYD"}, iter(range(moves_before_cut)), files.move
    for name in names:
        files.replace(tmp_path / name, "old")

    def move_until_cut(source: Path, target: Path) -> None:
        next(moves)
        move(source, target)

    monkeypatch.setattr(files, "move", move_until_cut)
    with pytest.raises(StopIteration):
        datadir.clear(tmp_path)
    monkeypatch.setattr(files, "move", move)
    install = ("mkdir", f"{tmp_path}/mysql", f"{tmp_path}/#binlog_cache_files")
    run.initialize_if_incomplete(tmp_path, install)
    datadir.clear(tmp_path)
    files.replace(tmp_path / "shop/orders.ibd", "half of a transfer")
    run.initialize_if_incomplete(tmp_path, install)

    newest = quarantine.list_entries(tmp_path / datadir.QUARANTINE)[-1]
    assert {(newest / name).read_text() for name in names} == {"old"}
    state = replace(WRITER, quarantines=datadir.list_quarantines(tmp_path))
    assert Code.DATA_QUARANTINED in read_member(http_answer(records.to_json(dump_without_none(state)))).warnings


def test_a_drift_check_that_keeps_failing_is_unknown_and_no_alarm(tmp_path: Path) -> None:
    check = drift.DriftCheck(replace(member_a(tmp_path), parameters_file=tmp_path / "missing"))
    states = [replace(WRITER, drift=check.run()) for _ in range(drift.MAX_FAILURES)]
    readings = [read_member(http_answer(records.to_json(dump_without_none(state)))) for state in states]
    assert [(reading.state, reading.warnings) for reading in readings[-2:]] == [(State.OK, {}), (State.UNKNOWN, {})]


def test_an_account_that_only_looks_like_ours_is_drift() -> None:
    assert drift.allowed_access("app@localhost", {"app": ["secret"]}) is None
    assert drift.allowed_access("holdfast_backdoor@%", {"app": ["secret"]}) is None
    grants = {"USAGE", "access to app", "access to app-import", "access to app-replaced"}
    assert drift.is_former_application("app@%", grants)
    assert not drift.is_former_application("app@%", grants | {"SUPER"})


@pytest.mark.parametrize(
    ("beat", "is_heard", "is_lost", "refusal"),
    [
        (Heartbeat(), True, False, "present standby"),
        (Heartbeat(7, "north", 3, origin="former"), True, False, "present standby"),
        (Heartbeat(7, "north", 3, origin="former"), False, False, "present standby"),
        (Heartbeat(7, "north", 1, origin="shop"), False, False, "read-only"),
        (Heartbeat(7, "north", 2, is_final=True, origin="shop"), True, False, "read-only"),
        (Heartbeat(7, "north", 1, origin="shop"), True, False, ""),
        (Heartbeat(7, "south", 2, origin="shop"), False, True, ""),
        (Heartbeat(7, "north", 3, origin="shop"), False, False, ""),
    ],
)
def test_a_restore_is_refused_unless_both_sites_can_go_on(
    beat: Heartbeat, is_heard: bool, is_lost: bool, refusal: str
) -> None:
    report = Report(3, False, True, True, [9], 0.0, {"history": None, "origin": "shop"})
    answer = check_restore(
        Term(3, "north", is_lost), beat, Lineage(), {"a": report}, {"z": report} if is_heard else {}
    )
    assert refusal in answer if refusal else not answer
