"""The numbers of a history never flatter."""

from collections.abc import Sequence
from dataclasses import replace
from itertools import pairwise

import pytest
from hypothesis import given
from hypothesis import strategies as some

from holdfast.testing.drills.history import Outcome, Request, RequestKind
from holdfast.testing.drills.statistics import is_keeping_up, is_steady, longest_gap, percentile, round_up

MOMENTS = some.lists(some.floats(0, 100), max_size=30)
KEYS = some.sampled_from("abcdef")


def write(key: str, outcome: Outcome, order: int = 0, ended_s: float = 1.0, tries: int = 1) -> Request:
    return Request(RequestKind.WRITE, "/api/orders", 0.5, 0.6, ended_s, outcome, tries, key, order)


@given(MOMENTS, some.floats(0, 50), some.floats(50, 100))
def test_the_longest_gap_is_one_and_none_is_longer(moments: list[float], begin: float, end: float) -> None:
    gap = longest_gap(moments, begin, end)
    inside = [each for each in moments if begin <= each <= end]
    assert begin <= gap.from_s <= gap.to_s <= end
    assert not [each for each in inside if gap.from_s < each < gap.to_s], "nothing happened in a gap"
    assert gap.length_s >= (end - begin) / (len(inside) + 1) - 1e-9, "the mean is never above the maximum"
    assert all(later - earlier <= gap.length_s for earlier, later in pairwise([begin, *sorted(inside), end]))


@given(MOMENTS, some.floats(0, 100))
def test_a_further_success_never_makes_the_gap_longer(moments: list[float], more: float) -> None:
    assert longest_gap([*moments, more], 0, 100).length_s <= longest_gap(moments, 0, 100).length_s


def test_a_gap_is_clipped_to_what_was_observed() -> None:
    assert longest_gap([], 3, 10).length_s == 7
    assert longest_gap([1, 4, 20], 3, 10).length_s == 6, "what came after the end does not end a gap"
    with pytest.raises(ValueError, match="before it begins"):
        longest_gap([], 2, 1)


@given(some.lists(some.floats(0, 1e6), min_size=1, max_size=50), some.floats(0.1, 100))
def test_a_percentile_is_a_value_that_so_many_do_not_exceed(values: list[float], percent: float) -> None:
    found = percentile(values, percent)
    assert found in values
    assert sum(each <= found for each in values) * 100 >= percent * len(values) - 1e-6
    assert sum(each < found for each in values) * 100 < percent * len(values) + 1e-6


def test_no_percentile_without_values() -> None:
    assert percentile([], 99) is None


@given(some.floats(0, 1e5))
def test_rounding_never_makes_a_figure_better(value: float) -> None:
    assert value - 1e-8 <= round_up(value) <= value + 0.1 + 1e-8


def test_steady_means_no_longer_pause_than_allowed_until_now() -> None:
    assert is_steady([1, 2, 3, 4], 4.5, 3.5, 1.0)
    assert not is_steady([1, 2, 3], 4.5, 3.5, 1.0), "the pause that lasts counts"
    assert not is_steady([2, 3, 4], 4.5, 3.5, 0.9)


def test_a_load_is_carried_when_what_was_to_begin_was_done_in_time() -> None:
    def told(late: Sequence[int], failed: Sequence[int] = (), until: int = 60) -> list[Request]:
        return [
            replace(
                write(f"k{number}", Outcome.FAIL if number in failed else Outcome.OK, 1),
                intended_s=number / 10,
                ended_s=number / 10 + (2.0 if number in late else 0.1),
            )
            for number in range(until)
        ]

    assert is_keeping_up(told(late=[33, 40]), 6.0, 3.0, 1.0)
    assert not is_keeping_up(told(late=range(30, 41)), 6.0, 3.0, 1.0)
    assert not is_keeping_up(told(late=(), failed=range(30, 41)), 6.0, 3.0, 1.0)
    assert not is_keeping_up(told(late=(), until=35), 6.0, 3.0, 1.0), "what has not ended yet counts as late"
    assert not is_keeping_up([], 6.0, 3.0, 1.0)
