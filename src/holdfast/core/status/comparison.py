"""Compare two sets of requests by route, to find out whether a *candidate*, such as a new release, serves worse.

A *route* is a method and a generalized path: "GET /order/*". The *control* is what other servers answered during the
same time. The balancer deals requests out at random, so a scanner or a sick database hits both sides alike. Without a
control only the *earlier* requests remain.

A visitor chooses their own statuses and durations, on either side, and can be served well first. So a finding is
certain only if it is also found without the requests of any one of the addresses that weigh most in it.

All functions are pure, and use only the standard library.
"""

from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, replace
from math import exp, lgamma
from statistics import median

from holdfast.common.grouping import group_by_key
from holdfast.core.contract.hooks.traffic import Harm, Outcome, Request, classify_request, generalize_path, is_asset
from holdfast.core.status.addresses import address_of, find_busiest_addresses, is_one_private_address

Requests = Sequence[Request]
ByRoute = dict[str, list[Request]]

# The chance of a false finding in one comparison, for all routes together. It is low, as comparisons are repeated.
SIGNIFICANCE = 0.001
# Weaker evidence is a reason to wait for more requests.
SUSPICION = 0.1
# Fewer requests, or a shorter burst, may be a hiccup: a first connection, or a restart of something else.
MIN_COUNT, MIN_SPAN_S = 3, 3.0
# A large slowdown takes this many times as long, and this much longer.
SLOWDOWN_FACTOR, SLOWDOWN_S = 4, 0.1
# Only the last requests show whether a slowdown has outlasted cold caches.
_SLOWDOWN_WINDOW_S = 15.0
# The status of a page that has vanished. With 410 an application says that it was removed on purpose.
NOT_FOUND = 404
# What a form gets if its method, its fields or its protection against forgery have broken.
_REFUSAL_STATUSES = (400, 403, 405, 415, 419, 422)
SUM_SUFFIX = " (many paths)"


@dataclass(frozen=True, slots=True)
class Regression:
    """A route that is worse. One that is not certain is only a reason to wait for more requests."""

    route: str
    harm: Harm
    evidence: str
    is_certain: bool = True

    def describe(self) -> str:
        """Return a phrase such as "GET /cart fails: 5 of 5 requests, against 0 of 12"."""
        return f"{self.route} {self.harm}: {self.evidence}"


@dataclass(frozen=True, slots=True)
class Share:
    """The number of affected requests, and of all requests."""

    count: int
    total: int

    @classmethod
    def of(cls, requests: Requests, is_affected: Callable[[Request], bool]) -> "Share":
        """Count the affected ones among some requests."""
        return cls(sum(map(is_affected, requests)), len(requests))

    @property
    def value(self) -> float:
        """The share, between 0 and 1."""
        return self.count / self.total if self.total else 0.0

    def far_exceeds(self, other: "Share") -> bool:
        """Return whether the share has quadrupled, or has risen more than halfway to 100 %."""
        return self.value > min(4 * other.value, (1 + other.value) / 2)

    def chance_against(self, other: "Share") -> float:
        """Return the chance of so high a share, if both sides are alike."""
        return fisher_test(self.count, self.total, other.count, other.total)


def fisher_test(count: int, total: int, other_count: int, other_total: int) -> float:
    """Return the chance that ``count`` or more of all affected requests fall on the first side, if both are alike.

    This is the one-sided exact test of Fisher (1935), which holds for samples of any size.
    """
    affected, unaffected = count + other_count, total + other_total - count - other_count
    log_all_ways = _log_binomial(total + other_total, total)
    return sum(
        exp(_log_binomial(affected, k) + _log_binomial(unaffected, total - k) - log_all_ways)
        for k in range(count, min(affected, total) + 1)
    )


def _log_binomial(n: int, k: int) -> float:
    # `math.comb` would take seconds for the requests of a busy site.
    return lgamma(n + 1) - lgamma(k + 1) - lgamma(n - k + 1)


def route_of(request: Request) -> str:
    """Return a request's route, in a form that is safe to print."""
    return f"{generalize_path(request.method)} {generalize_path(request.path)}"


def has_failed(request: Request) -> bool:
    """Return whether a request got a server error."""
    return Outcome.FAILED in classify_request(request.status, request.duration_s)


def slowdown_limit_s(usual_s: float) -> float:
    """Return the duration above which a page that usually takes ``usual_s`` has slowed down much."""
    return max(SLOWDOWN_FACTOR * usual_s, usual_s + SLOWDOWN_S)


def is_mass_loss(lost_count: int, total: int) -> bool:
    """Return whether so many of a site's routes are gone that nobody can have removed them on purpose."""
    return lost_count >= MIN_COUNT and lost_count > total / 2


def is_served(request: Request) -> bool:
    """Return whether a request got a proper answer."""
    return request.status < 400 and not request.is_loop


_HARM_TESTS: dict[Harm, Callable[[Request], bool]] = {
    Harm.FAILS: has_failed,
    Harm.LOOPS: lambda request: request.is_loop,
    Harm.REFUSES: lambda request: request.method != "GET" and request.status in _REFUSAL_STATUSES,
}


def find_regressions(
    candidate: Requests, control: Requests | None, earlier: Requests, is_final: bool = False
) -> list[Regression]:
    """Return the routes on which the candidate is worse than the control, or without one than the earlier requests.

    ``is_final`` means that no more requests will be awaited. Only then is a slowdown certain, and only then may the
    earlier requests stand in for a control that has too few.
    """
    everything = [*candidate, *(control or ()), *earlier]
    scanners, has_strangers = find_scanners(everything), not is_one_private_address(everything)
    candidates, controls, earliers = (
        _group_by_route([request for request in side if request.client not in scanners])
        for side in (candidate, control or (), earlier)
    )
    found = list(_find_mass_loss(candidates, earliers if control is None else controls, has_strangers))
    # Bonferroni's correction. Only routes on which something went wrong can give a finding, so only they count.
    test_count = sum(any(map(test, group)) for group in candidates.values() for test in _HARM_TESTS.values())
    for route, group in candidates.items():
        sides = _Sides(route, group, None if control is None else controls.get(route, ()), earliers.get(route, ()))
        found += sides.judge(SIGNIFICANCE / max(test_count, 1), is_final, has_strangers)
    # The sum of all routes adds nothing if one of them shows the same.
    shown = {each.harm for each in found if each.is_certain and not is_sum(each.route)}
    return [each for each in found if not (is_sum(each.route) and each.harm in shown)]


def find_new_failures(requests: Requests, earlier: Requests) -> list[Regression]:
    """Return the routes that certainly fail more often than they did earlier."""
    return [each for each in find_regressions(requests, None, earlier) if each.harm is Harm.FAILS and each.is_certain]


def find_outdated_routes(old: Requests, new: Requests, earlier: Requests) -> list[Regression]:
    """Return the routes that worked earlier, fail on the ``old`` servers now, and work on the ``new`` ones."""
    new_since_s = min((request.at_s for request in new), default=0.0)
    olds, news = _group_by_route([request for request in old if request.at_s >= new_since_s]), _group_by_route(new)

    def works_only_on_new(route: str) -> bool:
        old_share, new_share = (Share.of(side.get(route, ()), has_failed) for side in (olds, news))
        # The failure is established already. What remains to be excluded is an outage that has hit both sides.
        return any(map(is_served, news.get(route, ()))) and old_share.chance_against(new_share) <= 0.02

    return [each for each in find_new_failures(old, earlier) if works_only_on_new(each.route)]


def _group_by_route(requests: Requests) -> ByRoute:
    """Group requests by route. Each is also in the sum of its method, where errors on many rare paths add up."""
    routes = ((route_of(request), request) for request in requests)
    return group_by_key(
        (key, request) for route, request in routes for key in (route, route.split(" ")[0] + SUM_SUFFIX)
    )


def is_sum(route: str) -> bool:
    """Return whether a route stands for all paths of its method."""
    return route.endswith(SUM_SUFFIX)


def find_scanners(requests: Requests) -> set[tuple[str, str]]:
    """Return the clients that keep asking for pages that no server has."""
    existing_paths = {request.path for request in requests if is_served(request)}
    misses = [
        request
        for request in requests
        if request.status == NOT_FOUND and request.path not in existing_paths and not is_asset(request.path)
    ]
    totals = Counter(request.client for request in requests)
    return {
        client
        for client, paths in group_by_key((request.client, request.path) for request in misses).items()
        if len(set(paths)) >= MIN_COUNT and len(paths) >= totals[client] / 4
    }


def _find_mass_loss(candidates: ByRoute, references: ByRoute, has_strangers: bool) -> Iterator[Regression]:
    """Yield the vanished routes, if they are most of the site. A single one may have been removed on purpose."""
    lost, total = _find_lost_routes(candidates, references)
    if not is_mass_loss(len(lost), total):
        return
    samples = ([each for route in lost for each in side[route]] for side in (candidates, references))
    doubted = find_busiest_addresses(*samples) if has_strangers else ()
    recounts = [_find_lost_routes(candidates, references, address) for address in doubted]
    is_certain = all(
        is_mass_loss(len(counts), route_count) and sum(counts.values()) >= 4 * MIN_COUNT
        for counts, route_count in ((lost, total), *recounts)
    )
    for route in lost:
        yield Regression(route, Harm.VANISHED, f"as have {len(lost)} of {total} paths", is_certain)


def _find_lost_routes(
    candidates: ByRoute, references: ByRoute, ignored_address: str | None = None
) -> tuple[dict[str, int], int]:
    """Return the number of requests for each route that only the references serve, and how many routes they serve."""
    lost, total = {}, 0
    for route in candidates:
        if is_sum(route) or is_asset(candidates[route][0].path):
            continue
        own, usual = (_without(side.get(route, ()), ignored_address) for side in (candidates, references))
        if own and usual and all(map(is_served, usual)):
            total += 1
            if all(each.status == NOT_FOUND for each in own):
                lost[route] = len(own)
    return lost, total


def _without(requests: Requests, address: str | None) -> Requests:
    return [request for request in requests if address_of(request) != address]


@dataclass(frozen=True, slots=True)
class _Sides:
    """The requests of one route."""

    route: str
    candidate: Requests
    control: Requests | None
    earlier: Requests

    @property
    def reference(self) -> Requests:
        return self.earlier if self.control is None else self.control

    @property
    def all_others(self) -> Requests:
        return [*(self.control or ()), *self.earlier]

    @property
    def regulars(self) -> set[tuple[str, str]]:
        """The clients that the other servers have served well. All others are strangers."""
        return {request.client for request in self.all_others if is_served(request)}

    def judge(self, significance: float, is_final: bool, has_strangers: bool) -> list[Regression]:
        """Return the harms of this route. One that depends on a single address is not certain."""
        found = self.without_busiest_stranger().find_harms(significance, is_final)
        certain = {each.harm for each in found if each.is_certain}
        unserved = (request for request in self.candidate if not is_served(request))
        samples = (self.candidate, unserved, self.control or (), self.earlier)
        for address in find_busiest_addresses(*samples) if certain and has_strangers else ():
            control = None if self.control is None else _without(self.control, address)
            others = _Sides(self.route, _without(self.candidate, address), control, _without(self.earlier, address))
            confirmed = others.find_certain_harms(significance, is_final)
            if not certain <= confirmed:
                # A second address is left out only now, because a small crowd cannot spare it.
                confirmed |= others.without_busiest_stranger().find_certain_harms(significance, is_final)
            certain &= confirmed
        return [replace(each, is_certain=each.harm in certain) for each in found]

    def find_certain_harms(self, significance: float, is_final: bool) -> set[Harm]:
        return {each.harm for each in self.find_harms(significance, is_final) if each.is_certain}

    def find_harms(self, significance: float, is_final: bool) -> list[Regression]:
        results = [self.compare(harm, significance, is_final) for harm in _HARM_TESTS]
        return list(filter(None, (*results, self.compare_durations(is_final))))

    def without_busiest_stranger(self) -> "_Sides":
        """Leave out one address, whose requests could raise a suspicion, or drown the harm of others."""
        regulars = self.regulars
        counts = Counter(address_of(request) for request in self.candidate if request.client not in regulars)
        busiest = max(counts, key=counts.__getitem__, default=None)
        remaining = [each for each in self.candidate if each.client in regulars or address_of(each) != busiest]
        return replace(self, candidate=remaining)

    def compare(self, harm: Harm, significance: float, is_final: bool) -> Regression | None:
        is_affected = _HARM_TESTS[harm]
        affected = [request for request in self.candidate if is_affected(request)]
        if not affected:
            return None
        own, usual, pooled = (
            Share.of(side, is_affected) for side in (self.candidate, self.reference, self.all_others)
        )
        # Some refusals are a form's job.
        is_frequent = own.far_exceeds(usual) and (harm is not Harm.REFUSES or own.value > 0.9)
        if not is_frequent or min(own.chance_against(usual), own.chance_against(pooled)) > SUSPICION:
            return None
        if is_final and usual.total and not usual.count:
            usual = min(usual, pooled, key=own.chance_against)
        is_certain = own.chance_against(usual) <= significance and self._is_credible(affected)
        statuses = ", ".join(map(str, sorted({request.status for request in affected})))
        evidence = f"{own.count} of {own.total} requests got {statuses}, against {usual.count} of {usual.total}"
        if is_sum(self.route):
            evidence += f", such as {', '.join(sorted({generalize_path(each.path) for each in affected})[:3])}"
        return Regression(self.route, harm, evidence, is_certain)

    def compare_durations(self, is_final: bool) -> Regression | None:
        servers = {request.server for request in self.candidate}
        # The candidate's server may always have been the slowest.
        same_servers = [request for request in self.earlier if request.server in servers]
        samples = (
            [each.duration_s for each in side if each.status == 200] for side in (self.reference, same_servers)
        )
        medians_s = [median(sample) for sample in samples if len(sample) >= MIN_COUNT]
        # The first request for a path may have to fill a cache.
        by_path = group_by_key((request.path, request) for request in self.candidate if request.status == 200)
        begin_s = max((request.at_s for request in self.candidate), default=0.0) - _SLOWDOWN_WINDOW_S
        repeats = [request for requests in by_path.values() for request in requests[1:] if request.at_s >= begin_s]
        if not medians_s or not repeats or is_sum(self.route):
            return None
        # Whatever has slowed the other servers down lately is not the candidate's fault.
        if recent_s := [each.duration_s for each in self.control or () if each.at_s >= begin_s]:
            medians_s.append(median(recent_s))
        limit_s = slowdown_limit_s(max(medians_s))
        slow = [request for request in repeats if request.duration_s > limit_s]
        if len(slow) < 0.8 * len(repeats):
            return None
        usual = Share.of(self.all_others, lambda request: request.duration_s > limit_s)
        is_significant = Share(len(slow), len(repeats)).chance_against(usual) <= SIGNIFICANCE
        evidence = f"{median(each.duration_s for each in slow) * 1000:.0f} ms, against {max(medians_s) * 1000:.0f} ms"
        return Regression(self.route, Harm.SLOW, evidence, is_final and is_significant and self._is_credible(slow))

    def _is_credible(self, affected: Requests) -> bool:
        """Return whether the harm lasts, and hits ordinary visitors."""
        times_s = [request.at_s for request in affected]
        if len(affected) < MIN_COUNT or max(times_s) - min(times_s) < MIN_SPAN_S:
            return False
        regulars, victims = self.regulars, {request.client for request in affected}
        spared = [each.client for each in self.candidate if each.client not in victims and is_served(each)]
        # Count addresses, because a client can make up any number of names for its program.
        regular_count = len({address_of(request) for request in affected if request.client in regulars})
        is_crowd = len(set(map(address_of, affected))) >= MIN_COUNT
        if regular_count:
            return regular_count > 1 or is_crowd or len(spared) < MIN_COUNT
        return is_crowd and sum(client in regulars for client in spared) < MIN_COUNT
