"""A host keeps its firewall, confines what answers other hosts, and in a lab reaches no service outside."""

import time
from collections.abc import Iterator

import pytest

from holdfast.components.firewall.readings import RELOADED_MARKER
from holdfast.host.waiting import holds_within
from holdfast.lab.computer import run
from holdfast.lab.plan import table_name
from holdfast.model.programs import CURRENT_VERSION
from tests.support.lab.cluster import LabCluster
from tests.support.lab.measurements import Measured

pytestmark = pytest.mark.lab

REPAIRED_WITHIN_S = 5.0
OUTSIDE = "beyond-lab"
DAMAGE = (
    "flush ruleset",
    "flush table inet holdfast",
    "flush chain inet holdfast_outgoing of-app",
    "flush set inet holdfast_outgoing closed",
    "chain inet holdfast input { policy accept; }",
)
ASK_PEERS = """
from holdfast.components.patcher.service import __main__, queries
health = queries.query_health(__main__._read_settings())
print(*health.host_errors, *sorted(member.host for member in health.members if member.component == "postgres"))
"""


def rules_of(cluster: LabCluster, host: str) -> list[str]:
    return sorted(cluster.inside(host, "nft", "--stateless", "--terse", "list", "ruleset").splitlines())


def test_a_flushed_firewall_is_reloaded_and_reported(cluster: LabCluster, measured: Measured) -> None:
    status = cluster.status()
    assert not any("FIREWALL_RELOADED" in member["warnings"] for member in status["members"])
    host = min(set(cluster.hosts) - {cluster.leader("postgres", seen=status), status["vip_holder"]})
    before = rules_of(cluster, host)

    def is_repaired() -> bool:
        return bool(cluster.inside(host, "ls", RELOADED_MARKER, check=False)) and rules_of(cluster, host) == before

    try:
        for command in DAMAGE:
            cluster.inside(host, "rm", "-f", RELOADED_MARKER)
            started_s = time.monotonic()
            cluster.inside(host, "nft", command)
            with measured.in_time():
                assert holds_within(is_repaired, REPAIRED_WITHIN_S, 0.05), command
            measured(f"reloaded after {command} (s)", time.monotonic() - started_s)
        members = cluster.healthy()["members"]
        assert [member["host"] for member in members if "FIREWALL_RELOADED" in member["warnings"]] == [host]
    finally:
        cluster.inside(host, "rm", "-f", RELOADED_MARKER)


def test_hosts_tell_each_other_their_health_from_a_sandbox(cluster: LabCluster) -> None:
    assert cluster.inside("a", "env", "-C", CURRENT_VERSION, "python3", "-Bc", ASK_PEERS).split() == cluster.hosts


@pytest.fixture
def outside_address() -> Iterator[str]:
    """A host beyond the lab's bridge. It is a network namespace, so no packet leaves this computer."""
    run(["ip", "netns", "add", OUTSIDE])
    try:
        run(["ip", "link", "add", OUTSIDE, "up", "type", "veth", "peer", "eth0", "netns", OUTSIDE])
        run(["ip", "address", "add", "10.147.9.1/30", "dev", OUTSIDE])
        run(["ip", "-netns", OUTSIDE, "address", "add", "10.147.9.2/30", "dev", "eth0"])
        run(["ip", "-netns", OUTSIDE, "link", "set", "eth0", "up"])
        yield "10.147.9.2"
    finally:
        run(["ip", "netns", "delete", OUTSIDE])


def test_machines_reach_only_web_servers_outside(cluster: LabCluster, outside_address: str) -> None:
    def count_rejected() -> int:
        chain = run(["nft", "list", "chain", "ip", table_name(cluster.lab.plan.name), "downloads_only"])
        return int(chain.partition("counter packets ")[2].split()[0])

    def is_rejected(port: int) -> bool:
        before = count_rejected()
        cluster.inside("a", "curl", "--max-time", "1", f"{outside_address}:{port}", check=False)
        return count_rejected() > before

    assert list(filter(is_rejected, (443, 22, 587, 5432))) == [22, 587, 5432]
