"""All servers burn down, and the operator's computer: empty ones go on with what a storage elsewhere has."""

import shutil
import time
from collections.abc import Callable
from contextlib import AbstractContextManager
from pathlib import Path

import pytest

from holdfast.drills.history import Kind, of_kind
from holdfast.lab.plan import gateway
from holdfast.lab.processes import directory
from holdfast.runner.vault import Vault
from lab.cluster import LabCluster
from lab.measurements import Measured
from lab.storage import s3_storage, sftp_storage

pytestmark = [pytest.mark.lab, pytest.mark.long]

Storage = Callable[[str, Path, Path], AbstractContextManager[str]]
HOST_KEY = "/etc/ssh/ssh_host_ed25519_key.pub"
# What was written later than so long before the fire may not have been in the storage yet.
LOST_S = 60.0
BACK_WITHIN_S = 300.0


@pytest.mark.parametrize("storage", [sftp_storage, s3_storage], ids=["sftp", "s3"])
def test_empty_servers_go_on_with_the_backups(
    cluster: LabCluster, measured: Measured, monkeypatch: pytest.MonkeyPatch, storage: Storage
) -> None:
    state = cluster.folder / ".holdfast"
    with storage(gateway(cluster.lab.plan), cluster.folder / "storage", cluster.folder) as place:
        cluster.edit("  cache: {}", f"  cache: {{}}\n  backup: {{to: [{{hosts: [c]}}, {place}]}}")
        cluster.holdfast("apply", "-y", timeout_s=400)
        cluster.holdfast("backup", "run", "-y")
        key = Vault.beside(cluster.file).recovery_key
        with cluster.customers() as customers:
            customers.shop_calmly(for_s=LOST_S + 10, within_s=LOST_S + 40)
            burned_s = time.monotonic()
            cluster.power("off", *cluster.hosts)
            for host in cluster.hosts:
                shutil.rmtree(directory(cluster.lab.plan.name, host))
            for path in state.iterdir():
                if path.name not in ("ssh", "lab.json"):
                    shutil.rmtree(path) if path.is_dir() else path.unlink()
            cluster.holdfast("lab", "up", timeout_s=400)
            begun_s = time.monotonic()
            monkeypatch.setenv("HOLDFAST_RECOVERY_KEY", key)
            cluster.holdfast("join")
            said = cluster.holdfast("apply", "-y", timeout_s=600).stderr
            customers.shop_calmly()
            measured("new servers serve customers again after (s)", time.monotonic() - begun_s)
        assert "the database comes from its backups" in said
        made = tuple(each for each in of_kind(customers.history, Kind.WRITE) if each.ok and each.ended_s < burned_s)
        there = {key for key, _ in customers.orders}
        lost = [each for each in made if each.key not in there]
        measured("orders lost of those of the last minute", len(lost))
        measured(
            "the oldest of them was made before the fire (s)",
            max((burned_s - each.ended_s for each in lost), default=0.0),
        )
        assert all(burned_s - each.ended_s < LOST_S for each in lost)
        assert time.monotonic() - begun_s < BACK_WITHIN_S
        assert cluster.data("plan")["changes"] == []
        cluster.file.write_text(cluster.spec)
        cluster.holdfast("apply", "-y", timeout_s=400)
        cluster.ready()


def test_one_command_replaces_all_servers_at_once(cluster: LabCluster, measured: Measured) -> None:
    with sftp_storage(gateway(cluster.lab.plan), cluster.folder / "storage", cluster.folder) as place:
        cluster.edit("  cache: {}", f"  cache: {{}}\n  backup: {{to: [{{hosts: [c]}}, {place}]}}")
        cluster.holdfast("apply", "-y", timeout_s=400)
        with cluster.customers() as customers:
            customers.shop_calmly()
            kept_s = time.monotonic()
            cluster.holdfast("backup", "run", "-y")
            cluster.power("off", *cluster.hosts)
            for host in cluster.hosts:
                shutil.rmtree(directory(cluster.lab.plan.name, host))
            cluster.holdfast("lab", "up", timeout_s=400)
            begun_s = time.monotonic()
            shown = [cluster.inside(host, "ssh-keygen", "-lf", HOST_KEY).split()[1] for host in cluster.hosts]
            keys = [word for each in shown for word in ("--host-key", each)]
            cluster.holdfast("replace", *cluster.hosts, *keys, "-y", timeout_s=600)
            customers.shop_calmly()
            measured("replaced servers serve customers again after (s)", time.monotonic() - begun_s)
        made = {each.key for each in of_kind(customers.history, Kind.WRITE) if each.ok and each.ended_s < kept_s}
        assert made
        assert made <= {key for key, _ in customers.orders}
        cluster.file.write_text(cluster.spec)
        cluster.holdfast("apply", "-y", timeout_s=400)
        cluster.ready()
