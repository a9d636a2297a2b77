"""Backups in a bucket that refuses path-style requests and throttles writes, and on a server that drops idlers."""

import asyncio
import json
import time
from collections.abc import Iterator
from datetime import UTC, datetime

import asyncssh
import pytest

from holdfast.host.waiting import polls, wait_until
from holdfast.testing.lab.plan import gateway
from tests.support.lab.cluster import LabCluster, own_cluster
from tests.support.lab.engines import GALERA, POSTGRES, Database
from tests.support.lab.storage import BUCKET_HOST, Throttle, sftp_storage, strict_s3_storage

pytestmark = [pytest.mark.lab, pytest.mark.long, pytest.mark.sequential]

COMMAND_S = 400.0
FOLDER = "/var/lib/app-album/uploads"
# Longer than restic and pgBackRest's short commands pause on a busy computer: they have no relay.
IDLE_S = 20
SPEC = """\
name: bucket
hosts: {a: 10.86.23.11}
layers:
  album: {kind: app, source: album, command: python3 album.py, packages: [python3-pymysql], files: [uploads],
          database: maria}
  database: {}
  maria: {kind: database, engine: galera}
  backup: {}
"""


class StallsOnce(asyncssh.SFTPServer):
    """Takes long over the start of every backup's data, while pgBackRest's other sessions have nothing to do."""

    async def open(self, path: bytes, pflags: int, attrs: asyncssh.SFTPAttrs) -> object:
        if b"/bundle/1" in path and pflags & asyncssh.FXF_WRITE:
            await asyncio.sleep(IDLE_S + 2)
        return super().open(path, pflags, attrs)


@pytest.fixture(scope="module")
def throttle() -> Throttle:
    return Throttle(nth=5)


@pytest.fixture(scope="module")
def lab(tmp_path_factory: pytest.TempPathFactory, throttle: Throttle) -> Iterator[LabCluster]:
    """One server whose only repository is the bucket, so that every restore comes from there."""
    with own_cluster(tmp_path_factory, "bucket", SPEC, "album") as cluster:
        address = gateway(cluster.lab.plan)
        with strict_s3_storage(address, cluster.folder / "bucket", cluster.folder, throttle) as storage:
            cluster.inside("a", "tee", "-a", "/etc/hosts", stdin=f"{address} {BUCKET_HOST}\n")
            cluster.edit("backup: {}", f"backup: {{to: [{storage}]}}")
            cluster.holdfast("apply", "-y", timeout_s=2 * COMMAND_S)
            yield cluster


def test_both_databases_and_files_come_back_from_the_bucket(lab: LabCluster, throttle: Throttle) -> None:
    databases = {"database": Database(lab, POSTGRES, "postgres"), "maria": Database(lab, GALERA, "app_album")}
    lab.inside("a", "runuser", "-u", "app-album", "--", "tee", f"{FOLDER}/kept", stdin="precious")
    for database in databases.values():
        database.mark("a")
    lab.holdfast("backup", "run", "-y", timeout_s=COMMAND_S)
    # Only the archived WAL and binlog have these.
    marks = {layer: database.mark("a") for layer, database in databases.items()}
    time.sleep(2)
    moment = datetime.now(UTC).isoformat()
    time.sleep(2)
    for database in databases.values():
        database.sql("DROP TABLE mark", "a")
    # A throttled WAL segment is sent again within half a minute.
    for _ in polls(120, 5):
        if not (check := lab.holdfast("backup", "check", "-o", "json", expect=None)).returncode:
            break
    assert not check.returncode, check.stderr
    assert [each["verdict"] for each in json.loads(check.stdout)["canaries"]] == ["deletable"]

    for layer, database in databases.items():
        lab.holdfast("restore", "--layer", layer, "--to", moment, "--table", "mark", "-y", timeout_s=COMMAND_S)
        assert database.marks("a") == {marks[layer]}
    lab.inside("a", "rm", f"{FOLDER}/kept")
    lab.holdfast("restore", "--layer", "album", "--to", moment, "-y", timeout_s=COMMAND_S)
    assert lab.inside("a", "cat", f"{FOLDER}/kept") == "precious"
    for folder in ("backup/postgres", "databases", "files-album"):
        assert any(path.startswith(f"/bucket/{folder}") for path in throttle.refused), folder


def test_a_backup_outlasts_the_patience_of_an_sftp_server(lab: LabCluster) -> None:
    folder = lab.folder / "box"
    with sftp_storage(gateway(lab.lab.plan), folder, lab.folder, server=StallsOnce, idle_s=IDLE_S) as storage:
        lab.edit("deletable: true}}]", f"deletable: true}}}}, {storage}]")
        lab.holdfast("apply", "-y", timeout_s=COMMAND_S)
        manifests = "backups/bucket/backup/postgres/*F/backup.manifest"
        wait_until("the first backup", lambda: list(folder.glob(manifests)), COMMAND_S, 2)
        assert "libssh2 err" not in lab.inside("a", "journalctl", "-u", "pgbackrest-upkeep.service")
