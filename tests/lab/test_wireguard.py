"""Two sites with public addresses only: they switch as any others, and only WireGuard passes between them."""

import time
from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from holdfast.core.contract.context import TUNNEL_INTERFACE
from holdfast.engines.system.wireguard.build import KEYS_FOLDER, PORT, PROGRAM, UNIT
from holdfast.testing.lab.plan import Topology
from tests.support.lab.cluster import LabCluster
from tests.support.lab.credentials import rotate_until
from tests.support.lab.customers import Customers
from tests.support.lab.edges import seconds_until
from tests.support.lab.measurements import Measured
from tests.support.lab.providers import rented
from tests.support.lab.sites import (
    APPLY_S,
    FOLLOWS_S,
    assert_loss_as_announced,
    follow_and_take_over,
    hosts_at,
    switch,
)

pytestmark = [pytest.mark.lab, pytest.mark.long, pytest.mark.sequential]

SPEC = """\
name: tunnel
wireguard: true
sites: {north: {}, south: {standby: true}}
hosts:
  a: 198.51.100.11
  b: 198.51.100.12
  c: 198.51.100.13
  z: {public: 203.0.113.11, site: south}
layers:
  edge: {}
  app:
    source: shop
    command: python3 -m shop
    packages: [uvicorn, python3-starlette, python3-psycopg, python3-psycopg-c, python3-redis, python3-jinja2]
  database: {}
  cache: {}
"""
# Notes each kind of IPv4 packet on a card once, in both directions and before any firewall: source, target, and what
# it is. "Unreachable" about a packet of WireGuard only repeats that packet.
CAPTURE = f"""
import socket
line, seen = socket.socket(socket.AF_PACKET, socket.SOCK_DGRAM, socket.htons(3)), set()
line.bind(("eth0", 3))

def kind(packet):
    rest = packet[4 * (packet[0] & 15):]
    if int.from_bytes(packet[6:8]) & 0x3FFF:
        return "fragment"
    if packet[9] == 1 and rest[0] == 3:
        return kind(rest[8:])
    message = int.from_bytes(rest[8:12], "little")
    ours = packet[9] == 17 and rest[:4] == ({PORT}).to_bytes(2) * 2 and 1 <= message <= 4
    return "wireguard" if ours else f"protocol-{{packet[9]}}"

with open("/root/capture", "w", buffering=1) as notes:
    while True:
        packet, (_, protocol, addressee, *_) = line.recvfrom(128)
        # The lab's bridge floods what is sent to a machine that is off, such as the operator's SSH.
        is_ours = protocol == 0x800 and addressee != socket.PACKET_OTHERHOST
        if is_ours and (note := (packet[12:16], packet[16:20], kind(packet))) not in seen:
            seen.add(note)
            print(*map(socket.inet_ntoa, note[:2]), note[2], file=notes)
"""


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LabCluster]:
    with rented(tmp_path_factory.mktemp("tunnel"), SPEC, Topology.PUBLIC) as made:
        made.holdfast("apply", "-y", timeout_s=APPLY_S)
        made.healthy(FOLLOWS_S)
        yield made


@contextmanager
def nothing_but_wireguard(cluster: LabCluster) -> Iterator[None]:
    """Capture at south's only host, where all traffic between the sites passes."""
    spec = cluster.design.spec
    cluster.inside("z", "rm", "-f", "/root/capture")
    cluster.inside("z", "tee", "/root/capture.py", stdin=CAPTURE)
    cluster.inside("z", "systemd-run", "--quiet", "--collect", "--unit=capture", "python3", "/root/capture.py")
    try:
        seconds_until(lambda: "wireguard" in cluster.inside("z", "cat", "/root/capture", check=False))
        yield
        cluster.inside("z", "systemctl", "is-active", "capture")
    finally:
        cluster.inside("z", "systemctl", "stop", "capture", check=False)
    north = {host.public for host in spec.at("north").hosts} | {host.address for host in spec.hosts}
    notes = map(str.split, cluster.inside("z", "cat", "/root/capture").splitlines())
    between = [note for note in notes if north.intersection(note)]
    assert {kind for *_, kind in between} == {"wireguard"}, between


@contextmanager
def shopping(cluster: LabCluster) -> Iterator[Customers]:
    """Customers who stay at south, which relays while north is in charge."""
    url = f"https://{cluster.design.spec.host('z').public}"
    with cluster.lab.outside(), Customers(url, cluster.authority, 5, 5) as customers:
        customers.shop_calmly()
        yield customers


def private_keys(cluster: LabCluster) -> set[str]:
    return {cluster.inside(host, "cat", f"{KEYS_FOLDER}/key").strip() for host in cluster.hosts}


def test_no_private_key_leaves_its_host(cluster: LabCluster) -> None:
    keys = private_keys(cluster)
    assert len(keys) == len(cluster.hosts)
    here = b"".join(path.read_bytes() for path in (cluster.folder / ".holdfast").rglob("*") if path.is_file())
    assert not any(key.encode() in here for key in keys)
    cluster.holdfast("plan", "--exit-code")


def test_planned_switches_lose_nothing(cluster: LabCluster, measured: Measured) -> None:
    with nothing_but_wireguard(cluster), shopping(cluster) as customers:
        for site in ("south", "north"):
            switch(cluster, site)
            assert cluster.healthy(FOLLOWS_S)["sites"]["in_charge"] == site
            customers.shop_calmly()
    measured("planned switches: orders, none lost", customers.assert_nothing_lost())
    measured("planned switches: longest time without an order (s)", customers.writes_gap_s())


def test_a_lost_site_costs_what_was_announced_and_returns(cluster: LabCluster, measured: Measured) -> None:
    north = hosts_at(cluster, "north")
    with nothing_but_wireguard(cluster):
        with shopping(cluster) as customers:
            cluster.lab.power_off(*north)
            begun = time.monotonic()
            said = switch(cluster, "south", "--lost", "north")
            customers.shop_calmly()
        cluster.power("on", *north)
        follow_and_take_over(cluster, measured)
    back_s = assert_loss_as_announced(customers, said, begun, measured)
    with measured.in_time():
        assert back_s < 60


def test_nothing_leaves_in_the_clear_without_the_tunnel_and_apply_brings_it_back(cluster: LabCluster) -> None:
    with nothing_but_wireguard(cluster):
        cluster.inside("z", "systemctl", "stop", UNIT)
        cluster.inside("z", "ping", "-c", "1", "-W", "1", cluster.design.spec.host("a").address, check=False)
        assert cluster.status()["health"] != "healthy"
        cluster.holdfast("apply", "-y", timeout_s=APPLY_S)
        cluster.healthy(FOLLOWS_S)


def test_a_rotation_that_is_killed_goes_on_and_replaces_all_keys(cluster: LabCluster, measured: Measured) -> None:
    before = private_keys(cluster)
    with nothing_but_wireguard(cluster), shopping(cluster) as customers:
        rotate_until(cluster, "b: step use the new key")
        cluster.holdfast("secret", "rotate", "-y", timeout_s=2 * APPLY_S)
        customers.shop_calmly()
    assert before.isdisjoint(private_keys(cluster))
    known = {
        key for host in cluster.hosts for key in cluster.inside(host, "wg", "show", TUNNEL_INTERFACE, "peers").split()
    }
    assert known == {cluster.inside(host, PROGRAM, "show").strip() for host in cluster.hosts}
    cluster.holdfast("plan", "--exit-code")
    measured("rotation: orders, none lost", customers.assert_nothing_lost())
    measured("rotation: longest time without an order (s)", customers.writes_gap_s())


def test_remove_leaves_neither_interface_nor_key(cluster: LabCluster) -> None:
    cluster.holdfast("remove", "-y", timeout_s=APPLY_S)
    for host in cluster.hosts:
        assert TUNNEL_INTERFACE not in cluster.inside(host, "ip", "link")
        cluster.inside(host, "test", "!", "-e", KEYS_FOLDER)
