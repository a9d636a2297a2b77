"""A database member that cannot follow, and how much WAL an absent one may keep: what postgres-upkeep decides."""

import json
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from holdfast.engines.database.postgres.service.patroni_api import is_leading_or_streaming
from holdfast.engines.database.postgres.service.rebuild import (
    Donor,
    find_rebuild_obstacle,
    find_rebuild_reason,
    is_stalled,
    quarantine_data,
)
from holdfast.engines.database.postgres.service.sizing import slot_limit_mb, temp_limit_mb
from holdfast.engines.database.postgres.service.start import find_written_lsn
from holdfast.engines.database.postgres.service.wal import ControlData
from holdfast.host import disks, quarantine
from holdfast.host.disks import MIB
from tests.support.databases import Keys, facts

GIB = 1024 * MIB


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
    ("free_mb", "limit_mb"), [(0, 16), (400, 64), (8192, 2048), (40_000, 5120), (500_000, 32768)]
)
def test_temporary_files_may_take_a_quarter_of_the_free_space(free_mb: int, limit_mb: int) -> None:
    assert temp_limit_mb(free_mb * MIB) == limit_mb


@pytest.mark.parametrize(
    ("samples", "stalled"),
    [("777777", True), ("7-8-78", False), ("78-787", True), ("777---", False), ("---777", False), ("------", False)],
)
def test_replay_is_stalled_only_if_it_stays_idle_in_one_segment(samples: str, stalled: bool) -> None:
    assert is_stalled([sample.strip("-") for sample in samples]) is stalled


@pytest.mark.parametrize(
    ("seen", "against"),
    [
        (cluster("a leader running", "b replica running", "c quorum_standby streaming"), ""),
        (cluster("a leader running", "b replica running", "c replica creating replica"), "c is being copied"),
        (cluster("a replica running", "b replica running"), "last good copy"),
        (cluster("a leader stopped", "b replica running"), "last good copy"),
        (cluster("b leader running", "c replica streaming"), "last good copy"),
        (cluster("a leader running", "b replica running", pause=True), "paused"),
        (
            {"members": [{"name": "a", "role": "leader", "state": "running", "tags": {"corrupt": True}}]},
            "intact data",
        ),
        ({}, "last good copy"),
    ],
)
def test_data_are_given_up_only_while_another_member_leads(seen: dict[str, Any], against: str) -> None:
    assert against in find_rebuild_obstacle(seen, "b")
    assert bool(against) == bool(find_rebuild_obstacle(seen, "b"))


def test_a_leader_and_who_streams_from_it_are_left_alone() -> None:
    assert is_leading_or_streaming({"role": "primary"})
    assert is_leading_or_streaming({"role": "replica", "replication_state": "streaming"})
    assert not is_leading_or_streaming({"role": "replica", "replication_state": "in archive recovery"})
    assert not is_leading_or_streaming({"role": "replica"})


@pytest.mark.parametrize(
    ("status", "is_rebuilt"),
    [
        ({"state": "stopped"}, True),
        ({"state": "creating replica"}, False),
        ({"state": "running", "replication_state": "streaming"}, False),
        ({}, False),
    ],
)
def test_a_missing_control_file_counts_only_for_a_member_known_to_be_idle(
    tmp_path: Path, status: dict[str, str], is_rebuilt: bool
) -> None:
    (tmp_path / "PG_VERSION").write_text("17")
    api: Any = SimpleNamespace(try_get=lambda _path: status)
    assert bool(find_rebuild_reason(facts(data=str(tmp_path)), api, Donor("7", 1, 100), 0.0)) is is_rebuilt


def test_data_that_cannot_be_kept_is_deleted_only_on_request(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    data = tmp_path / "shop"
    data.mkdir()
    (data / "PG_VERSION").write_text("17")
    monkeypatch.setattr(disks, "UPLOADS_REFUSED_PERCENT", 0)
    with pytest.raises(quarantine.NoSpaceError):
        quarantine_data(facts(data=str(data)), "it is stuck")
    assert (data / "PG_VERSION").exists()
    quarantine_data(facts(data=str(data)), "an operator asked for it", may_delete=True)
    assert not list(tmp_path.rglob("PG_VERSION"))


@pytest.mark.parametrize(
    ("leader", "keys", "was_primary", "lsn"),
    [
        pytest.param("a", {}, True, 900, id="its lease still runs"),
        pytest.param("", {"sync": {"leader": "a"}}, False, 900, id="it led after the snapshot"),
        pytest.param("b", {"history": [[1, 100, ""], [2, 500, ""]]}, True, 500, id="another took over"),
        pytest.param("b", {"history": [[1, 100, ""]]}, True, None, id="another is being promoted"),
        pytest.param("b", {"history": [[2, 500, ""]]}, False, 0, id="a replica may be behind"),
        pytest.param("a", {"config": {"standby_cluster": {}}}, False, 0, id="so may a standby leader"),
    ],
)
def test_how_much_wal_a_returning_member_must_have(
    leader: str, keys: dict[str, object], was_primary: bool, lsn: int | None
) -> None:
    texts = {name: json.dumps(value) for name, value in {"status": {"optime": 900}, **keys}.items()}
    dcs = Keys(texts | {"leader": leader})
    assert find_written_lsn(facts(name="a"), dcs, ControlData("7", 2, 200, was_primary)) == lsn
