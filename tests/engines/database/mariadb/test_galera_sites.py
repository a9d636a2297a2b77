"""Galera's rules for two sites, in every order of events: terms arrive late, and so do changes."""

from collections.abc import Iterator
from dataclasses import dataclass, replace
from pathlib import Path

import pytest

from holdfast.core.contract.hooks.site_state import Report, Term
from holdfast.engines.database.mariadb.service import standby
from holdfast.engines.database.mariadb.service.binlog_files import clip_to_takeover, read_takeover
from holdfast.engines.database.mariadb.service.catalog import LocalBinlog
from holdfast.engines.database.mariadb.service.standby import Heartbeat, Lineage, Step


@dataclass(frozen=True)
class Site:
    """``log``: its heartbeats. One that is not final also stands for what clients wrote after it."""

    name: str
    term: Term
    log: tuple[Heartbeat, ...]
    lineage: Lineage

    @property
    def report(self) -> Report:
        writes = self.term.site == self.name and standby.may_write(self.name, self.term, self.log[-1], self.lineage)
        history = f"{self.name}/{self.lineage.takeover_number}" if self.log[-1].site == self.name else None
        details = {"history": history, "token": self.lineage.takeover_token}
        return Report(self.term.number, writes, not writes, False, [], 0.0, details)


def stepped(own: Site, far: Site, *, heard: bool, lossy: bool) -> Site:
    """Return a site after its next step, and check what that step relies on."""
    last, told, history = own.log[-1], far.report, far.report.details["history"]
    if own.term.site == own.name:
        step = standby.leading_step(own.name, own.term, last, own.lineage, {far.name: told} if heard else {})
    else:
        writer = told if heard and told.accepts_writes and far.term == own.term else None
        step = standby.standby_step(own.name, own.term, last, own.lineage, writer)
    log = (*own.log, Heartbeat(last.number + 1, own.name, own.term.number, step is Step.HAND_OVER))
    if step is Step.TAKE_OVER:
        assert lossy or own.log == far.log, "takes over without all data"
        return replace(own, log=log, lineage=Lineage(len(own.log), last.token))
    if step is Step.HAND_OVER or (
        step is Step.WRITE_HEARTBEAT and [each.term for each in own.log].count(own.term.number) < 2
    ):
        return replace(own, log=log, lineage=replace(own.lineage, source_history=""))
    if step is Step.COPY:
        assert lossy, "a planned switch needs no copy"
        return replace(own, log=far.log, lineage=Lineage(source_history=history))
    if step is Step.REVERSE_REPLICATION:
        assert own.log == far.log[: far.lineage.takeover_number]
        return replace(own, lineage=replace(own.lineage, source_history=history))
    if step is Step.FOLLOW and heard and own.lineage.source_history == history:
        assert own.log == far.log[: len(own.log)], "mixes two histories"
        return replace(own, log=far.log[: len(own.log) + 1])
    return own


def explore(*terms: Term) -> set[frozenset[Site]]:
    lossy = any(each.lost for each in terms)

    def after(own: Site, far: Site) -> Iterator[frozenset[Site]]:
        learned = (replace(own, term=each) for each in terms if each > own.term)
        acted = (stepped(own, far, heard=heard, lossy=lossy) for heard in (True, False))
        return (frozenset((each, far)) for each in (*learned, *acted))

    north = Site("north", Term(1, "north"), (Heartbeat(1, "north", 1),), Lineage())
    seen, fresh = set(), {frozenset((north, replace(north, name="south", lineage=Lineage(source_history="north/0"))))}
    while fresh:
        seen |= fresh
        fresh = {state for one, other in fresh for state in (*after(one, other), *after(other, one))} - seen
    return seen


def test_planned_switches_lose_nothing_and_never_have_two_writers() -> None:
    states = explore(Term(2, "south"), Term(3, "north"), Term(4, "south"))
    assert not any(one.report.accepts_writes and other.report.accepts_writes for one, other in states)
    assert any(each.report.accepts_writes and each.term.number == 4 for state in states for each in state)


@pytest.mark.parametrize("lost", [(True, False, True), (False, True, True), (True, True, False)])
def test_histories_are_never_mixed_when_a_site_is_given_up(lost: tuple[bool, bool, bool]) -> None:
    states = explore(*map(Term, (2, 3, 4), ("south", "north", "south"), lost))
    assert any(one.log == other.log and one.log[-1].term == 4 for one, other in states)


def test_a_restore_cannot_reach_across_the_other_sites_term() -> None:
    files = [LocalBinlog("", "1", 0, 5, 0), LocalBinlog("", "2", 5, 20, 0)]
    assert clip_to_takeover(0, files) == files
    assert clip_to_takeover(9, files) == [LocalBinlog("", "2-9", 9, 20, 0)]


def test_the_gap_outlasts_the_other_site_but_not_the_binlog(tmp_path: Path) -> None:
    note = tmp_path / "opened"
    earlier = LocalBinlog("", "1", 0, 5, created_at=1)
    assert read_takeover(note, [earlier]) == 0
    note.write_text("9")
    later = LocalBinlog("", "2", 5, 20, created_at=int(note.stat().st_mtime) + 1)
    assert read_takeover(note, [earlier, later]) == 9
    assert read_takeover(note, [later]) == 0


@pytest.mark.parametrize(
    ("source", "history", "step"), [("", None, Step.TAKE_OVER), ("x/0", None, Step.FOLLOW), ("", "x/0", Step.FOLLOW)]
)
def test_a_site_writes_on_the_other_ones_backup_unless_that_one_may_have_more(
    source: str, history: str | None, step: Step
) -> None:
    far = {"a": Report(2, False, True, False, [9], 0, {"history": history})}
    assert (
        standby.leading_step("south", Term(2, "south"), Heartbeat(5, "north", 1), Lineage(source_history=source), far)
        is step
    )
