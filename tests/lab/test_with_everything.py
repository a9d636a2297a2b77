"""MariaDB, a shared folder and backups join the running shop and its PostgreSQL, and nothing acknowledged is lost.

With all of that, an idle cluster keeps one processor busy. So this file is the last to run, adds its layers once, and
holds no failover to a time limit: `test_database_failover.py` and `test_shared_folders.py` do that.
"""

import gzip
import json
import shutil
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.cpu_steal import LateError, LossError
from tests.support.lab.certificates import renew_all
from tests.support.lab.checkout import (
    LAYERS,
    MARIADB,
    MOUNT,
    POSTGRES,
    UPLOADS,
    Record,
    Stock,
    Till,
    clients,
    losses,
    open_tills,
    sql,
    stock,
)
from tests.support.lab.cluster import IGNORED, KEPT_LAB, LabCluster, made_healthy
from tests.support.lab.disks import contents, differing
from tests.support.lab.edges import seconds_until
from tests.support.lab.measurements import Measured
from tests.support.project import ROOT

pytestmark = [pytest.mark.lab, pytest.mark.long]

# Sends statements to the application on this very host. Arguments: its name, the statements as JSON.
POST = '. "/etc/holdfast/app-$1.env"; exec curl --silent --fail --json "$2" "http://$HOST:$PORT/sql"'
# Ends of waits, not promises.
FAILED_OVER_S, COLD_START_S = 60.0, 240.0
UPLOADS_BEFORE_CUT = 20


@pytest.fixture(scope="module", autouse=True)
def everything(shared_cluster: LabCluster, request: pytest.FixtureRequest) -> Iterator[None]:
    """The layers are part of the shared cluster's spec meanwhile, so that mending it after a failure keeps them."""
    cluster = made_healthy(shared_cluster, request)
    spec, applied = cluster.spec, cluster.file.read_text()
    shutil.copytree(ROOT / "tests/data/till", cluster.folder / "till", ignore=IGNORED, dirs_exist_ok=True)
    cluster.edit("  app: {", f"{LAYERS}  backup: {{}}\n  app: {{domains: [shop.example.org], database: database, ")
    cluster.holdfast("apply", "-y", timeout_s=900)
    renew_all(cluster)
    cluster.ready()
    open_tills(cluster)
    cluster.holdfast("backup", "run", "-y", timeout_s=400)
    cluster.spec = cluster.file.read_text()
    yield
    # Taking the layers away takes a minute: not for a lab that is about to be removed.
    if KEPT_LAB or request.session.items[-1].path != request.path:
        cluster.spec = spec
        cluster.file.write_text(applied)
        cluster.holdfast("apply", "-y", timeout_s=400)
        cluster.ready()


def new_table(cluster: LabCluster, till: Till, name: str, *ids: int) -> None:
    """Make a table of numbers; an earlier attempt may have left one."""
    make = (f"DROP TABLE IF EXISTS {name}", f"CREATE TABLE {name} (id BIGINT PRIMARY KEY)")
    sql(cluster, till, *make, f"INSERT INTO {name} VALUES {', '.join(f'({each})' for each in ids)}")


def ids_by_member(cluster: LabCluster, till: Till, table: str) -> list[set[int]]:
    told = (cluster.inside(host, *till.client, f"SELECT id FROM {table}") for host in cluster.hosts)
    return [set(map(int, each.split())) for each in told]


@pytest.mark.parametrize(("till", "other"), [(POSTGRES, MARIADB), (MARIADB, POSTGRES)], ids=["postgres", "mariadb"])
def test_a_dropped_table_is_restored(cluster: LabCluster, measured: Measured, till: Till, other: Till) -> None:
    """The table is younger than the backup, so it comes from the archived WAL or binlog."""
    rows = set(range(1000))
    new_table(cluster, till, "precious", *rows)
    new_table(cluster, till, "witness", 1)
    sql(cluster, till, "DROP TABLE precious")
    sql(cluster, till, "INSERT INTO witness VALUES (2)")
    new_table(cluster, other, "witness", 3)
    begun_s = time.monotonic()
    cluster.holdfast("restore", "--layer", till.database, "--before-drop", "-y", timeout_s=400)
    cluster.ready()
    # Routers take a moment to find the new leader.
    with clients(cluster):
        measured("restored, healthy and served after (s)", time.monotonic() - begun_s)
    assert ids_by_member(cluster, till, "precious") == 3 * [rows]
    assert ids_by_member(cluster, till, "witness") == 3 * [{1}], "all that came before the drop, and nothing after it"
    assert ids_by_member(cluster, other, "witness") == 3 * [{3}], "the other database stays as it is"


def test_a_writer_that_is_cut_off_with_its_clients_acknowledges_nothing(
    cluster: LabCluster, measured: Measured
) -> None:
    """MariaDB's case. Drills aim at the layer `database` only; PostgreSQL's is a drill in `test_drills.py`."""
    acknowledged = set[int]()

    def saves(host: str, *, directly: bool = False) -> bool:
        """Write through the application of a host; or directly to its member, as a session that is open already."""
        number = time.time_ns()
        insert = f"INSERT INTO saved VALUES ({number})"
        routed = ("sh", "-c", POST, "post", MARIADB.app, json.dumps([insert]))
        client = (*MARIADB.client, insert) if directly else routed
        if cluster.inside(host, "sh", "-c", 'timeout 3 "$@" >&2 && echo committed', "save", *client, check=False):
            acknowledged.add(number)
        return number in acknowledged

    def assert_writer_saves_nothing() -> None:
        if saves(writer, directly=True) or saves(writer):
            raise LossError(f"{writer} acknowledged a write that no other member can have")

    new_table(cluster, MARIADB, "saved", 0)
    writer = cluster.leader(MARIADB.database)
    others = [host for host in cluster.hosts if host != writer]
    seconds_until(lambda: all(map(saves, cluster.hosts)) and saves(writer, directly=True))
    with cluster.cut_between([writer], others):
        cut_s = time.monotonic()
        assert_writer_saves_nothing()
        while not all(map(saves, others)):
            assert_writer_saves_nothing()
            if time.monotonic() - cut_s > FAILED_OVER_S:
                raise LateError(f"{' and '.join(others)} took no write within {FAILED_OVER_S:g} s")
        assert_writer_saves_nothing()
    measured("healthy again by itself after (s)", cluster.ready())
    members = ids_by_member(cluster, MARIADB, "saved")
    if lost := [acknowledged - each for each in members if acknowledged - each]:
        raise LossError(lost)
    assert members == 3 * [members[0]]


def assert_nothing_lost(cluster: LabCluster, measured: Measured, record: Record, before: Stock) -> None:
    if faults := losses(cluster, record, before, {}):
        raise LossError("\n".join(faults))
    measured("acknowledged, none lost", record)


def test_no_upload_is_lost_with_the_host_of_the_writer(cluster: LabCluster, measured: Measured) -> None:
    before, writer = stock(cluster), cluster.leader(MARIADB.database)
    other = next(host for host in cluster.hosts if host != writer)
    with clients(cluster) as record:
        seconds_until(lambda: len(record.receipts[UPLOADS]) >= UPLOADS_BEFORE_CUT)
        cluster.lab.power_off(writer)
        cut_s = time.monotonic()
        record.wait_until_served(FAILED_OVER_S)
        measured("orders and uploads were acknowledged again after (s)", time.monotonic() - cut_s)
    uploads = {each.name: each.note for each in record.receipts[UPLOADS]}
    if wrong := differing(uploads, contents(cluster, other, f"{MOUNT}/{POSTGRES.app}")):
        raise LossError(wrong)
    cluster.power("on", writer)
    measured("both databases and the folder were whole again after (s)", cluster.ready())
    assert_nothing_lost(cluster, measured, record, before)


def test_no_order_and_no_upload_is_lost_when_all_servers_lose_their_power(
    cluster: LabCluster, measured: Measured
) -> None:
    """At the same instant, in the middle of both: what no server has flushed is gone."""
    before = stock(cluster)
    with clients(cluster) as record:
        seconds_until(lambda: len(record.receipts[UPLOADS]) >= UPLOADS_BEFORE_CUT)
        cluster.holdfast("lab", "power", "off", *cluster.hosts)
        cluster.holdfast("lab", "power", "on", *cluster.hosts)
        begun_s = time.monotonic()
        record.wait_until_served(COLD_START_S)
    cluster.ready(COLD_START_S)
    measured("healthy by itself after (s)", time.monotonic() - begun_s)
    assert_nothing_lost(cluster, measured, record, before)


@pytest.mark.parametrize("till", [POSTGRES, MARIADB], ids=lambda till: till.engine)
def test_an_export_is_tried_and_imported_unless_it_is_cut(cluster: LabCluster, tmp_path: Path, till: Till) -> None:
    dump, cut, app = tmp_path / "database.sql.gz", tmp_path / "cut.sql", ("--app", till.app)
    new_table(cluster, till, "exported", 1, 2)
    cluster.holdfast("app", "export", str(tmp_path), *app)
    new_table(cluster, till, "exported", 3)
    cut.write_bytes(gzip.decompress(dump.read_bytes()).rpartition(b"CREATE TABLE")[0])
    assert "truncated" in cluster.holdfast("app", "import", str(cut), *app, "--replace", "-y", expect=1).stderr
    assert "loaded the whole dump" in cluster.holdfast("app", "import", str(dump), *app, "--plan").stderr
    assert sql(cluster, till, "SELECT id FROM exported") == ["3"]
    cluster.holdfast("app", "import", str(dump), *app, "--replace", "-y")
    seconds_until(lambda: ids_by_member(cluster, till, "exported") == [{1, 2}] * 3)
    databases = "SELECT datname FROM pg_database" if till == POSTGRES else "SHOW DATABASES"
    assert not any(f"{till.app}-" in cluster.inside(host, *till.client, databases) for host in cluster.hosts)
