"""Operations: their tasks are done once, outlive the operator's connection, and are found again."""

import asyncio
from dataclasses import replace
from pathlib import Path

import pytest

from holdfast.core.contract.task import Task
from holdfast.core.errors import LockedError, RunError
from holdfast.core.lock import measurement_lock
from holdfast.core.operation import Operation
from holdfast.features.switchover.steps import plan_switchover
from holdfast.ssh.connection import WireError
from holdfast.state.history import past_runs
from tests.support.fake_cluster import Lab


@pytest.fixture
def lab(tmp_path: Path) -> Lab:
    made = Lab(tmp_path)
    made.roles(a="leader", b="replica", c="replica")
    return made


def switchover(lab: Lab, to_host: str = "") -> Operation:
    """The switchover as it would be shown now."""
    cluster = lab.cluster()
    return asyncio.run(plan_switchover(cluster, cluster.design.members_of("store"), to_host))


def carry_out(lab: Lab, operation: Operation) -> None:
    asyncio.run(lab.cluster().carry_out(operation))


def test_a_switchover_is_a_task_of_the_member_that_leads(lab: Lab) -> None:
    operation = switchover(lab, "b")
    assert operation.command == "switchover --layer database --to b"
    (task,) = operation.steps
    assert isinstance(task, Task)
    assert (task.member.name, task.argv) == ("store@a", ("switch", "b"))
    assert switchover(lab, "a").steps == ()
    lab.roles(a="replica")
    with pytest.raises(RunError, match="store has no leader at present"):
        switchover(lab)


def test_a_task_that_is_done_is_not_run(lab: Lab) -> None:
    operation = switchover(lab)
    lab.roles(a="replica", b="leader")
    carry_out(lab, operation)
    assert lab.machines["a"].done == []
    assert [(run.verb, run.result) for run in past_runs(lab.file)] == [("switchover", "done")]


def test_a_forced_task_is_run_although_it_seems_done(lab: Lab) -> None:
    (task,) = switchover(lab, "b").steps
    assert isinstance(task, Task)
    carry_out(lab, Operation("switchover", (replace(task, pending=lambda _: (), always_runs=True),)))
    assert lab.machines["a"].done


def test_a_task_outlives_the_connection_and_the_same_command_follows_it_to_its_end(lab: Lab) -> None:
    operation, a = switchover(lab), lab.machines["a"]
    a.loses_operator = True
    with pytest.raises(WireError, match="Run the same command to follow it"):
        carry_out(lab, operation)
    with pytest.raises(LockedError, match=r"began 'holdfast switchover --layer database' .* is still running"):
        lab.apply()
    a.loses_operator = False
    lab.roles(a="replica", b="leader")
    carry_out(lab, operation)
    assert a.done == ["switch "]
    assert any("it is still running: the lead moves" in text for text in lab.told)
    lab.apply()


def test_a_switchover_that_is_repeated_during_the_election_follows_the_first(lab: Lab) -> None:
    a = lab.machines["a"]
    a.loses_operator = True
    with pytest.raises(WireError):
        carry_out(lab, switchover(lab))
    a.loses_operator = False
    lab.roles(a="replica")
    assert switchover(lab).steps == ()
    assert a.done == ["switch "]
    assert any("it is still running: the lead moves" in text for text in lab.told)


def test_a_task_that_failed_says_why(lab: Lab) -> None:
    lab.machines["a"].task_ends = {"exit_code": 1, "summary": "exit code 1: no replica is streaming"}
    with pytest.raises(RunError, match="the lead moves failed: exit code 1: no replica is streaming"):
        carry_out(lab, switchover(lab))
    assert lab.machines["a"].done == ["switch ", "systemctl reset-failed holdfast-task.service"]


def test_one_drill_or_load_test_comes_after_the_other(tmp_path: Path) -> None:
    file = tmp_path / "cluster.yaml"
    with (
        measurement_lock(file, "prove"),
        pytest.raises(LockedError, match="has been running 'holdfast drill prove' since"),
        measurement_lock(file, "load"),
    ):
        pass
    with measurement_lock(file, "load"):
        pass
