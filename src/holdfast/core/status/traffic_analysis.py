"""Compare an application's present requests with its earlier ones, to find unusual failures or slowness (*trouble*).

`assess_logs` is the one judgement of `status`, `diagnose`, the alerts and the console. It adds the `problems.py` of
single routes to the statistics of whole applications.

Those statistics come from a list of buckets (see `core/contract/hooks/traffic.py`), the newest first. An
*episode* is a run of buckets from the newest affected request back to the start (*onset*) of the trouble.

Servers import this module, so it uses only the standard library.
"""

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from itertools import takewhile
from statistics import median
from typing import Any

from holdfast.core.contract.hooks.traffic import (
    FAILING_COUNT,
    FAILING_SHARE,
    Bucket,
    CheckResults,
    Harm,
    Outcome,
    Overload,
    Problem,
    Request,
    Traffic,
    Trouble,
    format_roughly,
    merge_buckets,
)
from holdfast.core.status.comparison import MIN_COUNT, find_scanners, has_failed
from holdfast.core.status.overload import find_takers, judge_refusals, measure_server_capacity, without_impatient
from holdfast.core.status.problems import find_problems

# The present is the shortest of these periods that has enough requests to judge by.
_WINDOWS_S = (10, 30, 120, 300)
# The smallest number of requests from which a rate or a share is considered reliable.
_MIN_SAMPLE = 20
# The absence of requests is significant if this many were expected and none came. By chance that happens once in
# about 400 times (Poisson distribution).
_SIGNIFICANT_EXPECTED_COUNT = 6.0
# An outcome counts as trouble only if it affects at least this number and this share of the requests.
_THRESHOLDS = {
    Outcome.FAILED: (3, 0.005),
    Outcome.ABANDONED: (3, 0.02),
    Outcome.BUSY: (5, 0.0),
    Outcome.REFUSED: (8, 0.1),
    Outcome.REDIRECTED: (15, 0.3),
    Outcome.VERY_SLOW: (4, 0.05),
    Outcome.SLOW: (8, 0.2),
    Outcome.SLUGGISH: (15, 0.7),
}
# Below this share, a few errors in a row may be chance, so `_MIN_SAMPLE` requests must be affected.
_LOW_SHARE = 0.02
# A bucket is weighted by its number of requests, up to this limit.
_MAX_BUCKET_WEIGHT = 50
# Traffic has stopped if it has been almost nil for the first time, after being steady for the second.
_STOPPED_S, _STEADY_S = 100, 600
# So many visitors must be missing. Requests would not do: one visitor sends dozens. By chance, none of them
# comes once in three million times.
_MISSING_VISITORS = 15
# So many times the usual requests are a crowd.
_CROWD_FACTOR = 1.5
# Older results of checks come from a server that has stopped checking.
_CHECKS_CURRENT_S = 120

# The answer of an edge's `Diagnostics.traffic`.
Log = Mapping[str, Any]


def assess_logs(
    logs: Sequence[Log], is_complete: bool, checks: CheckResults, may_have_moved: bool = False
) -> tuple[Traffic, ...]:
    """Judge what each application's customers get.

    ``is_complete`` says whether ``logs`` are those of all edges. ``may_have_moved`` says that there is another site,
    to which visitors who have stopped coming may have gone.
    """
    now_s = median(log["now_s"] for log in logs) if logs else checks.at_s
    checks = checks if now_s - checks.at_s < _CHECKS_CURRENT_S else CheckResults()
    names = {name for log in logs for name in log["applications"]}
    # Finding no requests proves nothing if a log is missing, because the requests may have gone to that host.
    if not is_complete and not any(log["counts"] for log in logs):
        names = set()
    expired_s = now_s - max((log["certificate_ends_s"] or now_s for log in logs), default=now_s)
    judgements = []
    for name in sorted({*names, *checks.problems}):
        buckets = merge_buckets(log["counts"].get(name, {}) for log in logs)
        requests = list_requests(logs, name)
        traffic = _blame_scanner(assess_traffic(name, now_s, buckets), requests)
        traffic = _add_problems(traffic, buckets, requests)
        problems, is_down = traffic.problems, traffic.is_down
        if expired_s > 0:
            problems = (Problem(Harm.EXPIRED, "", "its certificate has expired", expired_s, True), *problems)
            # A proxy in front of the site may accept the certificate, and its visitors still come.
            is_down = is_down or not traffic.rate or traffic.has_dropped
        elif is_complete and not may_have_moved:
            problems = (*_find_stop(buckets), *problems)
        problems, warning = (*problems, *checks.problems.get(name, ())), checks.headroom_warnings.get(name, "")
        judgements.append(replace(traffic, problems=problems, is_down=is_down, headroom_warning=warning))
    return tuple(judgements)


def list_requests(logs: Sequence[Log], application: str) -> list[Request]:
    """Return the sampled requests of an application."""
    return [
        Request(**{**fields, "client": tuple(fields["client"])})
        for log in logs
        for fields in log["requests"].get(application, ())
    ]


def _add_problems(traffic: Traffic, buckets: Sequence[Bucket], requests: Sequence[Request]) -> Traffic:
    """Add the problems of single routes, and the overload if requests are turned away."""
    now_s, arrivals = traffic.at_s, _count_arrivals(buckets, ignored_keys=())
    if not (refusals := _find_trouble(Outcome.BUSY, arrivals)):
        problems, is_down = find_problems(requests, now_s)
        return replace(traffic, problems=problems, is_down=is_down)
    requests = without_impatient(requests, now_s - refusals.onset_age_s)
    problems, is_down = find_problems(requests, now_s)
    if of_visitors := _find_refused_visitors(buckets, refusals.onset_age_s):
        # A crawler may have been turned away for hours before.
        refusals = _find_trouble(Outcome.BUSY, _newer_than(arrivals, of_visitors.onset_age_s)) or refusals
    overload = _measure_overload(refusals, buckets, requests, now_s)
    if of_visitors:
        problem = judge_refusals(overload, of_visitors, requests, now_s)
        problems = tuple(sorted((*problems, problem), key=lambda each: each.harm is Harm.SLOW))
        is_down = is_down or problem.harm is Harm.FAILS
    # Visitors who click on while they wait for a place look like hanging requests. Real ones are among the problems.
    troubles = tuple(trouble for trouble in traffic.troubles if trouble.outcome is not Outcome.ABANDONED)
    return replace(traffic, troubles=troubles, problems=problems, is_down=is_down, overload=overload)


def _find_refused_visitors(buckets: Sequence[Bucket], onset_age_s: float) -> Trouble | None:
    """Return the refusals of others than crawlers and one flooding address, if there are enough to matter."""
    episode = _newer_than(buckets, onset_age_s)
    ignored_keys = ("busy.crawler", *_find_flooder(episode, buckets[len(episode) :]))
    refusals = _find_trouble(Outcome.BUSY, _count_arrivals(buckets, ignored_keys))
    return refusals if refusals and refusals.share >= _LOW_SHARE else None


def _measure_overload(
    refusals: Trouble, buckets: Sequence[Bucket], requests: Sequence[Request], now_s: float
) -> Overload:
    arrivals, episode = _count_arrivals(buckets, ignored_keys=()), _newer_than(buckets, refusals.onset_age_s)
    present, crawler_count = _find_present_buckets(arrivals), _total(episode, "busy.crawler")
    is_crowd = _has_grown(present, arrivals[len(episode) :])
    # A fault, or a crawler's choice of pages, says nothing about the capacity for the usual visitors.
    shows_capacity = is_crowd and crawler_count < refusals.count / 2
    return Overload(
        refusals.onset_age_s,
        refusals.count,
        crawler_count,
        rate=_total(present, Outcome.BUSY.name) / present[-1].oldest_s,
        share=refusals.share,
        is_crowd=is_crowd,
        takers=find_takers(requests, now_s, now_s - refusals.onset_age_s),
        server_capacity=measure_server_capacity(refusals, requests, now_s) if shows_capacity else None,
    )


def _count_arrivals(buckets: Sequence[Bucket], ignored_keys: Sequence[str]) -> list[Bucket]:
    """Return buckets of the requests for pages, including those that were turned away, but for ``ignored_keys``."""
    arrivals = []
    for bucket in buckets:
        # Each count is rounded by itself.
        refused = max(bucket.counts["busy"] - sum(bucket.counts[key] for key in ignored_keys), 0)
        counts = Counter({"requests": bucket.counts["pages"] + refused, Outcome.BUSY.name: refused})
        arrivals.append(Bucket(bucket.newest_s, bucket.oldest_s, counts))
    return arrivals


def _has_grown(present: Sequence[Bucket], earlier: Sequence[Bucket]) -> bool:
    rates = [total / (bucket.oldest_s - bucket.newest_s) for bucket in earlier if (total := _total([bucket]))]
    return _total(present) / present[-1].oldest_s >= _CROWD_FACTOR * median(rates or [0.0])


def _find_flooder(episode: Sequence[Bucket], earlier: Sequence[Bucket]) -> Iterator[str]:
    """Yield the key of the address that gets most refusals, unless the site's visitors come through it."""
    refused = _count_group(episode, "busy.client")
    usual = _count_group(earlier, "client") or _count_group(episode, "client")
    for client, count in refused.most_common(1):
        if count > refused.total() / 2 and usual[client] < usual.total() / 2:
            yield f"busy.client {client}"


def _blame_scanner(traffic: Traffic, requests: Sequence[Request]) -> Traffic:
    """Mark the failures as those of one client, if the newest ones are nearly all a scanner's."""
    scanners = find_scanners(requests)
    newest = sorted(filter(has_failed, requests), key=lambda request: request.at_s)[-2 * FAILING_COUNT :]
    addresses = [request.client[0] for request in newest if request.client in scanners]
    if len(addresses) <= 0.8 * len(newest):
        return traffic
    troubles = (
        replace(trouble, only_client=addresses[-1]) if trouble.outcome is Outcome.FAILED else trouble
        for trouble in traffic.troubles
    )
    return replace(traffic, troubles=tuple(troubles))


def _find_stop(buckets: Sequence[Bucket]) -> Iterator[Problem]:
    """Yield a problem if the visitors of a steadily busy application have suddenly ceased to come."""
    for index, first in reversed(list(enumerate(buckets))):
        silent_s, since = first.newest_s, buckets[:index]
        before = _newer_than(buckets[index:], silent_s + _STEADY_S)
        clients = _count_group(before, "client")
        # The busiest clients do not count. A crawler may leave at any time.
        others = clients.total() - sum(count for _, count in clients.most_common(MIN_COUNT - 1))
        steady_s = before[-1].oldest_s - silent_s
        is_significant = min(len(clients), others) * min(silent_s, _STEADY_S) / steady_s >= _MISSING_VISITORS
        if silent_s < _STOPPED_S or not is_significant or not all(bucket.counts["requests"] for bucket in before):
            continue
        rate = others / steady_s
        periods = (since, _newer_than(buckets, _STOPPED_S), since[-1:])
        is_silent = all(
            _total(period) <= rate * (period[-1].oldest_s - period[0].newest_s) / 20 for period in periods
        )
        if is_silent and not _total(since, "closed") and not _total(since, "busy"):
            evidence = f"almost no request came, where {format_roughly(rate * silent_s)} were to be expected"
            yield Problem(Harm.STOPPED, "", evidence, silent_s, is_lasting=True)
            return


def assess_traffic(application: str, at_s: float, buckets: Sequence[Bucket]) -> Traffic:
    """Compare an application's present requests with its earlier ones. ``buckets`` come from `merge_buckets`."""
    found = {outcome: trouble for outcome in Outcome if (trouble := _find_trouble(outcome, buckets))}
    # Only the worst degree of slowness is of interest.
    slow_outcomes = [outcome for outcome in (Outcome.VERY_SLOW, Outcome.SLOW, Outcome.SLUGGISH) if outcome in found]
    for outcome in slow_outcomes[1:]:
        del found[outcome]
    present = _find_present_buckets(buckets)
    onset_age_s = max((present[-1].oldest_s, *(trouble.onset_age_s for trouble in found.values())))
    earlier = [bucket for bucket in buckets if bucket.newest_s >= onset_age_s and bucket.counts["requests"]]
    # Each earlier bucket has the same weight, 1.
    rates = [(_total([bucket]) / (bucket.oldest_s - bucket.newest_s), 1) for bucket in earlier]
    medians = [(median_ms, 1) for bucket in earlier if (median_ms := _median_ms([bucket], "ms"))]
    return Traffic(
        application,
        at_s,
        rate=_total(present) / present[-1].oldest_s,
        usual_rate=weighted_quantile(rates) if _total(earlier) >= _MIN_SAMPLE else None,
        median_ms=_median_ms(present, "ms"),
        usual_median_ms=round(weighted_quantile(medians)) if medians else None,
        troubles=tuple(sorted(found.values(), key=lambda trouble: -trouble.importance)),
        new_client=_find_new_client(present, earlier),
    )


def _find_present_buckets(buckets: Sequence[Bucket]) -> Sequence[Bucket]:
    """Return the buckets from which the present rate is calculated."""
    windows = [_newer_than(buckets, window_s) for window_s in _WINDOWS_S]
    present = next((window for window in windows if _total(window) >= _MIN_SAMPLE), windows[-1])
    silent = list(takewhile(lambda bucket: not bucket.counts["requests"], present))
    silent_s = silent[-1].oldest_s if silent else 0
    expected_count = _total(present) * silent_s / present[-1].oldest_s
    if silent_s >= _WINDOWS_S[0] and expected_count >= _SIGNIFICANT_EXPECTED_COUNT:
        # A busy application has fallen silent. Its earlier requests would give it a rate that it no longer has.
        return silent
    return present


def _find_new_client(present: Sequence[Bucket], earlier: Sequence[Bucket]) -> tuple[str, float] | None:
    """Return a client that sends many of the present requests but sent few of the earlier ones, and its share."""
    earlier_counts = _count_group(earlier, "client")
    for client, count in _count_group(present, "client").most_common(3):
        share, requests_per_s = count / _total(present), count / present[-1].oldest_s
        sends_many = share >= 0.3 and requests_per_s >= 2
        has_grown_fivefold = earlier_counts[client] < share / 5 * _total(earlier)
        if sends_many and has_grown_fivefold:
            return client, share
    return None


def _find_trouble(outcome: Outcome, buckets: Sequence[Bucket]) -> Trouble | None:
    """Return the trouble if an outcome is frequent now, has not ended, and is not usual for this application."""
    min_count, min_share = _THRESHOLDS[outcome]
    windows = (_newer_than(buckets, window_s) for window_s in _WINDOWS_S)
    window = next((window for window in windows if _total(window, outcome.name) >= min_count), None)
    if window is None:
        return None
    episode_start = next(index for index, bucket in enumerate(window) if bucket.counts[outcome.name])
    episode = _find_episode(outcome, buckets, episode_start, len(window))
    episode_end = episode_start + len(episode)
    present = buckets[: min(len(window), episode_end)]
    count = _total(episode, outcome.name)
    share = _total(present, outcome.name) / _total(present)
    required_count = min_count if share >= _LOW_SHARE else _MIN_SAMPLE
    if count < required_count or share < min_share or _has_ended(outcome, episode, buckets[:episode_start]):
        return None
    usual_share = _usual_share(outcome, buckets[episode_end:])
    if not _is_worth_reporting(outcome, count, share, usual_share):
        return None
    # A request is logged when it ends, so the onset is earlier by the duration of the first affected requests.
    duration_s = (_median_ms(episode[-3:], f"{outcome.name}.ms") or 0) / 1000
    return Trouble(
        outcome,
        onset_age_s=episode[-1].oldest_s + duration_s,
        count=count,
        share=share,
        usual_share=usual_share,
        statuses=_most_frequent(episode, f"{outcome.name}.status"),
        paths=_most_frequent(episode, f"{outcome.name}.path"),
        servers=_most_frequent(episode, f"{outcome.name}.server"),
        quiet_s=episode[0].newest_s,
        only_client=_find_only_client(outcome, episode),
    )


def _usual_share(outcome: Outcome, earlier: Sequence[Bucket]) -> float | None:
    """Return the share of the earlier requests that had an outcome; None if there were too few requests.

    The result is a median over the buckets, so that earlier incidents do not count as usual.
    """
    weighted_shares = [
        (bucket.counts[outcome.name] / total, min(total, _MAX_BUCKET_WEIGHT))
        for bucket in earlier
        if (total := _total([bucket]))
    ]
    return weighted_quantile(weighted_shares) if _total(earlier) >= _MIN_SAMPLE else None


def _is_worth_reporting(outcome: Outcome, count: int, share: float, usual_share: float | None) -> bool:
    """Return whether a frequent outcome is unusual, or is so bad that its usual share does not matter."""
    # A share is unusual if it has quadrupled, or has risen more than halfway to 100 %.
    is_unusual = usual_share is not None and share > min(4 * usual_share, (1 + usual_share) / 2)
    affects_nearly_all = outcome in (Outcome.REFUSED, Outcome.VERY_SLOW) and share >= 0.9 and count >= _MIN_SAMPLE
    is_serious_failure = outcome.is_failure and (usual_share is None or share >= FAILING_SHARE)
    return is_unusual or affects_nearly_all or is_serious_failure or outcome is Outcome.BUSY


def _find_only_client(outcome: Outcome, episode: Sequence[Bucket]) -> str:
    """Return the client that sent nearly all affected requests while other clients were served; "" if none did."""
    affected, requests = _count_group(episode, f"{outcome.name}.client"), _count_group(episode, "client")
    for client, count in affected.most_common(1):
        requests_of_others = requests.total() - requests[client]
        if count >= 0.95 * affected.total() and requests_of_others >= 5:
            return client
    return ""


def _find_episode(outcome: Outcome, buckets: Sequence[Bucket], start: int, window_end: int) -> Sequence[Bucket]:
    """Return the buckets from the newest affected one, at the index ``start``, back to the onset.

    This is a cumulative sum test (Page 1954), run backwards in time. Each bucket adds its affected requests to a sum,
    and subtracts a third of the number that the present share would predict. The sum therefore peaks at the onset.
    The search stops at a pause, so that an earlier incident is not taken for the beginning of this one.
    """
    window = buckets[start:window_end]
    share = _total(window, outcome.name) / _total(window)
    excess, peak, onset_index = 0.0, 0.0, start
    for index, bucket in enumerate(buckets[start:], start):
        excess += bucket.counts[outcome.name] - share / 3 * bucket.counts["requests"]
        pause_s = bucket.oldest_s - buckets[onset_index].oldest_s
        is_significant_pause = pause_s >= 15 and peak - excess >= _SIGNIFICANT_EXPECTED_COUNT / 3
        is_long_pause = pause_s >= max(bucket.oldest_s / 2, 120)
        if excess > peak:
            peak, onset_index = excess, index
        elif is_significant_pause or is_long_pause:
            break
    return buckets[start : onset_index + 1]


def _has_ended(outcome: Outcome, episode: Sequence[Bucket], later_buckets: Sequence[Bucket]) -> bool:
    """Return whether an episode is over, given the unaffected buckets that came after it.

    It is over if several more affected requests would have been expected by now. Their number is estimated in two
    ways: from the requests since the episode, and from the time since then. Each estimate needs a minimum pause.
    """
    quiet_s, count = episode[0].newest_s, _total(episode, outcome.name)
    expected_by_requests = _total(later_buckets) * count / _total(episode)
    expected_by_time = quiet_s * count / (episode[-1].oldest_s - quiet_s)
    if quiet_s >= 6 and expected_by_requests >= _SIGNIFICANT_EXPECTED_COUNT:
        return True
    return quiet_s >= 16 and expected_by_time >= _SIGNIFICANT_EXPECTED_COUNT


def _newer_than(buckets: Sequence[Bucket], age_s: float) -> Sequence[Bucket]:
    return [bucket for bucket in buckets if bucket.newest_s < age_s]


def _total(buckets: Iterable[Bucket], key: str = "requests") -> int:
    return sum(bucket.counts[key] for bucket in buckets)


def _count_group(buckets: Iterable[Bucket], group: str) -> Counter[str]:
    """Return the number of requests for each value of a group, such as each client; see `Bucket`."""
    values: Counter[str] = Counter()
    for bucket in buckets:
        for key, count in bucket.counts.items():
            name, _, value = key.partition(" ")
            if name == group:
                values[value] += count
    return values


def _most_frequent(buckets: Iterable[Bucket], group: str) -> tuple[str, ...]:
    """Return the three most frequent values of a group, omitting any below 5 %.

    "…" is appended if those values cover less than 80 % of the requests.
    """
    values = _count_group(buckets, group)
    frequent = {value: count for value, count in values.most_common(3) if count >= values.total() / 20}
    return (*frequent, "…") if sum(frequent.values()) < 0.8 * values.total() else tuple(frequent)


def _median_ms(buckets: Iterable[Bucket], group: str) -> int | None:
    durations = [(float(value), count) for value, count in _count_group(buckets, group).items()]
    return round(weighted_quantile(durations)) if durations else None


def weighted_quantile(weighted_values: Sequence[tuple[float, float]], quantile: float = 0.5) -> float:
    """Return a quantile, by default the median, of (value, weight) pairs. Raises ValueError if there are none."""
    remaining = sum(weight for _, weight in weighted_values) * quantile
    for value, weight in sorted(weighted_values):
        remaining -= weight
        if remaining <= 0:
            return value
    raise ValueError("there are no values")
