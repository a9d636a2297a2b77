"""The load that the planner expects, and the servers that it proposes for it."""

import pytest

from holdfast.features.init.planning.prices import read_prices
from holdfast.features.init.planning.propose import propose
from holdfast.features.init.planning.reading import interpret_answers
from holdfast.features.init.planning.size import estimate_load, size_servers

PRICES = read_prices()
EVERYTHING = frozenset({"app", "database", "files", "backup", "logs", "metrics"})


def test_the_load_follows_from_the_busiest_minutes_of_next_year() -> None:
    # 30 visits an order, 8 requests each, 3 times as many, 12 % of them in an hour, twice that at its peak.
    found = estimate_load(interpret_answers({"business": "shop", "traffic": "1000 orders a day", "growth": "twice"}))
    assert found.planned_per_s == pytest.approx(96)


def test_more_servers_do_not_relieve_the_leader() -> None:
    # 39 processors with the cluster's quarter: a fifth for the leader, and the rest for the servers that are left.
    answers = interpret_answers({"traffic": "273 rps", "peak": "1", "growth": "none", "page_ms": "80"})
    shapes = ((3, 1), (5, 1), (5, 2), (30, 1))
    found = [size_servers(answers, PRICES, [EVERYTHING] * count, dead)[0].server.processors for count, dead in shapes]
    assert found == [32, 16, 32, 16]


def test_a_disk_has_room_for_all_that_its_server_keeps() -> None:
    answers = interpret_answers(
        {"data": "70 GB", "data_growth": "30 GB", "uploads": "50 GB", "uploads_growth": "none"}
    )
    # System 20, database 150, trial restore 100, uploads 50, backups 150 + 60, logs 10, metrics 8: 548 of 685.
    assert size_servers(answers, PRICES, [EVERYTHING] * 3, 1)[0].need.disk_gb == 700


def test_logs_get_room_for_as_long_as_they_are_kept() -> None:
    # 744,000 lines a day, 50 bytes each.
    assert (
        estimate_load(
            interpret_answers({"business": "shop", "traffic": "5000 visits a day", "logs": "10 years"})
        ).logs_gb
        == 140
    )


def test_only_disks_that_are_bought_are_planned_for_three_years() -> None:
    given = {"data": "10 GB", "data_growth": "doubling"}
    assert [estimate_load(interpret_answers(given | {"hosting": each})).data_gb for each in ("Hetzner", "own")] == [
        20,
        80,
    ]


@pytest.mark.slow
def test_every_disk_that_the_plan_asks_for_is_in_the_price() -> None:
    given = {"hosting": "own", "existing": "3 with 16 cores, 64 GB, 2 TB", "data": "500 GB", "data_growth": "none"}
    found = propose(interpret_answers(given), PRICES, "own")[0].cluster
    assert found
    assert dict(found.costs)["disks"] == pytest.approx(3 * found.sizes[0].need.disk_gb * PRICES.own_disk_gb, abs=1)


@pytest.mark.slow
@pytest.mark.parametrize("per_s", [10, 13, 28])
def test_new_servers_last_for_the_year_that_was_planned(per_s: int) -> None:
    found = propose(interpret_answers({"traffic": f"{per_s} rps", "peak": "1"}), PRICES, "new")[0]
    assert found.cluster
    assert all(size.server.processors >= size.need.processors for size in found.cluster.sizes)


def test_a_shorter_horizon_keeps_the_growth_rate() -> None:
    given = {"traffic": "10 rps", "peak": "1", "growth": "4x", "data": "10 GB", "data_growth": "4x"}
    found = estimate_load(interpret_answers(given | {"horizon": "6 months"}))
    assert (found.planned_per_s, found.data_gb) == pytest.approx((20, 20))


@pytest.mark.slow
@pytest.mark.parametrize(
    ("outage", "budget", "chosen"),
    [("5h", "200", "cluster of 3"), ("5h", "30", "single server"), ("8h", "200", "single server")],
)
def test_a_repair_by_hand_needs_a_margin_if_failover_is_affordable(outage: str, budget: str, chosen: str) -> None:
    found = propose(interpret_answers({"software": "Python", "outage": outage, "budget": budget}), PRICES, "shop")[0]
    assert found.cluster
    assert (found.cluster.name, found.refusals) == (chosen, ())
