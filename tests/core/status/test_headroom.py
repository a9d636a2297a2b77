"""Whether the usual peak would fit after the loss of a server, judged from a simulated week."""

import math
import random

import pytest

from holdfast.core.status.headroom import DAY_S, Server, judge_headroom


def week(*peaks: float) -> dict[float, float]:
    """Each day, the rate rises to that day's peak at noon."""
    times_s = range(0, len(peaks) * DAY_S, 600)
    return {at_s: peaks[at_s // DAY_S] * math.sin(math.pi * at_s / DAY_S) ** 4 for at_s in times_s}


def servers(rates: dict[float, float], page_s: float, processors=(2, 2, 2), backup: float = 0) -> list[Server]:
    """A page takes ``page_s`` of processor time. Each night, a backup keeps some processors busy for two hours."""
    luck = random.Random(1)

    def busy(at_s: float, size: int) -> float:
        pages = rates[at_s] * page_s * size / sum(processors) * luck.uniform(0.8, 1.2)
        return min(0.1 + pages + backup * (at_s % DAY_S < 7200), size)

    return [Server(size, {at_s: busy(at_s, size) for at_s in rates}) for size in processors]


def test_processor_use_warns_before_any_overload() -> None:
    rates = week(40, 41, 43, 30, 44, 30, 42)
    assert judge_headroom(rates, servers(rates, 0.1), None) == (
        "its usual peak of 42 pages a second would hardly fit after the loss of a server: "
        "the rest can serve about 38, judging by how processor use grows with the requests"
    )
    assert not judge_headroom(rates, servers(rates, 0.07), None)
    assert judge_headroom(rates, servers(rates, 0.07, processors=(4, 1, 1)), None), "the largest server may be lost"


def test_a_crowd_shows_the_capacity_of_workers_that_wait() -> None:
    rates = week(*[45] * 7)
    assert "can serve about 40, judging by what each server" in judge_headroom(rates, servers(rates, 0.001), 20)
    assert not judge_headroom(rates, servers(rates, 0.001, processors=(2, 2, 2, 2)), 20), "a server was added"
    assert not judge_headroom(rates, servers(rates, 0.001), 10), "the servers do more than that every day"
    assert not judge_headroom(rates, servers(rates, 0.001), None)


@pytest.mark.parametrize(
    ("rates", "options"),
    [
        pytest.param(week(10, 10, 55, 55, 10, 10, 10), {}, id="one crowd"),
        pytest.param(week(50, 50), {}, id="too few days"),
        pytest.param(week(*[0] * 7), {}, id="no visitors"),
        pytest.param(week(*[18] * 7), {"processors": (2,)}, id="one server"),
        pytest.param(week(*[1] * 7), {"backup": 2}, id="busy for another reason"),
    ],
)
def test_without_evidence_nothing_is_said(rates: dict[float, float], options: dict) -> None:
    assert not judge_headroom(rates, servers(rates, 0.1, **options), 20)
