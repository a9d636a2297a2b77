"""Clients that order and upload through the edge for the whole of a soak test, and all that they were told."""

import asyncio
import secrets
import threading
import time
from collections.abc import Awaitable, Callable, Iterable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from functools import partial
from itertools import count
from pathlib import Path
from typing import TypeVar

from holdfast.host.waiting import holds_within, retried
from holdfast.soak.cluster_file import domain
from holdfast.soak.errors import SoakError, UnsafeError
from holdfast.soak.receipts import (
    NOT_ACKNOWLEDGED,
    TABLES,
    Receipt,
    Request,
    Rewind,
    few,
    order,
    post,
    upload,
    wrong_orders,
)
from holdfast.wire.http import HttpDoor

T = TypeVar("T")
ORDER_EVERY_S, UPLOAD_EVERY_S = 0.5, 4.0
READ_TIMEOUT_S, SERVED_TIMEOUT_S = 60.0, 120.0
# OSError: the certificate of the CA is away while the operator changes computers.
_TROUBLE = (*NOT_ACKNOWLEDGED, OSError)


class Ledger:
    """The acknowledged ``orders`` and ``uploads`` of each till. ``addresses``: those of the edge."""

    def __init__(self, addresses: Sequence[str], authority: Path, tills: Sequence[str], has_uploads: bool) -> None:
        self._addresses, self._authority = addresses, authority
        self.orders: dict[str, list[Receipt]] = {each: [] for each in tills}
        self.uploads: dict[str, list[Receipt]] = {each: [] for each in tills if has_uploads}
        self._taken_back: set[str] = set()
        self._written_off: set[Receipt] = set()
        self._last_refusal = ""

    def __str__(self) -> str:
        orders, uploads = (
            sum(len(self._due(found)) for found in each.values()) for each in (self.orders, self.uploads)
        )
        return f"{orders} orders and {uploads} uploads"

    @contextmanager
    def clients(self) -> Iterator[None]:
        """Order and upload while the block runs. Raises SoakError."""
        for till in self.orders:
            self.sql(till, *TABLES)
        work: list[tuple[str, Request, list[Receipt], float]] = [
            *((till, order, found, ORDER_EVERY_S) for till, found in self.orders.items()),
            *((till, upload, found, UPLOAD_EVERY_S) for till, found in self.uploads.items()),
        ]
        over = threading.Event()
        with ThreadPoolExecutor(len(work)) as threads:
            running = [threads.submit(self._client, *each, over) for each in work]
            try:
                yield
            finally:
                over.set()
                for each in running:
                    each.result()

    def ask(self, till: str, path: str, data: object = ()) -> list[str]:
        """Return the answer of a till to a request that is safe to repeat. Raises SoakError."""
        request = partial(post, path=path, data=data, timeout_s=READ_TIMEOUT_S)
        try:
            return retried(lambda: self._send(till, request), _TROUBLE, SERVED_TIMEOUT_S, 1.0)
        except _TROUBLE as error:
            raise SoakError(f"{till} does not answer {path}: {error}") from None

    def sql(self, till: str, *statements: str) -> list[str]:
        """Have a till commit statements; return the first column of the last answer. Raises SoakError."""
        return self.ask(till, "/sql", statements)

    def wait_until_served(self, uploads: bool = True) -> None:
        """Wait until every client has had a new request acknowledged. Raises SoakError."""
        begun_s, every = time.time(), (*self.orders.values(), *(self.uploads.values() if uploads else ()))
        if not holds_within(lambda: all(each and each[-1].sent_s > begun_s for each in every), SERVED_TIMEOUT_S):
            raise SoakError(f"clients were not served for {SERVED_TIMEOUT_S:g} s: {self._last_refusal}")

    def write_off(self, receipts: Iterable[Receipt]) -> None:
        """Stop expecting what Holdfast has said may be lost."""
        self._written_off.update(receipts)

    def check_orders(self, till: str, rewind: Rewind | None = None) -> set[str]:
        """Return the orders that a till must have, and has. ``rewind``: a restore just now. Raises UnsafeError."""
        orders = self._due(self.orders[till])
        there = set(self.sql(till, "SELECT name FROM orders"))
        if wrong := wrong_orders(there, (), orders, rewind):
            raise UnsafeError(f"orders of {till}: {wrong}")
        if back := there & self._taken_back:
            raise UnsafeError(f"orders of {till} that a restore had taken back are there again: {few(sorted(back))}")
        names = {each.name for each in orders}
        self._taken_back |= names - there
        return names & there

    def check(self) -> None:
        """Read back all that was ever acknowledged. Raises UnsafeError for a loss, else SoakError."""
        for till, found in self.uploads.items():
            acknowledged = {f"{each.name} {each.note}" for each in self._due(found)}
            if lost := acknowledged.difference(self.ask(till, "/digests")):
                raise UnsafeError(f"uploads of {till} are lost or damaged: {few(sorted(lost))}")
        for till in self.orders:
            if not holds_within(partial(self._are_shipped, till, self.check_orders(till)), SERVED_TIMEOUT_S, 1.0):
                raise SoakError(f"the worker of {till} has not done its jobs within {SERVED_TIMEOUT_S:g} s")

    def _due(self, receipts: Iterable[Receipt]) -> list[Receipt]:
        return [each for each in receipts if each.name not in self._taken_back and each not in self._written_off]

    def _are_shipped(self, till: str, orders: set[str]) -> bool:
        return orders.issubset(self.sql(till, "SELECT name FROM shipments"))

    def _client(
        self, till: str, request: Request, receipts: list[Receipt], every_s: float, over: threading.Event
    ) -> None:
        visit, numbers = secrets.token_hex(4), count()

        async def next_request(door: HttpDoor) -> Receipt:
            sent_s, number = time.time(), next(numbers)
            name, note = await request(door, f"{visit}-{number}", number)
            return Receipt(name, sent_s, time.time(), note)

        while not over.wait(every_s):
            try:
                receipts.append(self._send(till, next_request))
            except _TROUBLE as error:
                self._last_refusal = f"{till}: {error}"

    def _send(self, till: str, request: Callable[[HttpDoor], Awaitable[T]]) -> T:
        """Each request has its own connection, and reads the CA again: a rotation replaces it."""

        async def send() -> T:
            door = HttpDoor(f"https://{secrets.choice(self._addresses)}", self._authority, name=domain(till))
            try:
                return await request(door)
            finally:
                await door.close()

        return asyncio.run(send())
