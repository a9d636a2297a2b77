"""Several operators on one cluster: one joins, a laptop is stolen, and all secrets are replaced among customers."""

import shutil
import time
from collections.abc import Iterator
from datetime import UTC, datetime
from pathlib import Path

import pytest

from holdfast.ssh.library import asyncssh
from holdfast.state.copies import KEY_VARIABLE
from holdfast.state.vault import Vault
from tests.support.lab.cluster import LabCluster, lab_cluster, spec_of
from tests.support.lab.credentials import all_replaced, opened_by, rotate_until, values_of
from tests.support.lab.measurements import Measured

pytestmark = [pytest.mark.lab, pytest.mark.long]

JOINED_WITHIN_S, COMMAND_S = 300.0, 1500.0
SHOP = spec_of("people", "10.86.0").replace("  cache: {}", "  cache: {}\n  backup: {}\n  logs: {}\n  metrics: {}")


@pytest.fixture
def shop(tmp_path: Path) -> Iterator[LabCluster]:
    with lab_cluster(tmp_path / "shop", SHOP) as made:
        made.holdfast("apply", "-y", timeout_s=COMMAND_S)
        yield made


def laptop(cluster: LabCluster, folder: Path) -> tuple[LabCluster, str]:
    """Return a fresh clone with an SSH key of its own, and the public half of that."""
    shutil.copytree(cluster.folder, folder, ignore=shutil.ignore_patterns(".holdfast"))
    key = asyncssh.generate_private_key("ssh-ed25519")
    key.write_private_key(folder / "key")
    return LabCluster(folder, cluster.spec), key.export_public_key().decode().strip()


def admit(clone: LabCluster, **keys: str) -> None:
    """Write into the file of a clone who may log in."""
    own = "key: key, " if (clone.folder / "key").exists() else ""
    clone.file.write_text(f"{clone.spec}ssh: {{{own}operators: {keys}}}\n")


def join(clone: LabCluster, key: str, expect: int = 0) -> str:
    with pytest.MonkeyPatch.context() as job:
        job.setenv(KEY_VARIABLE, key)
        return clone.holdfast("join", expect=expect).stderr


def recovery_key(clone: LabCluster) -> str:
    return Vault.beside(clone.file).recovery_key


def test_a_colleague_joins_and_a_stolen_laptop_opens_nothing_after_a_rotation(
    shop: LabCluster, tmp_path: Path, measured: Measured, monkeypatch: pytest.MonkeyPatch
) -> None:
    (ann, anns), (bob, bobs) = laptop(shop, tmp_path / "ann"), laptop(shop, tmp_path / "bob")
    for each in (shop, ann, bob):
        admit(each, ann=anns, bob=bobs)
    shop.holdfast("apply", "-y")
    join(ann, recovery_key(shop))
    begun_s = time.monotonic()
    join(bob, recovery_key(shop))
    admit(bob, ann=anns)
    assert "lock yourself out" in bob.holdfast("apply", "-y", expect=3).stderr
    admit(bob, ann=anns, bob=bobs)
    monkeypatch.setenv("HOLDFAST_OPERATOR", "bob")
    bob.holdfast("apply", "-y")
    measured("a second operator had joined and applied after (s)", time.monotonic() - begun_s)
    with measured.in_time():
        assert time.monotonic() - begun_s < JOINED_WITHIN_S
    assert ann.data("show", "history")["runs"][-1]["by"] == "bob"
    assert "bob changed the cluster" in ann.holdfast("apply", "-y", expect=1).stderr

    # Ann's laptop is stolen. She gets a new one.
    new, news = laptop(shop, tmp_path / "new")
    for each in (bob, new):
        admit(each, ann=news, bob=bobs)
    bob.holdfast("apply", "-y")
    assert "SSH refuses" in ann.holdfast("plan", expect=3).stderr
    bob.holdfast("backup", "run", "-y")
    with all_replaced(shop, bob, measured), shop.customers(reads_per_s=5.0) as customers:
        customers.shop_calmly()
        before = datetime.now(UTC)
        rotate_until(bob, "phase 2 of 3", "changing haproxy")
        assert "not this cluster's recovery key" in join(new, recovery_key(ann), expect=1)
        join(new, recovery_key(bob))
        new.holdfast("secret", "rotate", "-y", timeout_s=COMMAND_S)
        bob.holdfast("join")
        measured("rotation, killed once and finished by a colleague (s)", customers.seconds())
    measured("orders", customers.assert_nothing_lost())
    measured("failed requests", customers.failures())
    measured("longest time without an order (s)", customers.writes_gap_s())
    # Those data have the old passwords. And every replica has to connect anew.
    bob.holdfast("restore", "--to", before.isoformat(), "-y", timeout_s=COMMAND_S)
    assert not any(opened_by(shop, values_of(ann)).values())
    bob.ready()
    bob.holdfast("plan", "--exit-code")
    assert customers.failed_requests() == {}
