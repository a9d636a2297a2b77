"""A bad backup fails `backup check`, is avoided by restores, and does not replace the last clean one."""

from collections.abc import Iterator
from functools import partial

import pytest

from holdfast.common.errors import Exit
from holdfast.core.contract.programs import CURRENT_VERSION, LIBRARY
from holdfast.core.contract.warnings import Code
from holdfast.host.waiting import wait_until
from tests.support.lab.cluster import LabCluster
from tests.support.lab.engines import GALERA, POSTGRES, Database, machines_for

pytestmark = [pytest.mark.lab, pytest.mark.long]

SPEC = """\
name: flagged
hosts: {a: 10.145.0.11, b: 10.145.0.12, c: 10.145.0.13}
layers:
  app: {hosts: [a], source: well, command: python3 well.py, database: database, files: [uploads]}
  database: {}
  mariadb: {kind: database, engine: galera, hosts: [a]}
  backup: {to: [{hosts: [c]}]}
"""
TOOL, UPLOADS = f"{LIBRARY}/pgbackrest-tool", "/var/lib/app/uploads"
# Imitates the end of the retention period.
EXPIRE = f"""
import math, sys
sys.path.insert(0, "{CURRENT_VERSION}")
from holdfast.engines.backup.pgbackrest.service import backups
backups.retention_start = lambda *_: math.inf
backups.expire("postgres", 1)
infos = backups.query_info(backups.REPOSITORY_CONFIG, "postgres", 1)
print(*(backup["error"] for backup in backups.current_backups(infos)))
"""


@pytest.fixture(scope="module")
def shop(request: pytest.FixtureRequest) -> Iterator[LabCluster]:
    with machines_for(request, SPEC, "well") as cluster:
        cluster.holdfast("apply", "-y", timeout_s=600)
        cluster.inside("a", "sh", "-c", f"echo genuine > {UPLOADS}/file")
        cluster.holdfast("backup", "run", "-y")
        yield cluster


def damage(cluster: LabCluster, host: str, path: str) -> None:
    cluster.inside(host, "dd", "if=/dev/urandom", f"of={path}", "bs=64", "seek=64", "count=1", "conv=notrunc")


def failed_check(cluster: LabCluster) -> str:
    return " ".join(cluster.holdfast("backup", "check", expect=Exit.DEGRADED).stderr.split())


def flags_after_expiry(cluster: LabCluster) -> list[str]:
    return cluster.inside("c", "runuser", "-u", "postgres", "--", "python3", "-c", EXPIRE).split()


def test_a_new_server_gets_no_forged_files(shop: LabCluster) -> None:
    restic = "restic --repo=/var/lib/restic/repository --password-file=/etc/restic/key --retry-lock=1m"
    forge = f"mkdir -p {UPLOADS}; echo forged > {UPLOADS}/file; {restic} backup --host=a --tag=app {UPLOADS}"
    shop.inside("c", "sh", "-ec", forge)
    shop.inside("a", "sh", "-ec", f"rm {UPLOADS}/file; {LIBRARY}/restic-files first app")
    assert shop.inside("a", "cat", f"{UPLOADS}/file").strip() == "genuine"


def test_a_failed_restore_test_of_mariadb_fails_the_check_until_one_passes(shop: LabCluster) -> None:
    Database(shop, GALERA, "holdfast_drill").mark("a")
    packs = "/var/lib/restic/databases/data"
    shop.inside("c", "sh", "-ec", f"cp -a {packs} /root/packs; find {packs} -size +20k -exec shred -xn1 {{}} +")
    shop.inside("a", "systemctl", "start", "galera-proof.service", timeout_s=240)
    shop.inside("c", "cp", "-aT", "/root/packs", packs)
    assert "failed its restore test" in failed_check(shop)
    shop.inside("a", "systemctl", "start", "galera-proof.service", timeout_s=240)
    shop.holdfast("backup", "check")


def test_a_backup_with_damaged_pages_is_flagged_and_the_next_reads_another_member(shop: LabCluster) -> None:
    database = Database(shop, POSTGRES, "app")
    leader = database.leader()
    replicas = [host for host in ("c", "a", "b") if host != leader]
    data = database.sql("SHOW data_directory", leader)
    table = database.sql("SELECT pg_relation_filepath('information_schema.sql_features')", leader)
    database.sql("CHECKPOINT", leader)
    checkpoint_lsn = database.sql("SELECT pg_current_wal_lsn()", leader)
    for host in replicas:
        # The page is still dirty in a new replica's buffers, and its next restartpoint would undo the damage.
        has_replayed = partial(database.sql, f"SELECT 1 WHERE pg_last_wal_replay_lsn() >= '{checkpoint_lsn}'", host)
        wait_until(f"{host} to replay the checkpoint", has_replayed, 30)
        database.sql("CHECKPOINT", host)
        damage(shop, host, f"{data}/{table}")
    assert shop.holdfast("backup", "run", "-y", expect=None).returncode
    assert f"on host {replicas[0]} in {data}/{table}" in failed_check(shop)
    assert Code.BACKUP_FAILED.name in str(shop.status())
    shop.inside("c", TOOL, "run", check=False, timeout_s=240)
    for host in replicas:
        assert table in shop.inside(host, "cat", f"{data}.corrupt")
    assert flags_after_expiry(shop)[-3:] == ["False", "True", "True"]
    shop.inside(leader, TOOL, "restore", f"{data}-tried", "latest", timeout_s=240)
    shop.inside(leader, "cmp", f"{data}/{table}", f"{data}-tried/{table}")
    shop.inside("c", TOOL, "run", timeout_s=240)
    assert flags_after_expiry(shop) == ["False"]
    shop.inside(replicas[-1], TOOL, "prove-now", timeout_s=240)
    assert ".passed" in shop.inside("c", "ls", "/var/lib/pgbackrest/restore-tests/postgres")
    shop.holdfast("backup", "check")
