"""The catalogue of drills is complete and faults what is there; milestones are found in real journals."""

import re

import pytest

from holdfast.drills.faults.catalogue import scenarios, unsupported_faults
from holdfast.drills.faults.targets import target_descriptions
from holdfast.drills.monitoring.journals import component_milestones
from holdfast.drills.scenario import APPLY, BAD_RELEASE, RELEASE, SWITCHOVER
from scripts.pages import DISASTERS
from tests.support.faults import design, faults
from tests.support.layouts import LAYOUTS, home, units

PHASES = {"detect", "elect", "promote", "route"}


@pytest.mark.parametrize("layout", ["three", "nine"])
def test_every_known_disaster_is_played_or_says_why_not(layout: str) -> None:
    codes = {code for scenario in scenarios(design(layout)) for code in scenario.codes}
    assert codes >= DISASTERS.keys()
    assert not codes & {each.name for each in unsupported_faults(design(layout))}


@pytest.mark.parametrize("layout", list(LAYOUTS))
def test_drills_strike_faults_that_are_there(layout: str) -> None:
    made, names = scenarios(design(layout)), faults(layout)
    assert len({scenario.name for scenario in made}) == len(made)
    for scenario in made:
        assert scenario.faults or scenario.maintenance
        assert scenario.maintenance in ("", SWITCHOVER, RELEASE, BAD_RELEASE, APPLY)
        assert scenario.title
        assert "{" not in scenario.title
        for planned in scenario.faults:
            assert planned.fault in names
            assert all(word in target_descriptions() for word in planned.target.split("+"))


def test_the_fast_suite_is_what_fits_ten_minutes() -> None:
    fast = {scenario.name for scenario in scenarios(design("three")) if scenario.is_in_fast_suite}
    assert 12 <= len(fast) <= 16
    assert {"leader-crash", "leader-power-off", "leader-isolated-with-clients", "dcs-quorum-lost"} <= fast


def test_a_public_certificate_does_not_hide_the_drill_of_the_floating_address() -> None:
    (scenario,) = (scenario for scenario in scenarios(home("dehydrated")) if scenario.name == "vip-keeper-kill")
    assert scenario.faults[0].fault == "keepalived-kill"


def test_drills_of_layers_that_are_not_there_are_left_out() -> None:
    names = {scenario.name for scenario in scenarios(design("data"))}
    assert "leader-crash" in names
    assert not [name for name in names if name.startswith(("cache", "vip", "app-", "router"))]


# Milestones


LINES = {
    "postgres": {
        "detect": 'INFO: Got response from b https://10.92.0.12:8008/patroni: {"state": "running"}',
        "elect": "INFO: promoted self to leader by acquiring session lock",
        "promote": "[1313] LOG:  database system is ready to accept connections",
    },
    "valkey": {
        "detect": "845:X 21 Nov 2026 05:29:43.119 # +sdown master cache 10.92.0.11 6379",
        "elect": "845:X 21 Nov 2026 05:29:43.268 # +elected-leader master cache 10.92.0.11 6379",
        "promote": "845:X 21 Nov 2026 05:29:44.280 # +promoted-slave slave 10.92.0.12:6379 10.92.0.12 6379 @ cache",
    },
    "keepalived": {"route": "(vip) Entering MASTER STATE"},
    "haproxy": {"route": "Server sql_leader/b is UP, reason: Layer7 check passed, code: 200, check duration: 70ms."},
}
OTHER_LINES = (
    "[99] LOG:  database system is ready to accept read-only connections",
    "845:X 21 Nov 2026 05:29:43.119 # +sdown slave 10.92.0.11:6379 10.92.0.11 6379 @ cache 10.92.0.12 6379",
    "Server sql_replicas/b is UP, reason: Layer7 check passed, code: 200",
    "(vip) Entering BACKUP STATE",
)


@pytest.mark.parametrize("component", sorted(LINES))
def test_milestones_are_found_in_journals_of_real_failovers(component: str) -> None:
    milestones = {each.phase: each for each in component_milestones(design("three"), component)}
    assert set(milestones) == set(LINES[component]) <= PHASES
    for phase, each in milestones.items():
        assert re.search(each.pattern, LINES[component][phase])
        assert each.unit in units(design("three"))
        assert not [line for line in OTHER_LINES if re.search(each.pattern, line)]
