"""A mirror deletes, so it must never run towards the newer folder."""

import time
from dataclasses import replace
from pathlib import Path

import pytest

from holdfast.core.contract.hooks.site_state import Term
from holdfast.engines.files.rsync.service import copying
from holdfast.engines.files.rsync.service.steps import FolderState, Step, next_step
from holdfast.host import disks, quarantine

FOLLOWING = FolderState(1, is_open=False, is_following=True)


@pytest.mark.parametrize(
    ("term", "own", "far", "step"),
    [
        pytest.param(
            Term(1, "there"), FolderState(), FolderState(1, last_open_term=1), Step.CLOSE, id="a new standby"
        ),
        pytest.param(Term(1, "there"), FOLLOWING, FolderState(1, last_open_term=1), Step.COPY, id="following"),
        pytest.param(
            Term(2, "here"), FOLLOWING, FolderState(1, last_open_term=1), Step.WAIT, id="the old site is still open"
        ),
        pytest.param(
            Term(2, "here"),
            FOLLOWING,
            FolderState(2, False, last_open_term=1),
            Step.COPY_AND_OPEN,
            id="it has closed",
        ),
        pytest.param(
            Term(2, "there"), FolderState(2, False, last_open_term=1), FOLLOWING, Step.WAIT, id="handing over"
        ),
        pytest.param(
            Term(3, "here"),
            FolderState(2, False, last_open_term=1),
            FolderState(3, False),
            Step.OPEN,
            id="taken back",
        ),
        pytest.param(
            Term(2, "here", True), FOLLOWING, FolderState(1, last_open_term=1), Step.OPEN, id="the other site is lost"
        ),
        pytest.param(
            Term(1, "there"),
            FolderState(2, last_open_term=2),
            FolderState(1, last_open_term=1),
            Step.WAIT,
            id="this host is late",
        ),
        pytest.param(
            Term(2, "here"),
            FolderState(2, last_open_term=2),
            FolderState(2, False, last_open_term=1),
            Step.WAIT,
            id="in charge",
        ),
    ],
)
def test_the_next_step(term: Term, own: FolderState, far: FolderState, step: Step) -> None:
    assert next_step("here", term, own, {"z": far.report()})[0] is step


@pytest.mark.parametrize(
    ("own", "origin", "may"),
    [
        pytest.param(FolderState(origin="new"), "first", True, id="a new standby"),
        pytest.param(FolderState(copied_until=5, origin="first"), "first", True, id="following"),
        pytest.param(FolderState(copied_until=5, origin="first"), "new", False, id="the other folder was made again"),
        pytest.param(FolderState(last_open_term=1, origin="first"), "new", False, id="the same, after a switch"),
        pytest.param(FolderState(copied_until=5), "new", False, id="the same, after an upgrade"),
    ],
)
def test_files_are_replaced_only_from_their_own_origin(own: FolderState, origin: str, may: bool) -> None:
    assert own.may_copy(FolderState(origin=origin).report()) is may


@pytest.mark.parametrize(("copied", "counts_on"), [(6, False), (7, True), (8, False)])
def test_a_source_that_went_back_in_time_never_catches_up(copied: int, counts_on: bool) -> None:
    standby = [replace(FOLLOWING, generation=(0, passes)).report() for passes in (copied, copied - 1)]
    assert FolderState(1, last_open_term=1, generation=(0, 7)).is_copied(standby) is counts_on


@pytest.mark.parametrize(
    ("limit_mib", "disk_is_full", "kept"), [(9, False, 4), (4, False, 3), (1, False, 2), (1, True, 1)]
)
def test_the_oldest_replaced_files_give_way(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, limit_mib: int, disk_is_full: bool, kept: int
) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(quarantine, "limit_bytes", lambda _: limit_mib * 2**20 - 1)
    monkeypatch.setattr(disks, "UPLOADS_REFUSED_PERCENT", 0 if disk_is_full else 100)
    hours = [copying.REPLACED_FOLDER / copying._format_hour(time.time() - age_h * 3600) for age_h in (70, 50, 5, 2)]
    for folder in hours:
        folder.mkdir(parents=True)
        (folder / "upload").write_bytes(b"x" * 2**20)
    copying._prune_replaced(lambda: None)
    assert sorted(copying.REPLACED_FOLDER.iterdir()) == hours[-kept:]


def test_a_new_folder_is_no_second_writer() -> None:
    new = FolderState().report()
    assert not new.accepts_writes
    assert not new.fenced
    assert FolderState(term=1).report().accepts_writes
