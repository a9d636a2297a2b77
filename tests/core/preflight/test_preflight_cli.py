"""The preflight on the command line: which findings stop a command, and how an operator overrules them."""

import json

import pytest

from holdfast.common.errors import Exit
from holdfast.common.finding import Finding
from holdfast.core.preflight import steps as verb
from holdfast.core.preflight.findings import Check, Preflight, refusal, warning
from tests.support.cli import Desk


def finding(desk: Desk, *obstacles: Finding) -> None:
    """Make b a new server, in which the preflight finds something."""

    async def examine(*_: object) -> Preflight:
        return Preflight(("b",), ("a", "c"), obstacles)

    desk.machines["b"].ledger.update(vault="", design="")
    desk.monkeypatch.setattr(verb, "examine", examine)


@pytest.mark.parametrize("words", [("check", "servers"), ("plan",), ("apply", "-y")])
def test_a_refusal_stops_everything(desk: Desk, words: tuple[str, ...]) -> None:
    finding(desk, refusal(Check.DISK, "b", "it is full", "empty it"))
    code, printed, said = desk.holdfast(*words)
    assert code == Exit.UNFIT
    assert "refused b: it is full" in printed + said
    assert "→ empty it" in printed + said
    assert not any(each.done for each in desk.machines.values())


def test_warnings_and_what_may_be_taken_over_stop_no_plan(desk: Desk) -> None:
    finding(desk, refusal(Check.TAKEOVER, "b", "x runs", "stop it"), warning(Check.FLUSH, "b", "slow", "use an SSD"))
    code, printed, said = desk.holdfast("plan", "-o", "json")
    assert (code, json.loads(printed)["schema_version"]) == (Exit.OK, 1)
    assert "warning b: slow" in said
    assert "x runs" not in said


@pytest.mark.slow
def test_an_operator_can_overrule_a_refusal(desk: Desk) -> None:
    finding(desk, refusal(Check.DISK, "b", "it is full", "empty it"))
    assert "--skip-preflight" in desk.holdfast("apply", "-y")[2]
    assert desk.holdfast("apply", "-y", "--skip-preflight")[0] == Exit.OK


def test_a_running_cluster_is_not_examined(desk: Desk) -> None:
    desk.monkeypatch.delattr(verb, "examine")
    assert desk.holdfast("plan")[0] == Exit.OK
