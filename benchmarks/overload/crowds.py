"""The measurements in which more is asked of a site than it can serve."""

import asyncio
import time
from collections.abc import Callable, Coroutine
from dataclasses import dataclass
from itertools import chain, count
from typing import Any

from benchmarks import visits
from benchmarks.overload import results
from benchmarks.overload.client import Answer, Request, arrive, evenly
from benchmarks.overload.lab import CrowdLab
from benchmarks.overload.people import BUYERS_PER_S, CRAWLER_ADDRESSES, VISITOR_ADDRESSES, People, people_at
from benchmarks.overload.results import Figure, Result, between, count_timely, describe_outcomes, judge_share
from benchmarks.overload.sites import HOSTS, SLOW_PAGE_S, VIP, Site
from holdfast.testing.load.crowd import ONSET_S

# The share of the capacity that is in use before and after a peak, and beside a slow page or a crawler.
USUAL_SHARE = 0.5
RECOVERY_S, AFTERMATH_S = 5.0, 10.0
# Visitors for each place when the capacity is measured: no worker is idle, and health checks are still in time.
CLIENTS_PER_PLACE = 2.5
# A peak finds connections open for the visitors of so many seconds.
WAITING_S = 3.0
CRAWLER_FACTOR = 3.0
# The slow page alone would need this share of all workers.
SLOW_DEMAND = 4 / 3
SHARE_AT_DEATH = 0.85


@dataclass(frozen=True, slots=True)
class Trial:
    """One contender before one site.

    - ``capacity_per_s``: what the site serves behind a balancer without limits.
    - ``warm_s``: how long the usual traffic lasts before the event, and ``length_s`` how long the event lasts.
    """

    lab: CrowdLab
    site: Site
    contender: str
    capacity_per_s: float
    warm_s: float
    length_s: float

    def plan_times(self) -> tuple[float, float, float]:
        """Return the times at which the usual traffic begins, and the event begins and ends, if it all starts now."""
        start_s = time.monotonic()
        return start_s, start_s + self.warm_s, start_s + self.warm_s + self.length_s

    def visitors_per_s(self, share: float) -> float:
        """Return the rate of new visitors who, together with the buyers, use a share of the capacity."""
        return max(share * self.capacity_per_s - BUYERS_PER_S, 0.5)

    def report(self, title: str, *figures: Figure, **groups: list[Answer]) -> Result:
        """Return the result, with the outcomes of some groups of requests as remarks."""
        doubts = results.judge_generator(list(chain(*groups.values())))
        return Result(title, self.site.name, self.contender, (*figures, *doubts), describe_outcomes(**groups))


async def measure_capacity(trial: Trial) -> float:
    """Return the requests a second that are served to the buyers and to visitors who each wait for their answer."""
    async with people_at(trial.lab, trial.site) as people:
        start_s, numbers = time.monotonic(), count()
        from_s, until_s = start_s + ONSET_S, start_s + trial.length_s

        async def keep_reading() -> list[Answer]:
            answers = []
            while time.monotonic() < until_s:
                answers.append(await people.read_page(next(numbers)))
            return answers

        readers = (keep_reading() for _ in range(round(CLIENTS_PER_PLACE * trial.site.places * len(HOSTS))))
        groups = await asyncio.gather(people.send_buyers(evenly(BUYERS_PER_S, start_s, until_s)), *readers)
    ends_s = [answer.due_s + answer.took_s for answer in chain(*groups) if answer.is_served]
    return sum(from_s <= end_s < until_s for end_s in ends_s) / (until_s - from_s)


async def measure_peak(trial: Trial, factor: float) -> Result:
    """Measure a peak of ``factor`` times the capacity, and the recovery from it."""
    async with people_at(trial.lab, trial.site) as people:
        await people.visitors.open_connections(round(WAITING_S * trial.visitors_per_s(factor)), Request("/healthz"))
        start_s, peak_s, over_s = trial.plan_times()
        end_s, usual_per_s = over_s + AFTERMATH_S, trial.visitors_per_s(USUAL_SHARE)
        times_s = chain(
            evenly(usual_per_s, start_s, peak_s),
            evenly(trial.visitors_per_s(factor), peak_s, over_s),
            evenly(usual_per_s, over_s, end_s),
        )
        visitors, buyers = await asyncio.gather(
            people.send_visitors(times_s), people.send_buyers(evenly(BUYERS_PER_S, start_s, end_s))
        )
    everybody, from_s = visitors + buyers, peak_s + ONSET_S
    served_per_s = count_timely(between(everybody, from_s, over_s)) / (over_s - from_s)
    peak_buyers, usual_buyers = between(buyers, from_s, over_s), between(buyers, start_s, peak_s)
    recovery_s = results.recovery_s(everybody, between(everybody, start_s, peak_s), over_s, end_s)
    return trial.report(
        f"{factor:g} × capacity for {trial.length_s:g} s",
        judge_share("served", served_per_s / trial.capacity_per_s, 0.8 if factor >= 10 else 0.9),
        judge_share("buyers", results.served_share(peak_buyers), 0.995),
        results.judge_seconds("slower by", results.added_s(peak_buyers, usual_buyers), results.TOLERATED_S),
        results.judge_seconds("normal after", recovery_s, RECOVERY_S),
        trial.lab.find_moves(trial.site, peak_s),
        before=between(everybody, start_s, peak_s),
        visitors=between(visitors, from_s, over_s),
        buyers=peak_buyers,
        after=between(everybody, over_s, end_s),
    )


async def _measure_beside(
    trial: Trial, people: People, title: str, per_s: float, disturb: Callable[[int], Coroutine[Any, Any, Answer]]
) -> Result:
    start_s, begin_s, end_s = trial.plan_times()
    visitors, buyers, disturbers = await asyncio.gather(
        people.send_visitors(evenly(trial.visitors_per_s(USUAL_SHARE), start_s, end_s)),
        people.send_buyers(evenly(BUYERS_PER_S, start_s, end_s)),
        arrive(evenly(per_s, begin_s, end_s), disturb),
    )
    visitors, buyers = between(visitors, begin_s + ONSET_S, end_s), between(buyers, begin_s + ONSET_S, end_s)
    return trial.report(
        f"{title} for {trial.length_s:g} s",
        judge_share("others served", results.served_share(visitors), 0.95),
        Figure("within 3 s", judge_share("", count_timely(visitors) / len(visitors), 0).value),
        trial.lab.find_moves(trial.site, begin_s),
        visitors=visitors,
        buyers=buyers,
        disturbers=disturbers,
    )


async def measure_slow_page(trial: Trial) -> Result:
    """Measure the usual traffic beside requests for a slow page, which could occupy all workers."""
    per_s, request = SLOW_DEMAND * trial.site.workers * len(HOSTS) / SLOW_PAGE_S, Request(trial.site.slow_page)
    async with people_at(trial.lab, trial.site) as people:
        client = people.add_client(VISITOR_ADDRESSES)
        return await _measure_beside(trial, people, "a slow page", per_s, lambda _: client.ask(request))


async def measure_crawler(trial: Trial) -> Result:
    """Measure the usual traffic beside a crawler that poses as a browser, and never repeats a URL."""
    async with people_at(trial.lab, trial.site) as people:
        clients = [people.add_client([address]) for address in CRAWLER_ADDRESSES]

        async def crawl(number: int) -> Answer:
            path = trial.site.rare_page.format(len(trial.site.pages) + number)
            return await clients[number % len(clients)].ask(Request(path))

        return await _measure_beside(trial, people, "a crawler", CRAWLER_FACTOR * trial.capacity_per_s, crawl)


def _count_lost(site: Site, orders: list[Answer]) -> int:
    texts = ((order.request.body or "").removeprefix(site.order_form) for order in orders)
    writes = [visits.Visit(site.name, "POST", text, 200, 0.0, 0.0) for text in texts]
    return visits.count_lost_and_doubled(VIP, visits.Application(site.name, notes_path=site.orders), writes)[0]


async def measure_death(trial: Trial, victim: str) -> Result:
    """Measure a power cut of a host of a busy site, and switch the host on again."""
    async with people_at(trial.lab, trial.site) as people:
        start_s, cut_s, end_s = trial.plan_times()

        async def cut_power() -> None:
            await asyncio.sleep(cut_s - time.monotonic())
            await asyncio.to_thread(trial.lab.machines.power_off, victim)

        visitors, buyers, _ = await asyncio.gather(
            people.send_visitors(evenly(trial.visitors_per_s(SHARE_AT_DEATH), start_s, end_s)),
            people.send_buyers(evenly(BUYERS_PER_S, start_s, end_s)),
            cut_power(),
        )
    # The other machines inherit the processors of a dead one, so they could serve all visitors.
    left_share = SHARE_AT_DEATH if trial.site.is_limited_by_processor else 1 - 1 / len(HOSTS)
    from_s = cut_s + ONSET_S
    served_per_s = count_timely(between(visitors + buyers, from_s, end_s)) / (end_s - from_s)
    trial.lab.machines.power_on(victim)
    async with people_at(trial.lab, trial.site):
        orders = [answer for answer in buyers if answer.request.body and answer.is_served]
        lost_count = await asyncio.to_thread(_count_lost, trial.site, orders)
    return trial.report(
        f"{trial.length_s:g} s after a server's death",
        judge_share("served", served_per_s / (left_share * trial.capacity_per_s), 0.9),
        results.judge_none("orders lost", lost_count, len(orders)),
        visitors=between(visitors, from_s, end_s),
        buyers=between(buyers, from_s, end_s),
    )
