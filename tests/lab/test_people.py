"""Several operators on one cluster: one joins, a laptop is stolen, and all secrets are replaced among customers."""

import shutil
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import UTC, datetime
from pathlib import Path

import pytest

from holdfast.runner.state import KEY_VARIABLE
from holdfast.runner.vault import Vault
from holdfast.wire.client import asyncssh
from lab.cluster import ROOT, LabCluster, lab_cluster, spec_of
from lab.credentials import opened_by, values_of
from lab.figures import Measured

pytestmark = [pytest.mark.lab, pytest.mark.long]

JOINED_WITHIN_S, COMMAND_S = 300.0, 1500.0
SHOP = spec_of("people", "10.86.0").replace("  cache: {}", "  cache: {}\n  backup: {}")
# The engines with secrets that the shop does not have.
OTHERS = """\
name: others
hosts: {a: 10.86.1.11, b: 10.86.1.12, c: 10.86.1.13}
layers:
  app: {source: well, command: python3 well.py, files: [uploads]}
  database: {engine: galera}
  uploads: {kind: files}
  backup: {}
"""
# Logs in anew each time, as PHP does, with the password that the running application was started with.
LOGINS = r"""
while sleep 0.5; do
    pid=$(systemctl show --property=MainPID --value app.service)
    export $(tr '\0' '\n' </proc/$pid/environ | grep ^DB_) >/dev/null
    MYSQL_PWD=$DB_PASSWORD mariadb -h $DB_HOST -P $DB_PORT -u $DB_USER --ssl-ca=$DB_SSL_CA -Ne "SELECT 'in'" 2>&1
done >/run/logins
"""


@pytest.fixture
def shop(tmp_path: Path) -> Iterator[LabCluster]:
    with lab_cluster(tmp_path / "shop", SHOP) as made:
        made.holdfast("apply", "-y", timeout_s=COMMAND_S)
        yield made


@pytest.fixture
def others(tmp_path: Path) -> Iterator[LabCluster]:
    shutil.copytree(ROOT / "tests/data/well", tmp_path / "well")
    with lab_cluster(tmp_path, OTHERS) as made:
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


def rotate_until(clone: LabCluster, *signs: str) -> None:
    """Begin a rotation, and kill the command when it has said all of these, one after the other."""
    with clone.running("rotate", "-y") as process:
        assert process.stderr
        said = [""]
        for sign in signs:
            while sign not in said[-1]:
                said.append(process.stderr.readline())
                assert said[-1], "".join(said)


@contextmanager
def all_replaced(machines: LabCluster, clone: LabCluster, measured: Measured) -> Iterator[None]:
    """What a clone's vault opens before the block, it opens afterwards with new values, and not with the old ones."""
    stolen = values_of(clone)
    doors = opened_by(machines, stolen)
    assert [name for name, opened in doors.items() if not opened] == []
    yield
    assert [name for name, opened in opened_by(machines, stolen).items() if opened] == []
    assert opened_by(machines, values_of(clone)) == doors
    measured("old passwords and certificates that were tried and refused", len(doors))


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
    assert ann.data("history")["runs"][-1]["by"] == "bob"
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
        new.holdfast("rotate", "-y", timeout_s=COMMAND_S)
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


def test_the_other_engines_take_new_secrets_and_refuse_the_old_ones(others: LabCluster, measured: Measured) -> None:
    others.inside("c", "tee", "/run/logins.sh", stdin=LOGINS)
    others.inside("c", "systemd-run", "--unit=logins", "--collect", "sh", "/run/logins.sh")
    with all_replaced(others, others, measured):
        assert "not replaced: backup/files" in others.holdfast("rotate", "-y", timeout_s=COMMAND_S).stderr
    others.inside("c", "systemctl", "stop", "logins")
    answers = Counter(others.inside("c", "cat", "/run/logins").splitlines())
    measured("logins to the database", str(dict(answers)))
    assert answers["in"]
    assert [each for each in answers if "denied" in each or "certificate" in each] == []
    # Connections outlive certificates. With a host that starts anew, all others must make new ones.
    others.power("off", "b")
    others.power("on", "b")
    others.ready(within_s=300.0)
    others.holdfast("backup", "run", "-y")
    others.holdfast("plan", "--exit-code")
