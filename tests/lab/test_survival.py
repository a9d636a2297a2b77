"""The main promise: any one machine, any one process may die while customers shop."""

import random
import time
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from itertools import pairwise

import pytest

from holdfast.testing.drills.history import RequestKind
from tests.support.lab.cluster import LabCluster, describe
from tests.support.lab.customers import Customers
from tests.support.lab.measurements import Measured

pytestmark = pytest.mark.lab

READS_BACK_S = 2.0
WRITES_BACK_S = 30.0
KILLED_DATABASE_S = 3.0
BLIP_S = 5.0
# Less than the shortest demotion (2.7 s); 0.2 to 0.4 s are usual.
RESTARTED_DCS_S = 2.0
DCS_ROUNDS = 5
# Less than any switchover by appointment (3.4 s and more). How much less, benchmarks/failover.py measures.
SWITCHED_S = 3.0
SILENT_REBOOT_S = 120.0
# Patroni looks once a second; its own member starts in about a second; it is turned back after 4 s away.
STRAYED_S, BACK_S = 10.0, 15.0
ENDED_WITHIN_S = 2.0


@dataclass(frozen=True)
class ProcessEnd:
    """The end of a process that must not matter: on whose leader's host, how, and how to ask for its id."""

    name: str
    host_of: str
    argv: tuple[str, ...]
    ask: tuple[str, ...]
    writes_back_s: float = BLIP_S


def ends_of(unit: str, host_of: str, whom: str = "all") -> tuple[ProcessEnd, ProcessEnd]:
    """Kill a unit's processes, and restart it."""
    ask = ("systemctl", "show", "--property=MainPID", "--value", unit)
    kill = ("systemctl", "kill", "--signal=KILL", f"--kill-whom={whom}", unit)
    restart = ("systemctl", "restart", unit)
    return ProcessEnd(f"{unit} killed", host_of, kill, ask), ProcessEnd(f"{unit} restarted", host_of, restart, ask)


POSTMASTER = "head -1 /var/lib/postgresql/*/*/postmaster.pid"
PROCESS_ENDS = (
    ProcessEnd(
        "postmaster killed",
        "postgres",
        ("sh", "-c", f'kill -9 "$({POSTMASTER})"'),
        # Its file stays until there is another: what counts is whether the process is there.
        ("sh", "-c", f'pid=$({POSTMASTER}) && [ -e "/proc/$pid" ] && echo "$pid" || echo none'),
        KILLED_DATABASE_S,
    ),
    *ends_of("nginx.service", "keepalived"),
    *ends_of("keepalived.service", "keepalived"),
    *ends_of("app.service", "keepalived"),
    *ends_of("valkey-server.service", "valkey"),
    *ends_of("valkey-sentinel.service", "valkey"),
    *ends_of("haproxy.service", "keepalived"),
    *ends_of("tlsproxy.service", "keepalived"),
    *ends_of("etcd.service", "etcd"),
    *ends_of("patroni.service", "postgres", "main"),
)


def told(cluster: LabCluster, host: str) -> str:
    """Say which leading roles a host has."""
    members = cluster.status()["members"]
    found = [f"{m['component']} {m['role']}" for m in members if m["host"] == host and m["role"]]
    return ", ".join(found)


def assert_gaps(shop: Customers, measured: Measured, reads_s: float, writes_s: float) -> None:
    """Note what customers felt, and hold it against the bounds."""
    measured("longest gap between reads (s)", shop.reads_gap_s())
    measured("longest gap between acknowledged orders (s)", shop.writes_gap_s())
    measured("failed requests", shop.failures())
    measured("acknowledged orders, none lost", shop.assert_nothing_lost())
    with measured.in_time():
        shop.assert_gaps(reads_s, writes_s)


@pytest.mark.parametrize("host", ["a", *(pytest.param(host, marks=pytest.mark.long) for host in "bc")])
def test_any_one_machine_may_lose_its_power(cluster: LabCluster, measured: Measured, host: str) -> None:
    """The database's leader; and whoever leads nothing, in the long suite (`test_edge.py`: while many read)."""
    if host == "a" and cluster.leader("postgres") != host:
        cluster.holdfast("switchover", "--to", host, "-y")
        assert cluster.leader("postgres", seen=cluster.healthy()) == host
    measured("the machine was", told(cluster, host))
    with cluster.customers() as shop:
        shop.shop_calmly()
        print(f"{shop.seconds():.2f} s: {host} loses its power")
        cluster.power("off", host)
        shop.shop_calmly(within_s=60)
        assert_told(cluster, host)
        print(f"{shop.seconds():.2f} s: {host} is switched on")
        cluster.power("on", host)
        # The boot and an unbroken run of status would together leave the other machines no processor.
        measured("powered on, healthy again by itself after (s)", cluster.ready(SILENT_REBOOT_S, pause_s=8))
        shop.shop_calmly(for_s=2)
    assert_gaps(shop, measured, READS_BACK_S, WRITES_BACK_S)


def assert_told(cluster: LabCluster, dark: str) -> None:
    """An operator is told which machine has no power, and apply touches nothing without it."""
    status = cluster.data("status", expect=3)
    assert status["health"] == "degraded", describe(status)
    down = {each["name"]: each["reason"] for each in status["members"] if each["state"] == "down"}
    assert set(down) == {member.name for member in cluster.design.members_on(dark)}
    assert all("unreachable" in reason for reason in down.values())
    assert cluster.data("lab", "status")["machines"][cluster.hosts.index(dark)]["power"] == "off"
    refused = cluster.holdfast("apply", "-y", expect=3).stderr
    assert dark in refused
    assert "nothing was changed" in refused


@pytest.mark.long
def test_the_whole_cluster_may_lose_its_power(cluster: LabCluster, measured: Measured) -> None:
    with cluster.customers() as before:
        before.shop_calmly()
    order = random.sample(cluster.hosts, k=len(cluster.hosts))
    measured("switched off and, the other way round, on", " ".join(order))
    cluster.power("off", *order)
    began = time.monotonic()
    cluster.power("on", *reversed(order))
    cluster.ready(SILENT_REBOOT_S)
    measured("healthy by itself after (s)", time.monotonic() - began)
    with cluster.customers() as after:
        after.shop_calmly()
    after.assert_nothing_lost()
    measured("acknowledged orders from before, none lost", before.assert_nothing_lost(after.orders))


def test_the_lead_moves_and_no_customer_is_turned_away(cluster: LabCluster, measured: Measured) -> None:
    """To any host; `test_monitor.py` names one."""
    before = cluster.leader("postgres")
    with cluster.customers() as shop:
        shop.shop_calmly()
        cluster.holdfast("switchover", "-y")
        after = cluster.leader("postgres")
        shop.shop_calmly(for_s=2)
    measured("it moved", f"from {before} to {after}")
    assert after != before
    assert_gaps(shop, measured, SWITCHED_S, SWITCHED_S)
    with measured.in_time():
        assert shop.failed_requests() == {}


@pytest.mark.long
@pytest.mark.parametrize("how", ["killed", "restarted"])
def test_any_one_process_may_end(cluster: LabCluster, measured: Measured, how: str) -> None:
    """One after another, each on the host where it matters most, while the same customers shop."""
    endings = [each for each in PROCESS_ENDS if each.name.endswith("restarted") is (how == "restarted")]
    began_s: list[float] = []
    with cluster.customers() as shop:
        shop.shop_calmly()
        for ending in endings:
            host = cluster.leader(ending.host_of, seen=cluster.healthy())
            began_s.append(time.monotonic())
            end(cluster, host, ending)
            # It also shows that all was well before the next one.
            shop.shop_calmly(for_s=2)
        began_s.append(time.monotonic())
    late = []
    for ending, span_s in zip(endings, pairwise(began_s), strict=True):
        reads_s, writes_s = (shop.gap_between(kind, *span_s) for kind in (RequestKind.READ, RequestKind.WRITE))
        measured(f"{ending.name}: longest gap between reads, orders (s)", f"{reads_s:.2f} {writes_s:.2f}")
        if reads_s > READS_BACK_S or writes_s > ending.writes_back_s:
            late.append(ending.name)
    measured("failed requests", shop.failures())
    measured("acknowledged orders, none lost", shop.assert_nothing_lost())
    with measured.in_time():
        assert late == [], f"{shop.troubles(RequestKind.READ)}\n{shop.troubles(RequestKind.WRITE)}"


@pytest.mark.long
def test_a_restart_of_the_dcs_costs_no_leader(cluster: LabCluster, measured: Measured) -> None:
    """Each member is restarted in turn, as apply does it; which of them the leader's Patroni asks is not known.

    That a stop on the leader's own host costs none is shown each time by the next test.
    """
    leader = cluster.leader("postgres")
    look = ("journalctl", "--unit=patroni.service", "--grep=Demoting self", "--quiet", "--output=short-unix")
    begun = cluster.inside(leader, "date", "+@%s.%N").strip()
    with cluster.customers() as shop:
        shop.shop_calmly(for_s=1.5)
        for host in DCS_ROUNDS * cluster.hosts:
            cluster.inside(host, "systemctl", "restart", "etcd.service")
            # Its clients find another member, and Patroni's loop goes on.
            time.sleep(1.5)
        shop.shop_calmly(for_s=1.5)
    assert not cluster.inside(leader, *look, f"--since={begun}", check=False)
    assert cluster.leader("postgres") == leader
    assert_gaps(shop, measured, READS_BACK_S, RESTARTED_DCS_S)


@pytest.mark.long
def test_patroni_comes_back_to_the_dcs_member_of_its_own_host(cluster: LabCluster, measured: Measured) -> None:
    """Or it would wait for a dead one when that other host dies, and commits for a replica that waits."""
    leader = cluster.leader("postgres")
    replica = next(host for host in cluster.hosts if host != leader)
    with cluster.customers() as shop:
        for host in (replica, leader):
            cluster.inside(host, "systemctl", "stop", "etcd.service")
            assert becomes(partial(asks_elsewhere, cluster, host), True, STRAYED_S), f"{host}: Patroni found no dcs"
            cluster.inside(host, "systemctl", "start", "etcd.service")
            begun = time.monotonic()
            assert becomes(partial(asks_elsewhere, cluster, host), False, BACK_S), f"{host}: Patroni stays away"
            measured(f"back after, {'leader' if host == leader else 'replica'} (s)", time.monotonic() - begun)
            assert becomes(partial(refuses, cluster, host), False, STRAYED_S), f"{host}: the rules stay"
    assert cluster.leader("postgres") == leader
    assert_gaps(shop, measured, READS_BACK_S, RESTARTED_DCS_S)


def asks_elsewhere(cluster: LabCluster, host: str) -> bool:
    """Whether Patroni has just sent something to the dcs member of another host; what it left stays open unused."""
    found = cluster.inside(host, "ss", "-HtnpiO", "state", "established", "dport = :2379").splitlines()
    sent_ms = [
        int(next((word[8:] for word in line.split() if word.startswith("lastsnd:")), "0"))
        for line in found
        if '"patroni"' in line and "127.0.0.1:2379" not in line
    ]
    return any(each < 1500 for each in sent_ms)


def refuses(cluster: LabCluster, host: str) -> bool:
    """Whether connections to the dcs members of other hosts are refused."""
    return "holdfast_local_dcs" in cluster.inside(host, "nft", "list", "tables")


def becomes(true: Callable[[], bool], wanted: bool, within_s: float) -> bool:
    """Wait until something is as wanted, for so long at most; return whether it is."""
    begun = time.monotonic()
    while (found := true()) is not wanted and time.monotonic() - begun < within_s:
        time.sleep(0.25)
    return found is wanted


def end(cluster: LabCluster, host: str, ending: ProcessEnd) -> None:
    """End a process, and see that it did end: a fault without effect shows nothing."""
    before = cluster.inside(host, *ending.ask).strip()
    assert before.isdecimal(), f"{ending.name}: it does not run on {host}"
    assert before != "0", f"{ending.name}: it does not run on {host}"
    # Patroni was once seen not to end until systemd ended it, after 90 s; another one led long before.
    cluster.inside(host, *ending.argv, timeout_s=100)
    # A signal is sent, not awaited: on a busy computer the old process is named for a moment longer.
    limit_s = time.monotonic() + ENDED_WITHIN_S
    while cluster.inside(host, *ending.ask).strip() == before:
        assert time.monotonic() < limit_s, f"{ending.name}: it did not end on {host}"
