"""What every failure would cost, foreseen by the rules that the engines follow."""

import pytest

from holdfast.core.design.design import Design
from holdfast.features.check.failures import cost_of, double_failures, find_smallest_remedy, single_failures
from tests.support.failures import TEXT, design

NO_LEADER = "the database has no quorum"


def costs(made: Design) -> dict[str, dict[str, str]]:
    """By failure and component: what does not work, and for how long."""
    every = (cost_of(made, each) for kind in (single_failures, double_failures) for each in kind(made))
    return {
        cost.failure.name: {name: f"{each.description} {each.seconds:g}" for name, each in cost.outages.items()}
        for cost in every
    }


def test_one_dead_host_of_three_costs_seconds() -> None:
    assert costs(design())["b"] == {
        "keepalived": "the floating address moves 1",
        "postgres": "the database fails over 3",
        "valkey": "the cache fails over 3",
    }


def test_two_dead_hosts_of_three_stop_writes_until_one_is_back() -> None:
    found = costs(design())["a and b"]
    assert found["postgres"] == f"{NO_LEADER} inf"
    assert found["keepalived"] == "the floating address moves 1"
    assert "app" not in found


def test_the_database_goes_on_without_the_dcs_while_all_its_hosts_are_there() -> None:
    found = costs(design())
    assert "postgres" not in found["etcd on all hosts"]
    assert found["c and etcd on all hosts"]["postgres"] == f"{NO_LEADER} inf"


@pytest.mark.parametrize(
    ("promises", "dead", "lasts"),
    [
        ("{durability: availability}", "a", False),
        # Two of five dead: one may have been the leader, the other the only one with its last commits.
        ("{durability: availability}", "a and b", True),
        ("{durability: performance, rpo: 5s}", "a and b", False),
        ("{durability: protection}", "a", False),
    ],
)
def test_what_a_commit_waits_for_decides_who_may_lead(promises: str, dead: str, lasts: bool) -> None:
    five = TEXT.replace("c: 10.5.0.3}", "c: 10.5.0.3, d: 10.5.0.4, e: 10.5.0.5}") + f"promises: {promises}\n"
    assert costs(design(five))[dead]["postgres"].endswith(" inf") is lasts


def test_the_smallest_change_that_helps_is_named() -> None:
    crowded = TEXT.replace(
        "{a: 10.5.0.1, b: 10.5.0.2, c: 10.5.0.3}",
        "{a: {address: 10.5.0.1, zone: x}, b: {address: 10.5.0.2, zone: x}, c: {address: 10.5.0.3, zone: y}}",
    )
    assert find_smallest_remedy(design().spec) == ""
    assert find_smallest_remedy(design(crowded).spec) == "move a out of zone x"


@pytest.mark.parametrize(("edge", "seconds"), [("{}", "inf"), ("{trusted_proxies: [10.5.0.9]}", "15")])
def test_without_a_floating_address_a_dead_edge_costs_visitors(edge: str, seconds: str) -> None:
    assert costs(design(TEXT.replace("{vip: 10.5.0.100}", edge)))["a"]["nginx"].endswith(f" {seconds}")
