"""A client of the sample shop, Holdfast's example application: its requests, and how responses are classified."""

import asyncio
import time
from collections.abc import Callable
from dataclasses import dataclass
from itertools import pairwise

from holdfast.clients.http import HttpRequester, HttpResponse
from holdfast.core.contract.hooks.traffic import BUSY_MODE
from holdfast.core.contract.probes import parse_json_object
from holdfast.ssh.connection import NotSentError, UnansweredError
from holdfast.testing.drills.clients.base import LoadError
from holdfast.testing.drills.history import Outcome

ORDERS_PATH = "/api/orders"
PAGE_SIZE = 1000
# The reason of a request that the balancer has refused, because the application was full.
TURNED_AWAY = "turned away, because the site is busy"

# The idempotency key and the number of each order.
Orders = tuple[tuple[str, int], ...]


@dataclass(frozen=True, slots=True)
class Attempt:
    """The result of one try of a request.

    ``order_number`` is set if an order was placed. ``was_sent`` is false if the request cannot have reached the shop.
    """

    outcome: Outcome
    host: str = ""
    order_number: int = 0
    reason: str = ""
    was_sent: bool = True

    @property
    def should_retry(self) -> bool:
        """Whether a customer retries, because the outcome is indeterminate or the request was never sent."""
        return self.outcome is Outcome.INDETERMINATE or not self.was_sent


PageJudge = Callable[[str, HttpResponse], Attempt]


async def read_page(client: HttpRequester, path: str, timeout_s: float, judge: PageJudge) -> Attempt:
    """Read a page. ``judge`` is called with the path and the response, and decides whether the read succeeded."""
    try:
        response = await client.ask("GET", path, timeout_s=timeout_s)
    except (NotSentError, UnansweredError) as error:
        return Attempt(Outcome.FAIL, reason=str(error))
    return Attempt(Outcome.FAIL, reason=TURNED_AWAY) if _is_turned_away(response) else judge(path, response)


def _is_turned_away(response: HttpResponse) -> bool:
    return response.status == 503 and response.headers.get("x-holdfast-mode") == BUSY_MODE


async def place_order(client: HttpRequester, key: str, timeout_s: float, product: int = 1) -> Attempt:
    """Order one unit of a product. ``key`` is the idempotency key: a retry with it creates no second order."""
    headers, data = {"Idempotency-Key": key}, {"items": [{"product_id": product, "quantity": 1}]}
    try:
        return judge_order(await client.ask("POST", ORDERS_PATH, timeout_s=timeout_s, data=data, headers=headers))
    except NotSentError as error:
        return Attempt(Outcome.FAIL, reason=str(error), was_sent=False)
    except UnansweredError as error:
        return Attempt(Outcome.INDETERMINATE, reason=str(error))


def judge_shop_page(path: str, response: HttpResponse) -> Attempt:
    """Classify the response to a read of the shop. Success requires content, not only status 200."""
    host = response.headers.get("x-served-by", "")
    if response.status != 200:
        return Attempt(Outcome.FAIL, host, reason=f"HTTP {response.status}")
    content = parse_json_object(response.body).get("products") if path.startswith("/api/") else response.body
    return Attempt(Outcome.OK, host) if content else Attempt(Outcome.FAIL, host, reason="an empty answer")


def judge_availability(_path: str, response: HttpResponse) -> Attempt:
    """Classify the response of an application other than the shop, during a drill.

    Only 5xx is a failure. A redirect to a login page, or a 4xx status, still shows that the application answers.
    """
    host = response.headers.get("x-served-by", "")
    if response.status < 500:
        return Attempt(Outcome.OK, host)
    return Attempt(Outcome.FAIL, host, reason=f"HTTP {response.status}")


def judge_capacity_page(path: str, response: HttpResponse) -> Attempt:
    """Classify a response in a capacity test, which measures how many visitors a cluster can serve.

    Only 2xx is a success. Errors and redirects are answered faster than real pages, so counting them would overstate
    the capacity.
    """
    host = response.headers.get("x-served-by", "")
    if 200 <= response.status < 300:
        return Attempt(Outcome.OK, host)
    redirect_url = response.headers.get("location", "")
    reason = f"{path} redirects to {redirect_url}" if redirect_url else f"HTTP {response.status}"
    return Attempt(Outcome.FAIL, host, reason=reason)


def judge_order(response: HttpResponse) -> Attempt:
    """Classify the response to an order. Only 4xx, or the balancer's refusal, proves that nothing was ordered."""
    if _is_turned_away(response):
        return Attempt(Outcome.FAIL, reason=TURNED_AWAY, was_sent=False)
    host = response.headers.get("x-served-by", "")
    number = parse_json_object(response.body).get("id")
    if response.status in (200, 201) and isinstance(number, int) and number > 0:
        return Attempt(Outcome.OK, host, number)
    was_refused = 400 <= response.status < 500
    return Attempt(Outcome.FAIL if was_refused else Outcome.INDETERMINATE, host, reason=f"HTTP {response.status}")


async def is_sample_shop(client: HttpRequester) -> bool:
    """Return whether an application is the sample shop, which is recognised by its list of orders."""
    orders, _ = await read_orders_page(client, after_number=0, limit=1)
    return orders is not None


async def read_all_orders(
    client: HttpRequester, timeout_s: float = 60.0, pause_s: float = 0.5, after_number: int = 0
) -> Orders:
    """Return the key and number of every order whose number is above ``after_number``. Raises LoadError.

    Call this only after all writers have stopped, because orders may commit out of numerical order.
    """
    orders: list[tuple[str, int]] = []
    deadline_s = time.monotonic() + timeout_s
    last_number = after_number
    while True:
        batch, reason = await read_orders_page(client, last_number)
        if batch == []:
            return tuple(orders)
        if batch is None:
            if time.monotonic() > deadline_s:
                raise LoadError(f"orders after {last_number} could not be read within {timeout_s:g} s: {reason}")
            await asyncio.sleep(pause_s)
            continue
        numbers = [number for _, number in batch]
        if any(later <= earlier for earlier, later in pairwise([last_number, *numbers])):
            raise LoadError(f"the shop lists orders after {last_number} that are not sorted by number")
        orders += batch
        last_number = numbers[-1]


async def read_orders_page(
    client: HttpRequester, after_number: int, limit: int = PAGE_SIZE
) -> tuple[list[tuple[str, int]] | None, str]:
    """Read the (key, number) pairs of up to ``limit`` orders whose numbers are above ``after_number``.

    Returns the pairs and "" on success, or None and the reason on failure.
    """
    try:
        response = await client.ask("GET", f"{ORDERS_PATH}?after={after_number}&limit={limit}", timeout_s=10.0)
        orders = parse_json_object(response.body)["orders"]
        return [(str(entry["idempotency_key"]), int(entry["id"])) for entry in orders], ""
    except (NotSentError, UnansweredError) as error:
        return None, str(error)
    except (KeyError, TypeError, ValueError):
        return None, f"HTTP {response.status} with a body that is not a list of orders"
