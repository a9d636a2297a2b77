"""The requests that a till accepts, their receipts, and the rules for which orders a restore undoes."""

import json
import secrets
from collections.abc import Awaitable, Callable, Iterable, Sequence
from dataclasses import dataclass
from hashlib import sha256

from holdfast.clients.http import HttpClient
from holdfast.ssh.connection import NotSentError, UnansweredError

ANSWER_TIMEOUT_S = 5.0
# Within one page, some pages, and more than Gluster sends at once.
UPLOAD_BYTES = (300, 20_000, 200_000)
CREATE_TABLES = (
    "CREATE TABLE IF NOT EXISTS orders (name VARCHAR(64) PRIMARY KEY)",
    "CREATE TABLE IF NOT EXISTS shipments (name VARCHAR(64) PRIMARY KEY)",
    "CREATE TABLE IF NOT EXISTS mistakes (id INT PRIMARY KEY)",
)


class RefusedError(Exception):
    """An application has not acknowledged a request."""


NOT_ACKNOWLEDGED = (RefusedError, NotSentError, UnansweredError)


@dataclass(frozen=True, slots=True)
class Receipt:
    """An acknowledged request, with Unix times. ``note``: an upload's SHA-256, or the mistakes an order counted."""

    name: str
    sent_s: float
    acknowledged_s: float
    note: str


@dataclass(frozen=True, slots=True)
class Rewind:
    """A restore to the time ``to_s``, which undoes a mistake that was committed by ``mistake_s`` (Unix times)."""

    to_s: float
    mistake_s: float

    def takes_back(self, order: Receipt) -> bool:
        """Return whether the restore must undo an order: one sent after ``to_s``, but not to the restored data."""
        return order.sent_s > self.to_s and not self.is_later(order)

    def is_later(self, order: Receipt) -> bool:
        """Return whether the restored database accepted an order. Only that database lacks the mistake."""
        return order.note == "0" and order.sent_s >= self.mistake_s

    def keeps(self, order: Receipt) -> bool:
        """Return whether an order must survive. An order that was in flight at ``to_s`` may survive or not."""
        return order.acknowledged_s < self.to_s or (order.sent_s > self.to_s and not self.takes_back(order))


async def post_json(client: HttpClient, path: str, data: object, timeout_s: float = ANSWER_TIMEOUT_S) -> list[str]:
    """Send ``data`` to a till and return the response. Raises one of `NOT_ACKNOWLEDGED`."""
    response = await client.ask("POST", path, timeout_s=timeout_s, data=data)
    if response.status != 200:
        raise RefusedError(f"{response.status} {response.body[:160].decode(errors='replace')}")
    return list(json.loads(response.body))


async def place_order(client: HttpClient, name: str, _number: int) -> tuple[str, str]:
    """Place an order; return the name and the note of its receipt."""
    (mistakes,) = await post_json(
        client,
        "/sql",
        (f"INSERT INTO orders VALUES ('{name}')", "SELECT count(*) FROM mistakes"),
    )
    return name, mistakes


async def upload_file(client: HttpClient, name: str, number: int) -> tuple[str, str]:
    """Upload a file; return the name and the note of its receipt."""
    text = secrets.token_hex(UPLOAD_BYTES[number % len(UPLOAD_BYTES)] // 2)
    await post_json(client, f"/{'rename' if number % 2 else 'write'}/{name}", text)
    return name, sha256(json.dumps(text).encode()).hexdigest()


Request = Callable[[HttpClient, str, int], Awaitable[tuple[str, str]]]


def describe_order_errors(
    stored: set[str], earlier_orders: Iterable[str], orders: Sequence[Receipt], rewind: Rewind | None
) -> str:
    """Describe the orders that are lost, and those that a restore failed to undo. Returns "" if there are none."""
    must_exist = {*earlier_orders, *(receipt.name for receipt in orders if rewind is None or rewind.keeps(receipt))}
    must_be_gone = {receipt.name for receipt in orders if rewind and rewind.takes_back(receipt)}
    problems = {"lost": must_exist - stored, "not taken back": must_be_gone & stored}
    return "; ".join(f"{label}: {summarize_names(sorted(names))}" for label, names in problems.items() if names)


def summarize_names(names: Sequence[str], limit: int = 8) -> str:
    """Return the number of names, followed by the first ``limit`` of them."""
    return f"{len(names)} × {', '.join(names[:limit])}" + (", …" if len(names) > limit else "")
