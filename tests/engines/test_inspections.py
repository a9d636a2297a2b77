"""What the inspections of hosts, routers and applications suspect, and what they take for normal."""

from typing import Any

import pytest

from holdfast.core.contract.hooks.inspection import Stage, Strength
from holdfast.engines.app.inspection import read_application
from holdfast.engines.edge.haproxy.inspection import read_router
from holdfast.engines.system.base.inspection import read_host_load

TOP_USER = {"name": "gzip", "unit": "cron.service", "amount": 0.1}
DISK = {"mount": "/tmp", "free_mb": 10_000, "size_mb": 20_000, "has_inodes": True}
BUSY_HOST = {
    "pressure": {"cpu": 70, "memory": 0, "io": 5},
    "top": dict.fromkeys(("cpu", "memory_mb", "disk_mb_per_s"), TOP_USER),
    "memory_mb": 2000,
    "available_mb": 500,
    "suspended": [],
    "open_files": [],
    "units": {},
    "disks": [DISK],
    "conntrack": [100, 65536],
    "segments": [500, 2],
    "round_trips_ms": {"b": 1, "c": 2},
    "loss_shares": {"b": 0.0, "c": 0.025},
    "packet_bytes": {"b": [1500, 1500], "c": [0, 1500]},
    "silent_dns": [],
}
WORKER = {"name": "php-fpm", "state": "S", "cpu": 0.0, "wchan": "do_poll", "is_php_worker": True}
APPLICATION = {"processes": [WORKER] * 8, "unserved_s": [], "queued": 0, "php_queued": 0, "lock_waits": []}


def test_a_host_that_is_only_busy_has_no_suspect() -> None:
    assert not read_host_load(BUSY_HOST, "a").suspects


@pytest.mark.parametrize(
    ("change", "expected"),
    [
        ({"disks": [DISK | {"free_mb": 0}]}, "the disk of /tmp on a is full"),
        ({"disks": [DISK | {"has_inodes": False}]}, "has no inodes left"),
        ({"top": dict.fromkeys(("cpu", "memory_mb", "disk_mb_per_s"), TOP_USER | {"amount": 1.8})}, "cron.service"),
        ({"round_trips_ms": {"b": 200, "c": 201}}, "200 ms to b"),
        ({"loss_shares": {"b": 0.25, "c": 0.3}}, "pings from a lose 25 % to b"),
        ({"packet_bytes": {"b": [1300, 1500], "c": [1300, 1500]}}, "between a and b, c vanish, while those of 1300"),
        ({"packet_bytes": {"b": [1500, 1500], "c": [1400, 1500]}}, "between a and c vanish"),
    ],
)
def test_a_host_names_what_is_short(change: dict[str, Any], expected: str) -> None:
    (suspect,) = read_host_load(BUSY_HOST | change, "a").suspects
    assert expected in suspect.summary
    assert suspect.strength >= Strength.SATURATED


@pytest.mark.parametrize(
    ("peer", "strength", "stage"),
    [("192.0.2.7:443", Strength.SATURATED, Stage.OUTSIDE), ("127.0.0.1:5000", Strength.WEAK, None)],
)
def test_waiting_for_a_peer_weighs_more_if_nothing_else_inspects_it(
    peer: str, strength: Strength, stage: Stage | None
) -> None:
    outgoing = [{"peer": peer, "state": "ESTAB", "unanswered_s": wait_s} for wait_s in (0, 4, 9)]
    answer = APPLICATION | {"outgoing": outgoing, "unserved_s": [4]}
    (suspect,) = read_application(answer, "shop", "a", {"127.0.0.1:5000": "database"}).suspects
    assert (suspect.strength, suspect.stage) == (strength, stage)
    assert suspect.evidence == ("2 connections wait, for up to 9 s",)


def test_a_used_up_share_of_connections_names_their_holder() -> None:
    rows = [
        {"pxname": "sql_leader", "svname": "b", "scur": "63", "slim": "63", "qcur": "0"},
        {"pxname": "sql_leader", "svname": "BACKEND", "scur": "68", "slim": "100", "qcur": "5"},
    ]
    (suspect,) = read_router({"statistics": rows, "clients": {"sql_leader": {"export.service": 60}}}, "c").suspects
    assert suspect.summary == "c has used its share of connections to the database: 63 of 63; 5 more are queued"
    assert suspect.evidence == ("opened by export.service (60)",)
