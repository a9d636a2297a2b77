"""Limits: their trends, their list, and their warnings."""

import json
import time
from pathlib import Path

import pytest

from holdfast.core.contract.hooks.limits import list_limits
from holdfast.core.contract.warnings import Code
from holdfast.engines.database.mariadb.readings import read_member
from holdfast.engines.database.postgres.readings import read_postgres
from holdfast.engines.system.base.readings import read_host
from holdfast.host.limits import DAY_S, estimate_days_left, parse_key_shares, track_shares

IDS = {"share of ids of app.orders.id": "0.81", "days left for ids of app.orders.id": "12"}


@pytest.mark.parametrize(
    ("daily_shares", "days_left"),
    [
        ([0.25, 0.375, 0.5], 4),
        ([0.5, 0.5, 0.5], None),
        ([0.1, 0.1, 0.1, 0.9], None),
        ([0.1, 0.9, 0.8], None),
        ([0.1, 0.9], None),
    ],
)
def test_only_steady_growth_is_a_trend(daily_shares: list[float], days_left: int | None) -> None:
    assert estimate_days_left([(day * DAY_S, share) for day, share in enumerate(daily_shares)]) == days_left


def test_the_history_gives_the_time_left_and_is_seldom_written(tmp_path: Path) -> None:
    history, now = tmp_path / "history", time.time()
    history.write_text(json.dumps([(now - 2 * DAY_S, {"ids": 0.35}), (now - DAY_S, {"ids": 0.45})]))
    assert track_shares(history, {"ids": 0.55}) == {"share of ids": "0.550000", "days left for ids": "4"}
    track_shares(history, {"ids": 0.56})
    assert len(json.loads(history.read_text())) == 3
    history.write_text("garbage")
    assert track_shares(history, {"ids": 0.5}) == {"share of ids": "0.500000"}


def test_a_key_is_reported_with_a_harmless_name_once_it_matters() -> None:
    keys = ({"name": 'app."a\x1b".id', "share": 0.5}, {"name": "app.b.id", "share": 1e-6})
    assert parse_key_shares(json.dumps(["key", key]) for key in keys) == {"ids of app.?a??.id": 0.5}


def test_the_list_has_each_limit_once_and_the_nearest_first() -> None:
    host_a = {"share of disk /": "0.3", "days until Debian's support ends": "595", "days_left": "59"}
    assert [limit.describe() for limit in list_limits([("a", host_a), ("b", {"share of disk /": "0.4", **IDS})])] == [
        "ids of app.orders.id on b: 81 % used, about 12 days left",
        "disk / on b: 40 % used",
        "internal certificates on a: 59 days left",
        "Debian's support on a: 595 days left",
    ]


def test_the_leader_of_either_database_warns_of_its_keys() -> None:
    status = {"state": "running", "role": "primary"}
    state = {"phase": "runs", "members": ["a"], "position": 1, "state": 4, "role": "writer", "limits": IDS}
    for reading in (
        read_postgres({"status": status, "cluster": {}, "details": {"limits": IDS}}),
        read_member({"body": json.dumps(state)}),
    ):
        assert reading.warnings == {Code.LIMIT_NEAR: "ids of app.orders.id: 81 % used, about 12 days left"}


def test_a_host_warns_of_a_disk_that_fills_up_and_of_the_end_of_support() -> None:
    facts = {"system": "running", "container": "lxc", "share of disk /": "0.8"}
    assert read_host(facts | {"days until Debian's support ends": "181"}).warnings == {}
    warnings = read_host(facts | {"days left for disk /": "9", "days until Debian's support ends": "170"}).warnings
    assert warnings == {
        Code.DISK_NEARLY_FULL: "disk /: 80 % used, about 9 days left",
        Code.LIMIT_NEAR: "Debian's support: 170 days left",
    }
