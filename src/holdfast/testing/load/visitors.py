"""An open-loop load generator: requests start at a fixed rate, however long earlier ones take."""

import asyncio
import time
from functools import partial
from uuid import uuid4

from holdfast.clients.http import HttpRequester
from holdfast.testing.drills.clients import shop
from holdfast.testing.drills.clients.base import LoadError, RequestScheduler
from holdfast.testing.drills.clients.customers import PAGES
from holdfast.testing.drills.history import Outcome
from holdfast.testing.drills.statistics import percentile
from holdfast.testing.load.fixed_rate import Tally, Visit, tally_visits
from holdfast.testing.load.ramp import RateStep

# A step holds one request rate for STEP_DURATION_S. Requests in the first WARMUP_S are ignored, because caches and
# connections are still cold.
STEP_DURATION_S, WARMUP_S = 6.0, 2.0
# The share of requests that must be served in time.
REQUIRED_SHARE = 0.95
# A step ends early if no request was served in time for this long.
GIVE_UP_S = 1.5
# If the application is Holdfast's sample shop, one request in ORDER_EVERY places an order. The orders are spread over
# PRODUCT_COUNT products.
ORDER_EVERY, PRODUCT_COUNT = 10, 10
POLL_S = 0.1
# `wait_until_served` needs SETTLED_STREAK consecutive requests served in time, and gives up after SETTLE_TIMEOUT_S.
SETTLED_STREAK, SETTLE_TIMEOUT_S = 20, 60.0
# People abandon a page after this time (Nielsen, Usability Engineering, 5.5).
TIMEOUT_S = 10.0
# During a step, a request times out after this multiple of the acceptable latency.
TIMEOUT_FACTOR = 4


class Visitors:
    """Visitors who read pages. In the sample shop, every tenth request places an order instead.

    ``limit_s`` is the acceptable latency. One request in ``order_every`` is an order, or none if that is 0.
    `detect_workload` sets it, and the ``pages``, for the sample shop.
    """

    def __init__(
        self,
        client: HttpRequester,
        pages: tuple[str, ...],
        limit_s: float,
        order_every: int = 0,
        judge: shop.PageJudge = shop.judge_capacity_page,
    ) -> None:
        self._client, self._max_latency_s, self._judge = client, limit_s, judge
        self.pages, self.order_every = pages, order_every
        self._visits: list[Visit] = []
        self._last_served_s = 0.0

    async def detect_workload(self) -> str:
        """Find out whether the application is the sample shop, and return a description of the workload.

        Each page is requested once. Raises LoadError if one of these requests fails.
        """
        if self.pages == ("/",) and await shop.is_sample_shop(self._client):
            self.pages, self.order_every = PAGES, ORDER_EVERY
        for page in self.pages:
            result = await shop.read_page(self._client, page, TIMEOUT_S, shop.judge_capacity_page)
            if result.outcome is not Outcome.OK:
                raise LoadError(
                    f"GET {page} returns no page, so nothing can be measured: {result.reason} "
                    "(choose another page with --page)"
                )
        return (
            "page views, with an order as every tenth request" if self.order_every else f"GET {', '.join(self.pages)}"
        )

    async def wait_until_served(self) -> None:
        """Wait until `SETTLED_STREAK` consecutive requests are served in time. Raises LoadError on timeout."""
        started_s, streak = time.monotonic(), 0
        while streak < SETTLED_STREAK:
            if time.monotonic() - started_s > SETTLE_TIMEOUT_S:
                raise LoadError(f"after {SETTLE_TIMEOUT_S:g} s, visitors are still not served in time")
            due_s = time.monotonic()
            await self._visit(streak, due_s)
            streak = streak + 1 if self._last_served_s >= due_s else 0
            await asyncio.sleep(max(0.0, due_s + POLL_S - time.monotonic()))

    async def run_step(self, rate_per_s: float, finished: asyncio.Event) -> RateStep:
        """Send requests at ``rate_per_s`` for at most `STEP_DURATION_S`, and return how well they were served.

        The event ``finished`` is set at the end of that period, before the pending requests are awaited.
        """
        scheduler, cpu_start_s, started_s = RequestScheduler(), time.process_time(), time.monotonic()
        self._visits, self._last_served_s = [], started_s + WARMUP_S
        scheduler.begin(rate_per_s, self._visit, started_s)
        while (now_s := time.monotonic()) < started_s + STEP_DURATION_S and now_s < self._last_served_s + GIVE_UP_S:
            await asyncio.sleep(POLL_S)
        generator_cpu_share = (time.process_time() - cpu_start_s) / (time.monotonic() - started_s)
        finished.set()
        # Let pending requests finish before the next rate is tried.
        await scheduler.stop(2 * self._max_latency_s, hang_up=lambda: None)
        return judge_step(rate_per_s, self._visits, started_s, self._max_latency_s, generator_cpu_share)

    async def run_fixed_rate(self, rate_per_s: float, duration_s: float, warmup_s: float = 0.0) -> Tally:
        """Send requests at a rate for ``duration_s``, whatever they get. Return the tally from ``warmup_s`` on."""
        # However long the limit is, some requests must be able to be late.
        scheduler, timeout_s = RequestScheduler(), max(TIMEOUT_S, 2 * self._max_latency_s)
        self._visits, started_s = [], time.monotonic()
        scheduler.begin(rate_per_s, partial(self._visit, timeout_s=timeout_s), started_s)
        await asyncio.sleep(duration_s)
        await scheduler.stop(timeout_s + GIVE_UP_S, hang_up=lambda: None)
        self._visits = [visit for visit in self._visits if visit.due_s >= started_s + warmup_s]
        return self.current_tally()

    def current_tally(self) -> Tally:
        """Return the tally of the visits completed so far at the current rate."""
        return tally_visits(self._visits, self._max_latency_s)

    async def _visit(self, number: int, due_s: float, timeout_s: float = 0.0) -> None:
        """Send the request with the sequence number ``number``, scheduled for ``due_s``, and record its result."""
        timeout_s = timeout_s or TIMEOUT_FACTOR * self._max_latency_s
        if self.order_every and number % self.order_every == 0:
            # Vary the product, or all orders would wait for the lock on the same row.
            product = 1 + (number // self.order_every) % PRODUCT_COUNT
            result = await shop.place_order(self._client, f"load-{uuid4().hex}", timeout_s, product)
        else:
            page = self.pages[number % len(self.pages)]
            judge = shop.judge_shop_page if self.order_every else self._judge
            result = await shop.read_page(self._client, page, timeout_s, judge)
        latency_s = time.monotonic() - due_s if result.outcome is Outcome.OK else None
        self._visits.append(Visit(due_s, latency_s, result.reason))
        if latency_s is not None and latency_s <= self._max_latency_s:
            self._last_served_s = max(self._last_served_s, due_s + latency_s)


def judge_step(
    rate_per_s: float, visits: list[Visit], started_s: float, limit_s: float, generator_cpu_share: float
) -> RateStep:
    """Judge a rate by the visits after the warm-up: 95 % must succeed within ``limit_s``, and none be refused.

    The step began at ``started_s``. ``generator_cpu_share`` is the share of a processor used by the load generator.
    """
    # If no visit came after the warm-up, all visits are used.
    measured_visits = [visit for visit in visits if visit.due_s >= started_s + WARMUP_S] or visits
    latencies_s = [visit.latency_s for visit in measured_visits if visit.latency_s is not None]
    tally = tally_visits(measured_visits, limit_s)
    # Refusals keep the other requests quick, so a rate above the capacity would otherwise pass.
    is_timely = bool(measured_visits) and tally.timely_count >= REQUIRED_SHARE * len(measured_visits)
    was_served = is_timely and not tally.turned_away_count
    p95_s = percentile(latencies_s, 100 * REQUIRED_SHARE) or 0.0
    return RateStep(rate_per_s, was_served, p95_s, tally.failed_count, generator_cpu_share, tally.turned_away_count)
