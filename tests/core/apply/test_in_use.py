"""What runs is interrupted in its turn after an update, and when it is not ours, only when somebody agrees."""

import asyncio
import json
from pathlib import Path

import pytest

from holdfast.core.contract.parts import Effect
from holdfast.core.errors import GateError, RunError
from holdfast.core.plan.plan import parse_saved_plan
from tests.support.fake_cluster import Lab


@pytest.mark.slow
def test_what_an_update_has_replaced_is_restarted_one_by_one_with_the_leader_last(tmp_path: Path) -> None:
    lab = Lab(tmp_path)
    lab.roles(a="leader", b="replica", c="replica")
    lab.apply()
    for machine in lab.machines.values():
        machine.outdated.add("store.service")
    found = asyncio.run(lab.cluster().status())
    assert found.health == "healthy"
    behind = [member.name for member, reading in found.members if "runs an older version" in reading.warning]
    assert behind == ["store@a", "store@b", "store@c"]
    effects = {change.member.host: change.effect for change in lab.plan().changes}
    assert effects == {"a": Effect.FAILOVER, "b": Effect.RESTART, "c": Effect.RESTART}
    lab.told.clear()
    # The toy's leader does not give its role away: it must not be restarted then.
    with pytest.raises(GateError, match="store@a"):
        lab.apply()
    order = [text for text in lab.told if text.startswith("changing")]
    assert order == ["changing store@b", "changing store@c", "changing store@a"]
    assert [name for name, machine in lab.machines.items() if machine.outdated] == ["a"]


SQL = "postgresql@17-main.service"
BOOKS = {
    "unit": SQL,
    "member": "store@b",
    "ports": ["5432"],
    "folder": "/var/lib/postgresql/17/main",
    "description": "PostgreSQL Cluster 17-main",
}


def test_what_runs_already_is_named_first_and_only_ended_when_that_is_agreed_to(tmp_path: Path) -> None:
    lab = Lab(tmp_path)
    lab.machines["b"].foreign, lab.machines["b"].running = [BOOKS], {SQL}
    plan = parse_saved_plan(json.loads(json.dumps(lab.plan().as_json())))
    assert plan.changes[0].effect is Effect.TAKEOVER
    assert "its data stays in /var/lib/postgresql/17/main" in plan.changes[0].description
    with pytest.raises(RunError, match=r"b: postgresql@17-main\.service .* on port 5432 .*\n.*--take-over"):
        lab.apply()
    assert not lab.machines["a"].done
    asyncio.run(lab.cluster().apply(plan, take_over=True))
    assert SQL not in lab.machines["b"].running
    assert "store.service" in lab.machines["b"].running
    assert lab.plan().is_empty


def test_what_is_no_service_cannot_be_taken_over(tmp_path: Path) -> None:
    lab = Lab(tmp_path)
    lab.machines["b"].foreign, lab.machines["b"].running = [BOOKS | {"unit": "process 70"}], {"process 70"}
    with pytest.raises(RunError, match="stop it yourself"):
        asyncio.run(lab.cluster().apply(lab.plan(), take_over=True))
    assert not lab.machines["a"].done
