"""Decide where a database's id counters continue after rows were lost, so that no id is given twice.

A *counter* is a sequence or an AUTO_INCREMENT column. The lost rows' ids live on in cookies, links and other systems,
where they would come to mean another customer's row. A *mark* records the furthest value that a counter is known to
have given out.
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import NamedTuple

# How many values a counter skips if it may have gone further than its mark. A narrow type would run out, so a counter
# skips no more than the values that it has left, divided by `ROOM_DIVISOR`.
MARGIN, ROOM_DIVISOR = 1_000_000, 10
MARGIN_TEXT = f"{MARGIN:,} values (at most a tenth of those that are left)"
# PostgreSQL logs a sequence this many values in advance, so a restored one may be that far ahead of an exact mark.
LOGGED_AHEAD = 32


@dataclass(frozen=True, slots=True)
class Counter:
    """The state of one counter.

    - ``name``: unique on its server, and the same in a restored copy.
    - ``used``: the last value that it gave out. The next one is ``used + step``, and ``step`` may be negative.
    - ``last``: the last value that it can give out, and that its columns can store.
    - ``generation``: a text that changes when the counter is restarted or created again; "" if there is none.
    - ``cycles``: it starts over after ``last``.
    """

    name: str
    used: int
    step: int
    last: int
    generation: str = ""
    cycles: bool = False

    def steps_to(self, value: int) -> int:
        """Return how many steps ``value`` is ahead of this counter; negative if it is behind."""
        return (value - self.used) // self.step

    def steps_left_after(self, value: int) -> int:
        """Return how many values this counter can give out after ``value``."""
        return max((self.last - value) // self.step, 0)


class Mark(NamedTuple):
    """A value that a counter has given out. It has the counter's ``generation`` only if there was no later value."""

    used: int
    generation: str = ""


Marks = Mapping[str, Mark]


def merge_marks(marks: Marks, counters: Iterable[Counter], *, are_final: bool = False) -> dict[str, Mark]:
    """Return the marks, advanced to ``counters``. Those ``are_final`` if the database has stopped with them.

    The marks of dropped and restarted counters stay, because a later restore may bring these counters back.
    """
    merged = {name: Mark(mark.used) for name, mark in marks.items()}
    for counter in counters:
        mark = marks.get(counter.name)
        if not mark or counter.cycles or counter.steps_to(mark.used) <= 0:
            merged[counter.name] = Mark(counter.used, counter.generation if are_final else "")
    return merged


def is_exact(counter: Counter, mark: Mark) -> bool:
    """Return whether ``mark`` is certainly the last value of a restored counter, in the data that is replaced."""
    is_same_counter = bool(mark.generation) and mark.generation == counter.generation
    return is_same_counter and (counter.cycles or counter.steps_to(mark.used) >= -LOGGED_AHEAD)


def choose_used(counter: Counter, mark: Mark | None, margin_count: int = 1) -> int:
    """Return the value after which a restored counter continues.

    A counter is never exhausted: it ignores a mark that it cannot pass, because every insert would fail.
    """
    if mark and counter.cycles and is_exact(counter, mark):
        return mark.used
    used = counter.used
    if mark and counter.steps_left_after(mark.used):
        used = max(used, mark.used) if counter.step > 0 else min(used, mark.used)
        if is_exact(counter, mark):
            return used
    return used + counter.step * margin_count * min(MARGIN, counter.steps_left_after(used) // ROOM_DIVISOR)


def describe_unreachable(counters: Iterable[Counter], marks: Marks) -> list[str]:
    """Return a warning for each counter that cannot pass its mark, as when its column was widened later."""
    return [
        f"{counter.name} has given out ids up to {mark.used}, and its restored type has none after that: "
        "widen the type and advance the counter, or ids are given twice"
        for counter in counters
        if (mark := marks.get(counter.name)) and not counter.cycles
        if counter.steps_to(mark.used) > 0 and not counter.steps_left_after(mark.used)
    ]
