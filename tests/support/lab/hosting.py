"""Two PHP sites with MariaDB, uploads and backups on three machines, and their visitors."""

import ssl
import threading
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import closing, contextmanager, suppress
from http.client import HTTPException, HTTPSConnection
from itertools import pairwise
from pathlib import Path
from typing import NamedTuple

import pytest

from tests.support.lab.cluster import LabCluster, own_cluster
from tests.support.lab.edges import seconds_until

SHOP, WIKI, CHILDREN = "shop.test", "wiki.test", 8
SPEC = f"""\
name: hosted
hosts: {{a: 10.86.4.11, b: 10.86.4.12, c: 10.86.4.13}}
layers:
  edge: {{vip: 10.86.4.100}}
  app:
    source: hosted
    php: .
    domains: [{SHOP}]
    files: [uploads, scratch, var/cache]
    local: [scratch, var/cache]
    before_release: "true"
    environment: {{PHP_CHILDREN: {CHILDREN}}}
  wiki: {{kind: app, source: hosted, php: ., domains: [{WIKI}], files: [uploads]}}
  uploads: {{kind: files}}
  database: {{engine: galera, mutual_trust: true}}
  cache: {{}}
  backup: {{check: {{app: "SELECT count(*) FROM orders"}}}}
"""
# Sends its input through the router, as an application does.
CLIENT = """
. "/etc/holdfast/$0.env"
MYSQL_PWD=$DB_PASSWORD mariadb -h "$DB_HOST" -P "$DB_PORT" -u "$DB_USER" --ssl-ca "$DB_SSL_CA" -BN "$DB_NAME" 2>&1
"""
# Prints every file that has one of the lines of its input, and what it can open of other sites and of backups.
SEARCH = """
grep -rlsaF --devices=skip -f - /etc /opt /run /srv /tmp /var /proc/[0-9]*/environ /proc/[0-9]*/cmdline
for other; do
    find /opt/holdfast/"$other"/* /opt/holdfast/"$other"/current/index.php -readable
done 2> /dev/null
find /var/lib/restic/* /etc/restic/* /var/lib/pgbackrest/* -readable 2> /dev/null
true
"""


class Answer(NamedTuple):
    status: int
    body: bytes
    cookie: str


@contextmanager
def hosted(folders: pytest.TempPathFactory, files: Mapping[str, bytes | Path] | None = None) -> Iterator[LabCluster]:
    """Yield the running cluster; ``files``: what the sites have besides their one script; a path is a link."""
    with own_cluster(folders, "hosted", SPEC, "hosted") as made:
        for name, content in (files or {}).items():
            path = made.folder / "hosted" / name
            path.parent.mkdir(exist_ok=True)
            path.unlink(missing_ok=True)
            if isinstance(content, Path):
                path.symlink_to(content)
            else:
                path.write_bytes(content)
        made.holdfast("apply", "-y", timeout_s=900)
        if files:
            # A lab that was kept has the release of other tests.
            made.holdfast("release", "--app", "app", "-y")
        made.ready()
        seconds_until(lambda: ask(made, "/install", b"").status == 200)
        order(made)
        yield made


def connection(site: LabCluster, timeout_s: float = 60) -> "closing[HTTPSConnection]":
    context = ssl.create_default_context(cafile=site.authority)
    return closing(HTTPSConnection("10.86.4.100", timeout=timeout_s, context=context))


def ask(site: LabCluster, path: str, body: bytes | None = None, timeout_s: float = 60, **headers: str) -> Answer:
    with connection(site, timeout_s) as link:
        named = {"Host": SHOP} | {name.replace("_", "-"): text for name, text in headers.items()}
        link.request("GET" if body is None else "POST", path, body, named)
        answer = link.getresponse()
        return Answer(answer.status, answer.read(), answer.getheader("Set-Cookie", "").partition(";")[0])


def upload(site: LabCluster, name: str, content: bytes) -> None:
    assert ask(site, f"/put?name={name}", content).status == 200


def order(site: LabCluster) -> int:
    return int(ask(site, "/order", b"").body)


def sql(site: LabCluster, text: str, application: str = "app") -> str:
    """Return what an application gets for statements, errors too."""
    return site.inside("a", "sh", "-c", CLIENT, application, stdin=text, check=False, timeout_s=300)


def as_user(user: str) -> tuple[str, ...]:
    """Return the words that run a command as a system user, outside its unit's sandbox, which only takes away."""
    return ("setpriv", f"--reuid={user}", f"--regid={user}", "--init-groups")


def readable(site: LabCluster, user: str, others: Sequence[str], texts: Sequence[str], *hosts: str) -> list[str]:
    """Return the files that a user can read, of those that hold a text, another site's code or a backup."""
    argv, lines = (*as_user(user), "sh", "-c", SEARCH, "search", *others), "".join(f"{each}\n" for each in texts)
    found = (site.inside(host, *argv, stdin=lines, timeout_s=300) for host in hosts or site.hosts)
    return " ".join(found).split()


def as_root(site: LabCluster, host: str, text: str) -> str:
    """Return what statements print on one member."""
    return site.inside(host, "mariadb", "-BN", "app", stdin=text).strip()


class Orders:
    """Customers who order while a block runs, each one after the other. ``taken``: id and time of each order."""

    def __init__(self, site: LabCluster, customers: int = 4, pause_s: float = 0.5) -> None:
        self.site, self.pause_s = site, pause_s
        self.taken: list[tuple[int, float]] = []
        self.failed = 0
        self._over = threading.Event()
        self._threads = [threading.Thread(target=self._order) for _ in range(customers)]

    def __enter__(self) -> "Orders":
        self._ends = [time.monotonic()]
        for each in self._threads:
            each.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._ends.append(time.monotonic())
        self._over.set()
        for each in self._threads:
            each.join()

    def _order(self) -> None:
        while not self._over.wait(self.pause_s):
            with suppress(OSError, HTTPException, ValueError):
                self.taken.append((int(ask(self.site, "/order", b"", timeout_s=5).body), time.monotonic()))
                continue
            self.failed += 1

    @property
    def longest_gap_s(self) -> float:
        """The longest time without an order."""
        return max(late - early for early, late in pairwise(sorted((*self._ends, *(at for _, at in self.taken)))))

    @property
    def lost(self) -> set[int]:
        """The orders that were acknowledged and are not in the database."""
        return {each for each, _ in self.taken} - set(map(int, sql(self.site, "SELECT id FROM orders").split()))
