"""The people at one site: new visitors without cookies, and buyers who have logged in."""

import asyncio
import time
from collections.abc import AsyncIterator, Iterable, Sequence
from contextlib import asynccontextmanager
from urllib.parse import urlencode
from uuid import uuid4

from benchmarks.overload.client import Answer, Client, Request, arrive
from benchmarks.overload.lab import ADDRESSES, CrowdLab
from benchmarks.overload.sites import HOSTS, VIP, Site
from benchmarks.plan import CommandError, say

BUYER_COUNT, BUYERS_PER_S = 6, 2.0
BUYER_ADDRESSES, VISITOR_ADDRESSES, CRAWLER_ADDRESSES = ADDRESSES[:BUYER_COUNT], ADDRESSES[40:1040], ADDRESSES[-1000:]
# A site is calm when a round of pages, one for each worker, is served within CALM_S.
CALM_S, KILL_AFTER_S, GIVE_UP_S = 3.0, 20.0, 120.0
AS_STYLE = "Accept: text/css\r\nSec-Fetch-Dest: style\r\n"


class People:
    """All who visit a site in one measurement, with their connections."""

    def __init__(self, site: Site) -> None:
        self.site = site
        self._clients: list[Client] = []
        self.visitors = self.add_client(VISITOR_ADDRESSES)
        self.buyers = [self.add_client([address], keeps_cookies=True) for address in BUYER_ADDRESSES]

    def add_client(self, sources: Sequence[str], *, keeps_cookies: bool = False) -> Client:
        """Return a new client of the site, which is closed with the others."""
        self._clients.append(Client(VIP, self.site.domain, sources, keeps_cookies=keeps_cookies))
        return self._clients[-1]

    def close(self) -> None:
        """Close all connections that are kept."""
        for client in self._clients:
            client.close()

    async def read_page(self, number: int) -> Answer:
        """Read one of the popular pages as a new visitor."""
        return await self.visitors.ask(Request(self.site.pages[number % len(self.site.pages)]))

    async def load_asset(self, number: int) -> Answer:
        """Load a style sheet that no cache keeps."""
        return await self.visitors.ask(Request(self.site.asset.format(number), headers=AS_STYLE))

    async def send_visitors(self, times_s: Iterable[float]) -> list[Answer]:
        """Let a new visitor read a page at each time."""
        return await arrive(times_s, self.read_page)

    async def send_buyers(self, times_s: Iterable[float]) -> list[Answer]:
        """Let the buyers take turns. Each reads a page, and places an order at the next turn."""

        async def buy(number: int) -> Answer:
            site, (step, is_order) = self.site, divmod(number, 2)
            page = Request(site.pages[step % len(site.pages)])
            request = Request(site.order, site.order_form + uuid4().hex) if is_order else page
            return await self.buyers[step % BUYER_COUNT].ask(request)

        return await arrive(times_s, buy)

    async def wait_until_calm(self, lab: CrowdLab) -> None:
        """Wait until the site has no backlog from an earlier measurement. Raises CommandError."""
        began_s, was_killed = time.monotonic(), False
        while True:
            # Each worker may also have a dead connection to the database, which costs it one request.
            answers = await asyncio.gather(*map(self.read_page, range(self.site.places * len(HOSTS))))
            if all(answer.is_served and answer.took_s < CALM_S for answer in answers):
                return
            waited_s = time.monotonic() - began_s
            if waited_s > GIVE_UP_S:
                statuses = sorted({answer.status for answer in answers})
                raise CommandError(f"{self.site.name} is not calm after {GIVE_UP_S:g} s; its statuses: {statuses}")
            if waited_s > KILL_AFTER_S and not was_killed:
                say(f"{self.site.name} is killed, because working off its backlog can take minutes")
                was_killed = True
                await asyncio.to_thread(lab.run_on_all, f"systemctl kill --signal=KILL app-{self.site.name}")
            await asyncio.sleep(1)


@asynccontextmanager
async def people_at(lab: CrowdLab, site: Site) -> AsyncIterator[People]:
    """Yield the people at a calm site, whose buyers are logged in. Raises CommandError."""
    # WordPress refuses frequent comments of all but its administrator. The other sites take any login.
    people, login = People(site), Request(site.login, urlencode({"log": "admin", "pwd": lab.password}))
    try:
        await people.wait_until_calm(lab)
        for buyer in people.buyers:
            # The second try is for a worker that still has a dead connection.
            if not (await buyer.ask(login)).is_served and not (answer := await buyer.ask(login)).is_served:
                raise CommandError(f"a buyer cannot log in to {site.name}: status {answer.status}")
        yield people
    finally:
        people.close()
