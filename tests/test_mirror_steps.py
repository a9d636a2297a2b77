"""A mirror deletes, so it must never run towards the newer folder."""

import pytest

from holdfast.components.rsync.service.steps import State, Step, next_step
from holdfast.model.site_state import Term

FOLLOWING = State(1, is_open=False, follows=True)


@pytest.mark.parametrize(
    ("term", "own", "far", "step"),
    [
        pytest.param(Term(1, "there"), State(), State(1, opened=1), Step.CLOSE, id="a new standby"),
        pytest.param(Term(1, "there"), FOLLOWING, State(1, opened=1), Step.COPY, id="following"),
        pytest.param(Term(2, "here"), FOLLOWING, State(1, opened=1), Step.WAIT, id="the old site is still open"),
        pytest.param(Term(2, "here"), FOLLOWING, State(2, False, opened=1), Step.COPY_AND_OPEN, id="it has closed"),
        pytest.param(Term(2, "there"), State(2, False, opened=1), FOLLOWING, Step.WAIT, id="handing over"),
        pytest.param(Term(3, "here"), State(2, False, opened=1), State(3, False), Step.OPEN, id="taken back"),
        pytest.param(Term(2, "here", True), FOLLOWING, State(1, opened=1), Step.OPEN, id="the other site is lost"),
        pytest.param(Term(1, "there"), State(2, opened=2), State(1, opened=1), Step.WAIT, id="this host is late"),
        pytest.param(Term(2, "here"), State(2, opened=2), State(2, False, opened=1), Step.WAIT, id="in charge"),
    ],
)
def test_the_next_step(term: Term, own: State, far: State, step: Step) -> None:
    assert next_step("here", term, own, {"z": far.report()})[0] is step


@pytest.mark.parametrize(
    ("own", "origin", "may"),
    [
        pytest.param(State(origin="new"), "first", True, id="a new standby"),
        pytest.param(State(until=5, origin="first"), "first", True, id="following"),
        pytest.param(State(until=5, origin="first"), "new", False, id="the other folder was made again"),
        pytest.param(State(opened=1, origin="first"), "new", False, id="the same, after a switch"),
        pytest.param(State(until=5), "new", False, id="the same, after an upgrade"),
    ],
)
def test_files_are_replaced_only_from_their_own_origin(own: State, origin: str, may: bool) -> None:
    assert own.may_copy(State(origin=origin).report()) is may


def test_a_new_folder_is_no_second_writer() -> None:
    new = State().report()
    assert not new.writes
    assert not new.fenced
    assert State(term=1).report().writes
