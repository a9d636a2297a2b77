"""Which finding `diagnose` names first, and what it leaves out."""

import time
from collections.abc import Iterable
from dataclasses import replace
from datetime import UTC, datetime
from pathlib import Path

import pytest

from holdfast.config.load import load
from holdfast.core.contract.hooks.inspection import Inspection, Observation, Stage, Strength, Suspect
from holdfast.core.contract.hooks.log_templates import Severity
from holdfast.core.contract.hooks.traffic import Outcome, Traffic, Trouble
from holdfast.core.contract.member import Member
from holdfast.core.contract.probes import Call, Reading, State
from holdfast.core.design.design import Design, make_design
from holdfast.core.status.status import DEGRADED, HEALTHY, derive_status, unreachable_readings, with_traffic
from holdfast.features.diagnose.examination import Change, Examination, LogSummary
from holdfast.features.diagnose.leads import weigh_leads
from holdfast.features.diagnose.output import examination_lines
from holdfast.features.diagnose.service.recent_logs import survey_files

SPEC = """\
name: shop
hosts: {a: 10.77.0.11, b: 10.77.0.12, c: 10.77.0.13}
layers:
  edge: {}
  app: {package: miniflux, command: miniflux}
  database: {}
"""
ERRORS = Trouble(Outcome.FAILED, 30, 40, 0.3, 0.0, ("500",))
HANGS = Trouble(Outcome.ABANDONED, 30, 40, 0.3, 0.0, ("499",))
APP_ERROR = LogSummary("a", "app", "app.service", "Error: no order", Severity.ERROR, 40, 29, 1, 0, None, 3600)
DATABASE_ERROR = replace(APP_ERROR, component="postgres", source="patroni.service", message="ERROR: no table")
QUEUE = "app", Stage.APPLICATION, Suspect(Strength.SATURATED, "workers are busy")
LOCK = "postgres", Stage.DATABASE, Suspect(Strength.DECISIVE, "a session blocks")
PRESSURE = "base", Stage.HOST, Suspect(Strength.SATURATED, "no processor time")


@pytest.fixture(scope="module")
def design(tmp_path_factory: pytest.TempPathFactory) -> Design:
    file = tmp_path_factory.mktemp("leads") / "cluster.yaml"
    file.write_text(SPEC)
    return make_design(load(file))


def examine(
    design: Design,
    trouble: Trouble | None,
    suspects: Iterable[tuple[str, Stage, Suspect]] = (),
    logs: Iterable[LogSummary] = (),
    changes: Iterable[Change] = (),
) -> Examination:
    """Return an examination of a cluster whose members are all healthy."""
    status = derive_status(design, dict.fromkeys(design.members, Reading(State.OK)))
    traffic = Traffic("app", 0, 4, 4, 20, 20, (trouble,) if trouble else ())
    observations = tuple(
        (Member(name, "a"), Inspection(stage, Call("", {}), lambda _: Observation()), Observation((), (suspect,)))
        for name, stage, suspect in suspects
    )
    return Examination(with_traffic(status, (traffic,)), 0, observations, tuple(logs), tuple(changes))


def name_cause(design: Design, examination: Examination) -> str:
    cause = weigh_leads(design, examination).cause
    return cause.summary if cause else ""


def test_failing_requests_degrade_the_status_but_not_what_gates_use(design: Design) -> None:
    status = examine(design, ERRORS).status
    assert (status.health, status.serving) == (DEGRADED, True)
    assert examine(design, replace(ERRORS, share=0.01)).status.health == HEALTHY


def test_the_deepest_finding_is_named_first(design: Design) -> None:
    assert name_cause(design, examine(design, HANGS, (QUEUE, LOCK, PRESSURE), [APP_ERROR])) == "a session blocks"
    assert "no table" in name_cause(design, examine(design, ERRORS, logs=(APP_ERROR, DATABASE_ERROR)))


def test_pressure_explains_slowness_but_not_an_exception(design: Design) -> None:
    assert name_cause(design, examine(design, HANGS, [PRESSURE], [APP_ERROR])) == "no processor time"
    assert "no order" in name_cause(design, examine(design, ERRORS, [PRESSURE], [APP_ERROR]))


@pytest.mark.parametrize(
    "other",
    [
        replace(DATABASE_ERROR, earlier_rate=1, pause_s=1),
        replace(DATABASE_ERROR, count=1),
        replace(DATABASE_ERROR, message="ConnectionResetError: Connection reset by peer"),
    ],
)
def test_a_usual_rare_or_secondary_error_does_not_hide_the_real_one(design: Design, other: LogSummary) -> None:
    assert "no order" in name_cause(design, examine(design, ERRORS, logs=(APP_ERROR, other)))


@pytest.mark.parametrize(("age_s", "expected"), [(33, "release"), (100, "no order")])
def test_a_release_is_blamed_only_at_the_onset(design: Design, age_s: float, expected: str) -> None:
    release = Change("a", "app", "release", age_s, "release 12ab went live")
    assert expected in name_cause(design, examine(design, ERRORS, logs=[APP_ERROR], changes=[release]))


def test_a_lost_host_does_not_hide_another_cause(design: Design) -> None:
    readings = {member: Reading(State.OK) for member in design.members}
    status = derive_status(design, {**readings, **unreachable_readings(design.members_on("c"), "no route")})
    for examination, expected in ((examine(design, HANGS, [LOCK]), "a session"), (examine(design, None), "host c")):
        with_lost_host = replace(examination, status=with_traffic(status, examination.status.traffic))
        assert name_cause(design, with_lost_host).startswith(expected)


@pytest.mark.parametrize(("earlier_rate", "expected"), [(0, "damaged"), (2, "no order")])
def test_a_sick_replica_is_the_cause_only_if_it_failed_at_the_onset(
    design: Design, earlier_rate: float, expected: str
) -> None:
    readings = {member: Reading(State.OK) for member in design.members}
    readings[Member("postgres", "a")] = Reading(State.DEGRADED, reason="its data is damaged", has_cause=True)
    readings[Member("postgres", "b")] = Reading(State.OK, role="leader")
    errors = replace(DATABASE_ERROR, earlier_rate=earlier_rate, pause_s=0.5 if earlier_rate else None)
    examination = examine(design, ERRORS, logs=(APP_ERROR, errors))
    status = with_traffic(derive_status(design, readings), examination.status.traffic)
    assert expected in name_cause(design, replace(examination, status=status))


def test_a_new_client_is_named_before_the_queue_that_it_causes(design: Design) -> None:
    statements = "postgres", Stage.DATABASE, Suspect(Strength.SATURATED, "statements pile up")
    examination = examine(design, HANGS, [statements])
    traffic = replace(examination.status.traffic[0], new_client=("192.0.2.9", 0.6))
    status = with_traffic(examination.status, (traffic,))
    assert "come from 192.0.2.9" in name_cause(design, replace(examination, status=status))


def test_neither_load_nor_one_failing_client_is_a_problem(design: Design) -> None:
    examination = examine(design, replace(ERRORS, only_client="192.0.2.9"), [PRESSURE])
    assert (examination.status.health, name_cause(design, examination)) == (HEALTHY, "")


def test_what_is_over_is_not_reported(design: Design) -> None:
    errors, release = replace(APP_ERROR, first_age_s=60, last_age_s=50), Change("a", "app", "release", 55, "release")
    verdict = weigh_leads(design, examine(design, None, logs=[errors], changes=[release]))
    assert (verdict.cause, verdict.others) == (None, ())


def test_a_flood_of_findings_fits_the_screen(design: Design) -> None:
    logs = [replace(APP_ERROR, message=f"\x1b[2JError {'x' * length}") for length in range(300)]
    examination = examine(design, HANGS, (QUEUE, LOCK, PRESSURE), logs)
    lines = [line.text.plain for line in examination_lines(examination, weigh_leads(design, examination)).lines]
    assert sum(len(line) // 120 + 1 for line in lines) <= 24
    assert "\x1b" not in "".join(lines)


def test_log_files_are_read_but_not_through_links(tmp_path: Path) -> None:
    now_s = time.time()
    times = (datetime.fromtimestamp(now_s - age_s, UTC) for age_s in (500, 20, 10))
    (tmp_path / "app.log").write_text(
        "".join(f"[{moment:%d-%b-%Y %H:%M:%S} UTC] PHP Fatal error\n" for moment in times)
    )
    (tmp_path / "secret").write_text("error: secret\n")
    (tmp_path / "link.log").symlink_to(tmp_path / "secret")
    (template,) = survey_files([f"{tmp_path}/*.log"], now_s, 60)["templates"]
    assert (template["message"], template["count"], round(template["pause_s"])) == ("PHP Fatal error", 2, 480)


def test_a_site_that_cannot_be_reached_is_not_healthy(design: Design) -> None:
    foreign_rule = "firewall", Stage.HOST, Suspect(Strength.WEAK, "a foreign table")
    examination = examine(design, None, [foreign_rule])
    assert weigh_leads(design, examination).others == ()
    status = with_traffic(examination.status, (Traffic("app", 0, 0, 4, None, 20, is_unreachable=True),))
    verdict = weigh_leads(design, replace(examination, status=status))
    assert status.health != HEALTHY
    assert verdict.cause
    assert "cannot connect" in verdict.cause.summary
    assert [lead.summary for lead in verdict.others] == ["a foreign table"]


def test_a_slow_statement_is_a_possible_cause_only_of_slow_requests(design: Design) -> None:
    statement = "postgres", Stage.DATABASE, Suspect(Strength.WEAK, "a slow statement", age_s=1.1)
    assert name_cause(design, examine(design, HANGS, [statement])) == "a slow statement"
    assert name_cause(design, examine(design, ERRORS, [statement])) == ""
