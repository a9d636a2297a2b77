"""Exclusive roles: which host held a role during which period, and when two hosts held it at once.

A role counts as held only between two samples that both show it, so every reported overlap is real. An overlap
shorter than the polling interval may be missed.
"""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from itertools import combinations, pairwise
from math import inf

from holdfast.testing.drills.record import Moment

# Nothing is assumed about the time between two samples that are farther apart than this.
MAX_SAMPLE_GAP_S = 1.0
# A role counts as vacant only if it has no holder for this long. Shorter periods are just the gaps between polls.
MIN_VACANCY_S = 0.6


@dataclass(frozen=True, slots=True)
class Role:
    """A role that at most one host may hold.

    - ``activity``: what the holder does, such as "leads the database".
    - ``self_reported``: true if each observer (a host that is polled) reports only whether it holds the role itself.
      The samples of different observers are then compared. False if each observer reports all holders that it sees.
      Each observer is then evaluated separately, because each side of a network partition may have its own holder.
    - ``observers``: the hosts that must answer before the role is known to be vacant.
    - ``grace_s``: how long two holders are tolerated, because an isolated holder needs time to notice a takeover.
    """

    name: str
    activity: str
    self_reported: bool = True
    observers: frozenset[str] = frozenset()
    grace_s: float = 0.0


@dataclass(frozen=True, slots=True)
class Sample:
    """The holders of a role as ``observer`` saw them, between ``asked_s`` and ``answered_s`` (drill's clock).

    ``tenure`` is a label that changes when a host loses the role and gains it again, such as a database's timeline
    number. Reports show the tenure after the holder's name, and a new tenure starts a new `RolePeriod`.
    """

    role: str
    observer: str
    holders: tuple[str, ...]
    asked_s: float
    answered_s: float
    tenure: str = ""


@dataclass(frozen=True, slots=True)
class RolePeriod:
    """A period during which ``observer`` saw a host hold a role without interruption."""

    role: str
    observer: str
    host: str
    from_s: float
    to_s: float
    tenure: str = ""


@dataclass(frozen=True, slots=True)
class Overlap:
    """A period during which two or more hosts held an exclusive role. ``holders`` has (host, tenure) pairs."""

    holders: frozenset[tuple[str, str]]
    observers: frozenset[str]
    from_s: float
    to_s: float


def role_periods(samples: Iterable[Sample]) -> tuple[RolePeriod, ...]:
    """Return the periods during which hosts held roles, sorted by start time."""
    groups: dict[tuple[str, str], list[Sample]] = {}
    for sample in samples:
        # Skip answers that took so long that the time of the observation is unknown.
        if sample.answered_s - sample.asked_s <= MAX_SAMPLE_GAP_S:
            groups.setdefault((sample.role, sample.observer), []).append(sample)
    periods = [period for group in groups.values() for period in _split_into_periods(group)]
    return tuple(sorted(periods, key=lambda period: (period.from_s, period.host, period.observer)))


def _split_into_periods(samples: list[Sample]) -> Iterable[RolePeriod]:
    """Split samples into periods. All ``samples`` must have the same observer and the same role."""
    open_periods: dict[tuple[str, str], RolePeriod] = {}
    previous_asked_s = -inf
    for sample in sorted(samples, key=lambda sample: sample.asked_s):
        # Measure the longest possible distance between the two samples, from the previous question to this answer.
        # A machine may have been frozen between a question and its answer.
        is_continuous = sample.answered_s - previous_asked_s <= MAX_SAMPLE_GAP_S
        current_periods = {}
        for host in dict.fromkeys(sample.holders):
            period = RolePeriod(
                sample.role, sample.observer, host, sample.answered_s, sample.answered_s, sample.tenure
            )
            # The role was certainly held only from the first answer to the latest question.
            if is_continuous and (earlier := open_periods.pop((host, sample.tenure), None)):
                period = replace(earlier, to_s=max(sample.asked_s, earlier.from_s))
            current_periods[host, sample.tenure] = period
        yield from open_periods.values()
        open_periods, previous_asked_s = current_periods, sample.asked_s
    yield from open_periods.values()


def _find_overlaps(
    role: Role, periods: Iterable[RolePeriod], clock_errors_s: Mapping[str, float]
) -> Iterable[Overlap]:
    """Yield an overlap for each pair of ``periods`` in which two hosts certainly held ``role`` at the same time."""
    for first, second in combinations(periods, 2):
        observers = frozenset({first.observer, second.observer})
        if first.host == second.host or (len(observers) > 1 and not role.self_reported):
            continue
        # Clock errors cancel out if the observer is the same.
        error_s = sum(clock_errors_s.get(observer, 0.0) for observer in observers) if len(observers) > 1 else 0.0
        from_s, to_s = max(first.from_s, second.from_s), min(first.to_s, second.to_s)
        if to_s - from_s > error_s:
            holders = frozenset({(first.host, first.tenure), (second.host, second.tenure)})
            yield Overlap(holders, observers, from_s, to_s)


def _merge_overlaps(overlaps: Iterable[Overlap]) -> tuple[Overlap, ...]:
    """Merge overlaps that touch or intersect, regardless of the observer."""
    merged_overlaps: list[Overlap] = []
    for current in sorted(overlaps, key=lambda overlap: overlap.from_s):
        last = merged_overlaps[-1] if merged_overlaps else None
        if last is not None and current.from_s <= last.to_s:
            holders, observers = last.holders | current.holders, last.observers | current.observers
            merged_overlaps[-1] = replace(
                last, holders=holders, observers=observers, to_s=max(last.to_s, current.to_s)
            )
        else:
            merged_overlaps.append(current)
    return tuple(merged_overlaps)


def find_violations(
    roles: Sequence[Role], samples: Iterable[Sample], clock_errors_s: Mapping[str, float], poll_interval_s: float
) -> tuple[Moment, ...]:
    """Return a `Moment` (an event in the drill's report) for each period in which a role had two holders.

    The moment has the kind ``violation``, or the kind ``role`` if the overlap stayed within ``Role.grace_s``.
    ``clock_errors_s`` has the clock error of each observer.
    """
    all_periods, moments = role_periods(samples), []
    for role in roles:
        periods = [period for period in all_periods if period.role == role.name]
        for overlap in _merge_overlaps(_find_overlaps(role, periods, clock_errors_s)):
            kind = "violation" if overlap.to_s - overlap.from_s > role.grace_s else "role"
            text = _describe_overlap(role, overlap, poll_interval_s)
            moments.append(Moment(overlap.from_s, kind, text, until_s=overlap.to_s))
    return tuple(sorted(moments, key=lambda moment: moment.at_s))


def _describe_overlap(role: Role, overlap: Overlap, poll_interval_s: float) -> str:
    holders = " and ".join(_with_tenure(host, tenure) for host, tenure in sorted(overlap.holders))
    length_s = overlap.to_s - overlap.from_s
    observers = "" if role.self_reported else f", observed by {' and '.join(sorted(overlap.observers))}"
    return (
        f"{role.name}: {holders} at once for {length_s:.2f} s{observers} "
        f"(polled every {poll_interval_s:g} s, so it may have lasted up to {2 * poll_interval_s:g} s longer)"
    )


def _with_tenure(host: str, tenure: str) -> str:
    return f"{host} ({tenure})" if tenure else host


def role_moments(
    roles: Sequence[Role], samples: Sequence[Sample], begin_s: float, end_s: float
) -> tuple[Moment, ...]:
    """Return a moment for each period in which a host held a role, and for each period without a holder."""
    moments: list[Moment] = []
    for role in roles:
        role_samples = [sample for sample in samples if sample.role == role.name]
        periods = _merge_by_host(role_periods(role_samples))
        moments += [_holder_moment(role, period, end_s) for period in periods]
        moments += [
            _vacancy_moment(role, role_samples, vacancy, end_s)
            for vacancy in _find_vacancies(periods, begin_s, end_s)
        ]
    return tuple(sorted(moments, key=lambda moment: (moment.at_s, moment.text)))


def _merge_by_host(periods: Iterable[RolePeriod]) -> list[RolePeriod]:
    """Merge the periods that several observers saw for the same holder."""
    merged_periods: list[RolePeriod] = []
    for current in sorted(periods, key=lambda period: (period.host, period.tenure, period.from_s)):
        last = merged_periods[-1] if merged_periods else None
        if (
            last
            and (last.host, last.tenure) == (current.host, current.tenure)
            and current.from_s - last.to_s <= MAX_SAMPLE_GAP_S
        ):
            merged_periods[-1] = replace(last, to_s=max(last.to_s, current.to_s))
        else:
            merged_periods.append(current)
    return merged_periods


def _holder_moment(role: Role, period: RolePeriod, end_s: float) -> Moment:
    lasts_to_end = period.to_s >= end_s - MAX_SAMPLE_GAP_S
    until_s = None if lasts_to_end else period.to_s
    text = f"{period.host} {role.activity}"
    return Moment(period.from_s, "role", _with_tenure(text, period.tenure), period.host, until_s)


def _find_vacancies(periods: Iterable[RolePeriod], begin_s: float, end_s: float) -> list[tuple[float, float]]:
    """Return the start and the end of each period in which no host was seen to hold the role."""
    vacancies, covered_until_s = [], begin_s
    for current in sorted(periods, key=lambda period: period.from_s):
        if current.from_s - covered_until_s > MIN_VACANCY_S:
            vacancies.append((covered_until_s, current.from_s))
        covered_until_s = max(covered_until_s, current.to_s)
    if end_s - covered_until_s > MAX_SAMPLE_GAP_S:
        vacancies.append((covered_until_s, end_s))
    return vacancies


def _was_silent(observer: str, samples: Iterable[Sample], vacancy: tuple[float, float]) -> bool:
    begin_s, until_s = vacancy
    answer_times_s = sorted(
        sample.answered_s
        for sample in samples
        if sample.observer == observer and begin_s < sample.answered_s < until_s
    )
    return any(after - before > MAX_SAMPLE_GAP_S for before, after in pairwise([begin_s, *answer_times_s, until_s]))


def _vacancy_moment(role: Role, samples: Sequence[Sample], vacancy: tuple[float, float], end_s: float) -> Moment:
    begin_s, until_s = vacancy
    silent_observers = [
        observer
        for observer in sorted(role.observers.union(sample.observer for sample in samples))
        if _was_silent(observer, samples, vacancy)
    ]
    caveat = (
        f", as far as could be seen ({', '.join(silent_observers)} did not always answer)" if silent_observers else ""
    )
    lasts_to_end = until_s >= end_s
    return Moment(begin_s, "role", f"nobody {role.activity}{caveat}", until_s=None if lasts_to_end else until_s)
