"""Customers of one application: they read pages and, where it is the shop, order and read all orders."""

import asyncio
import time
from collections.abc import Mapping
from dataclasses import replace
from uuid import uuid4

from holdfast.drills.check.values import PRIMARY, LedgerHistory, SetRead
from holdfast.drills.clients import shop
from holdfast.drills.clients.base import Clock, Load, LoadError, LoadPace
from holdfast.drills.clients.shop import Orders
from holdfast.drills.history import Kind, Outcome, Request
from holdfast.wire.http import Door

READ, STATIC, WRITE = "read page", "read static", "write order"
# Where all orders are read back: one door, whoever answers behind it.
EDGE = "edge"
AUDITOR = "auditor"
PAGES, STATIC_PAGE = ("/api/products", "/"), "/static/shop.css"
TIMEOUT_S = 5.0
# How many customers may repeat an order at a time. First requests keep to their pace whatever happens; all repeats
# beside them made 70 to 200 requests a second of an outage, and a small computer did not come back from them.
REPEATS_AT_ONCE = 4


class CustomerLoad(Load):
    """The shop's customers, or mere readers of the first page (``page``) of any other application; see `Load`.

    They write down what they see at their own pace, whatever the shop does. While they shop an auditor reads all
    orders of this run. His reads are whole as long as they fit one page of the shop (1,000 orders): the rest is not a
    view of one moment, and is left out.
    """

    def __init__(self, door: Door, pace: LoadPace, run: str, clock: Clock = time.monotonic, page: str = "/") -> None:
        super().__init__(pace, clock)
        self._door = door
        self._mark = f"{run}-"
        self._repeats = asyncio.Semaphore(REPEATS_AT_ONCE)
        self._first = page
        self._pages: tuple[str, ...] = PAGES
        self._begin = 0
        self._reads: list[SetRead] = []
        self.is_shop = False
        self.orders: Orders | None = None

    async def fill(self) -> None:
        """Ask whether this is the shop, and where its orders end at present. Raises LoadError."""
        # Beside an application with a path of its own, all other pages of the domain are another one's.
        orders, _ = await shop.orders_page(self._door, 0, limit=1) if self._first == "/" else (None, "")
        self.is_shop = orders is not None
        if not self.is_shop:
            self._pages = (self._first,)
            return
        known = await shop.all_orders(self._door)
        self._begin = known[-1][1] if known else 0
        if (await shop.read(self._door, STATIC_PAGE, TIMEOUT_S)).outcome is Outcome.OK:
            self._pages = (*PAGES, STATIC_PAGE)

    async def start(self, begun_s: float) -> None:
        """Let the customers in; see `Load.start`."""
        self._issuer.begin(self._pace.customers.reads_per_s, self._read, begun_s)
        if self.is_shop:
            self._issuer.begin(self._pace.customers.writes_per_s, self._order, begun_s)
            self._issuer.begin(self._pace.order_reads_per_s, self._audit, begun_s)

    async def _read(self, number: int, intended_s: float) -> None:
        page, started_s = self._pages[number % len(self._pages)], self._clock()
        made = await shop.read(self._door, page, self._pace.customers.read_timeout_s, known=self.is_shop)
        path = STATIC if page == STATIC_PAGE else READ
        done = Request(Kind.READ, path, intended_s, started_s, self._clock(), made.outcome)
        self.note(replace(done, host=made.host, reason=made.reason))

    async def _order(self, _number: int, intended_s: float) -> None:
        """Order, and repeat an order that is in doubt under its key until the customer gives up."""
        key, pace, started_s = f"{self._mark}{uuid4().hex}", self._pace.customers, self._clock()
        made = first = await shop.order(self._door, key, pace.write_timeout_s)
        tries, in_doubt = 1, made.outcome is Outcome.INDETERMINATE
        while made.repeatable and self._clock() - started_s < pace.give_up_s:
            await asyncio.sleep(min(pace.pause_s * 2 ** (tries - 1), pace.pause_max_s))
            async with self._repeats:
                if self._clock() - started_s >= pace.give_up_s:
                    break
                made = await shop.order(self._door, key, pace.write_timeout_s)
            tries, in_doubt = tries + 1, in_doubt or made.outcome is Outcome.INDETERMINATE
        # A later refusal says nothing about an earlier request that got no answer.
        outcome = Outcome.INDETERMINATE if in_doubt and made.outcome is Outcome.FAIL else made.outcome
        done = Request(Kind.WRITE, WRITE, intended_s, started_s, self._clock(), outcome, tries, key, made.order)
        # Every customer is a session of its own, the repeats included.
        self.note(replace(done, host=made.host, reason=first.reason, session=key))

    async def _audit(self, _number: int, _intended_s: float) -> None:
        started_s = self._clock()
        page, _ = await shop.orders_page(self._door, self._begin)
        if page is not None and len(page) < shop.PAGE:
            self._reads.append(SetRead(AUDITOR, PRIMARY, started_s, self._clock(), self._own(page)))

    def _own(self, orders: list[tuple[str, int]] | Orders) -> tuple[str, ...]:
        return tuple(key for key, _ in orders if key.startswith(self._mark))

    @property
    def present(self) -> Mapping[str, frozenset[str] | None]:
        """The keys of the orders that are there in the end."""
        return {WRITE: None if self.orders is None else frozenset(self._own(self.orders))} if self.is_shop else {}

    @property
    def history(self) -> LedgerHistory | None:
        """What the customers saw of their orders; None when this is no shop."""
        if not self.is_shop:
            return None
        final = {} if self.orders is None else {EDGE: self._own(self.orders)}
        return LedgerHistory(self.histories.get(WRITE, ()), tuple(self._reads), final)

    async def stop(self) -> None:
        """Let nobody in any more, wait for those inside; see `Load.stop`."""
        # What nobody waits for would be missing in the history, but perhaps not in the shop.
        pace = self._pace.customers
        await self._issuer.stop(pace.give_up_s + 2 * pace.write_timeout_s, lambda: None)

    async def read_back(self) -> None:
        """Read all orders since the beginning; the reason is in ``missing`` when that fails."""
        if self.is_shop:
            try:
                self.orders = await shop.all_orders(self._door, begin=self._begin)
            except LoadError as error:
                self.missing = {EDGE: str(error)}
