"""What the demo tells of a power cut, from what its customers saw."""

import json
from types import SimpleNamespace
from typing import Any, cast

import pytest

from holdfast.testing.demo.output import DemoResult, describe_demo, describe_verdict, measure_demo
from holdfast.testing.drills.check.values import LedgerHistory
from holdfast.testing.drills.clients.customers import EDGE, READ, WRITE
from holdfast.testing.drills.drill import DrillError
from holdfast.testing.drills.history import Outcome, Request, RequestKind
from holdfast.testing.drills.raw_data import DrillRun
from holdfast.testing.drills.record import InjectedFault
from holdfast.testing.drills.scenario import PlannedFault, Scenario

CUT_S, OFF_S, END_S = 10.0, 20.0, 45.0


def operation(path: str, number: int, at_s: float) -> Request:
    kind = RequestKind.READ if path == READ else RequestKind.WRITE
    return Request(kind, path, at_s, at_s, at_s + 0.01, Outcome.OK, key=f"{path}-{number}", order=number)


def drill(back_s: float = 3.0, *, lost: int = 0, recovery_s: float | None = 4.0, shop: bool = True) -> DrillRun:
    """Ten reads and ten orders a second; after the cut no order for ``back_s``; a machine that starts within 5 s."""
    moments_s = [tenths / 10 for tenths in range(1, int(END_S * 10))]
    orders = [each for each in moments_s if not CUT_S < each < CUT_S + back_s]
    operations = {
        READ: tuple(operation(READ, number, at_s) for number, at_s in enumerate(moments_s)),
        WRITE: tuple(operation(WRITE, number, at_s) for number, at_s in enumerate(orders, 1)),
    }
    there = tuple(each.key for each in operations[WRITE][lost:])
    ledger = LedgerHistory(operations[WRITE], (), {EDGE: there} if shop else {})
    customers = SimpleNamespace(
        is_shop=True, histories=operations, history=ledger, final_keys={WRITE: frozenset(there)}
    )
    fault = InjectedFault("machine-power-off", "cut the power of a", "leader", ("a",), CUT_S, CUT_S + OFF_S + 5.0, ())
    seen = SimpleNamespace(
        scenario=Scenario("x", "x", (PlannedFault("machine-power-off", "leader", 0.0, OFF_S),)),
        faults=(fault,),
        healed_s=fault.to_s,
        recovery_s=recovery_s,
        read_errors={} if shop else {"edge": "HTTP 500"},
        loads=SimpleNamespace(
            begun_s=0.0,
            ended_s=END_S,
            customers={"": customers},
        ),
    )
    return cast("DrillRun", seen)


def told(**what: Any) -> DemoResult:
    return measure_demo(drill(**what), "b", promised_rto_s=30.0)


def test_the_story_of_a_good_failover() -> None:
    result = told()
    assert 3.0 <= result.gap_s(RequestKind.WRITE) <= 3.1
    assert result.gap_s(RequestKind.READ) < 0.2
    assert result.healthy_after_s == pytest.approx(9.0), "from power on, the start of the machine included"
    assert result.broken_checks == ()
    assert result.promises_kept is True
    assert json.loads(json.dumps(result.as_json()))["schema_version"] == 1
    text = "\n".join(describe_demo(result))
    assert "a, the machine that led the database, lost its power; b leads now." in text
    assert f"0 of {result.writes.acknowledged} acknowledged orders lost" in text
    assert "kept (1 power cut" in text


def test_a_lost_order_breaks_the_promise_and_is_named() -> None:
    result = told(lost=1)
    assert result.writes.lost == 1
    assert result.promises_kept is False
    assert (
        f"{result.writes.acknowledged} acknowledged writes are missing from the final read. (for example {WRITE}-1"
        in "\n".join(describe_demo(result))
    )
    assert "BROKEN" in describe_verdict(result)


def test_a_machine_that_does_not_come_back_breaks_the_promise() -> None:
    result = told(recovery_s=None)
    assert result.healthy_after_s is None
    assert result.promises_kept is False
    assert "did not become a healthy member" in "\n".join(describe_demo(result))


def test_orders_that_come_back_with_the_machine_only_are_no_failover() -> None:
    result = told(back_s=OFF_S + 2.0)
    assert result.gap_s(RequestKind.WRITE) < result.promised_rto_s
    assert not result.writes_came_back
    assert result.promises_kept is False


def test_nothing_shown_is_unknown_not_kept() -> None:
    result = told(back_s=END_S)
    nothing = DemoResult(**{name: getattr(result, name) for name in result.__slots__} | {"history": ()})
    assert nothing.promises_kept is None
    assert "unknown" in describe_verdict(nothing)


def test_orders_that_cannot_be_read_back_are_not_called_lost() -> None:
    with pytest.raises(DrillError, match="could not be counted: HTTP 500"):
        told(shop=False)
