"""A cluster that an earlier version built is taken over by this one, while customers shop."""

import json
import operator
import re
import shutil
import signal
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from holdfast import __version__
from holdfast.core.contract.parts import Unit
from holdfast.core.contract.programs import CURRENT_VERSION, NODE
from holdfast.engines.edge.keepalived.build import WATCH_UNIT
from holdfast.host.waiting import holds_within
from tests.support.lab.checkout import LAYERS, POSTGRES, clients, losses, open_tills, stock
from tests.support.lab.cluster import IGNORED, LabCluster, spec_of
from tests.support.lab.customers import PATIENT_S, Customers
from tests.support.lab.installed import install_last_release, run
from tests.support.lab.measurements import Measured
from tests.support.project import ROOT

pytestmark = [pytest.mark.lab, pytest.mark.long]

SHOP_DOMAIN = "shop.example.org"
UPKEEP = "  backup: {}\n  metrics: {}\n  logs: {}\n"
WORKING = """\
name: working
hosts: {a: 10.87.3.11}
layers:
  edge: {}
  app:
    source: plain
    command: python3 web.py
    workers: {once: {command: sh work.sh once 3, single: true}, always: {command: sh work.sh always 3}}
    schedule: {tick: {command: "sh -c 'date +%s >> /var/lib/app/ticks.log'", at: "*:*:0/10"}}
"""


@contextmanager
def built_by(holdfast: Path, folder: Path, spec: str) -> Iterator[LabCluster]:
    """Yield a cluster that another version has built alone: its lab, its shop, its apply."""
    cluster = LabCluster(folder, spec)
    try:
        run(folder, holdfast, "lab", "up")
        run(folder, holdfast, "apply", "-y")
        yield cluster
    finally:
        run(folder, holdfast, "lab", "down")


@pytest.fixture
def old(tmp_path: Path) -> Iterator[LabCluster]:
    """The example with backups, metrics and logs, built by the last version."""
    folder = tmp_path / "old"
    holdfast = install_last_release(folder)
    spec = spec_of("former", "10.87.3").replace("layers:\n", f"layers:\n{UPKEEP}")
    with built_by(holdfast, folder, spec) as cluster:
        run(folder, holdfast, "backup", "run", "-y")
        yield cluster


@pytest.fixture
def old_defaults(tmp_path: Path) -> Iterator[LabCluster]:
    """The example as it is, with whatever the last version chose for it."""
    folder = tmp_path / "old"
    with built_by(install_last_release(folder), folder, spec_of("plain", "10.87.3")) as cluster:
        yield cluster


@pytest.fixture
def old_with_everything(tmp_path: Path) -> Iterator[LabCluster]:
    """Both databases, uploads, metrics, logs and a backup of each, all by the last version."""
    folder = tmp_path / "old"
    holdfast = install_last_release(folder)
    shutil.copytree(ROOT / "tests/data/till", folder / "till", ignore=IGNORED)
    layers = f"{LAYERS}{UPKEEP}  app: {{domains: [{SHOP_DOMAIN}], database: database, "
    spec = spec_of("earlier", "10.87.3").replace("database: {}", "database: {early_failover: true}")
    with built_by(holdfast, folder, spec.replace("  app: {", layers)) as cluster:
        open_tills(cluster)
        run(folder, holdfast, "backup", "run", "-y")
        yield cluster


def invocations(cluster: LabCluster) -> dict[tuple[str, str], str]:
    """Return, by member and service, the id that systemd renews at each start; "" for one that never ran.

    The address stays while its watcher restarts, so a plan names that as a reload.
    """
    show = ("systemctl", "show", "--value", "--property=InvocationID")
    return {
        (member.name, part.name): cluster.inside(member.host, *show, part.name).strip()
        for member, parts in cluster.design.parts.items()
        for part in parts
        if isinstance(part, Unit) and part.running and part.name.endswith(".service") and part.name != WATCH_UNIT
    }


def test_the_plan_names_every_interruption_of_a_takeover(old: LabCluster, measured: Measured) -> None:
    with old.customers(reads_per_s=5, connect_timeout_s=PATIENT_S) as shop:
        shop.shop_calmly()
        before, saved = invocations(old), str(old.folder / "plan.json")
        print(old.holdfast("plan", "--no-diff").stdout)
        changes = old.data("plan", "--out", saved)["changes"]
        old.holdfast("apply", saved, timeout_s=900)
        old.ready()
        shop.shop_calmly()
    named = {each["member"] for each in changes if each["effect"] in ("restart", "failover")}
    restarted = {key[0] for key, now in invocations(old).items() if before[key] not in ("", now)}
    measured("changes", len(changes))
    measured("members whose interruption the plan named", len(named))
    measured("members that were restarted", len(restarted))
    measured("failed requests", shop.failures())
    measured("longest gap between orders (s)", shop.writes_gap_s())
    measured("orders, none lost", shop.assert_nothing_lost())
    assert restarted <= named
    assert not shop.failed_requests()
    assert old.data("plan")["changes"] == []

    # And this version leaves alone what the next one has applied.
    newer = f's/"version": "{__version__}"/"version": "99.0.0"/'
    old.inside("b", "sed", "-i", newer, "/var/lib/holdfast/ledger.json")
    for verb in ("apply", "switchover"):
        assert "99.0.0" in old.holdfast(verb, "-y", expect=1).stderr


def test_the_old_defaults_are_replaced_under_orders(old_defaults: LabCluster, measured: Measured) -> None:
    cluster = old_defaults
    with cluster.customers(reads_per_s=5, connect_timeout_s=PATIENT_S) as shop:
        shop.shop_calmly()
        print(cluster.holdfast("plan", "--no-diff").stdout)
        new_defaults = cluster.data("plan")["new_defaults"]
        cluster.holdfast("apply", "-y", timeout_s=900)
        cluster.ready()
        shop.shop_calmly()
    measured("failed requests", shop.failures())
    measured("longest gap between orders (s)", shop.writes_gap_s())
    measured("orders, none lost", shop.assert_nothing_lost())
    assert {"{}.{}.0".format(*each["since"]) for each in new_defaults} == {__version__}
    assert not shop.failed_requests()
    plan = cluster.data("plan")
    assert (plan["changes"], plan["new_defaults"]) == ([], [])
    # The first backup is taken in the background.
    assert holds_within(lambda: any(each["backups"] for each in cluster.data("backup", "list")["backups"]), 180, 2)
    cluster.holdfast("backup", "prove", "-y", timeout_s=900)


def test_workers_finish_and_jobs_go_on(tmp_path):
    folder = tmp_path / "old"
    holdfast = install_last_release(folder)
    shutil.copytree(ROOT / "tests/data/running/plain", folder / "plain", ignore=IGNORED)
    with built_by(holdfast, folder, WORKING) as cluster:

        def ticks():
            return cluster.inside("a", "sh", "-c", "cat /var/lib/app/ticks.log || true").split()

        assert holds_within(ticks, 60, 1)
        cluster.holdfast("apply", "-y", timeout_s=400)
        cluster.ready()
        cluster.inside("a", "ls", "/var/lib/app/once", "/var/lib/app/always")
        assert "app-job" not in cluster.inside("a", "systemctl", "list-units", "--type=timer", "--state=active")
        count = len(ticks())
        time.sleep(30)
        assert len(ticks()) - count in (3, 4)
        assert cluster.data("plan")["changes"] == []


def programs(cluster):
    """Return the version of Holdfast's program that each host has switched to."""
    return [cluster.inside(host, "readlink", CURRENT_VERSION) for host in cluster.hosts]


def test_every_layer_survives_a_killed_update_and_a_reboot(old_with_everything, measured):
    """The update stops where the hosts have the new program, but still the old launchers, units and settings.

    The rebooted host must start every engine in that state, without help from this computer.
    """
    cluster, host = old_with_everything, "c"
    before, old_programs = stock(cluster), programs(cluster)
    units = json.loads(cluster.inside(host, "cat", "/var/lib/holdfast/ledger.json"))["units"]

    def active_units():
        states = cluster.inside(host, "systemctl", "is-active", *units, check=False).split()
        return {unit for unit, state in zip(units, states, strict=False) if state == "active"}

    active_before = active_units()
    assert {"etcd.service", "patroni.service", "mariadb.service", "glusterd.service"} <= active_before
    with (
        clients(cluster, PATIENT_S) as record,
        Customers(f"https://{cluster.vip}", cluster.authority, 2, 3, SHOP_DOMAIN, PATIENT_S) as shop,
    ):
        with cluster.running("apply", "-y") as process:
            while any(map(operator.eq, programs(cluster), old_programs)):
                assert process.poll() is None, process.stderr.read()
        assert process.returncode == -signal.SIGKILL
        cluster.power("off", host)
        cluster.power("on", host)
        assert holds_within(lambda: active_before <= active_units(), 300, 2), active_before - active_units()
        # A unit may be active while the programs that it calls fail.
        assert not re.findall(r".*(?:ModuleNotFound|Import)Error.*", cluster.inside(host, "journalctl", "--boot"))
        # The list of probes is still the old one, with the old names of modules.
        assert json.loads(cluster.inside(host, NODE, "host", "health"))["base"]["state"] != "unknown"
        record.wait_until_served()
        cluster.holdfast("apply", "-y", timeout_s=1800)
        cluster.ready()
        record.wait_until_served()
    measured("failed requests of the shop", shop.failures())
    measured("its orders, none lost", shop.assert_nothing_lost())
    measured("acknowledged by the tills", str(record))
    assert losses(cluster, record, before, {}) == []
    assert cluster.data("plan")["changes"] == []
    cluster.holdfast("backup", "prove", "-y", timeout_s=900)


def test_every_layer_is_taken_over_under_orders(old_with_everything: LabCluster, measured: Measured) -> None:
    """Patroni restarts, so PostgreSQL switches over once, and refuses new sessions meanwhile.

    The shop connects again, as applications must. PostgreSQL's till does not, so its refusals are only counted.
    """
    cluster = old_with_everything
    before = stock(cluster)
    with (
        clients(cluster, PATIENT_S) as record,
        Customers(f"https://{cluster.vip}", cluster.authority, 2, 3, SHOP_DOMAIN, PATIENT_S) as shop,
    ):
        cluster.holdfast("apply", "-y", timeout_s=1800)
        cluster.ready()
        record.wait_until_served()
    for host in cluster.hosts:
        # If the address has moved, this tells when and why.
        units = (f"--unit={name}" for name in ("nginx", "keepalived", WATCH_UNIT))
        print(cluster.inside(host, "journalctl", "--output=short-precise", "--lines=80", *units))
    measured("failed requests of the shop", shop.failures())
    measured("its orders, none lost", shop.assert_nothing_lost())
    measured("acknowledged by the tills", str(record))
    measured("refused by the tills", record.refusals.total())
    assert losses(cluster, record, before, {}) == []
    assert not shop.failed_requests()
    assert [each for each in record.refusals if not each.startswith(POSTGRES.engine)] == []
    assert cluster.data("plan")["changes"] == []
    # The new programs can read the repositories of the old ones.
    cluster.holdfast("backup", "prove", "-y", timeout_s=900)
