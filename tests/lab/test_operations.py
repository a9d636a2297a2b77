"""A command of an operation on a real server: it goes on without its operator, and is found again."""

import asyncio
import re
from collections.abc import Callable
from dataclasses import replace

import pytest

from holdfast.common.event import Event
from holdfast.core.contract.task import Task
from holdfast.core.errors import RunError
from holdfast.core.opening import cluster_of
from holdfast.core.operation import Operation
from tests.support.lab.cluster import LabCluster

pytestmark = pytest.mark.lab

BEGUN, MAY_END = "/run/long-task-begun", "/run/long-task-may-end"
LONG = f"echo >> {BEGUN}; echo first words; until [ -e {MAY_END} ]; do sleep 0.1; done; echo last words; exit 3"


class GoneError(Exception):
    """The operator's computer went to sleep."""


@pytest.mark.long
def test_a_long_task_goes_on_without_its_operator_and_is_found_again(cluster: LabCluster) -> None:
    member = cluster.design.members_of("postgres")[0]
    task = Task(member, ("sh", "-c", LONG), "a long task", "to see it end", "", pending=lambda _: [member])

    def carry_out(when_told: str, do: Callable[[], object]) -> None:
        """Carry the task out; as soon as these words are told, do something."""

        def tell(event: Event) -> None:
            if when_told in event.text:
                do()

        known = replace(cluster_of(cluster.file, cluster.design), on_event=tell)
        asyncio.run(known.carry_out(Operation("long task", (task,))))

    def go_away() -> None:
        raise GoneError

    with pytest.raises(GoneError):
        carry_out("first words", go_away)
    refused = cluster.holdfast("switchover", "-y", expect=75).stderr
    assert re.search(rf"{member.host}: locked: .* began 'holdfast long task' since .* \(a long task\)", refused)
    with pytest.raises(RunError, match="a long task failed: exit code 3: first words / last words"):
        carry_out("it is still running", lambda: cluster.inside(member.host, "touch", MAY_END))
    assert cluster.inside(member.host, "cat", BEGUN) == "\n"
    assert cluster.inside(member.host, "systemctl", "--failed", "--plain", "--no-legend") == ""
    cluster.inside(member.host, "rm", BEGUN, MAY_END)
    cluster.holdfast("switchover", "-y")
    cluster.ready()
