"""Which finding `diagnose` names first, and what it leaves out."""

import time
from collections.abc import Iterable
from dataclasses import replace
from datetime import UTC, datetime
from pathlib import Path

import pytest

from holdfast.config.load import load
from holdfast.core.contract.hooks.inspection import Observation, Stage, StatementTotals, Strength, Suspect
from holdfast.core.contract.hooks.log_templates import Severity
from holdfast.core.contract.hooks.traffic import Harm, Outcome, Overload, Problem, Taker, Traffic, Trouble
from holdfast.core.contract.member import Member
from holdfast.core.contract.probes import Reading, State
from holdfast.core.contract.warnings import Code
from holdfast.core.design.design import Design, make_design
from holdfast.core.service.recent_changes import _find_releases
from holdfast.core.service.recent_logs import survey_files
from holdfast.core.status.examination import Change, Examination, LogSummary
from holdfast.core.status.judgement import DEGRADED, HEALTHY
from holdfast.core.status.leads import weigh_leads
from holdfast.core.status.output import problem_report
from holdfast.core.status.status import Status, derive_status, unreachable_readings, with_traffic
from holdfast.features.diagnose.output import examination_lines
from holdfast.features.diagnose.steps import begin_examination, list_scopes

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
APP_ERROR = LogSummary("a", "app", "app.service", "Error: no order", Severity.ERROR, 40, 29, 1, 0, None, 3600, 25)
DATABASE_ERROR = replace(APP_ERROR, component="postgres", source="patroni.service", message="ERROR: no table")
QUEUE = "app", Stage.APPLICATION, Suspect(Strength.SATURATED, "workers are busy")
LOCK = "postgres", Stage.DATABASE, Suspect(Strength.DECISIVE, "a session blocks")
PRESSURE = "base", Stage.HOST, Suspect(Strength.SATURATED, "no processor time")


@pytest.fixture(scope="module")
def design(tmp_path_factory: pytest.TempPathFactory) -> Design:
    file = tmp_path_factory.mktemp("leads") / "cluster.yaml"
    file.write_text(SPEC)
    return make_design(load(file))


def status_of(design: Design, trouble: Trouble | None, readings: dict[Member, Reading] | None = None) -> Status:
    """Return the status of a cluster whose members are healthy, but for ``readings``."""
    status = derive_status(design, dict.fromkeys(design.members, Reading(State.OK)) | (readings or {}))
    return with_traffic(status, (Traffic("app", 0, 4, 4, 20, 20, (trouble,) if trouble else ()),))


def examine(
    design: Design,
    trouble: Trouble | None,
    suspects: Iterable[tuple[str, Stage, Suspect]] = (),
    logs: Iterable[LogSummary] = (),
    changes: Iterable[Change] = (),
    readings: dict[Member, Reading] | None = None,
) -> Examination:
    examination = begin_examination(list_scopes(design), status_of(design, trouble, readings), 0)
    observations = tuple((Member(name, "a"), stage, Observation((), (suspect,))) for name, stage, suspect in suspects)
    return replace(examination, observations=observations, logs=tuple(logs), changes=tuple(changes))


def name_cause(examination: Examination) -> str:
    cause = weigh_leads(examination).cause
    return cause.summary if cause else ""


def screen(status: Status, examination: Examination) -> str:
    return "\n".join(
        line.text.plain for line in examination_lines(status, examination, weigh_leads(examination)).lines
    )


def test_failing_requests_degrade_the_status_but_not_what_gates_use(design: Design) -> None:
    status = status_of(design, ERRORS)
    assert (status.health, status.serving) == (DEGRADED, True)
    assert status_of(design, replace(ERRORS, share=0.01)).health == HEALTHY


def test_a_release_is_not_blamed_for_a_crowd_but_for_lost_capacity(design: Design) -> None:
    release = Change(host="a", component="app", kind="release", description="release 7 went live", age_s=32)

    def diagnose(is_crowd: bool) -> str:
        overload = Overload(30, 900, 0, 30, 0.7, is_crowd, (Taker("route", "GET /sale", 0.83),))
        problem = Problem(Harm.BUSY, "", overload.describe(), 30, False, 900, 0.7)
        traffic = Traffic("app", 0, 12, 4, 20, 20, problems=(problem,), overload=overload)
        status = with_traffic(status_of(design, None), (traffic,))
        return screen(status, replace(examine(design, None, [QUEUE], changes=[release]), traffic=(traffic,)))

    crowded, slowed = diagnose(is_crowd=True), diagnose(is_crowd=False)
    assert "about 900 requests were turned away; GET /sale takes 80 %" in crowded
    assert crowded.index("more requests arrive than app can serve") < crowded.index("release 7")
    assert ("release rollback" in crowded, "release rollback" in slowed) == (False, True)


def test_the_deepest_finding_is_named_first(design: Design) -> None:
    assert name_cause(examine(design, HANGS, (QUEUE, LOCK, PRESSURE), [APP_ERROR])) == "a session blocks"
    assert "no table" in name_cause(examine(design, ERRORS, logs=(APP_ERROR, DATABASE_ERROR)))


def test_pressure_explains_slowness_but_not_an_exception(design: Design) -> None:
    assert name_cause(examine(design, HANGS, [PRESSURE], [APP_ERROR])) == "no processor time"
    assert "no order" in name_cause(examine(design, ERRORS, [PRESSURE], [APP_ERROR]))


@pytest.mark.parametrize(
    "other",
    [
        replace(DATABASE_ERROR, earlier_rate=1, pause_s=1),
        replace(DATABASE_ERROR, count=1, moment_count=1),
        replace(DATABASE_ERROR, message="ConnectionResetError: Connection reset by peer"),
    ],
)
def test_a_usual_rare_or_secondary_error_does_not_hide_the_real_one(design: Design, other: LogSummary) -> None:
    assert "no order" in name_cause(examine(design, ERRORS, logs=(APP_ERROR, other)))


@pytest.mark.parametrize(("age_s", "expected"), [(33, "release"), (100, "no order")])
def test_a_release_is_blamed_only_at_the_onset(design: Design, age_s: float, expected: str) -> None:
    release = Change("a", "app", "release", age_s, "release 12ab went live")
    assert expected in name_cause(examine(design, ERRORS, logs=[APP_ERROR], changes=[release]))


def test_a_lost_host_does_not_hide_another_cause(design: Design) -> None:
    lost = dict(unreachable_readings(design.members_on("c"), "no route"))
    assert name_cause(examine(design, HANGS, [LOCK], readings=lost)).startswith("a session")
    assert name_cause(examine(design, None, readings=lost)).startswith("host c")


@pytest.mark.parametrize(("earlier_rate", "expected"), [(0, "damaged"), (2, "no order")])
def test_a_sick_replica_is_the_cause_only_if_it_failed_at_the_onset(
    design: Design, earlier_rate: float, expected: str
) -> None:
    readings = {member: Reading(State.OK) for member in design.members}
    readings[Member("postgres", "a")] = Reading(State.DEGRADED, reason="its data is damaged", has_cause=True)
    readings[Member("postgres", "b")] = Reading(State.OK, role="leader")
    errors = replace(DATABASE_ERROR, earlier_rate=earlier_rate, pause_s=0.5 if earlier_rate else None)
    assert expected in name_cause(examine(design, ERRORS, logs=(APP_ERROR, errors), readings=readings))


def test_a_new_client_is_named_before_the_queue_that_it_causes(design: Design) -> None:
    statements = "postgres", Stage.DATABASE, Suspect(Strength.SATURATED, "statements pile up")
    examination = examine(design, HANGS, [statements])
    traffic = replace(examination.traffic[0], new_client=("192.0.2.9", 0.6))
    assert "come from 192.0.2.9" in name_cause(replace(examination, traffic=(traffic,)))


def test_neither_load_nor_one_failing_client_is_a_problem(design: Design) -> None:
    trouble = replace(ERRORS, only_client="192.0.2.9")
    assert (status_of(design, trouble).health, name_cause(examine(design, trouble, [PRESSURE]))) == (HEALTHY, "")


def test_what_is_over_is_not_reported(design: Design) -> None:
    errors, release = replace(APP_ERROR, first_age_s=60, last_age_s=50), Change("a", "app", "release", 55, "release")
    verdict = weigh_leads(examine(design, None, logs=[errors], changes=[release]))
    assert (verdict.cause, verdict.others) == (None, ())


def test_a_flood_of_findings_fits_the_screen(design: Design) -> None:
    logs = [replace(APP_ERROR, message=f"\x1b[2JError {'x' * length}") for length in range(300)]
    examination = examine(design, HANGS, (QUEUE, LOCK, PRESSURE), logs)
    lines = screen(status_of(design, HANGS), examination).splitlines()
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
    assert weigh_leads(examination).others == ()
    status = with_traffic(status_of(design, None), (Traffic("app", 0, 0, 4, None, 20, is_unreachable=True),))
    verdict = weigh_leads(replace(examination, traffic=status.traffic))
    assert status.health != HEALTHY
    assert verdict.cause
    assert "cannot connect" in verdict.cause.summary
    assert [lead.summary for lead in verdict.others] == ["a foreign table"]


def test_a_slow_statement_is_a_possible_cause_only_of_slow_requests(design: Design) -> None:
    statement = "postgres", Stage.DATABASE, Suspect(Strength.WEAK, "a slow statement", age_s=1.1)
    assert name_cause(examine(design, HANGS, [statement])) == "a slow statement"
    assert name_cause(examine(design, ERRORS, [statement])) == ""


def test_the_lines_of_a_job_that_runs_every_minute_are_not_new(design):
    cron = LogSummary("a", "", "cron.service", "CMD (run-parts)", Severity.PLAIN, 3, 31, 31, 0.05, 60, 1200, 1)
    for log in (cron, replace(cron, earlier_rate=0, pause_s=None, baseline_s=40)):
        logs = [replace(log, host=host) for host in "abc"]
        assert weigh_leads(examine(design, ERRORS, logs=[APP_ERROR, *logs])).others == ()


def test_a_release_before_the_trouble_is_named_with_its_rollback_however_much_else_has_changed(design):
    starts = [Change("a", "", "start", 31 + index, f"{name}.service was started") for index, name in enumerate("xyz")]
    release = Change("a", "app", "release", 2000, "release 12ab went live")
    text = screen(status_of(design, ERRORS), examine(design, ERRORS, logs=[APP_ERROR], changes=[*starts, release]))
    assert "Before the trouble" in text
    assert "app: release 12ab went live\n  → if it is to blame: holdfast release rollback --app app" in text
    for unrelated in (replace(release, age_s=5), replace(release, age_s=90_000), replace(release, component="etcd")):
        assert weigh_leads(examine(design, ERRORS, changes=[unrelated])).release is None


def test_a_host_is_named_before_one_of_its_several_sick_members(design):
    sick = {Member(name, "c"): Reading(State.DEGRADED, reason="no connection") for name in ("postgres", "etcd")}
    assert "points to c or its network" in name_cause(examine(design, HANGS, readings=sick))
    link = "base", Stage.HOST, Suspect(Strength.SLOWING, "large packets vanish")
    assert name_cause(examine(design, HANGS, [link], readings=sick)) == "large packets vanish"
    cut_off = dict(unreachable_readings(design.members_on("c"), "timed out"))
    assert name_cause(examine(design, HANGS, [link], readings=cut_off)) == "large packets vanish"
    # Errors on all hosts have another cause, and a stopped unit is a cause of its own.
    everywhere = replace(ERRORS, servers=("a", "b", "c"))
    leader = {Member("postgres", "a"): Reading(State.OK, "leader"), Member("etcd", "a"): Reading(State.OK, "leader")}
    assert "no order" in name_cause(examine(design, everywhere, logs=[APP_ERROR], readings=sick | leader))
    stopped = {Member("postgres", "c"): Reading(State.DOWN, reason="was stopped by hand", has_cause=True)}
    assert "stopped by hand" in name_cause(examine(design, HANGS, readings=sick | stopped))


def test_a_slower_statement_explains_only_slow_requests(design):
    statement = "postgres", Stage.DATABASE, Suspect(Strength.SLOWING, "reads far more", age_s=3)
    assert name_cause(examine(design, HANGS, [PRESSURE, QUEUE, statement])) == "reads far more"
    assert "no order" in name_cause(examine(design, ERRORS, [statement], [APP_ERROR]))
    assert name_cause(examine(design, None, [statement])) == ""
    busy_database = "base", Stage.HOST, replace(PRESSURE[2], stage=Stage.DATABASE)
    heavy = "postgres", Stage.DATABASE, Suspect(Strength.SATURATED, "reads much", age_s=3)
    assert name_cause(examine(design, HANGS, [busy_database, heavy])) == "reads much"


@pytest.mark.parametrize(
    ("lost", "advice"),
    [("c", "holdfast host replace c"), ("bc", "holdfast restore --survivor a"), ("abc", "this computer's network")],
)
def test_the_advice_on_lost_hosts_fits_their_number(design, lost, advice):
    readings = {Member("etcd", "a"): Reading(State.DOWN, reason="no quorum", remedy="holdfast apply")}
    readings |= unreachable_readings([member for member in design.members if member.host in lost], "no route")
    old_errors = replace(ERRORS, onset_age_s=3000)
    verdict = weigh_leads(examine(design, old_errors if len(lost) > 1 else None, logs=[APP_ERROR], readings=readings))
    assert advice in verdict.cause.next_command
    report = "\n".join(line.text.plain for line in problem_report(status_of(design, None, readings)))
    assert advice in report
    assert ("holdfast apply --without" in report) == (lost == "c")


@pytest.mark.parametrize("code", [Code.STANDBY_SITE_NOT_READY, Code.BACKUP_FAILED, Code.WORKERS_STALLED])
def test_a_warning_that_lowers_the_health_is_given_as_its_reason(design, code):
    readings = {member: Reading(State.OK, warnings={code: "it is late"}) for member in design.members_of("app")}
    status = replace(status_of(design, None, readings), health=DEGRADED)
    assert "it is late" in problem_report(status)[2].text.plain
    text = screen(status, examine(design, None, readings=readings))
    assert (
        f"Main problem\n  app on a: it is late (similar on b, c)\n  → what to do: holdfast runbook {code.name}"
        in text
    )


def test_the_fault_of_a_store_that_the_application_does_not_use_hides_no_error(design):
    examination = examine(design, ERRORS, [LOCK], [APP_ERROR])
    assert name_cause(examination) == "a session blocks"
    places = {**examination.places, "app": replace(examination.places["app"], uses=())}
    assert name_cause(replace(examination, places=places)) == "app logs: Error: no order"


def test_a_failed_check_of_a_site_without_visitors_gets_its_cause(design):
    check = Problem(Harm.CHECK, "https://shop.test/", "it answers 500", 30, True, count=3, statuses=("500",))
    traffic = Traffic("app", 0, 0, None, None, None, problems=(check,))
    examination = replace(examine(design, None, logs=[replace(APP_ERROR, count=3)]), traffic=(traffic,))
    assert name_cause(examination) == "app logs: Error: no order"


def test_finding_nothing_says_what_was_examined(design):
    text = screen(status_of(design, None), examine(design, None))
    assert "No problem was found" in text
    assert "Examined: the recent requests of app; the health of" in text


@pytest.mark.parametrize("component", ["firewall", "pgbackrest"])
def test_a_sick_member_that_serves_no_request_does_not_hide_an_error(design, component):
    readings = {Member(component, "a"): Reading(State.DOWN, reason="it is off")}
    assert "no order" in name_cause(examine(design, ERRORS, logs=[APP_ERROR], readings=readings))
    assert "it is off" in name_cause(examine(design, None, readings=readings))


@pytest.mark.parametrize(
    ("outcome", "status", "reason"),
    [(Outcome.REFUSED, "429", "own rate limit"), (Outcome.FAILED, "503", "maintenance")],
)
def test_an_application_that_refuses_without_a_word_is_named(design, outcome, status, reason):
    trouble = Trouble(outcome, 30, 40, 1.0, 0.0, (status,), servers=("a", "b"))
    assert reason in name_cause(examine(design, trouble))
    assert "no order" in name_cause(examine(design, trouble, logs=[APP_ERROR]))
    assert "app itself" not in name_cause(examine(design, replace(trouble, servers=())))


def test_the_503_of_a_proxy_is_not_taken_for_a_maintenance_mode(design):
    trouble = Trouble(Outcome.FAILED, 30, 40, 1.0, 0.0, ("503",), servers=("a",))
    silent = {Member("app", "a"): Reading(State.DOWN, reason="its health path does not answer")}
    assert "does not answer" in name_cause(examine(design, trouble, readings=silent))
    closed = {Member("app", "a"): Reading(State.DOWN, reason="its page answers 503", facts={"status": "503"})}
    assert "maintenance" in name_cause(examine(design, trouble, readings=closed))


@pytest.mark.parametrize(
    ("trouble", "calls_per_s", "is_named"), [(HANGS, 2800, True), (HANGS, 80, False), (ERRORS, 2800, False)]
)
def test_a_statement_in_a_loop_explains_slow_requests(design, trouble, calls_per_s, is_named):
    totals = StatementTotals("app", "SELECT comments", 9000, 1, 0, calls_per_s)
    observations = ((Member("postgres", "a"), Stage.DATABASE, Observation(statements=(totals,))),)
    cause = name_cause(replace(examine(design, trouble, logs=[APP_ERROR]), observations=observations))
    assert ("runs about 700 times for each request to app: SELECT comments" in cause) == is_named


@pytest.mark.parametrize(
    "finding",
    [
        ("base", Stage.HOST, Suspect(Strength.WEAK, "the name server is silent", stage=Stage.OUTSIDE)),
        ("postgres", Stage.DATABASE, Suspect(Strength.WEAK, "a statement is slow", age_s=3)),
    ],
)
def test_a_slow_service_is_named_before_an_edit_and_the_congestion_that_it_causes(design, finding):
    congestion = replace(APP_ERROR, message="AH01075: Error dispatching request to : (polling)")
    edit = Change("a", "", "edit", 31, "/etc/resolv.conf was written")
    assert name_cause(examine(design, HANGS, [finding], [congestion], [edit])) == finding[2].summary


def test_a_first_release_is_no_change_because_it_has_no_rollback(tmp_path):
    for name in (".manifests", "12ab"):
        (tmp_path / "releases" / name).mkdir(parents=True)
    (tmp_path / "current").symlink_to(tmp_path / "releases/12ab")
    links = {str(tmp_path / "current"): "app@a"}
    assert list(_find_releases(links)) == []
    (tmp_path / "releases/34cd").mkdir()
    assert [change.description for change in _find_releases(links)] == ["release 12ab went live"]
