"""Clients that order and upload through the edge during a soak test, and the record of what was acknowledged."""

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

from holdfast.clients.http import HttpClient
from holdfast.host.waiting import holds_within, retry_call
from scripts.soak.cluster_file import domain_of
from scripts.soak.errors import SoakError, UnsafeError
from scripts.soak.receipts import (
    CREATE_TABLES,
    NOT_ACKNOWLEDGED,
    Receipt,
    Request,
    Rewind,
    describe_order_errors,
    place_order,
    post_json,
    summarize_names,
    upload_file,
)

T = TypeVar("T")
ORDER_EVERY_S, UPLOAD_EVERY_S = 0.5, 4.0
READ_TIMEOUT_S, SERVED_TIMEOUT_S = 60.0, 120.0
# OSError: the CA certificate is missing while the operator moves to another computer.
_REQUEST_ERRORS = (*NOT_ACKNOWLEDGED, OSError)


class Ledger:
    """The acknowledged ``orders`` and ``uploads`` of each till. ``addresses`` are the edge's addresses."""

    def __init__(self, addresses: Sequence[str], authority: Path, tills: Sequence[str], has_uploads: bool) -> None:
        self._addresses, self._authority = addresses, authority
        self.orders: dict[str, list[Receipt]] = {till: [] for till in tills}
        self.uploads: dict[str, list[Receipt]] = {till: [] for till in tills if has_uploads}
        self._taken_back: set[str] = set()
        self._written_off: set[Receipt] = set()
        self._last_refusal = ""

    def __str__(self) -> str:
        orders, uploads = (
            sum(len(self._due(receipts)) for receipts in by_till.values()) for by_till in (self.orders, self.uploads)
        )
        return f"{orders} orders and {uploads} uploads"

    @contextmanager
    def clients(self) -> Iterator[None]:
        """Order and upload while the block runs. Raises SoakError."""
        for till in self.orders:
            self.sql(till, *CREATE_TABLES)
        workloads: list[tuple[str, Request, list[Receipt], float]] = [
            *((till, place_order, receipts, ORDER_EVERY_S) for till, receipts in self.orders.items()),
            *((till, upload_file, receipts, UPLOAD_EVERY_S) for till, receipts in self.uploads.items()),
        ]
        stop = threading.Event()
        with ThreadPoolExecutor(len(workloads)) as pool:
            futures = [pool.submit(self._client, *workload, stop) for workload in workloads]
            try:
                yield
            finally:
                stop.set()
                for future in futures:
                    future.result()

    def ask(self, till: str, path: str, data: object = ()) -> list[str]:
        """Send an idempotent request to a till, with retries, and return the response. Raises SoakError."""
        request = partial(post_json, path=path, data=data, timeout_s=READ_TIMEOUT_S)
        try:
            return retry_call(lambda: self._send(till, request), _REQUEST_ERRORS, SERVED_TIMEOUT_S, 1.0)
        except _REQUEST_ERRORS as error:
            raise SoakError(f"{till} does not answer {path}: {error}") from None

    def sql(self, till: str, *statements: str) -> list[str]:
        """Commit statements through a till and return the first column of the last result. Raises SoakError."""
        return self.ask(till, "/sql", statements)

    def wait_until_served(self, uploads: bool = True) -> None:
        """Wait until every client has had a new request acknowledged. Raises SoakError."""
        started_s, streams = time.time(), (*self.orders.values(), *(self.uploads.values() if uploads else ()))
        if not holds_within(
            lambda: all(stream and stream[-1].sent_s > started_s for stream in streams), SERVED_TIMEOUT_S
        ):
            raise SoakError(f"clients were not served for {SERVED_TIMEOUT_S:g} s: {self._last_refusal}")

    def write_off(self, receipts: Iterable[Receipt]) -> None:
        """Stop expecting requests that Holdfast has declared as possibly lost."""
        self._written_off.update(receipts)

    def check_orders(self, till: str, rewind: Rewind | None = None) -> set[str]:
        """Verify a till's orders and return the acknowledged ones that exist. Raises UnsafeError.

        ``rewind`` describes the restore that has just happened, if any.
        """
        orders = self._due(self.orders[till])
        stored = set(self.sql(till, "SELECT name FROM orders"))
        if problems := describe_order_errors(stored, (), orders, rewind):
            raise UnsafeError(f"orders of {till}: {problems}")
        if reappeared := stored & self._taken_back:
            raise UnsafeError(
                f"orders of {till} that a restore had taken back are there again: "
                f"{summarize_names(sorted(reappeared))}"
            )
        names = {receipt.name for receipt in orders}
        self._taken_back |= names - stored
        return names & stored

    def check(self) -> None:
        """Verify all acknowledged requests. Raises UnsafeError if data is lost, and SoakError for other failures."""
        for till, receipts in self.uploads.items():
            acknowledged = {f"{receipt.name} {receipt.note}" for receipt in self._due(receipts)}
            if lost := acknowledged.difference(self.ask(till, "/digests")):
                raise UnsafeError(f"uploads of {till} are lost or damaged: {summarize_names(sorted(lost))}")
        for till in self.orders:
            if not holds_within(partial(self._are_shipped, till, self.check_orders(till)), SERVED_TIMEOUT_S, 1.0):
                raise SoakError(f"the worker of {till} has not done its jobs within {SERVED_TIMEOUT_S:g} s")

    def _due(self, receipts: Iterable[Receipt]) -> list[Receipt]:
        return [
            receipt
            for receipt in receipts
            if receipt.name not in self._taken_back and receipt not in self._written_off
        ]

    def _are_shipped(self, till: str, orders: set[str]) -> bool:
        return orders.issubset(self.sql(till, "SELECT name FROM shipments"))

    def _client(
        self, till: str, request: Request, receipts: list[Receipt], interval_s: float, stop: threading.Event
    ) -> None:
        client_id, numbers = secrets.token_hex(4), count()

        async def next_request(client: HttpClient) -> Receipt:
            sent_s, number = time.time(), next(numbers)
            name, detail = await request(client, f"{client_id}-{number}", number)
            return Receipt(name, sent_s, time.time(), detail)

        while not stop.wait(interval_s):
            try:
                receipts.append(self._send(till, next_request))
            except _REQUEST_ERRORS as error:
                self._last_refusal = f"{till}: {error}"

    def _send(self, till: str, request: Callable[[HttpClient], Awaitable[T]]) -> T:
        """Send a request on a new connection. The CA is read each time, because a rotation replaces it."""

        async def send() -> T:
            client = HttpClient(
                f"https://{secrets.choice(self._addresses)}", self._authority, host_header=domain_of(till)
            )
            try:
                return await request(client)
            finally:
                await client.close()

        return asyncio.run(send())
