"""MariaDB with Galera: its writer is killed, then a whole host, then all of them. Nothing acknowledged is lost."""

import shutil
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from itertools import permutations, product
from pathlib import Path
from typing import Any

import pytest

from holdfast.components.galera.names import STATUS_UNIT, tool
from lab.cluster import IGNORED, LabCluster, lab_cluster
from lab.measurements import Measured
from lab.test_drills import played

pytestmark = [pytest.mark.lab, pytest.mark.long]

SPEC = """\
name: well
hosts: {a: 10.81.22.11, b: 10.81.22.12, c: 10.81.22.13}
layers:
  app: {source: well, command: python3 well.py}
  database: {engine: galera}
promises: {rto: 10s}
"""
# From the last write that was acknowledged to the next one.
KILLED_S, DARK_S = 3.0, 8.0
STARTED_S = 60.0
BROKEN = 4
# Sends its input through the router, as the application does.
CLIENT = """
. /etc/holdfast/app.env
MYSQL_PWD=$DB_PASSWORD mariadb -h "$DB_HOST" -P "$DB_PORT" -u "$DB_USER" --ssl-ca "$DB_SSL_CA" -BN "$DB_NAME"
"""
HISTORY = "SHOW STATUS LIKE 'wsrep_cluster_state_uuid'"
TABLE = "CREATE OR REPLACE TABLE app.requests (id SERIAL PRIMARY KEY, server TEXT)"
# As a page of PHP: it opens a session, computes, and writes. Prints the server that took it.
REQUEST = "DO 1;\nsystem sleep 0.8\nINSERT INTO requests (server) VALUES (@@wsrep_node_name) RETURNING server;\n"
# The member stops, and will need a state transfer, which stalls after some bytes.
JOIN_IN_VAIN = """
systemctl stop mariadb
install -d -o mysql /var/lib/mysql/.sst
nft add table inet stall
nft add chain inet stall input '{{ type filter hook input priority -10; }}'
nft add rule inet stall input tcp dport 4444 quota over {arrived_bytes} bytes counter drop
"""
# What one can suffer that leads a database. Four more drills have tests of their own.
DRILLS = (
    "crash-during-switchover",
    "galera-empty",
    "late-leader",
    "leader-crash-during-apply",
    "leader-crash-during-release",
    "leader-deaf",
    "leader-freeze",
    "leader-isolated",
    "leader-isolated-with-clients",
    "leader-mute",
    "leader-standby-cut",
    "lossy-leader",
    "machine-cpu",
    "machine-disk-full",
    "machine-slow-disk",
    "router-dead",
    "site-loss",
    "slow-leader",
)


@pytest.fixture(scope="module")
def database(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LabCluster]:
    """Three hosts with nothing but the database, and an application that makes routers lead to it."""
    folder = tmp_path_factory.mktemp("galera")
    shutil.copytree(Path(__file__).parents[1] / "data/well", folder / "well", ignore=IGNORED)
    with lab_cluster(folder, SPEC) as made:
        made.holdfast("apply", "-y", timeout_s=400)
        made.ready()
        yield made


def sql(cluster: LabCluster, host: str, statement: str) -> str:
    """Ask the server of a host as its administrator."""
    return cluster.inside(host, "mariadb", "--batch", "--skip-column-names", "--execute", statement)


def writer(cluster: LabCluster) -> str:
    """Return the host whose member takes the writes."""
    (found,) = [each["host"] for each in cluster.healthy()["members"] if each["role"] == "writer"]
    return str(found)


def note(measured: Measured, record: dict[str, Any]) -> float:
    """Note the writes of a drill, and return the longest gap between them (s)."""
    (path,) = [each for each in record["paths"] if each["name"] == "sql write"]
    assert path["acknowledged"] > 0
    assert path["lost"] == 0
    measured(f"{record['name']}: acknowledged writes, none lost", path["acknowledged"])
    measured(f"{record['name']}: longest gap between writes (s)", path["longest_gap_s"])
    return float(path["longest_gap_s"])


def test_the_writer_is_killed_and_then_its_host_loses_its_power(database: LabCluster, measured: Measured) -> None:
    for drill, bound_s in (("leader-crash", KILLED_S), ("leader-power-off", DARK_S)):
        record = played(database, measured, drill)
        gap_s = note(measured, record)
        assert len({each["host"] for each in record["moments"] if each["kind"] == "role" and each["host"]}) == 2
        with measured.in_time():
            assert gap_s < bound_s


def waiting(cluster: LabCluster, host: str, missing: str) -> None:
    """Wait until `status` says that the member of a host waits for another one."""
    until_s = time.monotonic() + STARTED_S
    while True:
        (member,) = [each for each in cluster.status()["members"] if each["name"] == f"galera@{host}"]
        assert not member["role"], f"{host} serves without {missing}"
        if f"{missing}, which does not answer" in member["reason"]:
            return
        assert time.monotonic() < until_s, member["reason"]


def mark(cluster: LabCluster, host: str) -> str:
    """Save a number that was never saved before, and return it as `marks` does."""
    number = time.time_ns()
    sql(cluster, host, f"CREATE OR REPLACE TABLE holdfast_drill.mark (id BIGINT PRIMARY KEY) SELECT {number} AS id")
    return f"{number}\n"


def marks(cluster: LabCluster, *hosts: str) -> set[str]:
    return {sql(cluster, host, "SET wsrep_sync_wait = 1; SELECT id FROM holdfast_drill.mark") for host in hosts}


@pytest.mark.parametrize("order", ["".join(each) for each in permutations("abc")])
def test_after_a_power_cut_the_newest_data_start_the_cluster(
    database: LabCluster, measured: Measured, order: str
) -> None:
    """Host a, which would start the cluster among equals, has old data."""
    database.lab.power_off("a")
    newest = mark(database, "b")
    for host in "bc":
        database.lab.power_off(host)
    needed = order.replace("a", "")[-1]
    for host in order:
        if host == needed:
            waiting(database, order[0], needed)
        database.lab.power_on(host)
    measured("healthy again by itself after (s)", database.ready(STARTED_S))
    assert marks(database, *order) == {newest}


def test_forcing_names_what_is_lost_and_the_member_given_up_gets_a_copy(database: LabCluster) -> None:
    history = sql(database, "a", HISTORY)
    for host in database.hosts:
        database.lab.power_off(host)
    database.power("on", "a", "b")
    for host in "ab":
        waiting(database, host, "c")
    assert "what it alone has since would be lost" in database.inside("a", *tool("force"), check=False)
    # Among equals a starts the cluster, so it has to hear of this from b.
    database.inside("b", *tool("force", "c"))
    first = database.leader("galera", STARTED_S)
    newest = mark(database, first)
    assert sql(database, first, HISTORY) != history, "else changes that c alone has would pass for new ones"
    database.power("on", "c")
    database.ready()
    assert marks(database, *database.hosts) == {newest}


def test_a_member_that_is_voted_out_for_other_data_comes_back_with_a_copy(database: LabCluster) -> None:
    """Its server goes on running outside the cluster, as it does after a transfer that failed."""
    first = writer(database)
    odd = next(host for host in database.hosts if host != first)
    mark(database, first)
    sql(database, odd, "SET wsrep_sync_wait = 1; SELECT 1; SET wsrep_on = OFF; DELETE FROM holdfast_drill.mark")
    sql(database, first, "UPDATE holdfast_drill.mark SET id = 7")
    until_s = time.monotonic() + STARTED_S
    while "has left the cluster" not in database.inside(odd, "journalctl", "--boot", f"--unit={STATUS_UNIT}"):
        assert time.monotonic() < until_s, "nobody has noticed"
        time.sleep(1)
    database.ready()
    assert marks(database, *database.hosts) == {"7\n"}


@pytest.mark.parametrize("arrived_bytes", [0, 1_000_000])
def test_joiners_start_anew_when_their_only_donor_loses_its_power(database: LabCluster, arrived_bytes: int) -> None:
    database.healthy()
    for host in "bc":
        database.inside(host, "sh", "-ec", JOIN_IN_VAIN.format(arrived_bytes=arrived_bytes))
    saved = mark(database, "a")
    for host in "bc":
        database.inside(host, "systemctl", "start", "mariadb")
    until_s = time.monotonic() + STARTED_S
    while all("packets 0 " in database.inside(host, "nft", "list", "table", "inet", "stall") for host in "bc"):
        assert time.monotonic() < until_s, "no state transfer has begun"
    database.lab.power_off("a")
    for host in "bc":
        database.inside(host, "nft", "delete", "table", "inet", "stall")
    database.power("on", "a")
    database.healthy(within_s=3 * STARTED_S)
    assert marks(database, *"abc") == {saved}


@pytest.mark.parametrize("drill", DRILLS)
def test_a_drill_is_kept(database: LabCluster, measured: Measured, drill: str) -> None:
    database.ready()
    note(measured, played(database, measured, drill))


@pytest.mark.parametrize("drill", ["cold-start", "leader-and-standby"])
def test_without_a_majority_it_waits_and_loses_nothing(database: LabCluster, measured: Measured, drill: str) -> None:
    """The power stays off for longer than the promised time, and the drill has to say so."""
    database.ready()
    promises = played(database, measured, drill, expect=BROKEN)["promises"]
    missed = [each["sentence"] for each in promises if each["verdict"] != "kept"]
    assert missed == ["writes are back within the promised time"]


def request(cluster: LabCluster, host: str) -> str:
    return cluster.inside(host, "sh", "-c", CLIENT, stdin=REQUEST).strip()


def test_a_switchover_fails_no_request(database: LabCluster, measured: Measured) -> None:
    sql(database, writer(database), TABLE)
    with database.running("switchover", "-y") as switchover, ThreadPoolExecutor() as threads:

        def visit(host: str) -> list[str]:
            found = []
            while switchover.poll() is None:
                found.append(request(database, host))
            return found

        servers = [server for found in threads.map(visit, database.hosts * 2) for server in found]
    assert switchover.returncode == 0
    assert len(set(servers)) == 2
    measured("requests, none failed", len(servers))


def test_with_writers_all_every_application_writes_on_its_own_host(database: LabCluster) -> None:
    database.edit("engine: galera", "engine: galera, writers: all")
    database.holdfast("apply", "-y")
    database.ready()
    sql(database, "a", TABLE)
    assert [request(database, host) for host in database.hosts] == database.hosts
    database.edit(", writers: all", "")
    database.holdfast("apply", "-y")


def test_two_servers_and_an_arbitrator_survive_the_loss_of_any_one(database: LabCluster, measured: Measured) -> None:
    database.edit("engine: galera", "engine: galera, arbitrator: c")
    database.holdfast("apply", "-y", timeout_s=600)
    assert database.inside("c", "systemctl", "is-active", "mariadb", check=False) == "inactive\n"
    for dies in (writer(database), "c"):
        database.lab.power_off(dies)
        cut_s = time.monotonic()
        newest = mark(database, "b" if dies == "a" else "a")
        measured(f"without {dies} a write took (s)", time.monotonic() - cut_s)
        database.lab.power_on(dies)
        database.ready()
        assert marks(database, "a", "b") == {newest}
    # As in a restore: the arbitrator is the last one in the cluster.
    for verb, host in product(("stop", "start"), "ab"):
        database.inside(host, "systemctl", verb, "mariadb")
    database.ready()
    assert marks(database, "a", "b") == {newest}
