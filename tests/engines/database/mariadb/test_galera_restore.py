"""A restore of the whole MariaDB cluster: who archives the last binlog, and whose data are the restored ones."""

import json
from typing import Any

import pytest

from holdfast.core.contract.member import Member
from holdfast.core.contract.probes import Output
from holdfast.engines.database.mariadb import recovery
from holdfast.engines.database.mariadb.readings import read_member
from holdfast.engines.database.mariadb.service.run import is_restored
from holdfast.engines.database.mariadb.service.state import Restore
from holdfast.host import records
from tests.support.galera import context_on
from tests.support.probing import http_answer

State = dict[str, Any]
NOTE = {"since": "7.0", "at": 0, "what": "", "goal": {"history": "one"}, "left": "one", "host": "a", "former": "b"}
RUNS = {"phase": "runs", "state": 4, "members": [], "cluster": "one", "position": 9}
WRITER, REPLICA = RUNS | {"role": "writer"}, RUNS | {"role": "replica"}
HELD = {"phase": "restores", "why": ""}


def told(state: State) -> str:
    return json.dumps(state | {"handed_over": ""})


def stopped(position: int, history: str = "one") -> State:
    return {"phase": "ready", "why": "", "cluster": history, "position": position}


@pytest.mark.parametrize(
    ("a", "b", "c", "archiving"),
    [
        (REPLICA, WRITER, REPLICA, "b"),
        (REPLICA, None, WRITER, "c"),
        (REPLICA, stopped(5), WRITER, "bc"),
        (WRITER, stopped(5), REPLICA, "bc"),
        (WRITER, stopped(5), stopped(5), "ab"),
        (HELD, stopped(5), stopped(9), "bc"),
        (HELD, stopped(9), stopped(9), "b"),
        (HELD, stopped(9), stopped(99, "older"), "b"),
        (HELD, None, stopped(9) | {"phase": "busy", "why": "runs without a majority"}, "c"),
        (HELD, {"phase": "busy", "why": "starts"}, stopped(5), "bc"),
    ],
)
def test_a_resumed_restore_archives_the_binlog_with_the_last_commit(
    a: State, b: State | None, c: State, archiving: str
) -> None:
    """It began on a, while b was the writer. None: that host is gone."""
    note = NOTE | {"phase": "restores" if a is HELD else "prepared"}
    states = {name: each for name, each in {"a": a | {"restore": note}, "b": b, "c": c}.items() if each}
    readings = {Member("galera", name): read_member(http_answer(told(states[name]))) for name in states}
    contexts = tuple(map(context_on, states))
    (moment,) = recovery.read_recovery_targets(Output(0, json.dumps([note])))
    holds = [task for task in recovery.restore(contexts, readings, moment) if "hold" in task.argv]
    archives = [task for task in holds if json.loads(task.argv[-1])["former"] == task.member.host]
    assert "".join(task.member.host for task in archives) == archiving
    assert all(task.pending(readings) for task in archives)
    assert holds[-1] is archives[-1] or archiving == "ab"


def test_the_note_of_an_earlier_restore_does_not_make_old_data_the_restored_ones() -> None:
    """This host has restored "one", which went on as "two"; then a restore on another host has ended that."""
    assert is_restored("one", records.load(Restore, NOTE | {"phase": "done"}))
    assert not is_restored("two", records.load(Restore, NOTE | {"phase": "done"}))
    assert not is_restored("one", records.load(Restore, NOTE | {"phase": "prepared"}))
    assert not is_restored("one", Restore())


@pytest.mark.parametrize(("b", "started"), [({"phase": "busy", "why": "does not run"}, True), (stopped(5), False)])
def test_a_member_that_somebody_has_stopped_is_started_for_a_restore(b: State, started: bool) -> None:
    note = NOTE | {"phase": "restores", "former": "a"}
    states = {"a": HELD | {"restore": note}, "b": b}
    readings = {Member("galera", name): read_member(http_answer(told(each))) for name, each in states.items()}
    one, other = map(context_on, states)
    assert bool(recovery._hold_task(other, one, note).pending(readings)) is started
