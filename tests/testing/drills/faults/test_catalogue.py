"""The catalogue of drills is complete and faults what is there; milestones are found in real journals."""

import re

import pytest

from holdfast.testing.drills.faults.catalogue import scenarios, unsupported_faults
from holdfast.testing.drills.monitoring.journals import component_milestones
from holdfast.testing.drills.scenario import APPLY, BAD_RELEASE, RELEASE, SWITCHOVER
from tests.support.faults import design, faults
from tests.support.layouts import LAYOUTS, home, units
from tests.support.targets import TARGET_WORDS

PHASES = {"detect", "elect", "promote", "route"}
# The known disasters of the first set that can be played, by their code.
DISASTERS = {
    "A1": "the database's server process crashes",
    "A3": "the database's server process hangs",
    "A4": "the database's supervisor dies or hangs while the database lives",
    "A6": "a router dies or hangs",
    "A8": "the keeper of the floating address is killed with all its processes",
    "A9": "the cache's primary is killed",
    "B1": "the leader's machine loses power",
    "B2": "the leader's machine freezes and wakes later",
    "B4": "all machines lose power and come back",
    "B6": "memory runs out",
    "B8": "all connections are used up",
    "B9": "a replication slot that nobody reads fills the disk",
    "C1": "the leader is cut off from everybody",
    "C2": "the leader is cut off together with clients that hold open sessions",
    "C3": "one direction of the leader's network is lost",
    "C4": "leader and standby do not reach each other, all else works",
    "C5": "a half-dead switch between two members of the dcs",
    "C7": "5 % and 30 % of all packets are lost",
    "C11": "only the adverts of the floating address are lost",
    "C12": "neighbours remember the old holder of the floating address",
    "C14": "names cannot be resolved",
    "C16": "a whole site is lost",
    "D1": "the database's disk is full",
    "D2": "the disk of the logs is full",
    "D3": "the leader's disk is slow",
    "D4": "the disk of the leader of the dcs is slow",
    "D7": "a page of data is damaged",
    "D9": "an old leader cannot be rewound",
    "D10": "all data of a server are deleted",
    "E1": "the dcs loses its quorum",
    "E6": "a certificate has expired",
    "F1": "a wrong configuration is pushed",
    "F2": "a bad version is released",
    "H1": "the cache's primary is cut off with clients",
    "I1": "the leader's machine and the synchronous standby die together",
    "I5": "a fault during a switchover",
}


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
        assert scenario.faults or scenario.maintenance or scenario.crowd_s
        assert scenario.maintenance in ("", SWITCHOVER, RELEASE, BAD_RELEASE, APPLY)
        assert scenario.title
        assert "{" not in scenario.title
        for planned in scenario.faults:
            assert planned.fault in names
            assert all(word in TARGET_WORDS for word in planned.target.split("+"))


def test_the_fast_suite_is_what_fits_ten_minutes() -> None:
    fast = {scenario.name for scenario in scenarios(design("three")) if scenario.is_in_fast_suite}
    assert 12 <= len(fast) <= 17
    assert {"crowd", "leader-crash", "leader-power-off", "leader-isolated-with-clients", "dcs-quorum-lost"} <= fast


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
