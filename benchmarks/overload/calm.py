"""The measurements in which a site can serve everybody, so that the edge must not get in the way."""

import asyncio
import random
import time
from collections.abc import Iterable, Iterator
from contextlib import suppress
from itertools import chain, count, takewhile
from statistics import median

from benchmarks.overload import results
from benchmarks.overload.client import REFUSALS, Answer, Client, Request, arrive, evenly
from benchmarks.overload.crowds import Trial
from benchmarks.overload.people import BUYERS_PER_S, VISITOR_ADDRESSES, People, people_at
from benchmarks.overload.results import Figure, Result
from benchmarks.overload.sites import NODE, VIP
from benchmarks.plan import HOLDFAST, CommandError, run, say

# The share of the capacity changes after each spell. Uploads and pages with assets keep the highest below 0.8.
LOWEST_SHARE, HIGHEST_SHARE, SPELL_S = 0.2, 0.75, (5.0, 40.0)
WEBSOCKET_COUNT, WEBSOCKETS_PER_S, RECONNECT_S = 2000, 50, (1.0, 20.0)
UPLOAD_BYTES, UPLOAD_S, UPLOADS_PER_S = 500_000, 30, 0.3
ASSET_COUNT, ASSET_PAGE_EVERY_S = 80, 20.0
# When the release and the switchover begin, as shares of the whole time.
RELEASE_AT, SWITCHOVER_AT = 0.3, 0.7
# More than half of the visitors' patience, so that no two requests can be served one after the other.
SLOW_COUNT, SLOW_S = 1000, 6
TIMED_SHARE, TIMED_ASSETS_PER_S, MAX_RATIO = 0.3, 10.0, 1.1


class UnevenTraffic:
    """Everything that happens to a site in an ordinary half hour. It lasts until the operator's work is done too."""

    def __init__(self, trial: Trial, people: People, length_s: float) -> None:
        self._trial, self._people, self._length_s = trial, people, length_s
        self._start_s, self._is_over = time.monotonic(), asyncio.Event()
        self._random = random.Random(0)
        self.open_count = self.most_open = 0
        self.failed_commands: list[str] = []

    async def run(self) -> dict[str, list[Answer]]:
        """Send all kinds of requests, and return their answers by kind."""
        people = self._people
        upload = Request(people.site.upload, "x" * UPLOAD_BYTES, sending_s=UPLOAD_S)
        kinds = {
            "visitors": people.send_visitors(self._until_over(self._uneven_times())),
            "buyers": people.send_buyers(self._evenly(BUYERS_PER_S)),
            "uploads": arrive(self._evenly(UPLOADS_PER_S), lambda _: people.visitors.ask(upload)),
            "assets": self._load_pages_with_assets(),
            "WebSockets": self._hold_websockets(),
        }
        groups, _ = await asyncio.gather(asyncio.gather(*kinds.values()), self._operate())
        return dict(zip(kinds, groups, strict=True))

    def _until_over(self, times_s: Iterable[float]) -> Iterator[float]:
        return takewhile(lambda _: not self._is_over.is_set(), times_s)

    def _evenly(self, per_s: float) -> Iterator[float]:
        return self._until_over(count(self._start_s, 1 / per_s))

    def _uneven_times(self) -> Iterator[float]:
        """Yield random arrivals in spells of different rates. The first, at the cold start, has the highest."""
        draw, due_s, share = random.Random(0), self._start_s, HIGHEST_SHARE
        while True:
            until_s = due_s + draw.uniform(*SPELL_S)
            while (due_s := due_s + draw.expovariate(self._trial.visitors_per_s(share))) < until_s:
                yield due_s
            share = draw.uniform(LOWEST_SHARE, HIGHEST_SHARE)

    async def _load_pages_with_assets(self) -> list[Answer]:
        assets: list[Answer] = []

        async def load(number: int) -> Answer:
            page = await self._people.read_page(number)
            # All at once, as a browser does over HTTP/2.
            assets.extend(await asyncio.gather(*map(self._people.load_asset, range(ASSET_COUNT))))
            return page

        pages = await arrive(self._evenly(1 / ASSET_PAGE_EVERY_S), load)
        return pages + assets

    async def _hold_websockets(self) -> list[Answer]:
        # Blocking workers cannot hold any, so beside the other sites they go to Node, through the same edge.
        client, handshakes = Client(VIP, NODE.domain, VISITOR_ADDRESSES), list[Answer]()

        async def hold(delay_s: float) -> None:
            while True:
                await asyncio.sleep(delay_s)
                answer, connection = await client.open_websocket()
                handshakes.append(answer)
                delay_s = self._random.uniform(*RECONNECT_S)
                if connection:
                    self.open_count += 1
                    self.most_open = max(self.most_open, self.open_count)
                    try:
                        with suppress(OSError):
                            await connection[0].read()
                    finally:
                        self.open_count -= 1
                        connection[1].transport.abort()

        holders = [asyncio.create_task(hold(number / WEBSOCKETS_PER_S)) for number in range(WEBSOCKET_COUNT)]
        await self._is_over.wait()
        for holder in holders:
            holder.cancel()
        await asyncio.wait(holders)
        return handshakes

    async def _operate(self) -> None:
        folder, site = self._trial.lab.folder, self._trial.site
        (folder / site.name / "release.txt").write_text(f"{time.time()}\n")
        release, switchover = ("release", "--app", site.name), ("switchover", "--layer", site.store.layer)
        for share, words in ((RELEASE_AT, release), (SWITCHOVER_AT, switchover)):
            await asyncio.sleep(self._start_s + share * self._length_s - time.monotonic())
            say(f"  {time.monotonic() - self._start_s:.0f} s: {' '.join(words)}")
            try:
                await asyncio.to_thread(run, [*HOLDFAST, *words, "--yes"], folder)
            except CommandError as error:
                say(str(error))
                self.failed_commands.append(words[0])
        await asyncio.sleep(max(results.STEADY_S, self._start_s + self._length_s - time.monotonic()))
        self._is_over.set()


async def _start_cold(trial: Trial, people: People) -> None:
    """Restart all instances, make the edge forget them, and return as soon as the site answers its health path."""
    await asyncio.to_thread(
        trial.lab.run_on_all, f"systemctl restart app-{trial.site.name}; systemctl reload haproxy"
    )
    for _ in range(100):
        if (await people.visitors.ask(Request("/healthz"))).is_served:
            return
        await asyncio.sleep(0.2)
    raise CommandError(f"{trial.site.name} does not answer after a restart")


async def measure_uneven_traffic(trial: Trial, length_s: float) -> Result:
    """Count the refusals in uneven traffic below the capacity. Errors, as in the switchover, are counted apart."""
    async with people_at(trial.lab, trial.site) as people:
        await _start_cold(trial, people)
        start_s, traffic = time.monotonic(), UnevenTraffic(trial, people, length_s)
        groups = await traffic.run()
    answers = list(chain(*groups.values()))
    refused = [answer for answer in answers if answer.status in REFUSALS]
    if refused:
        say(f"  refusals in the seconds {sorted({int(answer.due_s - start_s) for answer in refused})}")
    failed_commands = traffic.failed_commands
    return trial.report(
        f"uneven traffic for {length_s / 60:g} min",
        results.judge_none("refused", len(refused), len(answers)),
        Figure("failed", f"{sum(not answer.is_served for answer in answers) - len(refused):,}"),
        Figure("WebSockets", f"{traffic.most_open:,}", f"{WEBSOCKET_COUNT:,}", traffic.most_open == WEBSOCKET_COUNT),
        Figure("failed commands", ", ".join(failed_commands) or "none", "none", not failed_commands),
        **groups,
    )


async def measure_slow_requests(trial: Trial) -> Result:
    """Measure many slow requests that begin within a second, and need no worker while they wait."""
    async with people_at(trial.lab, trial.site) as people:
        # The connections are opened beforehand: so many handshakes would take this computer seconds.
        clients = [people.add_client([address]) for address in VISITOR_ADDRESSES[:SLOW_COUNT]]
        for client in clients:
            await client.ask(Request("/healthz"))
        start_s, request = time.monotonic(), Request(f"/wait/{SLOW_S}")
        times_s = (start_s + number / SLOW_COUNT for number in range(SLOW_COUNT))
        answers = await arrive(times_s, lambda number: clients[number].ask(request))
    return trial.report(
        f"{SLOW_COUNT:,} requests of {SLOW_S} s at once",
        results.judge_share("served", results.served_share(answers), 1.0),
        Figure("slowest", f"{max(answer.took_s for answer in answers):.1f} s"),
        trial.lab.find_moves(trial.site, start_s),
        requests=answers,
    )


async def time_requests(trial: Trial) -> dict[str, list[float]]:
    """Return the times of pages, and then of assets, far below the capacity. An asset shows the edge's own time."""
    async with people_at(trial.lab, trial.site) as people:
        kinds = {
            "a page": (TIMED_SHARE * trial.capacity_per_s, people.read_page),
            "an asset": (TIMED_ASSETS_PER_S, people.load_asset),
        }
        times_s = {}
        for kind, (per_s, visit) in kinds.items():
            start_s = time.monotonic()
            answers = await arrive(evenly(per_s, start_s, start_s + trial.length_s / len(kinds)), visit)
            times_s[kind] = [answer.took_s - answer.lag_s if answer.is_served else float("inf") for answer in answers]
    return times_s


def judge_times(times_s: dict[str, list[float]], old_times_s: dict[str, list[float]]) -> tuple[Figure, ...]:
    """Return the median time of each kind of request, and its ratio to that with 2.0."""
    figures = []
    for kind, own_s in times_s.items():
        value, ratio = f"{1000 * median(own_s):.3g} ms", median(own_s) / median(old_times_s[kind])
        judged = Figure(kind, f"{value}, {ratio:.2f} ×", f"at most {MAX_RATIO:g} × 2.0's", ratio <= MAX_RATIO)
        figures.append(Figure(kind, value) if times_s is old_times_s else judged)
    return tuple(figures)
