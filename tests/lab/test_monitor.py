"""What is watched during a drill, on real machines: a planned change, and an address that two hold for a while."""

import asyncio
import time
from dataclasses import replace

import pytest

from holdfast.core.contract.hooks.faults import HYPERVISOR
from holdfast.core.opening import address_of
from holdfast.ssh.client import connect
from holdfast.ssh.connection import Wire
from holdfast.ssh.local import LocalWire
from holdfast.state.vault import Vault
from holdfast.testing.drills.monitoring.monitor import Monitor, Observations
from holdfast.testing.drills.monitoring.samples import ADDRESS_ROLE
from tests.support.lab.cluster import LabCluster
from tests.support.lab.measurements import Measured

pytestmark = pytest.mark.lab

PERIOD_S = 0.25
# A machine that stands still must find its connection as it was.
TIMEOUT_S = 120.0
TWICE_S = 5.0


def monitor_of(cluster: LabCluster) -> Monitor:
    async def open_wire(place: str) -> Wire:
        if place == HYPERVISOR:
            return LocalWire()
        return await connect(
            replace(address_of(cluster.file, cluster.design.spec, place), keepalive_timeout_s=TIMEOUT_S)
        )

    hidden = Vault.beside(cluster.file).secret_names()
    return Monitor(cluster.design, open_wire, secret_names=hidden, hypervisor=True, period_s=PERIOD_S)


def interface_of(cluster: LabCluster, host: str) -> str:
    address = cluster.design.spec.host(host).address
    return cluster.inside(host, "ip", "-oneline", "-4", "address", "show", "to", address).split()[1]


def hold_twice(cluster: LabCluster, host: str) -> tuple[float, float]:
    """Give the floating address to a second host for a while; return when it surely was there."""
    place = (f"{cluster.vip}/32", "dev", interface_of(cluster, host))
    cluster.inside(host, "ip", "address", "add", *place)
    begun_s = time.monotonic()
    try:
        time.sleep(TWICE_S)
    finally:
        ended_s = time.monotonic()
        cluster.inside(host, "ip", "address", "del", *place)
    return begun_s, ended_s


def texts(seen: Observations, word: str) -> list[str]:
    return [each.text for each in seen.moments if each.kind == "role" and word in each.text]


@pytest.mark.long
def test_a_switchover_is_seen_as_it_is_and_breaks_nothing(cluster: LabCluster, measured: Measured) -> None:
    before = cluster.leader("postgres")
    after = next(host for host in cluster.hosts if host != before)

    async def drill() -> tuple[Observations, float]:
        async with monitor_of(cluster) as monitor:
            begun_s = time.monotonic()
            await asyncio.to_thread(cluster.holdfast, "switchover", "--to", after, "-y")
            return await monitor.gather(fault_s=begun_s), begun_s

    seen, begun_s = asyncio.run(drill())
    led = [text.split()[0] for text in texts(seen, "leads the database")]
    assert led in ([before, after], [before, "nobody", after])
    assert [text.split()[0] for text in texts(seen, "cache")] == [cluster.leader("valkey")]
    held = [text.split()[0] for text in texts(seen, ADDRESS_ROLE)]
    assert held == [cluster.leader("keepalived")], texts(seen, ADDRESS_ROLE)
    assert [each.text for each in seen.violations] == []
    assert list(seen.phases_s.values()) == sorted(seen.phases_s.values())
    assert {"promote", "route"} <= seen.phases_s.keys()
    milestones = [each for each in seen.moments if each.kind == "milestone"]
    assert any(each.host == after and each.text.startswith("promote") and each.at_s > begun_s for each in milestones)
    assert seen.journals.keys() == {member.name for member in cluster.design.members}
    assert seen.journals[f"postgres@{after}"]
    cluster.refuse_secrets("\n".join(seen.journals.values()), "the journals")
    for phase, after_s in seen.phases_s.items():
        measured(f"{phase} after (s)", after_s)


@pytest.mark.long
def test_a_second_holder_of_the_address_is_seen_with_its_duration(cluster: LabCluster, measured: Measured) -> None:
    holder = cluster.leader("keepalived")
    second = next(host for host in cluster.hosts if host != holder)

    async def drill() -> tuple[Observations, float, float]:
        async with monitor_of(cluster) as monitor:
            begun_s, ended_s = await asyncio.to_thread(hold_twice, cluster, second)
            await asyncio.sleep(1.0)
            return await monitor.gather(), begun_s, ended_s

    seen, begun_s, ended_s = asyncio.run(drill())
    assert len(seen.violations) == 1, [each.text for each in seen.violations]
    (found,) = seen.violations
    assert found.text.startswith(f"{ADDRESS_ROLE}: {' and '.join(sorted((holder, second)))} at once")
    assert found.until_s is not None
    # It was there a little before the command had ended, and a little after the next one began.
    with measured.in_time():
        assert begun_s - 1.0 <= found.at_s <= begun_s + 2 * PERIOD_S + 0.5
        assert ended_s - 2 * PERIOD_S - 0.5 <= found.until_s <= ended_s + 1.0
    assert cluster.leader("keepalived") == holder
    measured("a second holder for (s)", ended_s - begun_s)
    measured("seen for (s)", found.until_s - found.at_s)
