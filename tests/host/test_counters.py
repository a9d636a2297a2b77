"""Where id counters continue after rows were lost."""

import pytest

from holdfast.host.counters import MARGIN, Counter, Mark, choose_used, describe_unreachable, merge_marks

INT, SMALLINT = 2**31 - 1, 2**15 - 1
ORDERS = Counter("orders", 66, 1, INT, "first")


@pytest.mark.parametrize(
    ("counter", "mark", "used"),
    [
        (ORDERS, Mark(81, "first"), 81),
        (ORDERS, Mark(50, "first"), 66),
        (ORDERS, Mark(1, "first"), 66 + MARGIN),
        (ORDERS, Mark(70, "restarted"), 70 + MARGIN),
        (ORDERS, Mark(81), 81 + MARGIN),
        (ORDERS, None, 66 + MARGIN),
        (Counter("no generation", 66, 1, INT), Mark(81), 81 + MARGIN),
        (Counter("down", -10, -5, -INT, "first"), Mark(-400, "first"), -400),
        (Counter("down", -10, -5, -INT), None, -10 - 5 * MARGIN),
        (Counter("ring", 8, 1, 10, "first", cycles=True), Mark(2, "first"), 2),
        (Counter("narrow", 767, 1, SMALLINT), None, 3967),
        (Counter("widened", 767, 1, SMALLINT), Mark(40_000), 3967),
        (Counter("beyond its column", 40_000, 1, SMALLINT), None, 40_000),
    ],
)
def test_a_counter_continues_after_its_mark_or_skips_the_margin(counter: Counter, mark: Mark, used: int) -> None:
    assert choose_used(counter, mark) == used


def test_no_number_of_restores_exhausts_a_counter() -> None:
    used = 0
    for _ in range(200):
        used = choose_used(Counter("tiny", used, 1, 127), Mark(used), margin_count=2)
    assert 100 < used < 127


def test_a_table_that_is_dropped_and_restored_twice_skips_another_margin() -> None:
    first = Counter("orders", choose_used(ORDERS, None), 1, INT, "first")
    marks = merge_marks(merge_marks({}, [first]), [], are_final=True)
    assert choose_used(ORDERS, marks["orders"]) == 66 + 2 * MARGIN


def test_a_restarted_counter_keeps_its_earlier_mark() -> None:
    assert merge_marks({"orders": Mark(500, "first")}, [ORDERS], are_final=True) == {"orders": Mark(500)}


def test_a_mark_beyond_the_restored_type_is_reported() -> None:
    counters = [ORDERS, Counter("widened", 767, 1, SMALLINT)]
    (warning,) = describe_unreachable(counters, {"orders": Mark(40_000), "widened": Mark(40_000)})
    assert warning.startswith("widened has given out ids up to 40000")
