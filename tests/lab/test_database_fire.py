"""All servers burn down, and the operator's computer: with every database engine, empty ones go on from a storage."""

import math
import shutil
import time
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager
from dataclasses import dataclass
from threading import Event

import pytest

from holdfast.state.vault import Vault
from holdfast.testing.lab.plan import gateway
from holdfast.testing.lab.processes import machine_directory
from tests.support.lab.cluster import LabCluster, spec_of
from tests.support.lab.engines import GALERA, POSTGRES, Database, Engine, machines_for, only
from tests.support.lab.measurements import Measured
from tests.support.lab.storage import s3_storage, sftp_storage
from tests.support.lab.workloads import Workload, album, orders

pytestmark = [pytest.mark.lab, pytest.mark.long]

HOST_KEY = "/etc/ssh/ssh_host_ed25519_key.pub"
RESTORED = "the database comes from its backups"
ALBUM = """\
name: ashes
hosts: {a: 10.86.9.11, b: 10.86.9.12, c: 10.86.9.13}
layers:
  edge: {vip: 10.86.9.100}
  album: {kind: app, source: album, command: python3 album.py, packages: [python3-pymysql], files: [uploads]}
  database: {engine: galera}
  uploads: {kind: files}
  backup: {}
"""


@dataclass(frozen=True, slots=True)
class Setup:
    """An engine's lab and its bounds.

    - ``backup``: a text of the file, and what replaces it to name a storage. ``apply_s``: the timeout of an apply.
    - ``lost_s``: what is younger at the fire may be lost. ``back_s``: from `join` until clients are served.
    - ``files_are_back``: what apply says when it has restored the application's files; "" if there are none.
    """

    spec: str
    database: str
    clients: Callable[[Database], AbstractContextManager[Workload]]
    backup: tuple[str, str]
    apply_s: float
    lost_s: float
    back_s: float
    files_are_back: str = ""


SETUPS = {
    POSTGRES: Setup(
        spec_of("embers", "10.86.10"),
        "app",
        orders,
        ("  cache: {}", "  cache: {}\n  backup: {to: [{hosts: [c]}, STORAGE]}"),
        apply_s=600.0,
        lost_s=60.0,
        back_s=300.0,
    ),
    GALERA: Setup(
        ALBUM,
        "app_album",
        album,
        ("backup: {}", "backup: {to: [STORAGE]}"),
        apply_s=900.0,
        lost_s=120.0,
        # Not measured without the silence of the storage, which takes as long as a gate waits.
        back_s=math.inf,
        files_are_back="the files of album were restored from",
    ),
}


@pytest.fixture(scope="module")
def silent() -> Event:
    """While it is set, the SFTP storage hangs up on everybody."""
    return Event()


@pytest.fixture(scope="module")
def lab(request: pytest.FixtureRequest, engine: Engine, silent: Event) -> Iterator[Database]:
    """A cluster with backups in an SFTP storage. A file that has no backups gets them while its cluster runs."""
    setup = SETUPS[engine]
    with (
        machines_for(request, setup.spec, "album") as cluster,
        sftp_storage(gateway(cluster.lab.plan), cluster.folder / "storage", cluster.folder, silent) as storage,
    ):
        if "backup:" not in setup.spec:
            cluster.holdfast("apply", "-y", timeout_s=setup.apply_s)
        back_up_to(cluster, setup, storage)
        yield Database(cluster, engine, setup.database)


def back_up_to(cluster: LabCluster, setup: Setup, storage: str) -> None:
    before, after = setup.backup
    cluster.edit(before, after.replace("STORAGE", storage))
    cluster.spec = cluster.file.read_text()
    assert RESTORED not in cluster.holdfast("apply", "-y", timeout_s=setup.apply_s).stderr


def burn(cluster: LabCluster, *, operator: bool) -> None:
    """Leave empty machines; of the ``operator``'s folder then only what belongs to the lab."""
    cluster.power("off", *cluster.hosts)
    for host in cluster.hosts:
        shutil.rmtree(machine_directory(cluster.lab.plan.name, host))
    for path in (cluster.folder / ".holdfast").iterdir() if operator else ():
        if path.name not in ("ssh", "lab.json"):
            shutil.rmtree(path) if path.is_dir() else path.unlink()
    cluster.holdfast("lab", "up", timeout_s=400)


def apply_and(cluster: LabCluster, act: Callable[[], None], at: str, expect: int = 0) -> str:
    """Apply the file, and do something as soon as some words are said; return all that was said."""
    said = ""
    with cluster.running("apply", "-y") as process:
        assert process.stderr
        for line in process.stderr:
            said += line
            if at in line:
                act()
        cluster.refuse_secrets(said, "apply")
        assert (process.wait(), at in said) == (expect, True), said
    return said


def rebuild(database: Database, silent: Event | None) -> str:
    """Apply the file to empty servers; return what was said. The storage goes silent between files and database."""
    cluster, name, setup = database.cluster, database.engine.name, SETUPS[database.engine]
    if not (silent and setup.files_are_back):
        return cluster.holdfast("apply", "-y", timeout_s=setup.apply_s).stderr
    try:
        said = apply_and(cluster, silent.set, at=setup.files_are_back, expect=1)
        assert "whether there are backups" in said
        assert not any(each["role"] for each in cluster.status()["members"] if each["component"] == name)
        return apply_and(cluster, silent.clear, at=f"changing {name}")
    finally:
        silent.clear()


def assert_a_fire_is_survived(database: Database, measured: Measured, silent: Event | None) -> None:
    """Burn everything while clients come; only the cluster file, the recovery key and the storage are left."""
    cluster, setup = database.cluster, SETUPS[database.engine]
    with setup.clients(database) as clients, pytest.MonkeyPatch.context() as patch:
        cluster.holdfast("backup", "run", "-y")
        # Only the archived WAL or binlog has this one.
        newest = database.mark()
        clients.go_on(setup.lost_s + 10)
        if setup.files_are_back:
            assert any(each["facts"].get("state") == "sent" for each in cluster.status()["members"])
        key, burned_s = Vault.beside(cluster.file).recovery_key, time.monotonic()
        burn(cluster, operator=True)
        begun_s = time.monotonic()
        patch.setenv("HOLDFAST_RECOVERY_KEY", key)
        cluster.holdfast("join", timeout_s=400)
        assert RESTORED in rebuild(database, silent)
        clients.go_on()
        back_s = time.monotonic() - begun_s
    measured("new servers serve clients again after (s)", back_s)
    stored = clients.stored()
    ages_s = [
        burned_s - each.ended_s for each in clients.writes() if each.ended_s < burned_s and each.key not in stored
    ]
    measured("acknowledged writes lost", len(ages_s))
    measured("the oldest of them was made before the fire (s)", max(ages_s, default=0.0))
    assert all(each < setup.lost_s for each in ages_s)
    assert back_s < setup.back_s
    cluster.healthy()
    assert database.marks() == {newest}
    assert cluster.data("plan")["changes"] == []


@only("postgres", reason="only WAL is kept as a file for every half minute")
def test_a_storage_with_two_weeks_of_wal_gets_more_after_a_switchover(database: Database) -> None:
    cluster = database.cluster
    cluster.holdfast("backup", "run", "-y")
    (archive,) = cluster.folder.glob("storage/backups/*/archive/postgres/*-1")
    # Of timeline 0, so they come before every backup.
    folders = [archive / f"{each:016X}" for each in range(20)]
    try:
        for folder in folders:
            folder.mkdir()
            for each in range(2048):
                (folder / f"{folder.name}{each:08X}-{'a' * 40}.zst").touch()
        cluster.holdfast("switchover", "-y")
        begun_s, now = time.monotonic(), time.strftime("%Y-%m-%dT%H:%M:%S", time.gmtime())
        while True:
            database.sql("CHECKPOINT; SELECT pg_switch_wal()")
            found = cluster.data("backup", "list")["backups"]
            if [(each["restorable_to"] or "") > now and not each["gaps"] for each in found] == [True, True]:
                break
            assert time.monotonic() - begun_s < 180, found
    finally:
        for folder in folders:
            shutil.rmtree(folder, ignore_errors=True)


def test_the_file_the_recovery_key_and_the_storage_bring_everything_back(
    database: Database, measured: Measured, silent: Event
) -> None:
    assert_a_fire_is_survived(database, measured, silent)


def test_one_command_replaces_all_servers_at_once(database: Database, measured: Measured) -> None:
    cluster, setup = database.cluster, SETUPS[database.engine]
    with setup.clients(database) as clients:
        clients.go_on()
        saved = clients.acknowledged()
        cluster.holdfast("backup", "run", "-y")
        burn(cluster, operator=False)
        begun_s = time.monotonic()
        shown = [cluster.inside(host, "ssh-keygen", "-lf", HOST_KEY).split()[1] for host in cluster.hosts]
        keys = [word for each in shown for word in ("--host-key", each)]
        cluster.holdfast("host", "replace", *cluster.hosts, *keys, "-y", timeout_s=setup.apply_s)
        clients.go_on()
        measured("replaced servers serve clients again after (s)", time.monotonic() - begun_s)
    assert saved
    assert saved <= clients.stored()
    cluster.ready()


def test_an_object_storage_brings_everything_back_too(database: Database, measured: Measured) -> None:
    cluster, setup = database.cluster, SETUPS[database.engine]
    with s3_storage(gateway(cluster.lab.plan), cluster.folder / "bucket", cluster.folder) as storage:
        # The last repository is given up only together with its layer.
        cluster.file.write_text(setup.spec.replace("backup: {}", "backup: false"))
        cluster.holdfast("apply", "-y", timeout_s=setup.apply_s)
        cluster.file.write_text(setup.spec)
        back_up_to(cluster, setup, storage)
        assert_a_fire_is_survived(database, measured, None)
