"""Backups on real machines: a place that was away gets all it missed, and no failover tears the log."""

import time
from typing import Any

import pytest

from lab.cluster import LabCluster
from lab.measurements import Measured

pytestmark = [pytest.mark.lab, pytest.mark.long]

# A row, and the end of the segment that it is in.
WRITE = "insert into seen default values; select pg_switch_wal();"
GONE_ON_WITHIN_S = 30.0
FILLED_WITHIN_S = 90.0


def test_a_place_that_was_away_and_a_dead_leader_leave_no_gap(cluster: LabCluster, measured: Measured) -> None:
    def sql(text: str) -> None:
        psql = ("runuser", "-u", "postgres", "--", "psql", "-qXAt", "-c", text)
        cluster.inside(cluster.leader("postgres", within_s=60), *psql)

    def places() -> dict[str, Any]:
        return {each["place"]: each for each in cluster.data("backup", "list")["backups"]}

    def until(what: str, limit_s: float, *hosts: str) -> None:
        """Write until all that was committed before now can be restored from these hosts."""
        begun_s, now = time.monotonic(), time.strftime("%Y-%m-%dT%H:%M:%S", time.gmtime())
        while True:
            sql(WRITE)
            found = places()
            if all((found[host]["restorable_to"] or "") > now and not found[host]["gaps"] for host in hosts):
                break
            assert time.monotonic() - begun_s < limit_s, f"{what}: {found}"
        measured(f"{what} (s)", time.monotonic() - begun_s)

    cluster.edit("  database: {", "  backup: {}\n  database: {")
    cluster.holdfast("apply", "-y", timeout_s=400)
    cluster.holdfast("plan", "--exit-code")
    sql("create table seen (at timestamptz default clock_timestamp())")
    cluster.holdfast("backup", "run", "-y")
    cluster.holdfast("backup", "check")
    assert cluster.let_in("b", 8432) == {"archive"}
    cluster.holdfast("switchover", "--to", "b", "-y")
    cluster.power("off", "c")
    until("a dead place held the other one up for", GONE_ON_WITHIN_S, "b")
    # What c has missed is on the leader's disk only when that dies, and in the log of the replica that follows.
    cluster.power("off", "b")
    cluster.power("on", "c")
    until("the next leader had handed over all that was missing after", FILLED_WITHIN_S, "c")
    cluster.power("on", "b")
    until("both places were whole again after", FILLED_WITHIN_S, "b", "c")
    cluster.ready()
    sql("drop table seen")
    for name in ("away", "password", "damage"):
        cluster.holdfast("drill", "run", f"pgbackrest-{name}", "-y", timeout_s=300)
    cluster.file.write_text(cluster.spec)
    cluster.holdfast("apply", "-y")
    cluster.ready()
