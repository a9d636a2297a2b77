"""A health gate waits for a member that needs longer than its timeout, as long as it makes progress."""

import asyncio
import re
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from holdfast.core.apply.gate import wait_for
from holdfast.core.context import RunContext
from holdfast.core.contract.member import Member
from holdfast.core.errors import GateError
from holdfast.core.opening import open_cluster
from tests.support.lab.cluster import LabCluster, own_cluster

pytestmark = [pytest.mark.lab, pytest.mark.long]

SPEC = """\
name: catching
hosts:
  a: {address: 10.186.0.11}
  b: {address: 10.186.0.12}
  c: {address: 10.186.0.13}
layers:
  database: {}
  cache: {}
"""
GATE_TIMEOUT_S = 20.0
# About 400 MB, in the table and in the WAL.
FILL = "CREATE TABLE ballast AS SELECT repeat(md5(n::text), 30) FROM generate_series(1, 400000) AS n"
SLOW_REPLICATION = """table inet slow {
    chain input {
        type filter hook input priority -10
        tcp sport 5432 limit rate over 7 mbytes/second burst 1 mbytes drop
    }
}
"""


@pytest.fixture(scope="module")
def lab(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LabCluster]:
    with own_cluster(tmp_path_factory, "catching", SPEC) as cluster:
        cluster.holdfast("apply", "-y", timeout_s=600)
        yield cluster


def pass_gate(lab: LabCluster, host: str) -> str:
    """Wait for a member of the database; return what the gate has shown. Raises GateError."""
    cluster, lines = open_cluster(lab.file), list[str]()

    async def wait() -> None:
        async with cluster.require_fleet() as fleet:
            ctx = RunContext(lab.design, fleet, {}, "", Path, lambda event: lines.append(event.text), GATE_TIMEOUT_S)
            await wait_for(ctx, [Member("postgres", host)])

    try:
        asyncio.run(wait())
    finally:
        print(*lines[::8], sep="\n")
    return "\n".join(lines)


def test_a_gate_waits_for_a_replica_that_catches_up(lab: LabCluster) -> None:
    leader = lab.leader("postgres")
    replica = next(host for host in lab.hosts if host != leader)
    lab.inside(replica, "systemctl", "stop", "patroni")
    lab.inside(leader, "runuser", "-u", "postgres", "--", "psql", "-c", FILL, timeout_s=180)
    with pytest.raises(GateError, match="not healthy within 20 s:"):
        pass_gate(lab, replica)
    lab.inside(replica, "nft", "-f", "-", stdin=SLOW_REPLICATION)
    lab.inside(replica, "systemctl", "start", "patroni")
    begun_s = time.monotonic()
    shown = pass_gate(lab, replica)
    print(f"healthy after {time.monotonic() - begun_s:.0f} s")
    assert time.monotonic() - begun_s > 1.5 * GATE_TIMEOUT_S
    assert re.search(r"behind the leader\)  [\d.]+ MB/s, \d+ MB and about \d+ s left", shown)


def test_a_rebuild_shows_its_rate(lab: LabCluster) -> None:
    replica = next(host for host in lab.hosts if host != lab.leader("postgres"))
    done = lab.holdfast("host", "replace", replica, "--layer", "database", "-y")
    print(done.stdout, done.stderr)
    assert re.search(r"from the leader.*  [\d.]+ MB/s", done.stdout + done.stderr)
