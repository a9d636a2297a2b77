"""Customers: the simulated visitors of one application.

They read pages. In the sample shop, which is Holdfast's example application, they also place and list orders.
"""

import asyncio
import time
from collections.abc import Mapping
from dataclasses import replace
from uuid import uuid4

from holdfast.clients.http import HttpRequester
from holdfast.testing.drills.check.values import PRIMARY, LedgerHistory, SetRead
from holdfast.testing.drills.clients import shop
from holdfast.testing.drills.clients.base import Clock, Load, LoadError, LoadPace
from holdfast.testing.drills.clients.shop import Orders
from holdfast.testing.drills.history import Outcome, Request, RequestKind

# The types of request that this load records in `Request.path`.
READ, STATIC, WRITE = "read page", "read static", "write order"
# Final reads are recorded under the name of the server that was read. The orders are read through the edge (the
# load balancer), so their final read has this name.
EDGE = "edge"
# The session name of the client that lists the orders; see `CustomerLoad`.
AUDITOR = "auditor"
PAGES = ("/api/products", "/")
STATIC_PAGE = "/static/shop.css"
STATIC_PAGE_CHECK_TIMEOUT_S = 5.0
# This limits only retries; first tries keep their rate. Without the limit, retries reached 70 to 200 requests per
# second during an outage, and a test cluster on a small computer did not recover from that load.
MAX_CONCURRENT_RETRIES = 4


class CustomerLoad(Load):
    """The customers of one application. Unless it is the sample shop, they only read its start ``page``.

    Customers keep their request rate even if the shop is slow or down. One more client, the auditor, repeatedly
    lists all orders of this run. Its reads are recorded only while the list fits in one response (1,000 orders),
    because several responses are not a consistent snapshot.
    """

    def __init__(
        self, client: HttpRequester, pace: LoadPace, run_name: str, clock: Clock = time.monotonic, page: str = "/"
    ) -> None:
        super().__init__(pace, clock)
        self._client = client
        self._key_prefix = f"{run_name}-"
        self._retry_slots = asyncio.Semaphore(MAX_CONCURRENT_RETRIES)
        self._start_page = page
        self._pages: tuple[str, ...] = PAGES
        self._last_preexisting_order = 0
        self._reads: list[SetRead] = []
        self.is_shop = False
        self.orders: Orders | None = None

    async def prepare(self) -> None:
        """Detect whether the application is the shop, and find its latest order number. Raises LoadError."""
        # The shop's URLs start at the root of the domain. If this application is served below a path such as /blog,
        # those URLs belong to another application, so this one is never treated as the shop.
        self.is_shop = self._start_page == "/" and await shop.is_sample_shop(self._client)
        if not self.is_shop:
            self._pages = (self._start_page,)
            return
        existing_orders = await shop.read_all_orders(self._client)
        self._last_preexisting_order = max((number for _, number in existing_orders), default=0)
        attempt = await shop.read_page(self._client, STATIC_PAGE, STATIC_PAGE_CHECK_TIMEOUT_S, shop.judge_shop_page)
        if attempt.outcome is Outcome.OK:
            self._pages = (*PAGES, STATIC_PAGE)

    async def start(self, begun_s: float) -> None:
        """See `Load.start`."""
        self._scheduler.begin(self._pace.customers.reads_per_s, self._read, begun_s)
        if self.is_shop:
            self._scheduler.begin(self._pace.customers.writes_per_s, self._order, begun_s)
            self._scheduler.begin(self._pace.order_reads_per_s, self._audit, begun_s)

    async def _read(self, number: int, intended_s: float) -> None:
        page, started_s = self._pages[number % len(self._pages)], self._clock()
        judge = shop.judge_shop_page if self.is_shop else shop.judge_availability
        attempt = await shop.read_page(self._client, page, self._pace.customers.read_timeout_s, judge)
        request_type = STATIC if page == STATIC_PAGE else READ
        request = Request(RequestKind.READ, request_type, intended_s, started_s, self._clock(), attempt.outcome)
        self.record(replace(request, host=attempt.host, reason=attempt.reason))

    async def _order(self, _number: int, intended_s: float) -> None:
        """Place an order, and retry it with the same key while the outcome is unknown, for up to ``give_up_s``."""
        key = f"{self._key_prefix}{uuid4().hex}"
        pace, started_s = self._pace.customers, self._clock()
        attempt = first_attempt = await shop.place_order(self._client, key, pace.write_timeout_s)
        tries = 1
        was_indeterminate = attempt.outcome is Outcome.INDETERMINATE
        while attempt.should_retry and self._clock() - started_s < pace.give_up_s:
            await asyncio.sleep(min(pace.pause_s * 2 ** (tries - 1), pace.pause_max_s))
            async with self._retry_slots:
                if self._clock() - started_s >= pace.give_up_s:
                    break
                attempt = await shop.place_order(self._client, key, pace.write_timeout_s)
            tries += 1
            if attempt.outcome is Outcome.INDETERMINATE:
                was_indeterminate = True
        # An earlier unanswered try may have taken effect even if a later one was refused.
        outcome = Outcome.INDETERMINATE if was_indeterminate and attempt.outcome is Outcome.FAIL else attempt.outcome
        request = Request(
            RequestKind.WRITE, WRITE, intended_s, started_s, self._clock(), outcome, tries, key, attempt.order_number
        )
        # For the checker, each order and its retries form a client session of their own.
        self.record(replace(request, host=attempt.host, reason=first_attempt.reason, session=key))

    async def _audit(self, _number: int, _intended_s: float) -> None:
        started_s = self._clock()
        orders, _ = await shop.read_orders_page(self._client, self._last_preexisting_order)
        if orders is not None and len(orders) < shop.PAGE_SIZE:
            self._reads.append(SetRead(AUDITOR, PRIMARY, started_s, self._clock(), self._own_keys(orders)))

    def _own_keys(self, orders: list[tuple[str, int]] | Orders) -> tuple[str, ...]:
        """Return the keys of those orders that were placed in this run."""
        return tuple(key for key, _ in orders if key.startswith(self._key_prefix))

    @property
    def final_keys(self) -> Mapping[str, frozenset[str] | None]:
        """The keys of the orders that were read back at the end of the drill."""
        if not self.is_shop:
            return {}
        return {WRITE: None if self.orders is None else frozenset(self._own_keys(self.orders))}

    @property
    def history(self) -> LedgerHistory | None:
        """The history of the orders, or None if the application is not the shop."""
        if not self.is_shop:
            return None
        final = {} if self.orders is None else {EDGE: self._own_keys(self.orders)}
        return LedgerHistory(self.histories.get(WRITE, ()), tuple(self._reads), final)

    async def stop(self) -> None:
        """Stop issuing requests and wait for running ones; see `Load.stop`."""
        # Wait for all retries: an order that was cut short would be missing from the history, but might exist.
        pace = self._pace.customers
        await self._scheduler.stop(pace.give_up_s + 2 * pace.write_timeout_s, self.hang_up)

    async def read_back(self) -> None:
        """Read all orders placed since the start. On failure, store the reason in ``read_errors``."""
        if self.is_shop:
            try:
                self.orders = await shop.read_all_orders(self._client, after_number=self._last_preexisting_order)
            except LoadError as error:
                self.read_errors = {EDGE: str(error)}
