"""Clients that keep writing to a database and note what was acknowledged. All times are of the monotonic clock."""

import json
import math
import ssl
import time
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass, field
from http.client import HTTPConnection, HTTPException
from itertools import pairwise
from threading import Event, Thread
from typing import NamedTuple
from urllib.request import urlopen
from uuid import uuid4

from holdfast.testing.drills.history import RequestKind, requests_of_kind
from tests.support.lab.cluster import LabCluster
from tests.support.lab.customers import Customers
from tests.support.lab.edges import seconds_until
from tests.support.lab.engines import Database

CALM_S, SHOWN_WITHIN_S = 3.0, 120.0
# Saves the time, again and again, and notes each that was acknowledged, and when.
TICKS = """
while sleep 0.5; do
    now=$(date +%s%N)
    echo "INSERT INTO ticks VALUES ($now)" | timeout 5 {client} && echo "$now" "$(date +%s%N)" >>/root/saved
done
"""
# Asks the album on this very host, and again after an error, as a visitor would. Arguments: path, options.
ASK = """
. /etc/holdfast/app-album.env
path=$1; shift
curl --silent --show-error --fail --max-time 20 --retry 30 --retry-delay 1 --retry-max-time 30 --retry-all-errors \
    "$@" "http://$HOST:$PORT/$path"
"""


class Write(NamedTuple):
    """A write that was acknowledged."""

    key: str
    started_s: float
    ended_s: float


class Workload(ABC):
    """What a test asks of clients, whichever application or engine serves them."""

    @abstractmethod
    def writes(self) -> list[Write]:
        """Return all that were acknowledged so far."""

    @abstractmethod
    def stored(self) -> set[str]:
        """Return the keys of all writes that are there now."""

    def go_on(self, for_s: float = CALM_S) -> None:
        """Wait until clients are served, and for so long."""
        begun_s = time.monotonic()
        seconds_until(lambda: self.acknowledged(after_s=begun_s))
        time.sleep(for_s)

    def acknowledged(self, after_s: float = -math.inf, before_s: float = math.inf) -> set[str]:
        """Return the keys of the writes that began and ended between two moments."""
        return {each.key for each in self.writes() if after_s < each.started_s and each.ended_s < before_s}

    def pauses_s(self) -> list[float]:
        """Return the times between one acknowledgement and the next."""
        return [after - before for before, after in pairwise(sorted(each.ended_s for each in self.writes()))]

    def assert_nothing_lost(self) -> int:
        """After the clients have left, every acknowledged write is there; return their number."""
        acknowledged = self.acknowledged()
        assert acknowledged
        assert acknowledged - self.stored() == set()
        return len(acknowledged)


@contextmanager
def repeated(act: Callable[[], None]) -> Iterator[None]:
    """Do something five times a second while the block runs."""
    over = Event()

    def repeat() -> None:
        while not over.wait(0.2):
            act()

    thread = Thread(target=repeat)
    thread.start()
    try:
        yield
    finally:
        over.set()
        thread.join()


@dataclass
class Orders(Workload):
    """Customers of the sample shop."""

    database: Database
    customers: Customers

    def writes(self) -> list[Write]:
        made = requests_of_kind(self.customers.history, RequestKind.WRITE)
        return [Write(each.key, each.started_s, each.ended_s) for each in made if each.ok]

    def stored(self) -> set[str]:
        return set(self.database.sql("SELECT key FROM orders").split())

    def go_on(self, for_s: float = CALM_S) -> None:
        self.customers.shop_calmly(for_s, max(60.0, for_s + 30))

    def assert_nothing_lost(self) -> int:
        return self.customers.assert_nothing_lost()


@contextmanager
def orders(database: Database, site: str = "") -> Iterator[Orders]:
    """Shop at the floating address; fewer customers come to that of a site."""
    cluster = database.cluster
    vip = cluster.design.spec.at(site).edge.vip
    with Customers(f"https://{vip}", cluster.authority, 5, 5) if site else cluster.customers() as customers:
        yield Orders(database, customers)


@dataclass
class Ticks(Workload):
    """A client on each of some hosts that writes to the server there."""

    database: Database
    hosts: Sequence[str]
    asked: str = ""

    def writes(self) -> list[Write]:
        cluster, epoch_s = self.database.cluster, time.time() - time.monotonic()
        lines = (
            line.split() for host in self.hosts for line in cluster.inside(host, "cat", "/root/saved").splitlines()
        )
        return [Write(began, int(began) / 1e9 - epoch_s, int(ended) / 1e9 - epoch_s) for began, ended in lines]

    def stored(self) -> set[str]:
        return set(self.database.sql("SELECT at FROM ticks", self.asked).split())


@contextmanager
def ticks(database: Database, *only: str) -> Iterator[Ticks]:
    """Write without an application on every host, or ``only`` on some: the first leads now, the last in the end."""
    cluster, script = database.cluster, TICKS.format(client=" ".join((*database.engine.client, database.name)))
    leader = only[0] if only else database.leader()
    # Galera refuses even IF NOT EXISTS during a backup.
    if not database.has_table("ticks", leader):
        database.sql("CREATE TABLE ticks (at BIGINT PRIMARY KEY)", leader)
    hosts = only or cluster.hosts
    try:
        for host in hosts:
            cluster.inside(host, "truncate", "--size=0", "/root/saved")
            cluster.inside(host, "systemd-run", "--quiet", "--collect", "--unit=writer", "bash", "-c", script)
        yield Ticks(database, hosts, *only[-1:])
    finally:
        for host in hosts:
            cluster.inside(host, "systemctl", "stop", "writer", check=False)


@dataclass
class Uploads(Workload):
    """A visitor who keeps uploading to the album at an address. Each upload is a file and a row."""

    address: str
    done: list[Write] = field(default_factory=list)

    def writes(self) -> list[Write]:
        return list(self.done)

    def stored(self) -> set[str]:
        shown = self.ask("GET", "all")
        assert isinstance(shown, dict), getattr(shown, "doc", shown)
        return {name for name, content in shown.items() if content == name}

    def upload(self) -> None:
        """Try one upload."""
        begun_s = time.monotonic()
        if self.ask("PUT", name := uuid4().hex) == name:
            self.done.append(Write(name, begun_s, time.monotonic()))

    def ask(self, method: str, name: str) -> object:
        """Return what the album answers, or the error."""
        with closing(HTTPConnection(self.address, timeout=30)) as line:
            try:
                line.request(method, f"/{name}", name if method == "PUT" else None)
                return json.load(line.getresponse())
            except (OSError, ValueError, HTTPException) as error:
                return error


@contextmanager
def uploads(database: Database, site: str) -> Iterator[Uploads]:
    """Upload by plain HTTP to the first host of a site."""
    visitor = Uploads(database.cluster.design.spec.at(site).hosts[0].address)
    with repeated(visitor.upload):
        yield visitor


@dataclass
class Album(Workload):
    """An album to which nobody adds, as files are backed up hourly only, and a visitor who keeps looking at it."""

    cluster: LabCluster
    pictures: dict[str, str] = field(default_factory=dict)
    done: list[Write] = field(default_factory=list)
    shown: list[object] = field(default_factory=list)

    def writes(self) -> list[Write]:
        return self.done

    def stored(self) -> set[str]:
        return {name for name, content in self.page("a").items() if content == self.pictures.get(name)}

    def go_on(self, for_s: float = CALM_S) -> None:
        before = len(self.shown)
        seconds_until(lambda: len(self.shown) > before, SHOWN_WITHIN_S)
        time.sleep(for_s)

    def page(self, host: str) -> dict[str, str]:
        """Return all pictures, as the application on a host has them."""
        return dict(json.loads(self.cluster.inside(host, "sh", "-c", ASK, "ask", "all")))

    def upload(self, host: str) -> None:
        """Add a picture."""
        name, content, begun_s = uuid4().hex, f"came through {host}", time.monotonic()
        self.cluster.inside(host, "sh", "-c", ASK, "ask", name, "--request", "PUT", "--data", content)
        self.pictures[name] = content
        self.done.append(Write(name, begun_s, time.monotonic()))


@contextmanager
def album(database: Database) -> Iterator[Album]:
    """Upload through each host, then look. The visitor is shown all pictures or an error, never an emptier album."""
    cluster = database.cluster
    made, url = Album(cluster), f"https://{cluster.vip}/all"
    trusted = ssl.create_default_context(cafile=cluster.authority)
    made.pictures = made.page("a")
    for host in cluster.hosts:
        made.upload(host)

    def look() -> None:
        with suppress(OSError, HTTPException), urlopen(url, timeout=3, context=trusted) as page:
            made.shown.append(json.load(page))

    with repeated(look):
        yield made
    assert [each for each in made.shown if each != made.pictures] == []
    made.upload("b")
    assert [host for host in cluster.hosts if made.page(host) != made.pictures] == []
