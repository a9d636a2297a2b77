"""What status advises: only what can help, by the one who knows the cause."""

import json
from pathlib import Path

import pytest

from holdfast.core.contract.probes import Answer, Probe, Reading, State, command, reading_of
from holdfast.engines.database.etcd.readings import read_etcd
from holdfast.engines.database.postgres.readings import read_postgres
from tests.support.project import COMPONENTS


def sample(component: str, name: str) -> Answer:
    path: Path = COMPONENTS[component] / "samples" / f"{name}.json"
    return dict(json.loads(path.read_text()))


@pytest.mark.parametrize(
    ("name", "remedy"),
    [
        ("postgres-paused", "patronictl resume"),
        ("postgres-pending-restart", "holdfast apply"),
        ("postgres-held-up", "pg_terminate_backend"),
        ("postgres-leader", ""),
    ],
)
def test_a_database_member_names_what_mends_it(name: str, remedy: str) -> None:
    found = read_postgres(sample("postgres", name)).remedy
    assert remedy in found if remedy else found == ""


def test_a_full_store_of_the_dcs_is_not_mended_by_an_apply() -> None:
    status = '{"header":{"member_id":"1"},"leader":"1","errors":["memberID:1 alarm:NOSPACE"]}'
    reading = read_etcd({"health": '{"health":"false","reason":"ALARM NOSPACE"}', "status": status})
    assert "the store is full" in reading.reason
    assert "alarm disarm" in reading.remedy


def test_who_does_not_know_the_cause_points_to_the_plan_and_to_the_journal() -> None:
    def remedy(reading: Reading) -> str:
        return reading_of(Probe("x", command("true"), lambda _: reading, units=("x.service",)), {}).remedy

    assert "holdfast plan" in remedy(Reading(State.DOWN))
    assert "journalctl -u x.service" in remedy(Reading(State.DOWN))
    assert remedy(Reading(State.OK)) == ""
    assert remedy(Reading(State.DOWN, remedy="this")) == "this"
