"""Hosts that run only an application agree on its single worker, and root there gets nothing else of etcd."""

import json
import time
from collections.abc import Iterator
from itertools import pairwise
from pathlib import Path
from typing import Any

import pytest

from holdfast.common.grouping import group_by_key
from holdfast.config.load import load
from holdfast.core.design.design import make_design
from holdfast.engines.database.etcd.broker import PORT, UNIT
from holdfast.host.dcs import decode_base64, encode_base64
from tests.support.lab.cluster import CLI, LabCluster, own_cluster
from tests.support.lab.installed import run
from tests.support.lab.measurements import Measured
from tests.support.project import ROOT

pytestmark = [pytest.mark.lab, pytest.mark.long, pytest.mark.sequential]

# A commit whose guards spoke to etcd themselves.
BEFORE_THE_BROKER = "3f6447ee58b819c579049765ae4c23e15f1fe683"
MEMBERS, HOSTS = "abc", "abcvw"
SPEC = """\
name: broker
hosts: {a: 10.87.47.11, b: 10.87.47.12, c: 10.87.47.13, v: 10.87.47.21, w: 10.87.47.22}
layers:
  database: {hosts: [a]}
  dcs: {hosts: [a, b, c]}
  app:
    hosts: [v, w]
    source: beat
    command: python3 -m http.server 8000
    health: /
    workers: {beat: {command: python3 beat.py, single: true}}
    schedule: {tick: {command: "true", at: "*:*:0/10"}}
"""
LEADER = "/holdfast/broker/leader"
READ = ("/v3/kv/range", {"key": encode_base64(LEADER)})
TAKEN_OVER_S = 30.0


@pytest.fixture(scope="module")
def machines(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LabCluster]:
    # With the example's packages it needs no image of its own.
    packages = ", ".join(make_design(load(ROOT / "cluster.yaml")).packages())
    with own_cluster(tmp_path_factory, "broker", f"{SPEC}    packages: [{packages}]\n", "beat") as made:
        yield made


def runs(cluster: LabCluster) -> list[tuple[float, float, str]]:
    """Return the first and last beat of each process of the worker, and its host. Fails if two ever overlapped."""
    lines = {host: cluster.inside(host, "cat", "/var/lib/app/beats.log", check=False).splitlines() for host in HOSTS}
    beats = group_by_key(((host, pid), float(at)) for host in HOSTS for pid, at in map(str.split, lines[host]))
    found = sorted((own[0], own[-1], host) for (host, _), own in beats.items())
    assert all(one[1] < other[0] for one, other in pairwise(found)), found
    return found


def worker(cluster: LabCluster, but: str = "") -> str:
    """Wait until the worker beats on any host but one; return that host."""
    begun = time.time()
    while not (found := [host for _, last, host in runs(cluster) if last > begun and host != but]):
        assert time.time() - begun < TAKEN_OVER_S
        time.sleep(0.5)
    return found[-1]


def longest_pause_s(cluster: LabCluster, since: int) -> float:
    """Return the longest pause of the worker after so many runs."""
    return round(max(other[0] - one[1] for one, other in pairwise(runs(cluster)[since - 1 :])), 1)


def attack(cluster: LabCluster, port: int, *requests: object) -> list[set[str]]:
    """Return what root on w gets for each request to a port of a."""
    thief, address = (ROOT / "tests/support/lab/dcs_thief.py").read_text(), cluster.design.spec.host("a").address
    said = cluster.inside("w", "python3", "-", address, str(port), json.dumps(requests), stdin=thief)
    return [set(each) for each in json.loads(said)]


def etcdctl(cluster: LabCluster, words: str) -> Any:
    return json.loads(cluster.inside("a", "sh", "-c", f". /etc/profile.d/holdfast-etcd.sh; etcdctl -w json {words}"))


def test_an_upgrade_never_runs_the_worker_twice(machines: LabCluster, tmp_path: Path, measured: Measured) -> None:
    run(ROOT, "git", "-c", "safe.directory=*", "archive", "--output", tmp_path / "old.tar", BEFORE_THE_BROKER, "src")
    run(tmp_path, "tar", "-xf", "old.tar")
    run(machines.folder, *CLI, "apply", "-y", PYTHONPATH=str(tmp_path / "src"))
    worker(machines)
    assert any('"kvs"' in each for each in attack(machines, 2379, READ)[0]), "the attack works on the former version"
    before = len(runs(machines))
    machines.holdfast("apply", "-y", timeout_s=600)
    worker(machines)
    measured("longest pause of the worker (s)", longest_pause_s(machines, before))
    assert machines.data("plan")["changes"] == []


def test_root_on_a_host_with_jobs_gets_only_its_own_lock(machines: LabCluster) -> None:
    (leader,), members = etcdctl(machines, f"get {LEADER}")["kvs"], etcdctl(machines, "member list")["members"]
    own, lease, outside = {"lock": "app"}, str(leader["lease"]), f"../../..{LEADER}"
    direct = [
        READ,
        ("/v3/kv/put", {"key": encode_base64(LEADER), "value": encode_base64("w")}),
        ("/v3/lease/revoke", {"ID": lease}),
        ("/v3/cluster/member/remove", {"ID": str(members[0]["ID"])}),
    ]
    for port in (2379, 2380):
        assert attack(machines, port, READ) == [{"closed"}]
    # As if it could forge the address of a member.
    machines.inside("a", "nft", "insert rule inet holdfast input tcp dport { 2379, 2380 } accept")
    for port in (2379, 2380):
        assert attack(machines, port, *direct) == [{"no handshake"}] * len(direct)
    machines.inside("a", "systemctl", "reload", "holdfast-firewall")
    tries = [
        *((path, own | body, "403") for path, body in direct),
        ("/read", {"lock": "database", "name": "leader"}, "403"),
        ("/read", own | {"name": outside, "range_end": encode_base64("\0")}, '{"text": ""}'),
        ("/write", own | {"name": f"../{outside}", "text": "w", "lease": lease}, "{}"),
        ("/write", own | {"name": "large", "text": "x" * 1024}, "403"),
        ("/take", own | {"lease_s": 10, "lease": lease}, '{"lease": ""}'),
        ("/renew", own | {"lease": lease}, '{"held": false}'),
        ("/release", own | {"lease": lease}, "{}"),
        ("/read", own | {"name": "host"}, json.dumps({"text": worker(machines)})),
    ]
    # Keys for other purposes get no handshake, and the issuer's own certificate has no address.
    expected = [{"no handshake", "403", each[2]} for each in tries]
    assert attack(machines, PORT, *(each[:2] for each in tries)) == expected
    assert etcdctl(machines, f"get {LEADER}")["kvs"] == [leader]
    assert etcdctl(machines, "member list")["members"] == members


def test_the_worker_outlasts_two_brokers_and_leaves_a_cut_off_host(machines: LabCluster, measured: Measured) -> None:
    first, before = worker(machines), len(runs(machines))
    machines.inside("a", "systemctl", "kill", "--signal=STOP", UNIT)
    machines.inside("b", "systemctl", "stop", UNIT)
    # Longer than a lease.
    time.sleep(12)
    assert (worker(machines), len(runs(machines))) == (first, before)
    assert [each["host"] for each in machines.status()["members"] if "LOCK_BROKER_DOWN" in each["warnings"]] == ["b"]
    with machines.cut_between([first], MEMBERS):
        worker(machines, but=first)
    measured("another host had taken over after (s)", longest_pause_s(machines, before))
    for host in "ab":
        machines.inside(host, "systemctl", "restart", UNIT)


def test_worker_and_job_come_back_after_etcd_lost_all_data(machines: LabCluster) -> None:
    for host in MEMBERS:
        machines.inside(host, "sh", "-ec", "systemctl stop etcd; rm -r /var/lib/etcd/broker")
    time.sleep(8)
    for host in MEMBERS:
        machines.inside(host, "systemctl", "start", "--no-block", "etcd")
    holder = worker(machines)
    time.sleep(12)
    (note,) = etcdctl(machines, "get /holdfast-single/broker/app/jobs/tick")["kvs"]
    assert json.loads(decode_base64(note["value"]))["host"] == holder
    machines.ready()


def test_the_worker_runs_after_a_rotation(machines: LabCluster) -> None:
    machines.holdfast("secret", "rotate", "-y", timeout_s=900)
    worker(machines)


def test_the_broker_of_a_replaced_host_serves_alone(machines: LabCluster) -> None:
    machines.replace("c")
    for host in "ab":
        machines.inside(host, "systemctl", "stop", UNIT)
    time.sleep(12)
    worker(machines)
    for host in "ab":
        machines.inside(host, "systemctl", "start", UNIT)


def test_a_member_of_etcd_becomes_the_host_of_the_worker(machines: LabCluster) -> None:
    machines.edit("dcs: {hosts: [a, b, c]}", "dcs: {hosts: [a, b, v]}")
    machines.edit("hosts: [v, w]", "hosts: [c]")
    machines.holdfast("apply", "-y", timeout_s=900)
    assert worker(machines) == "c"
    assert (
        machines.inside("c", "find", "/var/lib/holdfast", "/etc", "-type", "f", "-regex", ".*/\\(dcs\\|etcd\\)/.*")
        == ""
    )
