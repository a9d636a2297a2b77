"""MariaDB's repairs keep data: after a backup of a damaged page, on a full disk, and after a snapshot revert."""

from collections.abc import Iterator

import pytest

from holdfast.common.errors import Exit
from holdfast.core.contract.warnings import Code
from holdfast.host.waiting import wait_until
from tests.support.lab.cluster import describe, own_cluster
from tests.support.lab.disk_space import disks_filled
from tests.support.lab.engines import GALERA, Database, only, wait_for_warning
from tests.support.lab.galera_damage import QUARANTINE, damage_file

pytestmark = [pytest.mark.lab, pytest.mark.long, only("galera", reason="they concern Galera's own state transfers")]

SPEC = """\
name: repairs
hosts: {a: 10.143.1.11, b: 10.143.1.12, c: 10.143.1.13}
layers:
  database: {engine: galera}
  backup: {to: [{hosts: [b]}]}
"""


@pytest.fixture(scope="module")
def lab(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Database]:
    with own_cluster(tmp_path_factory, "repairs", SPEC) as cluster:
        cluster.holdfast("apply", "-y", timeout_s=600)
        yield Database(cluster, GALERA, "holdfast_drill")


def wait_for_reason(database: Database, text: str) -> None:
    wait_until(text, lambda: text in describe(database.cluster.status()), 90.0, 2.0)


def test_a_damaged_page_fails_the_backup_check_and_survives_a_state_transfer_in_quarantine(
    database: Database,
) -> None:
    cluster = database.cluster
    source = max(set(cluster.hosts) - {database.leader()})
    cluster.holdfast("backup", "run", "-y")
    damage_file(database, source)
    cluster.holdfast("backup", "run", "-y", expect=1)
    assert "victim.ibd" in cluster.holdfast("backup", "check", expect=Exit.DEGRADED).stderr
    wait_for_warning(database, source, Code.DATA_CORRUPT)
    cluster.holdfast("backup", "run", "-y")
    cluster.holdfast("backup", "check")

    # Without this file Galera asks for an SST.
    restart = "systemctl stop mariadb; rm /var/lib/mysql/grastate.dat; systemctl start mariadb"
    with disks_filled(cluster, 91, [source]):
        cluster.inside(source, "sh", "-ec", restart)
        wait_for_reason(database, "cannot keep its old data")
        assert "victim.ibd" in cluster.inside(source, "ls", f"/var/lib/mysql/{database.name}")
    cluster.ready(180.0)
    assert database.sql("SELECT COUNT(body) FROM victim", source) == "1000"
    assert "victim.ibd" in cluster.inside(source, "find", QUARANTINE)


def test_a_snapshot_of_the_last_member_does_not_bootstrap(database: Database) -> None:
    cluster = database.cluster
    for host in "cb":
        cluster.inside(host, "systemctl", "stop", "mariadb")
    database.mark()
    assert "safe_to_bootstrap: 1" in cluster.inside("a", "sh", "-c", "sync -f /; cat /var/lib/mysql/grastate.dat")
    cluster.lab.snapshot("a")
    cluster.lab.power_on("a")
    for host in "bc":
        cluster.inside(host, "systemctl", "start", "mariadb")
    cluster.ready(180.0)
    newest = database.mark()

    for host in "cb":
        cluster.inside(host, "systemctl", "stop", "mariadb")
    cluster.lab.revert("a")
    cluster.lab.power_on("a")
    wait_for_reason(database, "waits for b")
    for host in "bc":
        cluster.inside(host, "systemctl", "start", "mariadb")
    cluster.ready(180.0)
    assert database.marks() == {newest}
