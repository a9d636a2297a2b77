"""A database member that cannot follow, and how much WAL an absent one may keep: what postgres-upkeep decides."""

from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from holdfast.components.postgres.service.maintenance import (
    MIB,
    follows,
    rebuild,
    slot_limit_mb,
    why_beyond_repair,
    why_not_now,
)
from holdfast.host import commands

GIB = 1024 * MIB
# Of a lab: the replica was off until its slot and the log it needed were gone.
GONE = "FATAL:  … from WAL stream: ERROR:  requested WAL segment 0000000100000000000000A7 has already been removed"
# As PostgreSQL says it when the folder of its log was emptied.
EMPTIED = "PANIC:  could not locate a valid checkpoint record at 0/5A0000D8"
UNREADABLE = "INFO: data dir for the cluster is not empty, but system ID is invalid; consider doing reinitialize"
# A restore had left out what the replica had.
ANOTHER_LOG = """LOG:  waiting for WAL to become available at 0/4E00018
LOG:  record with incorrect prev-link 0/4C000F8 at 0/4E00028
FATAL:  terminating walreceiver process due to administrator command
"""
FORKED = (
    "LOG:  new timeline 9 forked off current database system timeline 7 before current recovery point 0/8000000\n"
)
REFUSED = 'FATAL:  could not access file "pg_cron": No such file or directory'


def cluster(*members: str, **more: Any) -> dict[str, Any]:
    """Members as ``name role state``."""
    keys = ("name", "role", "state")
    return {"members": [dict(zip(keys, each.split(maxsplit=2), strict=True)) for each in members]} | more


@pytest.mark.parametrize(
    ("disk", "free", "limit"),
    [("8 GiB", 7 * GIB, 2048), ("40 GiB", 36 * GIB, 8192), ("8 GiB, nearly full", GIB // 2, 128), ("full", 0, 64)],
)
def test_slots_may_keep_what_the_disk_can_spare(disk: str, free: int, limit: int) -> None:
    assert slot_limit_mb(0, free) == limit, disk


def test_wal_that_is_kept_already_does_not_lower_the_limit() -> None:
    assert slot_limit_mb(2 * GIB, 5 * GIB) == slot_limit_mb(0, 7 * GIB)


@pytest.mark.parametrize(
    ("journal", "told"),
    [
        (GONE, "no longer has the WAL"),
        (EMPTIED, "gone or damaged"),
        (UNREADABLE, "control file"),
        (10 * ANOTHER_LOG, "diverged from the leader's"),
        (60 * FORKED, "diverged from the leader's"),
    ],
)
def test_a_replica_without_its_wal_is_beyond_repair(journal: str, told: str) -> None:
    assert told in why_beyond_repair(f"INFO: no action\n{journal}\n")


@pytest.mark.parametrize(
    "journal", ["", REFUSED, ANOTHER_LOG, 5 * FORKED, "FATAL:  could not connect to the primary: timeout"]
)
def test_what_a_copy_cannot_mend_is_no_reason_for_one(journal: str) -> None:
    assert why_beyond_repair(journal) == ""


@pytest.mark.parametrize(
    ("seen", "against"),
    [
        (cluster("a leader running", "b replica running", "c quorum_standby streaming"), ""),
        (cluster("a leader running", "b replica running", "c replica creating replica"), "c is being copied"),
        (cluster("a replica running", "b replica running"), "last good copy"),
        (cluster("a leader stopped", "b replica running"), "last good copy"),
        (cluster("b leader running", "c replica streaming"), "last good copy"),
        (cluster("a leader running", "b replica running", pause=True), "paused"),
        ({}, "last good copy"),
    ],
)
def test_data_are_given_up_only_while_another_member_leads(seen: dict[str, Any], against: str) -> None:
    assert against in why_not_now(seen, "b")
    assert bool(against) == bool(why_not_now(seen, "b"))


def test_a_leader_and_who_streams_from_it_are_left_alone() -> None:
    assert follows({"role": "primary"})
    assert follows({"role": "replica", "replication_state": "streaming"})
    assert not follows({"role": "replica", "replication_state": "in archive recovery"})
    assert not follows({"role": "replica"})


@pytest.mark.parametrize(("state", "sent"), [("streaming", []), ("in archive recovery", ["/reinitialize"])])
def test_a_replica_that_was_rewound_while_it_waited_its_turn_is_not_rebuilt(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, state: str, sent: list[str]
) -> None:
    answers = {
        "/patroni": {"role": "replica", "replication_state": state},
        "/cluster": {"members": [{"name": "a", "role": "leader", "state": "running"}]},
    }
    asked: list[str] = []
    api: Any = SimpleNamespace(try_to_ask=answers.get, ask=lambda path, *_: asked.append(path))
    facts: Any = SimpleNamespace(unit="patroni.service", upkeep=str(tmp_path))
    monkeypatch.setattr(commands, "run", lambda *_: SimpleNamespace(stdout=FORKED * 20))
    rebuild(facts, api, "c", wait_s=0.0)
    assert asked == sent
