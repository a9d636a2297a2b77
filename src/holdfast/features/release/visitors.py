"""Follow an application's requests in the edges' logs, and decide how long they are worth watching."""

import time
from collections import Counter
from collections.abc import Collection, Sequence
from dataclasses import replace

from holdfast.core.context import RunContext
from holdfast.core.contract.hooks.traffic import Request, is_asset
from holdfast.core.status.comparison import MIN_COUNT, has_failed, route_of
from holdfast.core.status.traffic import TIMEOUT_S, run_collectors

# The balancer takes 10 s to give a server its full share. A suspicion extends the watch to MAX_WATCH_S.
MIN_WATCH_S, USUAL_WATCH_S, MAX_WATCH_S = 8.0, 30.0, 45.0
# A site that had no request for this long, or fewer than this in a minute, is quiet. Watching it would show nothing.
_SILENCE_S, _BUSY_PER_MINUTE = 6.0, 30
# A route with this many requests in a minute is worth waiting for.
_AWAITED_PER_MINUTE = 6
_MAX_KEPT = 10_000
# A crowd is so many times the requests, in the last _CROWD_S, that came in the _BEFORE_S before the release.
_CROWD_FACTOR, _CROWD_S, _BEFORE_S = 1.5, 15.0, 60.0


class RequestLog:
    """The requests that have been read so far, oldest first. Their times are those of this computer's clock."""

    def __init__(self, component: str, since_s: float) -> None:
        self._component, self._since_s = component, since_s
        self._positions: dict[str, tuple[int, ...]] = {}
        self._reported_gaps: set[str] = set()
        self.earlier: list[Request] = []
        self.later: list[Request] = []
        # Times, and how many requests the balancer turned away then. No release has seen those.
        self.turned_away: list[tuple[float, int]] = []

    async def read(self, ctx: RunContext) -> None:
        """Sort the new requests into ``earlier`` or ``later``. A log that cannot be read is reported."""
        calls = {}
        for member in ctx.reachable_members(*ctx.design.components):
            if make_call := ctx.design.components[member.component].diagnostics.requests:
                call = make_call(ctx.design.contexts[member], self._component, self._positions.get(member.host, ()))
                calls[member.host] = {"requests": (call, TIMEOUT_S)}
        answers, gaps = await run_collectors(ctx.fleet, calls)
        for host, answer in answers.items():
            if "position" in (log := answer.get("requests", {})):
                self._positions[host], offset_s = tuple(log["position"]), time.time() - log["now_s"]
                self.turned_away += ((at_s + offset_s, count) for at_s, count in log.get("turned_away", ()))
                for fields in log["requests"]:
                    logged = Request(*fields)
                    request = replace(
                        logged, at_s=logged.at_s + offset_s, client=(logged.client[0], logged.client[1])
                    )
                    (self.earlier if request.at_s < self._since_s else self.later).append(request)
        self.earlier, self.later = (
            sorted(requests, key=lambda request: request.at_s)[-_MAX_KEPT:] for requests in (self.earlier, self.later)
        )
        for gap in set(gaps) - self._reported_gaps:
            ctx.report(f"the release is judged without this log: {gap}")
        self._reported_gaps.update(gaps)

    def is_crowded(self, now_s: float) -> bool:
        """Return whether a crowd keeps the application full, so that any release would be slower than before.

        A release that is too slow for the usual visitors makes the balancer refuse them too. That is no crowd.
        """
        begin_s = now_s - _CROWD_S
        refused_count = sum(count for at_s, count in self.turned_away if at_s >= begin_s)
        if not refused_count:
            return False
        before_s = self._since_s - _BEFORE_S
        earlier, recent = _list_pages(self.earlier, before_s), _list_pages(self.later, begin_s)
        if not earlier or any(before_s <= at_s < self._since_s for at_s, _ in self.turned_away):
            return True
        usual_rate = len(earlier) / (self._since_s - earlier[0].at_s)
        return (refused_count + len(recent)) / _CROWD_S >= _CROWD_FACTOR * usual_rate


def _list_pages(requests: Sequence[Request], since_s: float) -> list[Request]:
    return [request for request in requests if request.at_s >= since_s and not is_asset(request.path)]


def split_by_release(
    log: RequestLog, new_hosts: Collection[str], old_hosts: Collection[str], since_s: float
) -> tuple[list[Request], list[Request]]:
    """Return what the new release and the old one have answered since ``since_s``."""
    # The log names no server for a request that made it crash or hang. Blame the new release, if that is new too.
    known_routes = {route_of(request) for request in log.earlier if not request.server and has_failed(request)}
    new = []
    for request in (request for request in log.later if request.at_s >= since_s):
        is_new_crash = not request.server and has_failed(request) and route_of(request) not in known_routes
        if request.server in new_hosts or is_new_crash:
            new.append(request)
        elif request.server in old_hosts and request.is_second_try:
            new.append(replace(request, status=404))
    return new, [request for request in log.later if request.server in old_hosts and request.at_s >= since_s]


def needs_more_requests(
    new: Sequence[Request], everything: Sequence[Request], now_s: float, watched_s: float, has_suspicion: bool
) -> bool:
    """Return whether to go on watching. ``new`` are the requests that the new release has answered."""
    last_minute = [request for request in everything if request.at_s > now_s - 60]
    silent_s = now_s - max((request.at_s for request in last_minute), default=0.0)
    if has_suspicion:
        return watched_s < MAX_WATCH_S and silent_s < 2 * _SILENCE_S
    # Visitors who have only just come count as much as those of a whole minute.
    rate = max(len(last_minute), 4 * sum(request.at_s > now_s - 10 for request in last_minute))
    if silent_s >= _SILENCE_S or rate < _BUSY_PER_MINUTE or watched_s >= USUAL_WATCH_S:
        return False
    pages = [
        request for request in last_minute if request.server and request.status < 400 and not is_asset(request.path)
    ]
    counts, new_counts = Counter(map(route_of, pages)), Counter(map(route_of, new))
    lasting_routes = {route_of(request) for request in pages if request.at_s > now_s - 15}
    awaited_routes = (route for route in lasting_routes if counts[route] >= _AWAITED_PER_MINUTE)
    return watched_s < MIN_WATCH_S or any(new_counts[route] < MIN_COUNT for route in awaited_routes)
