"""Find the routes on which customers are worse off than in the route's own past.

An *episode* is a route's requests from the start (*onset*) of a harm until now. It is compared with the requests
before it, by the tests that `comparison.py` has for a release. To wake somebody it takes more: the harm must go on,
and it must hit customers. A scanner only adds bad requests, whereas a fault takes good ones away.

All functions are pure, and use only the standard library.
"""

from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from statistics import median

from holdfast.common.grouping import group_by_key
from holdfast.core.contract.hooks.traffic import (
    FAILING_SHARE,
    LASTING_S,
    NOTABLE_S,
    Harm,
    Outcome,
    Problem,
    Request,
    classify_request,
    format_roughly,
    format_share,
    is_asset,
)
from holdfast.core.status.comparison import (
    MIN_COUNT,
    NOT_FOUND,
    SIGNIFICANCE,
    SUM_SUFFIX,
    Requests,
    Share,
    find_scanners,
    has_failed,
    is_served,
    is_sum,
    route_of,
    slowdown_limit_s,
)

Test = Callable[[Request], bool]

# The least share of a route's requests that a harm must affect.
_MIN_SHARES = {Harm.FAILS: FAILING_SHARE, Harm.LOOPS: 0.3, Harm.REFUSES: 0.9, Harm.VANISHED: 0.9, Harm.SLOW: 0.8}
_REFUSALS = (Harm.REFUSES, Harm.VANISHED)
# Nobody notices that a faster page has become slower.
_NOTICEABLE_S = 0.5
# Caches are cold after a release or a failover, so slowness must last longer than other harms.
_SLOW_LASTING_S = 90.0
# A lasting harm shows in at least this many periods (*slots*) of this length.
_MIN_SLOTS, _SLOT_S = 4, 10
# A browser gives up after 20 redirects. This many for one path within this time, and nothing else, are a loop.
_LOOP_HOPS, _LOOP_REPEATS, _LOOP_S = 20, 5, 3.0
# The periods before the onset from which the rate of good requests is taken.
_BASELINES_S = (120.0, 1800.0)
# With fewer requests than this, their absence may be chance, and one person can cause them all.
_MIN_EXPECTED, _MIN_COUNT_OF_ONE = 6, 10
# A route with fewer good requests has no past to compare with.
_MIN_PAST = 20
_MAX_PROBLEMS = 5


def find_problems(sample: Requests, now_s: float) -> tuple[tuple[Problem, ...], bool]:
    """Return the problems in an application's requests, the worst first, and whether it serves almost no page."""
    scanners = find_scanners(sample)
    visits = (request for request in sample if request.client not in scanners)
    requests = list(_mark_loops(sorted(visits, key=lambda request: request.end_s)))
    found = [
        problem
        for route, group in _group_by_route(requests).items()
        for harm, is_affected in _list_tests(route, group)
        if (episode := _find_episode(route, harm, is_affected, group)) and episode.is_ongoing(now_s)
        if episode.is_credible(requests) and (problem := episode.as_problem(requests, now_s))
    ]
    problems = [problem for problem in found if not _is_explained(problem, found)]
    problems.sort(key=lambda problem: (problem.harm is Harm.SLOW, not problem.is_lasting, -problem.count))
    return tuple(problems[:_MAX_PROBLEMS]), _is_down(problems, requests, now_s)


def _weight(requests: Iterable[Request]) -> float:
    return sum(request.weight for request in requests)


def _outcomes(request: Request) -> tuple[Outcome, ...]:
    return classify_request(request.status, request.duration_s)


def is_unanswered(request: Request) -> bool:
    """Return whether a request got a server error, or hung until its client gave up."""
    return request.status >= 499 and any(outcome.is_failure for outcome in _outcomes(request))


def _is_refused(request: Request) -> bool:
    return Outcome.REFUSED in _outcomes(request) and request.status not in (NOT_FOUND, 410)


def _without_plain_redirects(requests: Requests) -> list[Request]:
    return [request for request in requests if request.is_loop or Outcome.REDIRECTED not in _outcomes(request)]


def _mark_loops(requests: Requests) -> Iterator[Request]:
    """Mark the loops through several URLs. The edge marks only a redirect to the very same one."""
    runs: dict[tuple[str, str], dict[str, list[Request]]] = {}
    looping: set[Request] = set()
    for request in requests:
        if Outcome.REDIRECTED not in _outcomes(request):
            runs.pop(request.client, None)
            continue
        # A browser follows a redirect with GET. Forms that are redirected again and again come from a bot.
        if request.method != "GET":
            continue
        repeats = runs.setdefault(request.client, {}).setdefault(request.path, [])
        # Each hop waits for the one before. Pictures behind one redirecting script are fetched at the same time.
        if repeats and request.at_s < repeats[-1].end_s:
            continue
        repeats.append(request)
        if len(repeats) >= _LOOP_REPEATS and request.at_s - repeats[-_LOOP_REPEATS].at_s <= _LOOP_S:
            looping.update(repeats[-_LOOP_REPEATS:])
    return (replace(request, is_loop=True) if request in looping else request for request in requests)


def _group_by_route(requests: Requests) -> dict[str, list[Request]]:
    """Group pages by route and by method, and assets by folder: each picture by itself is too rare to judge."""

    def list_groups(request: Request) -> tuple[str, ...]:
        route = route_of(request)
        if is_asset(request.path):
            return (f"{route.rpartition('/')[0]}/*",)
        return route, route.partition(" ")[0] + SUM_SUFFIX

    return group_by_key((group, request) for request in requests for group in list_groups(request))


def _list_tests(route: str, group: Requests) -> Iterator[tuple[Harm, Test]]:
    """Yield the harms that a route can suffer, each with the test for an affected request."""
    if len(group) < MIN_COUNT:
        return
    yield Harm.FAILS, is_unanswered
    yield Harm.LOOPS, lambda request: request.is_loop
    yield Harm.REFUSES, _is_refused
    # A single page may have been removed on purpose.
    if is_sum(route) or is_asset(group[0].path) or group[0].method not in ("GET", "HEAD"):
        yield Harm.VANISHED, lambda request: request.status == NOT_FOUND
    if durations_s := [request.duration_s for request in group if is_served(request)]:
        # Slowness that has lasted fills most of the sample, and the oldest requests may have met cold caches.
        usual_s = min(median(durations_s[:10]), median(durations_s))
        limit_s = max(slowdown_limit_s(usual_s), _NOTICEABLE_S)
        yield Harm.SLOW, lambda request: request.duration_s > limit_s and is_served(request)


@dataclass(frozen=True, slots=True)
class _Episode:
    """A route's ``requests`` since the onset, those of them that are ``affected``, and its ``earlier`` requests."""

    route: str
    harm: Harm
    is_affected: Test
    requests: Requests
    affected: Requests
    earlier: Requests

    @property
    def share(self) -> float:
        return len(self.affected) / len(self.requests)

    @property
    def onset_s(self) -> float:
        return min(request.at_s for request in self.affected)

    @property
    def span_s(self) -> float:
        return max(request.at_s for request in self.affected) - self.onset_s

    def is_ongoing(self, now_s: float) -> bool:
        """Return whether the harm is frequent, and has neither just begun nor ended."""
        newest = self.affected[-20:]
        interval_s = (newest[-1].end_s - newest[0].end_s) / len(newest)
        later_count = sum(request.end_s > newest[-1].end_s for request in self.requests)
        # The next hanging request is logged only when it ends.
        is_quiet = now_s - newest[-1].end_s > max(30, _MIN_EXPECTED * interval_s) + newest[-1].duration_s
        has_recovered = now_s - newest[-1].end_s > 5 and _is_unlikely(later_count, len(self.affected), self.share)
        is_frequent = self.share >= _MIN_SHARES[self.harm]
        return is_frequent and self.span_s >= NOTABLE_S and not is_quiet and not has_recovered

    def is_lasting(self) -> bool:
        """Return whether the harm has gone on for long. Pauses and stray errors around a failover do not count."""
        end_s = self.onset_s + self.span_s
        slots = group_by_key((each.at_s // _SLOT_S, each) for each in self.requests if each.at_s <= end_s)
        shares = {slot: sum(map(self.is_affected, group)) / len(group) for slot, group in slots.items()}
        typical_share = median(shares[request.at_s // _SLOT_S] for request in self.affected)
        bad_count = sum(share >= typical_share / 2 for share in shares.values())
        lasting_s = _SLOW_LASTING_S if self.harm is Harm.SLOW else LASTING_S
        return bad_count >= _MIN_SLOTS and self.span_s * bad_count / len(slots) >= lasting_s

    def is_credible(self, everything: Requests) -> bool:
        """Return whether customers are worse off than before. ``everything`` has the requests of all routes."""
        ((busiest, _),) = Counter(request.client[0] for request in self.affected).most_common(1)
        customers = {request.client for request in everything if is_served(request) and request.client[0] != busiest}
        visits = [request for request in self.requests if request.client in customers]
        victims = {request.client[0] for request in visits if self.is_affected(request)}
        # Many addresses can get refusals without any fault, for example by guessing passwords.
        is_crowd = len(victims) >= MIN_COUNT and self.harm not in _REFUSALS
        if is_crowd and self._is_worse(visits):
            return True
        if self._is_worse(self.requests) and self._displaces_customers(busiest, everything[0].at_s):
            return True
        return sum(map(is_served, self.earlier)) < _MIN_PAST and self._is_broken_without_past(visits)

    def _is_worse(self, requests: Requests) -> bool:
        own, usual = (Share.of(side, self.is_affected) for side in (requests, self.earlier))
        is_frequent = own.value >= _MIN_SHARES[self.harm] and own.far_exceeds(usual)
        return is_frequent and own.chance_against(usual) <= SIGNIFICANCE

    def _displaces_customers(self, busiest: str, log_start_s: float) -> bool:
        """Return whether the affected requests have taken the place of good ones.

        If most come from the address ``busiest``, that is a scanner or a proxy with customers behind it. Only its own
        past can tell which.
        """
        is_one_address = sum(request.client[0] == busiest for request in self.affected) > len(self.affected) / 2

        def is_good(request: Request) -> bool:
            return is_served(request) and (request.client[0] == busiest or not is_one_address)

        earlier = [request for request in self.earlier if is_good(request)]
        good = [request for request in self.requests if is_good(request) and not self.is_affected(request)]
        if not earlier or earlier[-1].at_s - earlier[0].at_s < LASTING_S:
            return False
        onset_s = self.onset_s
        rates = [
            _weight(request for request in earlier if request.at_s >= onset_s - period_s)
            / max(min(period_s, onset_s - log_start_s), NOTABLE_S)
            for period_s in _BASELINES_S
        ]
        expected = (max(rates) if is_one_address else min(rates)) * (self.requests[-1].at_s - onset_s)
        affected = _weight(self.affected) / (_LOOP_REPEATS if self.harm is Harm.LOOPS else 1)
        if is_one_address and len(self.affected) < _MIN_COUNT_OF_ONE:
            return False
        if self.share < 0.5:
            # So small a loss disappears in the variation of traffic.
            return is_one_address and expected >= _MIN_PAST and affected <= expected
        # Customers try again a few times, but they do not flood a page. One that has moved gets only a trickle.
        is_usual_volume = (expected / 4 if self.harm in _REFUSALS else 0) <= affected <= 10 * expected
        return expected >= _MIN_EXPECTED and _weight(good) <= expected * (1.2 - self.share) and is_usual_volume

    def _is_broken_without_past(self, visits: Requests) -> bool:
        """Return whether a route is broken that was rarely used, or has been broken for longer than the log shows.

        ``visits`` are the episode's requests from clients that other pages have served.
        """
        broken = [request for request in self.affected if has_failed(request) or request.is_loop]
        is_important = is_sum(self.route) or self.requests[0].method not in ("GET", "HEAD")
        if not is_important or self.harm not in (Harm.FAILS, Harm.LOOPS):
            return False
        victims = [request.client[0] for request in visits if has_failed(request)]
        is_frequent = len(victims) >= max(FAILING_SHARE * len(visits), min(_MIN_PAST, len(visits) / 2))
        if self.harm is Harm.FAILS and is_frequent and len(set(victims)) >= MIN_COUNT:
            return True
        # Customers keep asking for the same pages. A scanner tries each path once, or attacks one of a working site.
        paths = {request.path for request in broken}
        is_repeated = len(broken) >= max(_MIN_PAST, 2 * len(paths))
        is_attack = len(paths) == 1 and any(map(is_served, self.earlier))
        return is_sum(self.route) and self.share >= 0.9 and is_repeated and not is_attack

    def as_problem(self, everything: Requests, now_s: float) -> Problem:
        statuses = tuple(str(status) for status, _ in Counter(each.status for each in self.affected).most_common(3))
        if self.harm is Harm.SLOW:
            now_ms, usual_ms = (
                median(request.duration_s for request in side) * 1000 for side in (self.affected, self.earlier)
            )
            evidence = f"{format_roughly(now_ms)} ms (before: {format_roughly(usual_ms)} ms)"
        else:
            answer = "no answer" if statuses == ("499",) else ", ".join(statuses)
            evidence = f"{format_share(self.share)} of {format_roughly(_weight(self.requests))} requests got {answer}"
        if is_sum(self.route):
            routes = Counter(map(route_of, self.affected)).most_common(3)
            evidence += f", such as {', '.join(route for route, _ in routes)}"
        onset_s, example = self.onset_s, self.affected[-1]
        return Problem(
            self.harm,
            self.route,
            evidence,
            onset_age_s=now_s - onset_s,
            is_lasting=self.is_lasting(),
            count=round(_weight(self.affected)),
            share=_weight(self.affected) / _weight(request for request in everything if request.at_s >= onset_s),
            statuses=statuses,
            servers=tuple(sorted({request.server for request in self.affected} - {""})),
            example_url=f"https://{example.domain}{example.path}" if example.method == "GET" else "",
        )


def _is_unlikely(good_count: int, affected_count: int, share: float) -> bool:
    """Return whether so many good requests in a row cannot be chance, while a harm affects a share of all."""
    # A share that rests on few requests is uncertain.
    cautious_share = share * affected_count / (affected_count + 2)
    return (1 - cautious_share) ** good_count <= SIGNIFICANCE


def _find_episode(route: str, harm: Harm, is_affected: Test, group: Requests) -> _Episode | None:
    """Return the newest episode, found by a cumulative sum test (Page 1954) that runs backwards in time."""
    if harm is Harm.LOOPS:
        # A sample may hold too few hops of a loop to show it, so other redirects prove nothing.
        group = _without_plain_redirects(group)
    indexes = [index for index, request in enumerate(group) if is_affected(request)]
    if len(indexes) < MIN_COUNT:
        return None
    onset, peak, later = indexes[-1], 0.0, indexes[-1]
    for count, index in enumerate(reversed(indexes[:-1]), 1):
        good_count, pause_s = later - index - 1, group[later].end_s - group[index].end_s
        # An earlier incident must not be taken for the beginning of this one.
        is_over = _is_unlikely(good_count, count, count / (indexes[-1] - later + 1))
        if (is_over and pause_s >= 15) or (good_count and pause_s >= max(300, group[-1].at_s - group[later].at_s)):
            break
        excess = count - 0.7 * _MIN_SHARES[harm] * (indexes[-1] - index)
        if excess > peak:
            onset, peak = index, excess
        later = index
    affected = [group[index] for index in indexes if index >= onset]
    return _Episode(route, harm, is_affected, group[onset:], affected, group[:onset])


def _is_explained(problem: Problem, problems: Sequence[Problem]) -> bool:
    """Return whether a problem is the sum of many paths, and one or two of those paths say the same."""
    parts = [each for each in problems if each.harm is problem.harm and not is_sum(each.route)]
    method = problem.route.removesuffix(SUM_SUFFIX)
    counts = [each.count for each in parts if each.route.startswith(method) and each.is_lasting >= problem.is_lasting]
    return is_sum(problem.route) and len(counts) < MIN_COUNT and sum(counts) >= 0.8 * problem.count


def _is_down(problems: Sequence[Problem], requests: Requests, now_s: float) -> bool:
    """Return whether nine in ten pages fail. Assets do not count: they come from caches while nothing else works."""
    ages_s = [problem.onset_age_s for problem in problems if problem.harm is not Harm.SLOW]
    if not ages_s:
        return False
    pages = [request for request in requests if request.at_s >= now_s - min(ages_s) and not is_asset(request.path)]
    pages = _without_plain_redirects(pages[-200:])
    statuses = {status for problem in problems for status in problem.statuses}
    lost_pages = (page for page in pages if not is_served(page) and str(page.status) in statuses)
    lost = sum(page.weight / (_LOOP_HOPS if page.is_loop else 1) for page in lost_pages)
    return lost > 9 * _weight(filter(is_served, pages))
