"""Orders to both databases and uploads, through the edge; what was acknowledged, and whether it is still there.

A cluster needs `tests/data/till` beside its file and the `LAYERS` below, then `open_tills` once.
"""

import asyncio
import secrets
import threading
import time
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager, contextmanager
from dataclasses import dataclass, field
from functools import partial
from itertools import count

from holdfast.clients.http import HttpClient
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
from tests.support.cpu_steal import LateError
from tests.support.lab.cluster import LabCluster
from tests.support.lab.customers import HASTY_S
from tests.support.lab.disks import COPY, contents, differing, lasting, unequal_copies

EVERY_S, SQL_S = 0.3, 60.0
REPLICATED_WITHIN_S = 30.0
UPLOADS, MOUNT = "uploads", "/srv/files/uploads"


@dataclass(frozen=True, slots=True)
class Till:
    """An application and its database. ``client``: asks the member on its own host, given a statement."""

    engine: str
    app: str
    database: str
    driver: str
    client: tuple[str, ...]

    @property
    def domain(self) -> str:
        """Its name at the edge."""
        return f"{self.app}.example.org"

    def layer(self, edition: int = 0) -> str:
        """Return its lines of a cluster file; with another ``edition`` it gets a new environment."""
        return (
            f"  {self.app}: {{kind: app, domains: [{self.domain}], source: till, command: python3 till.py,\n"
            f"    packages: [{self.driver}], database: {self.database}, cache: none, files: [uploads],\n"
            f"    environment: {{UPLOADS: /var/lib/app-{self.app}/uploads, EDITION: '{edition}'}}}}\n"
        )


_PSQL = ("runuser", "-u", "postgres", "--", "psql", "-XqAt", "-d", "app_pgtill", "-c")
POSTGRES = Till("postgres", "pgtill", "database", "python3-psycopg", _PSQL)
MARIADB = Till("mariadb", "mytill", "mariadb", "python3-pymysql", ("mariadb", "-BN", "-D", "app_mytill", "-e"))
TILLS = (POSTGRES, MARIADB)
# For a cluster that has an edge, and PostgreSQL as `database`.
LAYERS = f"""\
{POSTGRES.layer()}{MARIADB.layer()}\
  mariadb: {{kind: database, engine: galera}}
  uploads: {{kind: files}}
"""


@dataclass(slots=True)
class Record:
    """What clients were told, by path: the engine of a till, or `UPLOADS`."""

    receipts: dict[str, list[Receipt]]
    refusals: Counter[str] = field(default_factory=Counter)

    def unserved(self, since_s: float, paths: Iterable[str] = ()) -> list[str]:
        """Return those of some paths, or of all, on which nothing that was sent after a moment is acknowledged."""
        last = {path: self.receipts[path][-1:] for path in paths or self.receipts}
        return [path for path, found in last.items() if not found or found[0].sent_s <= since_s]

    def wait_until_served(self, within_s: float = 120.0, paths: Sequence[str] = ()) -> None:
        """Wait until a request from now on is acknowledged on some paths, or all. Raises LateError."""
        begun_s = time.time()
        while late := self.unserved(begun_s, paths):
            if time.time() - begun_s > within_s:
                raise LateError(f"nothing acknowledged within {within_s:g} s: {late}; {dict(self.refusals)}")
            time.sleep(0.05)

    def __str__(self) -> str:
        return ", ".join(f"{len(found)} {path}" for path, found in self.receipts.items())


def _door(cluster: LabCluster, till: Till, connect_timeout_s: float = HASTY_S) -> HttpClient:
    return HttpClient(f"https://{cluster.vip}", cluster.authority, connect_timeout_s, host_header=till.domain)


def sql(cluster: LabCluster, till: Till, *statements: str) -> list[str]:
    """Have an application commit statements; return the first column of the last answer."""

    async def ask() -> list[str]:
        door = _door(cluster, till)
        try:
            return await post_json(door, "/sql", statements, SQL_S)
        finally:
            await door.close()

    return asyncio.run(ask())


def open_tills(cluster: LabCluster) -> None:
    """Make the tables, unless they are there."""
    for till in TILLS:
        sql(cluster, till, *CREATE_TABLES)


async def _client(door: HttpClient, request: Request, path: str, record: Record, over: threading.Event) -> None:
    """Send one request after the other; none is ever repeated."""
    visit = secrets.token_hex(4)
    try:
        for number in count():
            sent_s = time.time()
            try:
                name, note = await request(door, f"{visit}-{number}", number)
                record.receipts[path].append(Receipt(name, sent_s, time.time(), note))
            except NOT_ACKNOWLEDGED as error:
                record.refusals[f"{path}: {error}"] += 1
                print(f"{time.strftime('%T', time.gmtime(sent_s))} {path}: {error}")
            if over.is_set():
                return
            await asyncio.sleep(sent_s + EVERY_S - time.time())
    finally:
        await door.close()


def clients(cluster: LabCluster, connect_timeout_s: float = HASTY_S) -> AbstractContextManager[Record]:
    """Order from both tills and upload while the block runs; it begins when all three are served."""
    work: dict[str, tuple[HttpClient, Request]] = {
        till.engine: (_door(cluster, till, connect_timeout_s), place_order) for till in TILLS
    }
    work[UPLOADS] = (_door(cluster, POSTGRES, connect_timeout_s), upload_file)
    return requests(work)


@contextmanager
def requests(work: Mapping[str, tuple[HttpClient, Request]]) -> Iterator[Record]:
    """Send requests on each path while the block runs; it begins when all are served."""
    record, over = Record({path: [] for path in work}), threading.Event()

    async def visit() -> None:
        await asyncio.gather(*(_client(door, request, path, record, over) for path, (door, request) in work.items()))

    with ThreadPoolExecutor(1) as thread:
        visiting = thread.submit(asyncio.run, visit())
        try:
            record.wait_until_served()
            yield record
        finally:
            over.set()
            visiting.result()


@dataclass(frozen=True, slots=True)
class Stock:
    """What was there before clients came: the orders by engine, and the files of the shared folder."""

    orders: Mapping[str, frozenset[str]] = field(default_factory=dict)
    uploads: Mapping[str, str] = field(default_factory=dict)


def stock(cluster: LabCluster) -> Stock:
    """Read what is there; no client may be at work."""
    orders = {till.engine: frozenset(sql(cluster, till, "SELECT name FROM orders")) for till in TILLS}
    return Stock(orders, contents(cluster, cluster.hosts[0], COPY))


def losses(cluster: LabCluster, record: Record, before: Stock, rewinds: Mapping[str, Rewind]) -> list[str]:
    """Say what is not as it was acknowledged, in any member of a database, any copy, or through any host's mount.

    For a cluster that is healthy, after the clients have left. ``rewinds``: by engine.
    """

    def orders(till: Till) -> list[str]:
        ask, taken = (*till.client, "SELECT name FROM orders"), record.receipts[till.engine]
        there = {host: set(cluster.inside(host, *ask).split()) for host in hosts}
        old, rewind = before.orders.get(till.engine, ()), rewinds.get(till.engine)
        found = {host: describe_order_errors(there[host], old, taken, rewind) for host in hosts}
        return [f"orders in {till.engine} on {host}: {words}" for host, words in found.items() if words]

    hosts = cluster.hosts
    faults = [each for till in TILLS for each in lasting(partial(orders, till), REPLICATED_WITHIN_S)]
    faults += lasting(partial(unequal_copies, cluster))
    uploads = {**before.uploads, **{f"{POSTGRES.app}/{each.name}": each.note for each in record.receipts[UPLOADS]}}
    for host in hosts:
        for folder in (COPY, MOUNT):
            if wrong := differing(uploads, contents(cluster, host, folder)):
                faults.append(f"uploads in {folder} on {host}: {summarize_names(wrong)}")
    return faults
