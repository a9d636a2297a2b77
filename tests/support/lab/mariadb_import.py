"""A live import between the servers of `mariadb_servers.py`, and a site that takes orders meanwhile."""

import secrets
import threading
from collections.abc import Iterable, Iterator
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass, field, replace

from holdfast.core.contract.hooks.live_import import Command, Examination, Fence, FollowJob
from holdfast.engines.database.mariadb.service.following import GaleraFollower
from holdfast.host.errors import HostError
from holdfast.host.waiting import retry_call, wait_until
from tests.support.lab.mariadb_servers import APP_PASSWORD, Server

SITE = (
    *("DROP DATABASE IF EXISTS shop", "CREATE DATABASE shop COLLATE utf8mb4_unicode_ci", "USE shop"),
    *("DROP USER IF EXISTS shop@localhost", "CREATE USER shop@localhost", "GRANT ALL ON shop.* TO shop@localhost"),
    "CREATE TABLE orders (id INT AUTO_INCREMENT PRIMARY KEY, item VARCHAR(40) UNIQUE)",
    # Without a key, a change that is applied twice or never raises no error.
    "CREATE TABLE journal (item VARCHAR(40), amount INT)",
    "CREATE TRIGGER shop.note AFTER INSERT ON shop.orders FOR EACH ROW INSERT INTO journal VALUES (NEW.item, 1)",
    *("CREATE DATABASE IF NOT EXISTS blog", "CREATE TABLE IF NOT EXISTS blog.posts (id SERIAL PRIMARY KEY)"),
)


@dataclass
class Import:
    """A live import of the database shop, which the tests drive as the daemons would."""

    old: Server
    members: dict[str, Server]
    job: FollowJob
    undo: list[Command] = field(default_factory=list)
    followers: dict[str, GaleraFollower] = field(default_factory=dict)
    writer: str = "a"

    @property
    def follower(self) -> GaleraFollower:
        return self.followers[self.writer]

    def follower_on(self, name: str) -> GaleraFollower:
        member = self.members[name]
        settings = {
            "socket": member.socket,
            "user": member.user,
            "accounts_file": f"{member.root}/etc/mysql/accounts.json",
        }
        return GaleraFollower(replace(self.job, settings=settings), self.old, member)

    def examine(self) -> Examination:
        return self.follower_on(self.writer).examine()

    def refusals(self) -> str:
        return "\n".join(f"{trap.problem}: {trap.remedy}" for trap in self.examine().refusals)

    def run(self, commands: Iterable[Command]) -> None:
        for command in commands:
            self.old.run(command)

    def prepare(self) -> None:
        examination = self.examine()
        assert not examination.refusals
        for change in examination.changes:
            self.undo[:0] = change.undo
            self.run(change.apply)
        self.job = replace(self.job, facts=examination.facts)
        self.followers = {name: self.follower_on(name) for name in self.members}

    def follow(self) -> None:
        """Follow until the copy has caught up."""

        def has_caught_up() -> bool:
            for name, follower in self.followers.items():
                assert follower.is_leader() == (name == self.writer)
            return self.follower.follow().lag_s == 0

        wait_until("the copy", has_caught_up, 60)

    def start(self, *statements: str) -> None:
        self.on_old("SELECT 1", *statements)
        self.prepare()
        self.follow()

    def fence(self) -> Fence:
        assert self.follower.compare() == ()
        fence = self.follower.prepare_cutover()
        self.run(fence.close)
        return fence

    def cut_over(self) -> Fence:
        fence = self.fence()
        self.follower.drain(10)
        return fence

    def on_old(self, *statements: str) -> list[tuple[str, ...]]:
        return self.old.sql("USE shop", *statements)

    def on_new(self, *statements: str, member: str = "") -> list[tuple[str, ...]]:
        preamble = ("SET wsrep_sync_wait = 1", "USE app")
        return self.members[member or self.writer].sql(*preamble, *statements, user="app", password=APP_PASSWORD)

    def as_root(self, *statements: str) -> list[tuple[str, ...]]:
        return self.members[self.writer].sql(*statements)

    def make_writer(self, name: str) -> None:
        update = f"UPDATE holdfast.writer SET name = '{name}'"
        retry_call(lambda: self.members[name].sql(update), (HostError,), 30, 0.2)
        self.writer = name

    def read_copy_id(self, member: str = "a") -> list[tuple[str, ...]]:
        """Return a value that changes with each copy."""
        query = "SELECT TABLE_ID FROM information_schema.INNODB_SYS_TABLES WHERE NAME = 'app/orders'"
        return self.members[member].sql(query)


@contextmanager
def taking_orders(old: Server) -> Iterator[list[str]]:
    """Write to the old site and to its neighbour all the time. Yields the orders that were acknowledged."""
    acknowledged, is_done = list[str](), threading.Event()

    def write() -> None:
        with closing(old.session("shop")) as session, closing(old.session()) as neighbour:
            while not is_done.wait(0.1):
                with suppress(HostError):
                    session.query(f"INSERT INTO shop.orders (item) VALUES ('{(item := secrets.token_hex(8))}')", 30)
                    acknowledged.append(item)
                    session.query(f"UPDATE shop.journal SET amount = amount + 1 WHERE item = '{item}'", 30)
                    neighbour.query("INSERT INTO blog.posts VALUES ()", 30)

    thread = threading.Thread(target=write)
    thread.start()
    try:
        yield acknowledged
    finally:
        is_done.set()
        thread.join()


def assert_all_arrived(live: Import, acknowledged: list[str]) -> None:
    assert len(acknowledged) > 10
    for name in live.followers:
        assert set(acknowledged) <= {item for (item,) in live.on_new("SELECT item FROM orders", member=name)}
        for query in ("SELECT * FROM orders ORDER BY id", "SELECT * FROM journal ORDER BY item"):
            assert live.on_new(query, member=name) == live.on_old(query)


def describe_server(old: Server) -> list[object]:
    files = sorted(path.name for folder in ("etc/mysql", "var/lib/mysql") for path in (old.root / folder).rglob("*"))
    queries = (
        "SELECT @@log_bin, @@binlog_format, @@server_id",
        "SELECT User, Host FROM mysql.user ORDER BY 1, 2",
        "SHOW CREATE USER shop@localhost",
        "SELECT TRIGGER_NAME FROM information_schema.TRIGGERS ORDER BY 1",
        "SHOW DATABASES",
    )
    return [[name for name in files if "holdfast" in name], *map(old.sql, queries)]


@contextmanager
def with_settings(old: Server, settings: str) -> Iterator[None]:
    old.write("etc/mysql/conf.d/site.cnf", f"[mysqld]\n{settings}\n")
    old.restart()
    try:
        yield
    finally:
        (old.root / "etc/mysql/conf.d/site.cnf").unlink()
        old.restart()


def new_import(old: Server, members: dict[str, Server]) -> Import:
    """Create the site on the old server, and return an import of it that has not begun."""
    old.sql(*SITE)
    job = FollowJob(secrets.token_hex(4), "shop", 0, old.port, secrets.token_hex(24), "app", {})
    live = Import(old, members, job)
    live.make_writer("a")
    return live
