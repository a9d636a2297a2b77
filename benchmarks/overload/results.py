"""Figures beside their targets, and how they are computed from the visitors' answers."""

import math
from collections import Counter
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from statistics import median

from benchmarks.overload.client import BROKEN, LEFT, Answer
from holdfast.testing.drills.statistics import percentile
from holdfast.testing.load.crowd import IN_TIME_S

# What is slower than usual by more than this is not normal.
TOLERATED_S = 1.0
# The generator has fallen behind if more than a hundredth of its requests began this late.
MAX_LAG_S = 0.25
# A site has recovered only if it was seen to stay normal for this long.
STEADY_S = 3.0


@dataclass(frozen=True, slots=True)
class Figure:
    """Something that was measured. Without a ``target`` it only informs."""

    name: str
    value: str
    target: str = ""
    is_met: bool = True

    def describe(self) -> str:
        """Return the figure with its verdict."""
        verdict = f" ({self.target}: {'met' if self.is_met else 'MISSED'})" if self.target else ""
        return f"{self.name} {self.value}{verdict}"


@dataclass(frozen=True, slots=True)
class Result:
    """The figures of one measurement. ``remarks`` help to explain them, and are not for the page."""

    title: str
    application: str
    contender: str
    figures: tuple[Figure, ...]
    remarks: str = ""

    def describe(self) -> str:
        """Return the lines for the terminal."""
        lines = (*(figure.describe() for figure in self.figures), *filter(None, [self.remarks]))
        return "\n  ".join((f"{self.title}: {self.application}, {self.contender}", *lines))


def judge_share(name: str, share: float, least: float) -> Figure:
    """Return a share that must reach a target. It is rounded down, so that a miss never looks like the target."""
    return Figure(
        name, f"{math.floor(round(1000 * share, 6)) / 10:g} %", f"at least {100 * least:g} %", share >= least
    )


def judge_seconds(name: str, value_s: float, most_s: float) -> Figure:
    """Return a time that must not exceed a target; it is infinite if it could not be observed."""
    value = f"{value_s:.1f} s" if math.isfinite(value_s) else "too long"
    return Figure(name, value, f"at most {most_s:g} s", value_s <= most_s)


def judge_none(name: str, count: int, total: int) -> Figure:
    """Return a count that must be zero."""
    return Figure(name, f"{count:,} of {total:,}", "none", count == 0 < total)


def between(answers: Iterable[Answer], from_s: float, until_s: float) -> list[Answer]:
    """Return the answers to the requests that were due in a period."""
    return [answer for answer in answers if from_s <= answer.due_s < until_s]


def count_timely(answers: Iterable[Answer]) -> int:
    """Return how many requests were served within `IN_TIME_S`."""
    return sum(answer.is_served and answer.took_s <= IN_TIME_S for answer in answers)


def served_share(answers: Sequence[Answer]) -> float:
    """Return the share of the requests that were served before their visitors left."""
    return sum(answer.is_served for answer in answers) / len(answers)


def times_s(answers: Iterable[Answer]) -> list[float]:
    """Return how long each request took; one that was not served takes for ever."""
    return [answer.took_s if answer.is_served else math.inf for answer in answers]


def added_s(answers: Sequence[Answer], usual: Sequence[Answer]) -> float:
    """Return by how much 95 % of the requests were at most slower than the median of the usual ones."""
    ordered_s = sorted(times_s(answers))
    return ordered_s[math.ceil(0.95 * len(ordered_s)) - 1] - median(times_s(usual))


def recovery_s(answers: Sequence[Answer], usual: Sequence[Answer], from_s: float, until_s: float) -> float:
    """Return how long after ``from_s`` the last request was due that failed or was unusually slow.

    The result is infinite if that was shortly before the observation ended at ``until_s``.
    """
    limit_s = median(times_s(usual)) + TOLERATED_S
    abnormal = (answer for answer in answers if not answer.is_served or answer.took_s > limit_s)
    last_s = max((answer.due_s for answer in between(abnormal, from_s, until_s)), default=from_s)
    return last_s - from_s if last_s < until_s - STEADY_S else math.inf


def judge_generator(answers: Sequence[Answer]) -> tuple[Figure, ...]:
    """Return a figure if the generator has fallen behind, which makes the others doubtful."""
    lag_s = percentile([answer.lag_s for answer in answers], 99) or 0.0
    return (judge_seconds("generator behind by", lag_s, MAX_LAG_S),) if lag_s > MAX_LAG_S else ()


def describe_outcomes(**groups: Sequence[Answer]) -> str:
    """Return the statuses and times of each group of requests, and the generator's greatest lag."""
    phrases = []
    for name, answers in groups.items():
        counts = Counter({LEFT: "left", BROKEN: "broken"}.get(each.status, str(each.status)) for each in answers)
        served_s = [answer.took_s for answer in answers if answer.is_served]
        timing = f" (median {median(served_s):.3f} s, slowest {max(served_s):.2f} s)" if served_s else ""
        phrases.append(f"{name}: {', '.join(f'{count} × {status}' for status, count in counts.items())}{timing}")
    lag_s = max(answer.lag_s for answers in groups.values() for answer in answers)
    return "; ".join((*phrases, f"the generator lagged by at most {lag_s:.2f} s"))
