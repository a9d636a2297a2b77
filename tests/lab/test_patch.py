"""Patching among customers: reboots, an operator who is cut off, bad updates, and servers that do it themselves."""

import json
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest

from holdfast.testing.drills.history import RequestKind, requests_of_kind
from holdfast.testing.lab.processes import find_running_machines
from tests.support.lab.cluster import KEPT_LAB, LabCluster, a_shop, lab_cluster, spec_of
from tests.support.lab.customers import Customers
from tests.support.lab.measurements import Measured
from tests.support.lab.patching import GAP_S, RUN_S, patch, set_up, suffix
from tests.support.lab.updates import KERNEL, after_install, having, publish

pytestmark = [pytest.mark.lab, pytest.mark.long]

STATE = "/var/lib/holdfast/patch"
BOOT_ID = ("cat", "/proc/sys/kernel/random/boot_id")
# The clock's service has it loaded, and nothing that needs a reboot.
LIBRARY = "libnettle8t64"
BAD = {
    "conflict": ("sed -i '1a Conflicts: valkey-sentinel' DEBIAN/control", "would remove valkey-sentinel"),
    "script": (after_install("exit 1"), "the installation failed"),
    "hang": (after_install("sleep 120"), "printed nothing for 60 s"),
    "unit": (
        "sed -i '/^.Service./a RootDirectory=/nowhere' usr/lib/systemd/system/valkey-server.service",
        "valkey-server.service is not running",
    ),
}


@pytest.fixture(scope="module")
def shop(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LabCluster]:
    """A cluster of its own: its packages do not stay Debian's."""
    spec = spec_of("patch", "10.84.0")
    if KEPT_LAB:
        made = a_shop(Path(KEPT_LAB) / "patch", spec)
        made.mend()
        yield set_up(made)
        return
    with lab_cluster(tmp_path_factory.mktemp("patch"), spec) as made:
        # What Debian has published since the image was made.
        patch(set_up(made), "--all")
        yield made


def record(shop: LabCluster, host: str, name: str) -> dict[str, object]:
    return dict(json.loads(shop.inside(host, "cat", f"{STATE}/{name}.json", check=False) or "{}"))


def warnings(shop: LabCluster) -> list[str]:
    return [each["warning"] for each in shop.status()["members"] if each["component"] == "patcher"]


def until(condition: Callable[[], object]) -> None:
    end_s = time.monotonic() + RUN_S
    while not condition():
        assert time.monotonic() < end_s
        time.sleep(1)


@contextmanager
def unharmed(shop: LabCluster, measured: Measured) -> Iterator[Customers]:
    """Customers order meanwhile: every order succeeds and is kept."""
    shop.ready()
    with shop.customers(reads_per_s=3, writes_per_s=4) as customers:
        customers.shop_calmly()
        yield customers
    measured("orders, none lost", customers.assert_nothing_lost())
    measured("tries without a good answer", customers.failures())
    measured("pauses of orders over 1 s", str([round(each, 1) for each in customers.write_pauses_s(1.0)]))
    assert not [each for each in requests_of_kind(customers.history, RequestKind.WRITE) if not each.ok]
    with measured.in_time():
        customers.assert_gaps(GAP_S, GAP_S)


def test_every_host_reboots_though_the_operator_is_cut_off(shop: LabCluster, measured: Measured) -> None:
    new = suffix()
    boots = {shop.inside(host, *BOOT_ID) for host in shop.hosts}
    publish(shop, "libssl3t64", new, f"{KERNEL}; {after_install('sleep 20')}")
    assert "known to be exploited: openssl (CVE-2026-1)" in patch(shop, "--check")
    assert all(words in each for words in ("pending for", ": libssl3t64", "exploited") for each in warnings(shop))
    with unharmed(shop, measured):
        with shop.running("host", "patch", "-y", "--lists", str(shop.folder)) as operator:
            until(lambda: having(shop, "libssl3t64", new) or operator.poll() is not None)
        (first,) = having(shop, "libssl3t64", new)
        assert "is being patched" in shop.holdfast("app", "restart", "-y", expect=75).stderr
        until(lambda: first not in find_running_machines(shop.lab.plan.name))
        shop.power("on", first)
        assert "patched 2 hosts" in patch(shop)
        assert having(shop, "libssl3t64", new) == shop.hosts
        assert boots.isdisjoint(shop.inside(host, *BOOT_ID) for host in shop.hosts)
        assert not any("security updates" in each for each in warnings(shop))
    assert "nothing to patch" in patch(shop)
    shop.holdfast("plan", "--exit-code")


def test_servers_patch_themselves_and_one_command_goes_back(shop: LabCluster, measured: Measured) -> None:
    new = suffix()
    publish(shop, LIBRARY, new)
    shop.file.write_text(f'{shop.spec}patch: {{every: "{datetime.now(UTC) + timedelta(minutes=2.5):%a %H:%M}"}}\n')
    shop.holdfast("apply", "-y")
    hosts = shop.hosts

    def over() -> bool:
        assert sum(record(shop, host, "turn").get("phase", "done") != "done" for host in hosts) <= 1
        return all(record(shop, host, "result").get("scheduled") for host in hosts)

    with unharmed(shop, measured):
        until(over)
        logs = [shop.inside(host, "cat", f"{STATE}/log") for host in hosts]
        assert having(shop, LIBRARY, new) == hosts, logs
        assert sum("has the lock" in each for each in logs) == 2
        assert all("restarting chrony.service" in each for each in logs)
        assert "rolled back 3 hosts" in patch(shop, "--rollback")
        assert not having(shop, LIBRARY, new)
        assert LIBRARY in shop.inside("a", "apt-mark", "showauto")
        shop.inside("a", "systemctl", "start", "holdfast-patch@schedule.service")
        until(lambda: record(shop, "a", "result"))
        assert "was rolled back" in warnings(shop)[0]
    assert "nothing to roll back" in patch(shop, "--rollback")


@pytest.mark.parametrize("kind", BAD)
def test_a_bad_update_stops_at_the_first_host(shop: LabCluster, measured: Measured, kind: str) -> None:
    new, (change, reason) = suffix(), BAD[kind]
    publish(shop, "valkey-server", new, change)
    with unharmed(shop, measured):
        assert reason in patch(shop, "valkey-server", "--timeout", "60", expect=1)
        touched = having(shop, "valkey-server", new)
        assert len(touched) == (0 if kind == "conflict" else 1)
        if touched:
            assert "patching has stopped here" in str(shop.status())
            assert "rolled back 1 host" in patch(shop, "--rollback")
            assert not shop.inside(touched[0], "dpkg", "--audit")
        assert not having(shop, "valkey-server", new)
        shop.ready()


def test_a_host_that_loses_power_while_it_installs_goes_on_by_itself(shop: LabCluster) -> None:
    """Its former version is in no archive any more, as after two security updates in a row."""
    former = suffix()
    publish(shop, "socat", former, hosts="b")
    shop.inside("b", "dpkg", "--install", "/srv/updates/socat.deb")
    hangs_once = after_install("test -e /srv/cut || { touch /srv/cut; sync /srv/cut /srv; sleep 120; }")
    publish(shop, "socat", f"{former}.1", hangs_once, "b")
    with shop.running("host", "patch", "socat", "-y", "--lists", str(shop.folder)) as operator:
        until(lambda: "cut" in shop.inside("b", "ls", "/srv") or operator.poll() is not None)
        shop.power("off", "b")
        assert "patched 1 host" in operator.communicate(timeout=RUN_S)[1]
    shop.inside("b", "rm", "/srv/cut")
    assert having(shop, "socat", f"{former}.1") == ["b"]
    assert not shop.inside("b", "dpkg", "--audit")
    patch(shop, "--rollback")
    assert having(shop, "socat", former) == ["b"]
