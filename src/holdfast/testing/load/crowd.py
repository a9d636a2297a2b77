"""A crowd: more visitors than a cluster can serve. They arrive at a fixed rate, and give up as people do."""

import asyncio
import math
import time
from collections.abc import Callable
from dataclasses import dataclass, replace

from holdfast.clients.http import HttpClient, HttpRequester
from holdfast.testing.drills.clients import shop
from holdfast.testing.load.fixed_rate import Tally
from holdfast.testing.load.visitors import TIMEOUT_S, Visitors

# The monitoring looks at the requests every 20 s, and learns the capacity from a crowd that has lasted 10 s.
CROWD_S = 40.0
# The balancer needs this long to notice an overload, so earlier requests are not counted.
ONSET_S = 5.0
# A process may usually open 1,024 files.
MAX_CONNECTIONS = 800
# A growing crowd doubles after each step, until less than this share of it is served.
FIRST_RATE_PER_S, STEP_S, OVERWHELMED_SHARE = 20.0, 5.0, 0.67
# It also stops growing when it takes this share of a processor, which a drill's other clients need too.
MAX_GENERATOR_SHARE = 0.35
# All buyers have this computer's address, and the balancer prefers only a few requests of one address at a time.
ORDERS_PER_S = 2.0
# Only an answer within this time counts as served.
IN_TIME_S = 3.0


@dataclass(frozen=True, slots=True)
class Crowd:
    """What a crowd of ``rate_per_s`` got within ``duration_s``.

    - ``buyers``: the orders that were placed meanwhile; None if there were none.
    - ``generator_cpu_share``: the share of one processor that this computer needed to send the requests.
    """

    rate_per_s: float
    duration_s: float
    visitors: Tally
    buyers: Tally | None
    generator_cpu_share: float

    @property
    def served_per_s(self) -> float:
        """The requests a second that were answered within `IN_TIME_S`, including the orders."""
        return sum(tally.timely_count for tally in (self.visitors, self.buyers) if tally) / self.duration_s

    def describe(self) -> str:
        """Return a phrase with the rates of the outcomes."""
        turned_away, failed = (
            count / self.duration_s for count in (self.visitors.turned_away_count, self.visitors.failed_count)
        )
        return (
            f"of {self.rate_per_s:.0f} requests a second, {self.served_per_s:.0f} were served "
            f"within {IN_TIME_S:g} s, {turned_away:.0f} were turned away, and {failed:.0f} failed"
        )


def make_crowd_client(client: HttpClient) -> HttpClient:
    """Return a client with connections of its own, which it keeps although requests time out."""
    return replace(client, max_connections=MAX_CONNECTIONS, renewal_s=math.inf, connect_timeout_s=TIMEOUT_S)


async def send_crowd(
    client: HttpRequester,
    pages: tuple[str, ...],
    rate_per_s: float,
    duration_s: float,
    buyers: HttpRequester | None = None,
    judge: shop.PageJudge = shop.judge_capacity_page,
) -> Crowd:
    """Read pages at a rate. Through ``buyers``, some of the requests are orders in the sample shop instead."""
    onset_s = ONSET_S if duration_s > 2 * ONSET_S else 0.0
    orders_per_s = min(ORDERS_PER_S, rate_per_s / 2) if buyers else 0.0
    readers = Visitors(client, pages, IN_TIME_S, judge=judge)
    runs = [readers.run_fixed_rate(rate_per_s - orders_per_s, duration_s, onset_s)]
    if buyers:
        ordering = Visitors(buyers, pages, IN_TIME_S, order_every=1)
        runs.append(ordering.run_fixed_rate(orders_per_s, duration_s, onset_s))
    cpu_start_s = time.process_time()
    visitors, *orders = await asyncio.gather(*runs)
    cpu_share = (time.process_time() - cpu_start_s) / duration_s
    return Crowd(rate_per_s, duration_s - onset_s, visitors, next(iter(orders), None), cpu_share)


async def overwhelm(
    client: HttpRequester, page: str, duration_s: float, say: Callable[[str], None], is_stopped: Callable[[], bool]
) -> list[Crowd]:
    """Grow a crowd until it is too large for the cluster or for this computer, and then hold it for ``duration_s``.

    Returns each step, and last the crowd that was held, unless ``is_stopped`` has ended it before.
    """
    crowds: list[Crowd] = []
    rate_per_s, is_growing = FIRST_RATE_PER_S, True
    while not is_stopped():
        step_s = STEP_S if is_growing else duration_s
        crowd = await send_crowd(client, (page,), rate_per_s, step_s, judge=shop.judge_availability)
        crowds.append(crowd)
        say(crowd.describe())
        if not is_growing:
            break
        is_served = crowd.served_per_s >= OVERWHELMED_SHARE * rate_per_s
        is_growing = is_served and crowd.generator_cpu_share < MAX_GENERATOR_SHARE
        rate_per_s *= 2 if is_growing else 1
    return crowds
