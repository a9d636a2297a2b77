"""What a member is in the middle of: a restart waits for it."""

from dataclasses import replace
from pathlib import Path

import pytest

from holdfast.core.contract.hooks.running_work import WorkWait
from tests.support.fake_cluster import Lab
from tests.support.toy_engines import STORE, TOYS, spec


@pytest.fixture
def lab(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Lab:
    monkeypatch.setitem(TOYS, "store", replace(STORE, guard_unit=lambda _: "store.service"))
    monkeypatch.setattr("holdfast.core.apply.idle.SETTLE_S", 0.01)
    return Lab(tmp_path)


@pytest.mark.slow
def test_who_is_in_the_middle_of_something_comes_late_and_may_finish_it(lab: Lab) -> None:
    lab.apply()
    lab.roles(a="replica", b="replica busy 0.2", c="replica")
    lab.told.clear()
    lab.apply(spec(size=11))
    order = [text.partition("  ")[0] for text in lab.told if text.startswith(("changing", "waiting for job"))]
    assert list(dict.fromkeys(order)) == [
        "changing store@a",
        "changing store@c",
        "waiting for job bill of store@b to finish",
        "changing store@b",
    ]


def test_new_work_is_held_back_only_once_the_long_work_is_over_and_gets_its_own_time() -> None:
    wait = WorkWait()
    wait.update({"long": 600}, True, 0)
    wait.update({}, False, 100)
    assert (wait.awaited, wait.is_time_to_hold) == (["long"], False), "a probe that timed out proves nothing"
    wait.update({"long": 600, "short": 60}, True, 590)
    wait.update({"long": 600, "short": 60}, True, 601)
    assert (wait.awaited, wait.overdue, wait.is_time_to_hold) == (["short"], ["long"], True)
    assert wait.describe_time() == "11 s / 60 s"
