"""What every database engine promises when its leader is killed, cut off or starved, or all hosts lose their power.

Nothing acknowledged is lost, and the cluster becomes whole by itself.
"""

import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from itertools import permutations, product
from typing import Any

import pytest

from holdfast.engines.database.mariadb.names import STANDARD
from holdfast.host.waiting import wait_until
from tests.support.lab.cluster import LabCluster
from tests.support.lab.drills import played
from tests.support.lab.edges import seconds_until
from tests.support.lab.engines import GALERA, POSTGRES, Database, Engine, machines_for, only
from tests.support.lab.measurements import Measured
from tests.support.lab.promotion import PROMOTED_WITHIN_S, TRIES, provoked

pytestmark = [pytest.mark.lab, pytest.mark.long]

# The application makes routers lead to the database.
SPEC = """\
name: {name}
hosts: {{a: {network}.11, b: {network}.12, c: {network}.13}}
layers:
  app: {{source: well, command: python3 well.py}}
  database: {{{options}}}
promises: {{rto: {rto}}}
"""
STARTED_S = 60.0
BROKEN = 4
LATE = "writes are back within the promised time"


@dataclass(frozen=True, slots=True)
class Setup:
    """An engine's lab and its bounds.

    - ``killed_s``, ``dark_s``: between two acknowledged writes, when the leader is killed or loses its power.
    - ``started_s``: until the cluster is healthy after a power cut of all.
    - ``waits_for_all``: without a majority it waits for every member that may have newer data, and says for which.
    """

    spec: str
    database: str
    killed_s: float
    dark_s: float
    started_s: float
    waits_for_all: bool


SETUPS = {
    POSTGRES: Setup(
        SPEC.format(name="spring", network="10.81.23", options="", rto="30s"),
        "app",
        killed_s=3.0,
        dark_s=30.0,
        started_s=120.0,
        waits_for_all=False,
    ),
    GALERA: Setup(
        SPEC.format(name="well", network="10.81.22", options="engine: galera", rto="10s"),
        "holdfast_drill",
        killed_s=3.0,
        dark_s=8.0,
        started_s=STARTED_S,
        waits_for_all=True,
    ),
}
# What one can suffer that leads a database. Four more drills have tests of their own.
DRILLS = (
    "crash-during-switchover",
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
    "machine-slow-disk",
    "router-dead",
    "site-loss",
    "slow-leader",
)
# Seconds without a write. A disk is given 7 s before it counts as hanging.
SICK_DRILLS = {
    "leader-disk-full": 10.0,
    "replica-disk-full": 10.0,
    "leader-disk-hang": 30.0,
    "replica-disk-hang": 15.0,
    "replica-lags": 10.0,
    "leader-no-memory": 30.0,
    "replica-no-memory": 10.0,
}


@pytest.fixture(scope="module")
def lab(request: pytest.FixtureRequest, engine: Engine) -> Iterator[Database]:
    """Three hosts with nothing but the database and its routers."""
    with machines_for(request, SETUPS[engine].spec, "well") as cluster:
        cluster.holdfast("apply", "-y", timeout_s=400)
        yield Database(cluster, engine, SETUPS[engine].database)


def note(measured: Measured, record: dict[str, Any]) -> float:
    """Note the writes of a drill, and return the longest gap between them (s)."""
    (path,) = [each for each in record["paths"] if each["name"] == "sql write"]
    assert path["acknowledged"] > 0
    assert path["lost"] == 0
    measured(f"{record['name']}: acknowledged writes, none lost", path["acknowledged"])
    measured(f"{record['name']}: longest gap between writes (s)", path["longest_gap_s"])
    return float(path["longest_gap_s"])


def missed(record: dict[str, Any]) -> list[str]:
    """Return the promises that a drill has not kept."""
    return [each["sentence"] for each in record["promises"] if each["verdict"] != "kept"]


def waiting(cluster: LabCluster, host: str, missing: str) -> None:
    """Wait until `status` says that the member of a host waits for another one."""
    until_s = time.monotonic() + STARTED_S
    while True:
        (member,) = [each for each in cluster.status()["members"] if each["name"] == f"galera@{host}"]
        assert not member["role"], f"{host} serves without {missing}"
        if f"{missing}, which does not answer" in member["reason"]:
            return
        assert time.monotonic() < until_s, member["reason"]


def test_the_leader_is_killed_and_then_its_host_loses_its_power(database: Database, measured: Measured) -> None:
    setup = SETUPS[database.engine]
    for drill, bound_s in (("leader-crash", setup.killed_s), ("leader-power-off", setup.dark_s)):
        record = played(database.cluster, measured, drill)
        gap_s = note(measured, record)
        led = (each for each in record["moments"] if each["kind"] == "role" and "leads the database" in each["text"])
        assert len({each["host"] for each in led if each["host"]}) == 2
        with measured.in_time():
            assert gap_s < bound_s


@pytest.mark.parametrize("order", ["".join(each) for each in permutations("abc")])
def test_after_a_power_cut_the_newest_data_start_the_cluster(
    database: Database, measured: Measured, order: str
) -> None:
    """Host a, which would start the cluster among equals, has old data. The other two do not need it."""
    cluster, setup = database.cluster, SETUPS[database.engine]
    cluster.lab.power_off("a")
    newest = database.mark()
    for host in "bc":
        cluster.lab.power_off(host)
    needed = order.replace("a", "")[-1]
    for host in order:
        if host == needed and setup.waits_for_all:
            waiting(cluster, order[0], needed)
        if host == "a" == order[-1]:
            assert database.leader() != "a"
        cluster.lab.power_on(host)
    measured("healthy again by itself after (s)", cluster.ready(setup.started_s))
    assert database.marks() == {newest}


@pytest.mark.parametrize("drill", DRILLS)
def test_a_drill_is_kept(database: Database, measured: Measured, drill: str) -> None:
    note(measured, played(database.cluster, measured, drill))


@pytest.mark.parametrize(("drill", "bound_s"), SICK_DRILLS.items())
def test_a_sick_server_stops_nobody_else(database: Database, measured: Measured, drill: str, bound_s: float) -> None:
    """A drill is kept only if the cluster is healthy again by itself."""
    cluster = database.cluster
    if drill == "leader-disk-hang":
        # The disk's 7 s, a second to notice, and a failover of 3 s do not fit into a promise of 10 s.
        cluster.file.write_text(cluster.spec.replace("rto: 10s", "rto: 12s"))
    try:
        record = played(cluster, measured, drill)
    finally:
        cluster.file.write_text(cluster.spec)
    gap_s = note(measured, record)
    with measured.in_time():
        assert gap_s < bound_s


def test_a_power_cut_that_outlasts_the_promise_loses_nothing(database: Database, measured: Measured) -> None:
    """The power stays off for 10 s, and the drill has to say that writes were not back by then."""
    cluster = database.cluster
    cluster.file.write_text(cluster.spec.replace("rto: 30s", "rto: 10s"))
    try:
        record = played(cluster, measured, "cold-start", expect=BROKEN)
        note(measured, record)
        assert missed(record) == [LATE]
    finally:
        cluster.file.write_text(cluster.spec)


def test_the_leader_and_its_standby_die_at_once_and_nothing_is_lost(database: Database, measured: Measured) -> None:
    """The standby is back at once. The leader's host stays off for longer than the promised time."""
    record = played(database.cluster, measured, "leader-and-standby", expect=0)
    note(measured, record)
    assert missed(record) == []


@only("postgres", reason="it mends a race in PostgreSQL's promotion; members of Galera are not promoted")
def test_who_is_promoted_while_it_dials_the_dead_leader_is_woken(database: Database, measured: Measured) -> None:
    host = database.leader()
    tries = (provoked(database.cluster, host) for _ in range(TRIES))
    slept = next((each for each in tries if each.slept), None)
    assert slept, "PostgreSQL never slept: is the mend still needed?"
    measured("promoted after its waking (s)", slept.took_s)
    assert not slept.still_replica
    assert slept.took_s < PROMOTED_WITHIN_S
    assert slept.has_segment, "the first commit of the new leader waits for a file"


# What only Galera does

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


def request(cluster: LabCluster, host: str) -> str:
    return cluster.inside(host, "sh", "-c", CLIENT, stdin=REQUEST).strip()


@only("galera", reason="the fault is Galera's own; `test_recovery.py` has a replica of PostgreSQL copied anew")
def test_a_member_without_data_gets_a_copy(database: Database, measured: Measured) -> None:
    note(measured, played(database.cluster, measured, "galera-empty"))


@only("galera", reason="pg_basebackup flushes what it receives; the script of an SST does not")
def test_a_state_transfer_survives_a_power_cut_right_after_it(database: Database) -> None:
    cluster, newest = database.cluster, database.mark()
    joiner = next(host for host in cluster.hosts if host != database.leader())
    cluster.inside(joiner, "sh", "-ec", "systemctl stop mariadb; install -d -o mysql /var/lib/mysql/.sst")
    cluster.inside(joiner, "systemctl", "start", "mariadb")
    seconds_until(lambda: database.sql("SELECT id FROM mark", joiner, check=False) == newest, 2 * STARTED_S)
    cluster.lab.power_off(joiner)
    cluster.power("on", joiner)
    # At once: another transfer would hide them.
    assert cluster.inside(joiner, "find", "/var/lib/mysql", "-name", "*.frm", "-empty") == ""
    cluster.ready()
    assert database.marks() == {newest}


@only("galera", reason="PostgreSQL lacks SESSION_DRAIN; `test_survival.py` has clients that try again")
def test_a_switchover_fails_no_request(database: Database, measured: Measured) -> None:
    cluster = database.cluster
    database.sql(TABLE)
    with cluster.running("switchover", "-y") as switchover, ThreadPoolExecutor() as threads:

        def visit(host: str) -> list[str]:
            found = []
            while switchover.poll() is None:
                found.append(request(cluster, host))
            return found

        servers = [server for found in threads.map(visit, cluster.hosts * 2) for server in found]
    assert switchover.returncode == 0
    assert len(set(servers)) == 2
    measured("requests, none failed", len(servers))


@only("galera", reason="only Galera waits for a missing member until a person gives it up")
def test_forcing_takes_a_member_that_runs_without_a_quorum(database: Database) -> None:
    cluster = database.cluster
    history = database.sql(HISTORY, "a")
    cluster.lab.power_off("b", "c")
    wait_until(
        "a to lose its quorum",
        lambda: "would be lost" in cluster.inside("a", *STANDARD.tool_argv("force"), check=False),
        30,
    )
    cluster.inside("a", *STANDARD.tool_argv("force", "b", "c"))
    newest = database.mark(cluster.leader("galera", STARTED_S))
    assert database.sql(HISTORY, "a") != history
    cluster.power("on", "b", "c")
    cluster.ready()
    assert database.marks() == {newest}


@only("galera", reason="only Galera waits for a missing member until a person gives it up")
def test_forcing_names_what_is_lost_and_the_member_given_up_gets_a_copy(database: Database) -> None:
    cluster = database.cluster
    history = database.sql(HISTORY, "a")
    for host in cluster.hosts:
        cluster.lab.power_off(host)
    cluster.power("on", "a", "b")
    for host in "ab":
        waiting(cluster, host, "c")
    assert "its later commits would be lost" in cluster.inside("a", *STANDARD.tool_argv("force"), check=False)
    # Among equals a starts the cluster, so it has to hear of this from b.
    cluster.inside("b", *STANDARD.tool_argv("force", "c"))
    first = cluster.leader("galera", STARTED_S)
    newest = database.mark(first)
    assert database.sql(HISTORY, first) != history, "else changes that c alone has would pass for new ones"
    cluster.power("on", "c")
    cluster.ready()
    assert database.marks() == {newest}


@only("galera", reason="only members of Galera apply changes themselves, and vote on the result")
def test_a_member_that_is_voted_out_for_other_data_comes_back_with_a_copy(database: Database) -> None:
    """Its server goes on running outside the cluster, as it does after a transfer that failed."""
    cluster = database.cluster
    first = database.leader()
    odd = next(host for host in cluster.hosts if host != first)
    database.mark(first)
    database.sql("SET wsrep_sync_wait = 1; SELECT 1; SET wsrep_on = OFF; DELETE FROM mark", odd)
    database.sql("UPDATE mark SET id = 7", first)
    until_s = time.monotonic() + STARTED_S
    while "has left the cluster" not in cluster.inside(odd, "journalctl", "--boot", f"--unit={STANDARD.status_unit}"):
        assert time.monotonic() < until_s, "nobody has noticed"
        time.sleep(1)
    cluster.ready()
    assert database.marks() == {"7"}


@only("galera", reason="a replica of PostgreSQL copies by itself, and has no donor to wait for")
@pytest.mark.parametrize("arrived_bytes", [0, 1_000_000])
def test_joiners_start_anew_when_their_only_donor_loses_its_power(database: Database, arrived_bytes: int) -> None:
    cluster = database.cluster
    for host in "bc":
        cluster.inside(host, "sh", "-ec", JOIN_IN_VAIN.format(arrived_bytes=arrived_bytes))
    saved = database.mark("a")
    for host in "bc":
        cluster.inside(host, "systemctl", "start", "mariadb")
    until_s = time.monotonic() + STARTED_S
    while all("packets 0 " in cluster.inside(host, "nft", "list", "table", "inet", "stall") for host in "bc"):
        assert time.monotonic() < until_s, "no state transfer has begun"
    # The two then form the last primary component, without any data.
    seconds_until(lambda: database.sql("SHOW STATUS LIKE 'wsrep_cluster_size'", "a").endswith("3"))
    cluster.lab.power_off("a")
    for host in "bc":
        cluster.inside(host, "nft", "delete", "table", "inet", "stall")
    cluster.power("on", "a")
    cluster.healthy(within_s=3 * STARTED_S)
    assert database.marks() == {saved}


@only("galera", reason="PostgreSQL lacks ALL_WRITE: only its leader takes writes")
def test_with_writers_all_every_application_writes_on_its_own_host(database: Database) -> None:
    cluster = database.cluster
    cluster.edit("engine: galera", "engine: galera, writers: all")
    cluster.holdfast("apply", "-y")
    cluster.ready()
    database.sql(TABLE, "a")
    assert [request(cluster, host) for host in cluster.hosts] == cluster.hosts
    cluster.edit(", writers: all", "")
    cluster.holdfast("apply", "-y")


@only("galera", reason="PostgreSQL has no arbitrator: its votes are in the dcs")
def test_two_servers_and_an_arbitrator_survive_the_loss_of_any_one(database: Database, measured: Measured) -> None:
    cluster = database.cluster
    cluster.edit("engine: galera", "engine: galera, arbitrator: c")
    cluster.edit("promises: {", "promises: {durability: availability, ")
    cluster.holdfast("apply", "-y", timeout_s=600)
    assert cluster.inside("c", "systemctl", "is-active", "mariadb", check=False) == "inactive\n"
    for dies in (database.leader(), "c"):
        cluster.lab.power_off(dies)
        cut_s = time.monotonic()
        newest = database.mark("b" if dies == "a" else "a")
        measured(f"without {dies} a write took (s)", time.monotonic() - cut_s)
        cluster.lab.power_on(dies)
        cluster.ready()
        assert database.marks("a", "b") == {newest}
    # As in a restore: the arbitrator is the last one in the cluster.
    for verb, host in product(("stop", "start"), "ab"):
        cluster.inside(host, "systemctl", verb, "mariadb")
    cluster.ready()
    assert database.marks("a", "b") == {newest}
