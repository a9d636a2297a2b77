"""A cluster of Holdfast 0.1.0 is updated with one pause, and its backups are restored on new servers."""

import asyncio
import json
import shutil
import time
from dataclasses import dataclass
from pathlib import Path

import pytest

from holdfast.clients.http import HttpClient
from holdfast.host.waiting import holds_within
from holdfast.state.vault import Vault
from holdfast.testing.lab.plan import gateway
from holdfast.testing.lab.processes import machine_directory
from scripts.soak.receipts import post_json
from tests.support.lab.checkout import LAYERS, POSTGRES, TILLS, open_tills, sql
from tests.support.lab.cluster import IGNORED, LabCluster, lab_cluster
from tests.support.lab.installed import from_commit, run
from tests.support.lab.storage import sftp_storage
from tests.support.project import ROOT

pytestmark = [pytest.mark.lab, pytest.mark.long]

VERSION_0_1_0 = "c03d96638f9b7f5802752915dbf3075fdaa17810"
SPEC = f"""\
name: early
hosts: {{a: 10.87.4.11, b: 10.87.4.12, c: 10.87.4.13}}
layers:
  edge: {{vip: 10.87.4.100}}
{LAYERS}\
  database: {{}}
  backup: {{}}
"""


@dataclass(frozen=True)
class Early:
    """The cluster, and what 0.1.0 left: a copy of the storage, and the uploads that were backed up."""

    cluster: LabCluster
    storage_copy: Path
    uploads: list[str]


def post(cluster, path, body=""):
    async def ask():
        client = HttpClient(f"https://{cluster.vip}", cluster.authority, host_header=POSTGRES.domain)
        try:
            return await post_json(client, path, body)
        finally:
            await client.close()

    return asyncio.run(ask())


def order(cluster, name):
    for till in TILLS:
        sql(cluster, till, f"INSERT INTO orders VALUES ('{name}')")


def orders(cluster):
    return [sorted(sql(cluster, till, "SELECT name FROM orders")) for till in TILLS]


def shown(cluster, *words):
    """Run a command, and print its output as it comes, for the case that it hangs."""
    begun_s, stderr = time.monotonic(), ""
    with cluster.running(*words) as process:
        for line in process.stderr:
            cluster.refuse_secrets(line, words[0])
            print(f"{time.monotonic() - begun_s:4.0f} s {line}", end="", flush=True)
            stderr += line
        assert process.wait() == 0, cluster.evidence()
    return stderr


def wait_until_archived(cluster, old_holdfast):
    """Wait until every repository of both databases reaches to now. Only a write makes them archive again."""
    now = time.strftime("%Y-%m-%dT%H:%M:%S", time.gmtime(time.time() + 1))

    def is_archived():
        for till in TILLS:
            sql(cluster, till, f"INSERT INTO shipments VALUES ('{time.time()}')")
        output = run(cluster.folder, old_holdfast, "backup", "list", "-o", "json")
        listings = json.JSONDecoder().raw_decode(output)[0]["backups"]
        return all(each["restorable_to"] > now for each in listings if not each["database"].startswith("files"))

    assert holds_within(is_archived, 120, 3)


def mark_as_lab(state):
    """That version did not record that its servers were a lab, and a lab refuses the state of real servers."""
    for path in state.glob("runs/*/run.json"):
        path.write_text(json.dumps(json.loads(path.read_text()) | {"lab": True}))


@pytest.fixture(scope="module")
def early(tmp_path_factory):
    old_holdfast = from_commit(tmp_path_factory.mktemp("installed") / "old", VERSION_0_1_0)
    folder = tmp_path_factory.mktemp("early")
    shutil.copytree(ROOT / "tests/data/till", folder / "till", ignore=IGNORED)
    with (
        lab_cluster(folder, SPEC) as cluster,
        sftp_storage(gateway(cluster.lab.plan), folder / "storage", folder) as storage,
    ):
        # That version had no option `deletable`.
        cluster.edit("backup: {}", f"backup: {{to: [{{hosts: [c]}}, {storage.replace(', deletable: true', '')}]}}")
        print(run(folder, old_holdfast, "apply", "-y"), flush=True)
        open_tills(cluster)
        order(cluster, "in the backup")
        post(cluster, "/write/photo", "a photo")
        run(folder, old_holdfast, "backup", "run", "-y")
        order(cluster, "in the log")
        wait_until_archived(cluster, old_holdfast)
        assert holds_within((folder / "storage/backups/early/state/current").exists, 90, 1)
        storage_copy = shutil.copytree(folder / "storage/backups", folder / "storage-copy")
        mark_as_lab(folder / ".holdfast")
        cluster.file.write_text(cluster.file.read_text().replace("storage.hosts}", "storage.hosts, deletable: true}"))
        yield Early(cluster, storage_copy, post(cluster, "/digests"))


def test_running_servers_are_updated_with_one_pause(early):
    cluster, updated_at = early.cluster, time.strftime("%Y-%m-%dT%H:%M:%S", time.gmtime())
    assert "ONE PAUSE" in cluster.holdfast("plan", "--no-diff").stdout
    assert shown(cluster, "apply", "-y").count("the pause begins") == 1
    cluster.ready()
    assert orders(cluster) == [["in the backup", "in the log"]] * 2
    assert post(cluster, "/digests") == early.uploads
    assert cluster.data("plan")["changes"] == []
    listings = [
        each for each in cluster.data("backup", "list")["backups"] if not each["database"].startswith("files")
    ]
    assert [each["restorable_from"] < updated_at for each in listings] == [True] * 4, listings


def test_new_servers_get_everything_back_from_the_storage(early, monkeypatch):
    cluster, state = early.cluster, early.cluster.folder / ".holdfast"
    monkeypatch.setenv("HOLDFAST_RECOVERY_KEY", Vault.beside(cluster.file).recovery_key)
    cluster.power("off", *cluster.hosts)
    for host in cluster.hosts:
        shutil.rmtree(machine_directory(cluster.lab.plan.name, host))
    storage = cluster.folder / "storage/backups"
    shutil.rmtree(storage)
    shutil.copytree(early.storage_copy, storage)
    lost_state = state.rename(cluster.folder / "lost-state")
    shutil.copytree(lost_state / "ssh", state / "ssh")
    cluster.make_machines()

    # Without its key, the folder is not a lab's; see `mark_as_lab`.
    lab_key = (state / "ssh").rename(cluster.folder / "lab-key")
    try:
        assert "left out" not in cluster.holdfast("join", "--from", str(storage / "early/state"), "-y").stderr
    finally:
        lab_key.rename(state / "ssh")
    mark_as_lab(state)
    stderr = shown(cluster, "apply", "-y")

    assert stderr.count("the database comes from its backups") >= 2
    assert orders(cluster) == [["in the backup", "in the log"]] * 2
    assert len(early.uploads) == 1
    assert post(cluster, "/digests") == early.uploads
    cluster.ready()
    assert cluster.data("plan")["changes"] == []
