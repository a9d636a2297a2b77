"""Two of three servers are lost, twice: the third continues, grows back to three, and the old ones do no harm.

The tests share one lab and build on each other.
"""

import re
import signal
import subprocess
import time
from collections.abc import Iterator, Sequence
from datetime import UTC, datetime

import pytest

from holdfast.host.waiting import wait_until
from holdfast.testing.lab import network
from holdfast.testing.lab.plan import gateway, link_name
from holdfast.testing.lab.steps import lab_of
from scripts.soak.receipts import Receipt
from tests.support.lab import checkout
from tests.support.lab.checkout import MARIADB, POSTGRES, TILLS, UPLOADS, Record
from tests.support.lab.cluster import LabCluster, own_cluster
from tests.support.lab.disks import contents
from tests.support.lab.measurements import Measured
from tests.support.lab.storage import sftp_storage

pytestmark = [pytest.mark.lab, pytest.mark.long, pytest.mark.sequential]

ADDRESSES = {name: f"10.144.0.{number}" for number, name in enumerate("abcdefg", start=11)}
SPEC = f"""\
name: survivor
hosts:
  a: 10.144.0.11
  b: 10.144.0.12
  c: 10.144.0.13
layers:
  edge: {{vip: 10.144.0.100}}
{checkout.LAYERS}\
  database: {{}}
  cache: {{}}
  backup: {{}}
"""
LAYER_OF = {POSTGRES.engine: POSTGRES.database, MARIADB.engine: MARIADB.database, UPLOADS: UPLOADS}
ENGINES = ("etcd", "patroni", "mariadb", "keepalived", "nginx", "pgbackrest-upkeep.timer", "restic-upkeep.timer")
COMMAND_TIMEOUT_S = 1200.0


@pytest.fixture(scope="module")
def shop(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LabCluster]:
    with (
        own_cluster(tmp_path_factory, "survivor", SPEC, "till") as cluster,
        sftp_storage(gateway(cluster.lab.plan), cluster.folder / "storage", cluster.folder) as storage,
    ):
        cluster.edit("backup: {}", f"backup: {{to: [{{hosts: [c]}}, {storage}]}}")
        cluster.holdfast("apply", "-y", timeout_s=COMMAND_TIMEOUT_S)
        checkout.open_tills(cluster)
        cluster.holdfast("backup", "run", "-y", timeout_s=COMMAND_TIMEOUT_S)
        yield cluster


def lead_from(cluster: LabCluster, host: str) -> None:
    for till in TILLS:
        cluster.holdfast("switchover", "--layer", till.database, "--to", host, "-y")


def take_orders(cluster: LabCluster, seconds: float = 2.0) -> Record:
    with checkout.clients(cluster) as record:
        time.sleep(seconds)
    return record


def missing_receipts(cluster: LabCluster, record: Record) -> dict[str, list[Receipt]]:
    """Return what was acknowledged and is gone, by path; only the paths that have lost something."""
    present = {till.engine: set(checkout.sql(cluster, till, "SELECT name FROM orders")) for till in TILLS}
    digests = contents(cluster, cluster.hosts[0], f"{checkout.MOUNT}/{POSTGRES.app}")
    present[UPLOADS] = {upload.name for upload in record.receipts[UPLOADS] if digests.get(upload.name) == upload.note}
    missing = {path: [one for one in record.receipts[path] if one.name not in present[path]] for path in present}
    return {path: receipts for path, receipts in missing.items() if receipts}


def announced_time(output: str, path: str) -> float:
    (text,) = re.findall(rf"^{LAYER_OF[path]}: \w+ has the \w+ up to (.*) UTC", output, re.MULTILINE)
    return datetime.fromisoformat(text).replace(tzinfo=UTC).timestamp()


def grow(cluster: LabCluster, *hosts: str) -> None:
    """Add empty servers; each must end up with all old and new data."""
    before = checkout.stock(cluster)
    cluster.edit("\nhosts:\n", "\nhosts:\n" + "".join(f"  {host}: {ADDRESSES[host]}\n" for host in hosts))
    cluster.make_machines()
    cluster.lab = lab_of(cluster.file, cluster.design)
    cluster.holdfast("apply", "-y", timeout_s=COMMAND_TIMEOUT_S)
    cluster.healthy(300)
    assert checkout.losses(cluster, take_orders(cluster), before, {}) == []


def stored_files(cluster: LabCluster, folder: str) -> dict[str, int]:
    paths = (cluster.folder / "storage/backups" / folder).rglob("*")
    return {str(path): path.stat().st_mtime_ns for path in paths if path.is_file()}


def wait_until_locked_out(cluster: LabCluster, hosts: Sequence[str]) -> None:
    def has_table() -> bool:
        return all("holdfast_lockout" in cluster.inside(host, "nft", "list", "tables") for host in hosts)

    wait_until("the lost hosts to lock themselves out", has_table, 15)


def assert_harmless(cluster: LabCluster, hosts: Sequence[str]) -> None:
    def have_stopped() -> bool:
        states = (cluster.inside(host, "systemctl", "is-active", *ENGINES, check=False) for host in hosts)
        return set(" ".join(states).split()) <= {"inactive", "failed"}

    wait_until("the engines of the lost hosts to stop", have_stopped, 180, 2)
    for host in hosts:
        assert cluster.vip not in cluster.inside(host, "ip", "address")


def test_it_refuses_while_the_others_answer(shop: LabCluster) -> None:
    before = shop.file.read_text()
    assert "still answering: b, c" in shop.holdfast("restore", "--survivor", "a", "-y", expect=1).stderr
    # Without SSH, only the ports of its engines show that b is alive.
    no_ssh = "table inet no_ssh { chain input { type filter hook input priority -20; tcp dport 22 reject; }; }"
    shop.inside("b", "nft", no_ssh)
    try:
        assert "still answering: b, c" in shop.holdfast("restore", "--survivor", "a", "-y", expect=1).stderr
    finally:
        shop.inside("b", "nft", "delete table inet no_ssh")
    assert shop.file.read_text() == before


def test_the_former_leader_continues_and_old_hosts_that_boot_do_no_harm(shop: LabCluster, measured: Measured) -> None:
    lead_from(shop, "a")
    with checkout.clients(shop) as record:
        time.sleep(3)
        shop.lab.power_off("b", "c")
    begun = time.monotonic()
    output = shop.holdfast("restore", "--survivor", "a", "-y", timeout_s=COMMAND_TIMEOUT_S).stderr
    measured("the command, with its backups (s)", round(time.monotonic() - begun))
    print(output)
    assert "AHEAD" not in output
    take_orders(shop)
    assert missing_receipts(shop, record) == {}

    old_lab, old_backups = shop.lab, stored_files(shop, "survivor")
    grow(shop, "d", "e")
    new_lab, shop.lab = shop.lab, old_lab
    try:
        with checkout.clients(shop) as record:
            shop.lab.power_on("b", "c")
            wait_until_locked_out(shop, "bc")
            assert_harmless(shop, "bc")
        for host in "bc":
            starts = shop.inside(host, "systemctl", "show", "-PExecMainStartTimestampMonotonic", *ENGINES[:4])
            assert set(starts.split()) == {"0"}
    finally:
        shop.lab.power_off("b", "c")
        shop.lab = new_lab
    assert missing_receipts(shop, record) == {}
    assert stored_files(shop, "survivor") == old_backups != {}


def test_a_stale_replica_continues_and_old_hosts_that_reconnect_do_no_harm(
    shop: LabCluster, measured: Measured
) -> None:
    lead_from(shop, "a")
    early = take_orders(shop)
    shop.lab.power_off("d")
    late = take_orders(shop)
    # The leaders archive what d has missed.
    shop.holdfast("backup", "check", "--without", "d", expect=None)
    network.set_links_down(shop.lab.plan.name, "ae")
    shop.lab.power_on("d")

    output = ""
    # A test run in the background ignores SIGINT, and the command would inherit that.
    signal.signal(signal.SIGINT, signal.default_int_handler)
    with shop.running("restore", "--survivor", "d", "-y") as process:
        for line in process.stderr or ():
            output += line
            if "detaching postgres" in line:
                process.send_signal(signal.SIGINT)
    print(output)
    assert "run holdfast restore --survivor d again" in output
    assert "was interrupted" in shop.holdfast("apply", "-y", expect=1).stderr
    print(shop.holdfast("restore", "--survivor", "d", "-y", timeout_s=COMMAND_TIMEOUT_S).stderr)

    take_orders(shop)
    assert missing_receipts(shop, early) == {}
    lost = missing_receipts(shop, late)
    measured("acknowledged while the survivor was off, and lost", {path: len(lost[path]) for path in lost})
    # PostgreSQL has replayed its archive.
    assert set(lost) == {MARIADB.engine, UPLOADS}
    assert "mariadb: THE ARCHIVE IS AHEAD" in output
    for path, receipts in lost.items():
        assert min(receipt.acknowledged_s for receipt in receipts) > announced_time(output, path)

    begun = time.monotonic()
    for host in "ae":
        subprocess.run(["ip", "link", "set", link_name(shop.lab.plan.name, host), "up"], check=True)
    with checkout.clients(shop) as record:
        wait_until_locked_out(shop, "ae")
        measured("running hosts are locked out after their return (s)", round(time.monotonic() - begun, 1))
        assert_harmless(shop, "ae")
        record.wait_until_served()
    shop.lab.power_off("a", "e")
    assert missing_receipts(shop, record) == {}

    shop.holdfast("restore", "--layer", "mariadb", "--latest", "--from", "2", "-y", timeout_s=COMMAND_TIMEOUT_S)
    take_orders(shop)
    assert set(missing_receipts(shop, late)) == {UPLOADS}


def test_it_grows_back_a_second_time_and_its_backups_restore(shop: LabCluster) -> None:
    grow(shop, "f", "g")
    shop.holdfast("backup", "check")
    shop.holdfast("backup", "prove", "-y", timeout_s=COMMAND_TIMEOUT_S)
