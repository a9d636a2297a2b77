"""Explain an overload: who has taken an application's places, and whether the application still answers.

A *place* is one of the requests that the balancer lets an application work on at a time. While all places are taken,
it *turns away* further requests. `traffic_analysis.py` finds out whether it does, and since when.

All functions are pure, and use only the standard library.
"""

from collections import Counter
from collections.abc import Callable, Iterator
from statistics import median

from holdfast.common.grouping import group_by_key
from holdfast.core.contract.hooks.traffic import (
    CLIENT_CLOSED,
    NOTABLE_S,
    Harm,
    Overload,
    Problem,
    Request,
    Taker,
    Trouble,
    format_roughly,
    is_asset,
)
from holdfast.core.status.addresses import address_of
from holdfast.core.status.comparison import Requests, route_of
from holdfast.core.status.problems import is_unanswered

# The balancer lets a request wait for at most this long.
_MAX_WAIT_S = 8.0
# A rush that passes within this time wakes nobody, and neither does a handful of refusals.
_LASTING_S, _LASTING_COUNT = 90.0, 20
# Who takes the places is judged from the requests that have ended within this time.
_TAKERS_WINDOW_S = 30.0
# A route, crawler or client is named if it takes this share of the application's time.
_MIN_TAKEN_SHARE = 0.2
# A route is a stream or a long poll if its requests last this long, and this many were open while nobody was refused.
_STREAM_S, _OPEN_STREAMS = 10.0, 2.0
# An application is saturated if it has been turning away this share of its requests for this long.
_SATURATED_SHARE, _SATURATED_S = 0.1, 10.0


def is_admitted_page(request: Request) -> bool:
    """Return whether a server has answered a request for anything but an asset. Capacity is measured in these."""
    return bool(request.server) and not is_asset(request.path) and not is_unanswered(request)


def without_impatient(requests: Requests, onset_s: float) -> list[Request]:
    """Leave out the requests whose clients may have left while they waited for a place. Nothing has failed them."""
    return [
        request
        for request in requests
        if request.status != CLIENT_CLOSED or request.at_s < onset_s or request.duration_s > _MAX_WAIT_S
    ]


def find_takers(requests: Requests, now_s: float, onset_s: float) -> tuple[Taker, ...]:
    """Return the route, and the crawler or else the client, on which the application spends most of its time."""
    worked_on = [request for request in requests if request.server or is_unanswered(request)]
    streams = _find_streams([request for request in worked_on if request.end_s < onset_s], onset_s)
    begin_s = max(now_s - _TAKERS_WINDOW_S, onset_s - _SATURATED_S)
    recent = [request for request in worked_on if request.end_s >= begin_s and route_of(request) not in streams]
    # Pages with names instead of numbers are routes of their own, and add up only in their folder.
    routes = [*_find_taker("route", route_of, recent), *_find_taker("route", _folder_of, recent)]
    senders = list(_find_taker("crawler", lambda request: request.crawler, recent))
    # Behind a proxy, everybody has the same address.
    if len(set(map(address_of, requests))) > 1:
        senders += _find_taker("client", address_of, recent)
    return (*routes[:1], *senders[:1])


def _find_taker(kind: str, name_of: Callable[[Request], str], requests: Requests) -> Iterator[Taker]:
    times_s: Counter[str] = Counter()
    for request in requests:
        times_s[name_of(request)] += round(request.duration_s * request.weight * 1000)
    total = times_s.total()
    del times_s[""]
    for name, taken in times_s.most_common(1):
        if taken > _MIN_TAKEN_SHARE * total:
            yield Taker(kind, name, taken / total)


def _folder_of(request: Request) -> str:
    method, _, path = route_of(request).partition(" ")
    folder, slash, _ = path[1:].partition("/")
    return f"{method} /{folder}/*" if slash else ""


def _find_streams(earlier: Requests, onset_s: float) -> set[str]:
    """Return the routes that hold no place, however long their requests last. The log does not mark them."""
    streams = set()
    for route, group in group_by_key((route_of(request), request) for request in earlier).items():
        period_s = onset_s - min(request.at_s for request in group)
        is_long = median(request.duration_s for request in group) >= _STREAM_S
        if is_long and sum(request.duration_s * request.weight for request in group) >= _OPEN_STREAMS * period_s:
            streams.add(route)
    return streams


def measure_server_capacity(refusals: Trouble, requests: Requests, now_s: float) -> float | None:
    """Return the pages a second that each server answers, if the application is saturated now."""
    if refusals.share < _SATURATED_SHARE or refusals.onset_age_s < _SATURATED_S:
        return None
    pages = [request for request in requests if request.end_s >= now_s - _SATURATED_S and is_admitted_page(request)]
    if not pages or refusals.quiet_s >= _SATURATED_S / 2:
        return None
    return sum(request.weight for request in pages) / _SATURATED_S / len({request.server for request in pages})


def judge_refusals(overload: Overload, of_visitors: Trouble, requests: Requests, now_s: float) -> Problem:
    """Return the problem of the visitors who are turned away.

    An application that hangs fills its places too. It is not busy: it fails.
    """
    onset_age_s, count = of_visitors.onset_age_s, of_visitors.count
    is_lasting = onset_age_s - of_visitors.quiet_s >= _LASTING_S and count >= _LASTING_COUNT
    period_s = NOTABLE_S + of_visitors.quiet_s
    is_answering = any(request.end_s >= now_s - period_s and is_admitted_page(request) for request in requests)
    if is_answering or onset_age_s < period_s:
        return Problem(Harm.BUSY, "", overload.describe(), onset_age_s, is_lasting, count, of_visitors.share)
    evidence = f"the application answers nothing, so {format_roughly(overload.count)} requests were turned away"
    return Problem(Harm.FAILS, "", evidence, onset_age_s, is_lasting, count, of_visitors.share, ("503",))
