"""What every database engine promises of its backups: under load a table, a copy or everything comes back."""

import shlex
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager
from dataclasses import dataclass
from datetime import UTC, datetime
from functools import partial
from typing import Any

import pytest

from holdfast.core.contract.thresholds import DISK_NEARLY_FULL_PERCENT
from holdfast.host.restore_tests import NO_BACKUP_YET
from tests.support.lab.cluster import LabCluster, spec_of
from tests.support.lab.disk_space import disks_filled
from tests.support.lab.edges import seconds_until
from tests.support.lab.engines import GALERA, POSTGRES, Database, Engine, machines_for, only
from tests.support.lab.measurements import Measured
from tests.support.lab.workloads import Workload, orders, ticks

pytestmark = [pytest.mark.lab, pytest.mark.long]

COMMAND_S = 400.0
ROWS = 1000
NEVER = "[Unit]\nConditionPathExists=/nonexistent\n"
BACKUP, NO_BACKUP = "  backup: {}\n", "  backup: false\n"
GONE_ON_WITHIN_S, FILLED_WITHIN_S = 30.0, 90.0


@dataclass(frozen=True, slots=True)
class Setup:
    """An engine's lab, its words and its bounds.

    - ``switchovers``: so many lie between the backup and every restore. ``away_s``: without writes in a restore.
    - ``beside``: the name of a restored table whose own is taken. ``dropped``: how a drop is told.
    - ``ask_copy``: options of a copy's client, before a question. ``copy_starts_s``: until a copy answers.
    - ``purge``: a statement after which the server has forgotten a dropped table, as it does by itself in time.
    - ``awkward``: statements that the database accepts, and that a replay could stumble over.
    - ``unit``: the server's. ``backup_unit``, ``restore_test_unit``: what the timers start.
    """

    spec: str
    database: str
    clients: Callable[[Database], AbstractContextManager[Workload]]
    switchovers: int
    away_s: float
    beside: str
    dropped: str
    ask_copy: tuple[str, ...]
    copy_starts_s: float
    purge: str
    awkward: str
    unit: str
    backup_unit: str
    restore_test_unit: str


SETUPS = {
    POSTGRES: Setup(
        spec_of("pback", "10.80.6"),
        "app",
        orders,
        # Each begins a new timeline.
        switchovers=10,
        away_s=120.0,
        beside="restored.{}",
        dropped="table {} was dropped",
        ask_copy=("-d", "app", "-XqAtc"),
        copy_starts_s=0.0,
        purge="VACUUM pg_class",
        awkward="VACUUM FULL single",
        unit="patroni.service",
        backup_unit="pgbackrest-upkeep.service",
        restore_test_unit="pgbackrest-proof.service",
    ),
    GALERA: Setup(
        "name: gback\nhosts: {a: 10.80.7.11, b: 10.80.7.12, c: 10.80.7.13}\nlayers:\n  database: {engine: galera}\n",
        "holdfast_drill",
        ticks,
        switchovers=1,
        away_s=60.0,
        beside="restored_{}",
        dropped="DROP TABLE {}",
        ask_copy=("-D", "holdfast_drill", "-BNe"),
        copy_starts_s=30.0,
        purge="FLUSH TABLES",
        # Two answer with rows; InnoDB's strict mode refuses the third.
        awkward="OPTIMIZE TABLE single; ANALYZE TABLE single; "
        "CREATE OR REPLACE TABLE lax (id INT PRIMARY KEY) ROW_FORMAT=FIXED",
        unit="mariadb.service",
        backup_unit="galera-backup.service",
        restore_test_unit="galera-proof.service",
    ),
}


@pytest.fixture(scope="module")
def setup(engine: Engine) -> Setup:
    return SETUPS[engine]


@pytest.fixture(scope="module")
def lab(request: pytest.FixtureRequest, engine: Engine, setup: Setup) -> Iterator[Database]:
    """A database with one backup. It gets its backup layer while it runs.

    The weekly restore test comes before that backup, as on a cluster that is set up at its hour. No test here finds
    a healthy cluster if that counts as a failure.
    """
    with machines_for(request, setup.spec.replace("layers:\n", f"layers:\n{NO_BACKUP}")) as cluster:
        held = f"/run/systemd/system/{setup.backup_unit}.d/held.conf"
        for host in cluster.hosts:
            cluster.inside(host, "install", "-Dm644", "/dev/stdin", held, stdin=NEVER)
        cluster.holdfast("apply", "-y", timeout_s=COMMAND_S)
        cluster.edit(NO_BACKUP, BACKUP)
        cluster.spec = cluster.file.read_text()
        cluster.holdfast("apply", "-y", timeout_s=COMMAND_S)
        restore_test_first(cluster, setup, held)
        cluster.holdfast("backup", "run", "-y")
        switch_over(cluster, setup.switchovers)
        yield Database(cluster, engine, setup.database)


def restore_test_first(cluster: LabCluster, setup: Setup, held: str) -> None:
    """Run the restore test on every host, and then let backups begin by removing the drop-in ``held``."""
    for host in cluster.hosts:
        cluster.inside(host, "systemctl", "start", setup.restore_test_unit)
    said = (cluster.inside(host, "journalctl", "-u", setup.restore_test_unit) for host in cluster.hosts)
    assert any(NO_BACKUP_YET in each for each in said)
    for host in cluster.hosts:
        cluster.inside(host, "sh", "-c", f"rm {held} && systemctl daemon-reload")


def switch_over(cluster: LabCluster, times: int) -> None:
    for _ in range(times):
        cluster.holdfast("switchover", "-y")


def make_table(database: Database, name: str, more: str = "") -> None:
    beside, values = SETUPS[database.engine].beside.format(name), ", ".join(f"({each})" for each in range(ROWS))
    make = f"CREATE TABLE {name} (id INT PRIMARY KEY{more}); INSERT INTO {name} (id) VALUES {values}"
    database.sql(f"DROP TABLE IF EXISTS {name}, {beside}; {make}")


def rows(database: Database, table: str) -> int:
    return int(database.sql(f"SELECT count(*) FROM {table}"))


def restore(database: Database, *words: str) -> str:
    """Restore, and return what the command said."""
    return database.cluster.holdfast("restore", *words, "-y", timeout_s=COMMAND_S).stderr


def repositories(cluster: LabCluster) -> dict[str, Any]:
    return {each["place"]: each for each in cluster.data("backup", "list")["backups"]}


def test_new_changes_reach_every_repository(database: Database) -> None:
    database.cluster.holdfast("plan", "--exit-code")
    database.mark()
    database.cluster.holdfast("backup", "check")
    assert {name: each["gaps"] for name, each in repositories(database.cluster).items()} == {"b": [], "c": []}


@only("postgres", reason="it has two of three hosts down at once, and Galera waits for both to come back")
def test_a_repository_that_was_away_and_a_dead_leader_leave_no_gap(database: Database, measured: Measured) -> None:
    cluster = database.cluster

    def until(what: str, limit_s: float, *hosts: str) -> None:
        """Write until all that was committed before now can be restored from these hosts."""
        begun_s, now = time.monotonic(), time.strftime("%Y-%m-%dT%H:%M:%S", time.gmtime())
        while True:
            # A row, and the end of the segment that it is in.
            database.sql("INSERT INTO seen DEFAULT VALUES; SELECT pg_switch_wal()")
            found = repositories(cluster)
            if all((found[host]["restorable_to"] or "") > now and not found[host]["gaps"] for host in hosts):
                break
            assert time.monotonic() - begun_s < limit_s, f"{what}: {found}"
        measured(f"{what} (s)", time.monotonic() - begun_s)

    database.sql("CREATE TABLE IF NOT EXISTS seen (at timestamptz DEFAULT clock_timestamp())")
    assert cluster.let_in("b", 8432) == {"archive"}
    if database.leader() != "b":
        cluster.holdfast("switchover", "--to", "b", "-y")
    cluster.power("off", "c")
    until("a dead repository held the other one up for", GONE_ON_WITHIN_S, "b")
    # What c has missed is on the leader's disk only when that dies, and in the WAL of the replica that follows.
    cluster.power("off", "b")
    cluster.power("on", "c")
    until("the next leader had archived all that was missing after", FILLED_WITHIN_S, "c")
    cluster.power("on", "b")
    until("both repositories were whole again after", FILLED_WITHIN_S, "b", "c")
    cluster.ready()
    # The repositories take turns. The one on b has also missed the history file of the new timeline.
    for _ in "bc":
        cluster.holdfast("backup", "prove", "-y", timeout_s=COMMAND_S)


@only("postgres", reason="Galera's flow control lets no member lag, and its backup waits for no other")
def test_replicas_that_lag_do_not_fail_a_backup(database: Database) -> None:
    cluster, leader = database.cluster, database.leader()
    replicas = [host for host in cluster.hosts if host != leader]
    # Patroni would undo pg_wal_replay_pause().
    replay = ("-u", "postgres", "-f", "^postgres: .*startup")
    for host in replicas:
        cluster.inside(host, "pkill", "-STOP", *replay)
    try:
        cluster.holdfast("backup", "run", "-y", timeout_s=COMMAND_S)
        assert database.sql("SELECT bool_and(replay_lsn < flush_lsn) FROM pg_stat_replication", leader) == "t"
    finally:
        for host in replicas:
            cluster.inside(host, "pkill", "-CONT", *replay)


def test_a_dropped_table_comes_back_alone_and_overwrites_nothing(database: Database, setup: Setup) -> None:
    with setup.clients(database) as clients:
        clients.go_on()
        # A named foreign key, as frameworks make them: a table beside this one must not claim the name too.
        make_table(database, "single", ", parent INT, CONSTRAINT parent FOREIGN KEY (parent) REFERENCES single (id)")
        database.sql(setup.awkward)
        database.sql("DROP TABLE single")
        for name in ("single", setup.beside.format("single")):
            restore(database, "--before-drop", "--table", "single")
            assert rows(database, name) == ROWS
    clients.assert_nothing_lost()


@only("postgres", reason="`test_galera_backups.py` has the gaps in a binlog")
def test_a_gap_fails_a_restore_until_any_repository_has_a_backup_behind_it(database: Database) -> None:
    cluster, words = database.cluster, ("--latest", "--table", "gapped")
    make_table(database, "gapped")
    segment = database.sql("SELECT pg_walfile_name(pg_switch_wal())")
    database.sql("DELETE FROM gapped WHERE id > 0")
    cluster.holdfast("backup", "check")
    folder = f"/var/lib/pgbackrest/archive/postgres/*/{segment[:16]}"
    for host in "bc":
        cluster.inside(host, "sh", "-c", f"mv {folder}/{segment}-* /root")
    try:
        failed = cluster.holdfast("restore", *words, "-y", expect=None, timeout_s=COMMAND_S)
        assert failed.returncode
        assert "has the WAL after segment" in failed.stdout + failed.stderr
        assert "has a gap" in cluster.holdfast("backup", "check", expect=3).stderr
        # The first repository keeps its older backup.
        cluster.inside("c", "/usr/local/lib/holdfast/pgbackrest-tool", "run", timeout_s=COMMAND_S)
        restore(database, *words)
    finally:
        for host in "bc":
            cluster.inside(host, "sh", "-c", f"mv /root/{segment}-* {folder}")
    assert rows(database, "restored.gapped") == 1


def test_a_copy_beside_the_database_has_a_dropped_table(database: Database, setup: Setup) -> None:
    def has_all_rows(said: str) -> bool:
        """Ask the copy, by the line that the command has printed."""
        line = next(each.strip() for each in said.splitlines() if each.strip().startswith("ssh -t "))
        strange = ("-o", "StrictHostKeyChecking=no", "-o", "UserKnownHostsFile=/dev/null", "-o", "LogLevel=ERROR")
        argv = ("ssh", *strange, *shlex.split(line)[2:], *setup.ask_copy, shlex.quote("SELECT count(*) FROM copied"))
        done = subprocess.run(argv, check=False, capture_output=True, text=True, timeout=60)
        print(done.stdout, done.stderr)
        return done.stdout.strip() == str(ROWS)

    with setup.clients(database) as clients:
        clients.go_on()
        make_table(database, "copied")
        database.sql("DROP TABLE copied")
        # The second copy takes the place of the first.
        for _ in range(2):
            seconds_until(partial(has_all_rows, restore(database, "--before-drop", "--beside")), setup.copy_starts_s)
    assert not database.has_table("copied")
    clients.assert_nothing_lost()


def test_all_members_go_back_to_before_a_drop_and_forth_again(
    database: Database, setup: Setup, measured: Measured
) -> None:
    """All writes before the drop are there, and none after it. A partial restore in between hides no drop."""
    cluster = database.cluster
    for name in ("bystander", "precious"):
        make_table(database, name)
    with setup.clients(database) as clients:
        clients.go_on()
        switch_over(cluster, setup.switchovers)
        clients.go_on()
        leader, before = database.leader(), clients.acknowledged()
        database.sql("DROP TABLE precious", leader)
        dropped_s = time.monotonic()
        clients.go_on()
        database.sql(setup.purge, leader)
        restore(database, "--before-drop", "--table", "bystander")
        after = clients.acknowledged(after_s=dropped_s)
        said = restore(database, "--before-drop")
        clients.go_on()
        cluster.healthy()
        assert f"right before {setup.dropped.format('precious')}" in said
        assert rows(database, "precious") == ROWS
        given_up = clients.acknowledged() - clients.stored()
        assert before
        assert after
        assert after <= given_up
        assert not given_up & before
        away_s = max(clients.pauses_s())
        measured("nothing could be saved while all members went back (s)", away_s)
        restore(database, "--undo")
        cluster.healthy()
    assert not database.has_table("precious")
    assert rows(database, setup.beside.format("bystander")) == ROWS
    assert before | given_up <= clients.stored()
    with measured.in_time():
        assert away_s < setup.away_s


def test_a_restore_to_a_time_has_all_before_it_and_nothing_after(database: Database, setup: Setup) -> None:
    with setup.clients(database) as clients:
        clients.go_on()
        make_table(database, "prices")
        # Not every engine knows parts of a second.
        target = datetime.fromtimestamp(int(time.time()) + 1, UTC)
        time.sleep(1)
        database.sql("DELETE FROM prices WHERE id > 1")
        restore(database, "--to", target.isoformat())
        database.cluster.healthy()
    assert rows(database, "prices") == ROWS


def test_a_database_that_is_down_goes_back_and_forth_again(database: Database, setup: Setup) -> None:
    """No server can say which history the restore abandons."""
    cluster, earlier = database.cluster, database.mark()
    time.sleep(2)
    moment = datetime.now(UTC).isoformat()
    time.sleep(2)
    later, leader = database.mark(), database.leader()
    cluster.holdfast("backup", "check")
    for host in sorted(cluster.hosts, key=leader.__eq__):
        cluster.inside(host, "systemctl", "stop", setup.unit, timeout_s=COMMAND_S)
    for words, mark in ((("--to", moment), earlier), (("--undo",), later)):
        restore(database, *words)
        cluster.healthy()
        assert database.marks() == {mark}


@only("postgres", reason="the backups of MariaDB have none of its parameters")
def test_a_restore_keeps_a_limit_that_was_lowered_since_the_backup(database: Database) -> None:
    cluster = database.cluster
    cluster.edit("database: {}", "database: {parameters: {max_connections: 150}}")
    cluster.spec = cluster.file.read_text()
    cluster.holdfast("apply", "-y", timeout_s=COMMAND_S)
    restore(database, "--latest")
    cluster.ready()
    assert {database.sql("SHOW max_connections", host) for host in cluster.hosts} == {"150"}


def test_a_backup_passes_its_restore_test(database: Database) -> None:
    assert "tables read" in database.cluster.holdfast("backup", "prove", "-y", timeout_s=COMMAND_S).stderr


@only("postgres", reason="these are pgBackRest's own faults, and restic, which keeps Galera's backups, has none")
@pytest.mark.parametrize("fault", ["away", "password", "damage"])
def test_a_drill_of_the_repository_is_kept(database: Database, fault: str) -> None:
    database.cluster.holdfast("drill", "run", f"pgbackrest-{fault}", "-y", timeout_s=300)


@only("postgres", reason="the binlog goes into restic, whose limit `test_room.py` tries")
def test_archives_take_no_wal_while_their_disks_are_nearly_full(database: Database) -> None:
    cluster, count = database.cluster, ("sh", "-c", "find /var/lib/pgbackrest/archive -type f | wc -l")

    def archives() -> bool:
        before = cluster.inside("b", *count)
        database.mark()
        database.sql("SELECT pg_switch_wal()")
        time.sleep(5)
        return cluster.inside("b", *count) != before

    with disks_filled(cluster, DISK_NEARLY_FULL_PERCENT + 1, "b"):
        seconds_until(lambda: not archives(), 120)
        assert not archives()
    seconds_until(archives, 120)
    seconds_until(lambda: not repositories(cluster)["b"]["problem"], FILLED_WITHIN_S)
    cluster.holdfast("backup", "check")


def test_backups_can_be_switched_off(database: Database) -> None:
    cluster, newest = database.cluster, database.mark()
    cluster.edit(BACKUP, NO_BACKUP)
    cluster.holdfast("apply", "-y", timeout_s=COMMAND_S)
    cluster.ready()
    assert database.marks() == {newest}
