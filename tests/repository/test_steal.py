"""What counts as processors taken away, and how long tests wait for them."""

import time
from collections.abc import Callable, Generator
from itertools import accumulate
from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast

import pytest
from benchmarks.steal import TOLERATED, WINDOW_S, StealMonitor, Ticks, share, ticks_of, worst

from tests import conftest as of_all
from tests.lab import conftest as of_labs
from tests.support.cpu_steal import PATIENCE, UNJUDGED, LateError, LossError, Patience
from tests.support.lab.measurements import FIGURES, Measured

# The first line of a real one (user, nice, system, idle, iowait, irq, softirq, steal, guest, guest_nice).
STAT = "cpu  1161932 1873 455016 1227786 9124 0 31042 630677 0 0\n"
CALM, STARVED = Ticks(150, 10), Ticks(60, 140)


def readings(*seconds: Ticks) -> list[Ticks]:
    return list(accumulate(seconds, lambda a, b: Ticks(a.used + b.used, a.stolen + b.stolen), initial=Ticks(0, 0)))


def test_waiting_and_idling_are_neither_used_nor_stolen() -> None:
    assert ticks_of(STAT) == Ticks(1161932 + 1873 + 455016 + 31042, 630677)


def test_the_share_is_of_the_wanted_time_only() -> None:
    assert share(Ticks(100, 50), Ticks(160, 90)) == pytest.approx(0.4)
    assert share(Ticks(100, 50), Ticks(100, 50)) == 0.0, "nobody wanted any"


def test_a_thief_of_a_second_is_none_but_one_of_a_window_is() -> None:
    assert worst(readings(*[CALM] * 4, STARVED, *[CALM] * 4)) < 0.5
    assert worst(readings(*[CALM] * 4, *[STARVED] * WINDOW_S, *[CALM] * 40)) == pytest.approx(0.7)
    assert worst(readings(CALM)) == 0.0, "too few to tell"


def test_what_was_before_a_rest_does_not_count(monkeypatch: pytest.MonkeyPatch) -> None:
    look = StealMonitor(60.0, readings=readings(*[STARVED] * WINDOW_S))
    monkeypatch.setattr(
        "benchmarks.steal.time.sleep", lambda _: look.readings.extend(readings(*[CALM] * WINDOW_S)[1:])
    )
    assert look.stolen_share() > 0.5
    look.rest()
    assert look.stolen_share() < TOLERATED


def test_one_who_looks_shorter_than_a_window_is_told_of_the_window_it_ends(monkeypatch: pytest.MonkeyPatch) -> None:
    look = StealMonitor(60.0, readings=readings(*[CALM] * 30, *[STARVED] * WINDOW_S))
    monkeypatch.setattr("benchmarks.steal.time.sleep", pytest.fail)
    look.begin()
    assert look.stolen_share() == pytest.approx(0.7)
    look.readings = readings(*[STARVED] * 30, *[CALM] * WINDOW_S)
    look.begin()
    assert look.stolen_share() < TOLERATED


def test_no_test_waits_for_ever(monkeypatch: pytest.MonkeyPatch) -> None:
    look = StealMonitor(0.05, readings=readings(*[STARVED] * WINDOW_S))
    slept: list[float] = []
    monkeypatch.setattr("benchmarks.steal.LOOK_S", 0.01)
    look.rest()
    assert look.patience_s <= 0
    monkeypatch.setattr("benchmarks.steal.time.sleep", slept.append)
    look.rest()
    assert slept == [], "the patience is that of all tests together"


def a_test(second: Ticks, attempt: int, left_s: float) -> pytest.Item:
    """A lab test of a session that had such seconds, and may begin tests again for so long."""
    stash = pytest.Stash()
    stash[PATIENCE] = Patience(StealMonitor(0.0, readings=readings(*[second] * WINDOW_S)), time.monotonic() + left_s)
    told = {
        "name": "it",
        "path": Path(__file__),
        "location": (__file__, 1, "it"),
        "execution_count": attempt,
        "config": SimpleNamespace(stash=stash),
        "stash": pytest.Stash(),
        "get_closest_marker": lambda name: name == "lab",
    }
    return cast("pytest.Item", SimpleNamespace(**told))


@pytest.mark.parametrize(
    ("second", "error", "attempt", "left_s", "excused"),
    [
        pytest.param(STARVED, LateError("late"), 1, 300.0, False, id="it runs once more first"),
        pytest.param(STARVED, LateError("late"), 1, 60.0, True, id="but not a long one that would end too late"),
        pytest.param(STARVED, LateError("late"), 2, 300.0, True, id="the second time nothing can be judged"),
        pytest.param(STARVED, LateError("late"), 1, -1.0, True, id="nor when it is too late for a second time"),
        pytest.param(STARVED, LossError("lost"), 2, 300.0, False, id="a loss is never excused"),
        pytest.param(CALM, LateError("late"), 2, -1.0, False, id="nor is anything with the processors there"),
    ],
)
def test_who_is_late_is_excused_only_without_processors_and_at_last(
    second: Ticks, error: AssertionError, attempt: int, left_s: float, *, excused: bool
) -> None:
    item = a_test(second, attempt, left_s)
    assert Measured(item).excuses(error) is excused
    noted = [what for _, what, _ in item.config.stash.get(FIGURES, [])]
    assert [each.startswith("NOT JUDGED") for each in noted] == [True] * excused


def test_computing_is_judged_on_a_computer_of_the_usual_speed_only(monkeypatch: pytest.MonkeyPatch) -> None:
    item = a_test(CALM, 1, 300.0)
    monkeypatch.setattr("tests.support.lab.measurements.slowness", lambda: 1.2)
    with pytest.raises(AssertionError):
        Measured(item).computed_within(47.0, 40.0)
    monkeypatch.setattr("tests.support.lab.measurements.slowness", lambda: 3.0)
    Measured(item).computed_within(39.0, 40.0)
    Measured(item).computed_within(47.0, 40.0)
    assert item.stash[UNJUDGED] == ["this computer is 3.0 times as slow: 47 s, not 40"]


def misses_a_bound(item: pytest.Item) -> None:
    with Measured(item).in_time():
        raise AssertionError("3 s, not 2")


def waits_in_vain(_item: pytest.Item) -> None:
    raise LateError("nobody came")


def skips(_item: pytest.Item) -> None:
    pytest.skip("no such thing here")


def reported(item: pytest.Item, test: Callable[[pytest.Item], None]) -> pytest.TestReport:
    """Run a test and return its report as both hooks leave it in CI, in the order in which pytest calls them."""
    call = pytest.CallInfo.from_call(lambda: test(item), "call")
    outcome = "skipped" if call.excinfo and call.excinfo.errisinstance(pytest.skip.Exception) else "passed"
    if call.excinfo and outcome == "passed":
        outcome = "failed"
    report = pytest.TestReport("it", (__file__, 1, "it"), {}, cast("Any", outcome), None, "call")
    for hook in (of_all.pytest_runtest_makereport, of_labs.pytest_runtest_makereport):
        report = sent(hook(item, cast("Any", call)), report)
    return report


def sent(hook: Generator[None, pytest.TestReport, pytest.TestReport], report: pytest.TestReport) -> pytest.TestReport:
    next(hook)
    with pytest.raises(StopIteration) as end:
        hook.send(report)
    return cast("pytest.TestReport", end.value.value)


@pytest.mark.parametrize(
    ("second", "test", "outcome", "why"),
    [
        pytest.param(STARVED, misses_a_bound, "skipped", "3 s, not 2", id="a bound missed without processors"),
        pytest.param(STARVED, waits_in_vain, "skipped", "nobody came", id="a wait in vain without processors"),
        pytest.param(CALM, waits_in_vain, "failed", "", id="a wait in vain with them"),
        pytest.param(STARVED, skips, "failed", "must not skip in CI", id="a skip for any other reason"),
    ],
)
def test_what_could_not_be_judged_is_skipped_with_its_reason(
    monkeypatch: pytest.MonkeyPatch, second: Ticks, test: Callable[[pytest.Item], None], outcome: str, why: str
) -> None:
    monkeypatch.setattr(of_all, "IN_CI", True)
    report = reported(a_test(second, 2, -1.0), test)
    assert (report.outcome, why in str(report.longrepr)) == (outcome, True)
