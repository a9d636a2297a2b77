"""What every database engine promises to those who start with one server: two more are one edit, among customers."""

import json
import re
import time
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from dataclasses import dataclass, field
from uuid import uuid4

import pytest

from holdfast.engines.files.gluster.build import BRICKS, PROGRAM, SCRUB_UNIT
from tests.support.lab.cluster import LabCluster, spec_of
from tests.support.lab.engines import GALERA, POSTGRES, Database, Engine, machines_for, only
from tests.support.lab.host_changes import APPLY_S, apply, customers_of, name_hosts, start_machines
from tests.support.lab.measurements import Measured
from tests.support.lab.shared_folders import failed_create
from tests.support.lab.workloads import Orders, Uploads, Workload, Write, repeated

pytestmark = [pytest.mark.lab, pytest.mark.long]

PAUSE_S = 10.0
# What a server of 2 GB can spare beside its kernel and some page cache.
MEMORY_MB = 1500
IN_USE_MB = "cat /proc/[0-9]*/smaps_rollup | awk '$1 == \"Pss:\" { kb += $2 } END { print int(kb / 1024) }'"
BESIDE = "  uploads: {kind: files}\n  backup: {to: [{hosts: [c]}]}\n  cache: {}"
SHOP = re.sub(r"  [ab]: .*\n", "", spec_of("seedling", "10.85.2"))
SHOP = SHOP.replace("  app: {", "  app: {files: [uploads], ").replace("  cache: {}", BESIDE)
# The sample shop needs PostgreSQL.
ALBUM = f"""\
name: sprout
hosts: {{c: 10.85.3.13}}
layers:
  edge: {{vip: 10.85.3.100, plain_http: serve}}
  album: {{kind: app, source: album, command: python3 album.py, packages: [python3-pymysql], files: [uploads]}}
  database: {{engine: galera}}
{BESIDE}
"""


@contextmanager
def shopping(database: Database) -> Iterator[Workload]:
    with customers_of(database.cluster) as customers:
        yield Orders(database, customers)


@contextmanager
def adding_pictures(database: Database) -> Iterator[Workload]:
    visitor = Uploads(database.cluster.vip)
    with repeated(visitor.upload):
        yield visitor


@dataclass(frozen=True, slots=True)
class Setup:
    """An engine's lab, what its application's user and database are called, and who writes to that database."""

    spec: str
    user: str
    database: str
    clients: Callable[[Database], AbstractContextManager[Workload]]


SETUPS = {
    POSTGRES: Setup(SHOP, "app", "app", shopping),
    GALERA: Setup(ALBUM, "app-album", "album", adding_pictures),
}


@dataclass
class Files(Workload):
    """The application on the first server, as it saves uploads. Each has its own name as its content."""

    cluster: LabCluster
    user: str
    done: list[Write] = field(default_factory=list)

    def writes(self) -> list[Write]:
        return list(self.done)

    def stored(self) -> set[str]:
        """Return the files that every server has on its own disk."""
        read = ("find", f"{BRICKS}/uploads", "-name", "*.txt", "-exec", "cat", "{}", "+")
        return set.intersection(*(set(self.cluster.inside(host, *read).split()) for host in self.cluster.hosts))

    def save(self) -> None:
        """Try one upload."""
        name, begun_s = uuid4().hex, time.monotonic()
        script = f"echo {name} | tee /var/lib/{self.user}/uploads/{name}.txt && echo saved"
        if "saved" in self.cluster.inside("c", "runuser", "-u", self.user, "--", "sh", "-c", script, check=False):
            self.done.append(Write(name, begun_s, time.monotonic()))


@pytest.fixture
def database(request: pytest.FixtureRequest, engine: Engine) -> Iterator[Database]:
    """A cluster of one server, called c."""
    with machines_for(request, SETUPS[engine].spec, "album") as cluster:
        apply(cluster)
        yield Database(cluster, engine, SETUPS[engine].database)


@only("postgres", reason="MariaDB restores beside the running database, however many servers it has")
def test_a_restore_that_fails_leaves_the_only_server_its_data(database: Database) -> None:
    """And one that succeeds leaves no second copy."""
    cluster = database.cluster
    cluster.holdfast("backup", "run", "-y", timeout_s=APPLY_S)
    newest = database.mark()
    bundles, words = "/var/lib/pgbackrest/backup/postgres/*F/bundle", ("restore", "--latest", "-y")
    cluster.inside("c", "sh", "-c", f"chmod 0 {bundles}")
    failed = cluster.holdfast(*words, expect=None, timeout_s=APPLY_S)
    cluster.inside("c", "sh", "-c", f"chmod 750 {bundles}")
    assert "the cluster is as it was before" in failed.stdout + failed.stderr
    cluster.ready()
    assert database.marks() == {newest}
    cluster.holdfast(*words, timeout_s=APPLY_S)
    cluster.ready()
    assert database.marks() == {newest}
    assert not cluster.inside("c", "find", "/var/lib/postgresql", "-maxdepth", "2", "-name", "*.before-*")


@only("postgres", reason="shared files do not depend on the database")
def test_a_failed_create_on_the_only_brick_fails_no_backup_and_heals(database: Database) -> None:
    with failed_create(database.cluster):
        database.cluster.holdfast("backup", "run", "-y", timeout_s=APPLY_S)
    database.cluster.inside("c", "systemctl", "start", "--wait", SCRUB_UNIT)


def test_one_server_becomes_three(database: Database, measured: Measured) -> None:
    """The new servers come first by name: whatever takes the first host for the one with the data loses them."""
    cluster, setup = database.cluster, SETUPS[database.engine]
    cluster.holdfast("backup", "run", "-y", timeout_s=APPLY_S)
    in_use_mb = int(cluster.inside("c", "sh", "-c", IN_USE_MB))
    measured("memory of all processes on the single server (MB)", in_use_mb)
    assert in_use_mb < MEMORY_MB
    name_hosts(cluster, a=11, b=12, c=13)
    start_machines(cluster)
    assert len(cluster.lab.plan.machines) == 3
    files = Files(cluster, setup.user)
    with setup.clients(database) as orders, repeated(files.save):
        orders.go_on()
        apply(cluster)
        orders.go_on()
        files.go_on()
    cluster.ready()
    for name, clients in {"orders": orders, "uploads": files}.items():
        measured(f"{name}, none lost", clients.assert_nothing_lost())
        measured(f"longest pause of {name} (s)", max(clients.pauses_s()))
    with measured.in_time():
        assert max(*orders.pauses_s(), *files.pauses_s()) < PAUSE_S
    assert json.loads(cluster.inside("c", PROGRAM, "status"))["copies"] == dict.fromkeys("abc", True)
    cluster.holdfast("backup", "prove", "-y", timeout_s=APPLY_S)
    cluster.power("off", "c")
    assert database.leader() != "c"
