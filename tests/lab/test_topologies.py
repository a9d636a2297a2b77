"""The networks of providers as the lab plays them, on bare machines: who reaches whom, the API, and faults."""

import json
import socket
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace

import pytest

from holdfast.core.contract.hooks.faults import Injection
from holdfast.testing.lab import machine, router, topology
from holdfast.testing.lab.api.cloud import resource_id
from holdfast.testing.lab.computer import run, run_unchecked
from holdfast.testing.lab.hypervisor import LabHypervisor
from holdfast.testing.lab.lab import Lab
from holdfast.testing.lab.plan import LabPlan, Topology, find_machine
from holdfast.testing.lab.steps import new_lab
from tests.support.lab.cluster import CLI, LabCluster
from tests.support.lab.edges import seconds_until
from tests.support.lab.providers import furnished
from tests.support.lab.traces import traces

pytestmark = [pytest.mark.lab, pytest.mark.long]

A, B, VIP = "198.51.100.11", "198.51.100.12", "198.51.100.100"
SPEC = f"""
name: topology
network: 10.95.0.0/16
hosts:
  a: {{address: 10.95.1.11, public: {A}}}
  b: {{address: 10.95.2.12, public: {B}}}
layers:
  edge: {{vip: {VIP}, announce: {{command: "true", dry_run: "true"}}}}
  app: {{source: shop, command: python3 -m shop}}
"""
# Arguments: an address. Prints how long its SSH server took to accept (s), or nothing.
CONNECT = """
import socket, sys, time
begun = time.monotonic()
socket.create_connection((sys.argv[1], 22), 1)
print(time.monotonic() - begun)
"""
# Arguments: method, path, body. Prints what the API or the metadata service answers.
ASK = f"""
import sys, urllib.request as http
method, path, body = sys.argv[1:]
request = http.Request("{topology.ENDPOINT}" + path, body.encode(), {{"Authorization": "Bearer any"}}, method=method)
print(http.urlopen(request, timeout=5).read().decode())
"""


@pytest.fixture(scope="module", params=[each for each in Topology if each is not Topology.PLAIN])
def played(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[LabCluster]:
    made = furnished(tmp_path_factory.mktemp(request.param), SPEC)
    plan = new_lab(made.file, made.design, bare=True, topology=request.param).plan
    if plan.topology is Topology.PUBLIC:
        plan = replace(plan, network="10.95.1.0/24", other_networks=("10.95.2.0/24",))
    made.lab = Lab(plan, print)
    try:
        made.lab.up()
        yield made
    finally:
        made.lab.down()
    assert traces(made.lab) == []


def connects_s(played: LabCluster, host: str, address: str) -> float:
    """How long a connection from a machine takes, 0 when it fails."""
    return float(played.inside(host, "python3", "-c", CONNECT, address, check=False) or 0)


def between_hosts(plan: LabPlan, host: str) -> str:
    one = find_machine(plan, host)
    return one.public if plan.topology is Topology.PUBLIC else one.address


def from_outside(played: LabCluster, address: str) -> bool:
    with played.lab.outside():
        return machine.answers_ssh(address, 1.5)


@contextmanager
def injected(fault: Injection) -> Iterator[None]:
    for argv in fault.inject:
        run(argv)
    try:
        yield
    finally:
        for argv in fault.heal:
            run(argv)


def test_the_outside_reaches_public_addresses_only(played: LabCluster) -> None:
    assert from_outside(played, A)
    assert not from_outside(played, "10.95.1.11")
    here = run(["ip", "-4", "route", "show", "table", "all"])
    assert "198.51.100." not in here
    assert "10.95." not in here
    assert "holdfast lab outside" in run_unchecked([*CLI, "plan", "--file", str(played.file)]).stderr
    # A plan would wait for a whole preflight.
    played.holdfast("check", "drift", expect=None)
    assert (played.folder / ".holdfast/known_hosts.json").exists()


def test_machines_reach_each_other_and_their_packages(played: LabCluster) -> None:
    took_s = connects_s(played, "a", between_hosts(played.lab.plan, "b"))
    assert took_s > (router.ROUND_TRIP_S if played.lab.plan.other_networks else 0)
    assert connects_s(played, "a", B)
    fetch = (
        '/usr/lib/apt/apt-helper download-file "$(apt-get update --print-uris | head -1 | cut -d \\\' -f 2)" /tmp/x'
    )
    played.inside("a", "sh", "-c", fetch)


def test_cards_are_as_the_provider_makes_them(played: LabCluster) -> None:
    plan = played.lab.plan
    found = {each["ifname"]: each for each in json.loads(played.inside("a", "ip", "-json", "-4", "address"))}
    for card in topology.machine_interfaces(plan, plan.machines[0]):
        addresses = tuple(f"{each['local']}/{each['prefixlen']}" for each in found[card.name]["addr_info"])
        assert (found[card.name]["mtu"], addresses) == (card.mtu, card.addresses)
    played.inside("a", "tee", "/proc/sys/net/ipv4/ip_nonlocal_bind", stdin="1")
    played.inside("a", "ip", "tuntap", "add", "dev", "tunnel", "mode", "tun")
    assert played.inside("a", "systemctl", "is-system-running", "--wait", check=False) == "running\n"


def test_a_floating_address_moves_only_as_the_provider_wants(played: LabCluster) -> None:
    plan = played.lab.plan
    if not topology.anchor_address(plan, find_machine(plan, "b")):
        played.inside("b", "ip", "address", "add", f"{VIP}/32", "dev", "eth0")
    if plan.topology is not Topology.LAYER2:
        assert not from_outside(played, VIP)
        played.inside("b", "python3", "-c", ASK, *order(played))
    seconds_until(lambda: from_outside(played, VIP), 10)
    with played.lab.outside(), socket.create_connection((VIP, 22), 2):
        assert f"{topology.OUTSIDE_ADDRESS}:" in played.inside("b", "ss", "-Htn", "state", "connected")


def order(played: LabCluster) -> tuple[str, str, str]:
    """The request by which b asks for the floating address."""
    if played.lab.plan.topology is Topology.ROUTED:
        own = played.inside("b", "python3", "-c", ASK, "GET", "/hetzner/v1/metadata/instance-id", "")
        return "POST", f"/v1/floating_ips/{resource_id(VIP)}/actions/assign", json.dumps({"server": int(own)})
    if played.lab.plan.topology is Topology.ANCHOR:
        own = played.inside("b", "python3", "-c", ASK, "GET", "/metadata/v1/id", "")
        return "POST", f"/v2/reserved_ips/{VIP}/actions", json.dumps({"type": "assign", "droplet_id": int(own)})
    return "PUT", f"/addresses/{VIP}/b", ""


def test_cables_are_cut_slowed_and_healed(played: LabCluster) -> None:
    below, other = LabHypervisor(played.lab.plan), between_hosts(played.lab.plan, "b")
    for directions in ((("a", "b"),), (("a", ""), ("", "a"))):
        run(below.cut(directions).inject[0])
        assert not connects_s(played, "a", other)
        assert from_outside(played, A)
        played.lab.heal()
        seconds_until(lambda: connects_s(played, "a", other), 5)
    run(below.delay("a", 100, 0).inject[0])
    assert connects_s(played, "a", other) > 0.2
    played.lab.heal()
    assert 0 < connects_s(played, "a", other) < 0.2


def test_after_a_power_cut_cloud_init_writes_the_hosts_file_again(played: LabCluster) -> None:
    played.inside("a", "sh", "-c", "echo 192.0.2.1 ours >>/etc/hosts; sync /etc/hosts")
    begun = time.monotonic()
    with injected(LabHypervisor(played.lab.plan).power_off("a")):
        assert not from_outside(played, A)
    print(f"off and on again in {time.monotonic() - begun:.1f} s")
    hosts = played.inside("a", "cat", "/etc/hosts")
    assert "manage_etc_hosts" in hosts
    assert "ours" not in hosts
    assert connects_s(played, "b", between_hosts(played.lab.plan, "a"))
