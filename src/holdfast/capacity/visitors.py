"""Visitors at a fixed rate: each comes when it is his turn, however long the ones before him wait."""

import asyncio
import time
from functools import partial
from uuid import uuid4

from holdfast.capacity.fixed_rate import Tally, Visit, tally
from holdfast.capacity.ramp import Step
from holdfast.drills.clients import shop
from holdfast.drills.clients.base import Issuer, LoadError
from holdfast.drills.clients.customers import PAGES
from holdfast.drills.history import Outcome
from holdfast.drills.statistics import percentile
from holdfast.wire.http import Door

# So long a rate is held. What comes first in it meets caches and connections that are not warm.
HELD_S, WARM_S = 6.0, 2.0
IN_TIME = 0.95
# A rate is given up early when nobody was served in time for so long.
LOST_S = 1.5
ORDER_EVERY, PRODUCTS = 10, 10
POLL_S = 0.1
SETTLED, SETTLED_WITHIN_S = 20, 60.0
# After so long people give a page up (Nielsen, Usability Engineering, 5.5).
TIMEOUT_S = 10.0


class Visitors:
    """They read pages, and in the sample shop one in ten orders. ``limit_s``: what they call in time."""

    def __init__(self, door: Door, pages: tuple[str, ...], limit_s: float) -> None:
        self._door, self._pages, self._limit_s = door, pages, limit_s
        self._orders = False
        self._visits: list[Visit] = []
        self._served_s = 0.0

    async def arrive(self) -> str:
        """See what there is to read; return what they do, in words. Raises LoadError when one does not come."""
        if self._pages == ("/",):
            orders, _ = await shop.orders_page(self._door, 0, limit=1)
            self._orders = orders is not None
        if self._orders:
            self._pages = PAGES
        for page in self._pages:
            seen = await shop.visit(self._door, page, TIMEOUT_S)
            if seen.outcome is not Outcome.OK:
                raise LoadError(
                    f"GET {page} gives no page, so nothing can be measured: {seen.reason} (--page names another one)"
                )
        return "pages, and one order in ten requests" if self._orders else f"GET {', '.join(self._pages)}"

    async def settle(self) -> None:
        """Wait until so many in a row are served in time. Raises LoadError when that never comes."""
        begun_s, in_a_row = time.monotonic(), 0
        while in_a_row < SETTLED:
            if time.monotonic() - begun_s > SETTLED_WITHIN_S:
                raise LoadError(f"visitors are not served in time after {SETTLED_WITHIN_S:g} s")
            await self._visit(in_a_row, due_s := time.monotonic())
            in_a_row = in_a_row + 1 if self._served_s >= due_s else 0
            await asyncio.sleep(max(0.0, due_s + POLL_S - time.monotonic()))

    async def hold(self, rate_per_s: float, over: asyncio.Event) -> Step:
        """Let so many come in a second, for some seconds, and judge what they saw; ``over`` is set when that ends."""
        issuer, spent_s, begun_s = Issuer(), time.process_time(), time.monotonic()
        self._visits, self._served_s = [], begun_s + WARM_S
        issuer.begin(rate_per_s, self._visit, begun_s)
        while (now_s := time.monotonic()) < begun_s + HELD_S and now_s < self._served_s + LOST_S:
            await asyncio.sleep(POLL_S)
        asking = (time.process_time() - spent_s) / (time.monotonic() - begun_s)
        over.set()
        # Whoever is still inside is served before the next rate is tried.
        await issuer.stop(2 * self._limit_s, lambda: None)
        return judged(rate_per_s, self._visits, begun_s, self._limit_s, asking)

    async def stay(self, rate_per_s: float, duration_s: float) -> Tally:
        """Let so many come in a second, however they are served, and count what they saw."""
        issuer, timeout_s = Issuer(), max(TIMEOUT_S, 4 * self._limit_s)
        self._visits = []
        issuer.begin(rate_per_s, partial(self._visit, timeout_s=timeout_s), time.monotonic())
        await asyncio.sleep(duration_s)
        await issuer.stop(timeout_s + LOST_S, lambda: None)
        return self.seen()

    def seen(self) -> Tally:
        """Count the visits that have ended since the present rate began."""
        return tally(self._visits, self._limit_s)

    async def _visit(self, number: int, due_s: float, timeout_s: float = 0.0) -> None:
        timeout_s = timeout_s or 4 * self._limit_s
        if self._orders and number % ORDER_EVERY == 0:
            # Not all buy the same: they would only wait for one another.
            product = 1 + number // ORDER_EVERY % PRODUCTS
            made = await shop.order(self._door, f"load-{uuid4().hex}", timeout_s, product)
        else:
            page = self._pages[number % len(self._pages)]
            read = shop.read if self._orders else shop.visit
            made = await read(self._door, page, timeout_s)
        took_s = time.monotonic() - due_s if made.outcome is Outcome.OK else None
        self._visits.append(Visit(due_s, took_s, made.reason))
        if took_s is not None and took_s <= self._limit_s:
            self._served_s = max(self._served_s, due_s + took_s)


def judged(rate_per_s: float, visits: list[Visit], begun_s: float, limit_s: float, asking: float) -> Step:
    """Judge a rate by the visits after its first seconds: 95 of 100 must be answered well and in time."""
    counted = [each for each in visits if each.due_s >= begun_s + WARM_S] or visits
    took_s = [each.took_s for each in counted if each.took_s is not None]
    in_time = sum(each <= limit_s for each in took_s)
    kept = bool(counted) and in_time >= IN_TIME * len(counted)
    slow_s = percentile(took_s, 100 * IN_TIME) or 0.0
    return Step(rate_per_s, kept, slow_s, len(counted) - len(took_s), asking)
