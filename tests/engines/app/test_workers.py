"""What an application runs beside its web server: on every host, or on one at a time."""

import json
import os
import threading
import time
from datetime import UTC, datetime
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from holdfast.config.errors import SpecError
from holdfast.core.contract.member import Member
from holdfast.core.contract.parts import File, Unit
from holdfast.core.contract.probes import Output, State
from holdfast.core.design.design import Design
from holdfast.engines.app.readings import read_interruptions, read_single_workers, read_worker_states
from holdfast.engines.app.service import calendars, guard_base, jobs, single
from holdfast.engines.app.service.guard_base import GuardSettings, Job, systemctl
from holdfast.engines.app.service.instance import LockPolicy
from holdfast.engines.app.service.jobs import first_due, start_record
from holdfast.host import interruptions
from holdfast.host.errors import HostError
from tests.support.workers import TEXT, design


def files(made: Design) -> dict[str, str]:
    parts = made.parts[Member("app", "a")]
    return {Path(part.path).name: part.content for part in parts if isinstance(part, File)}


def test_what_runs_once_is_started_by_the_guard_only() -> None:
    made = design()
    units = {part.name for part in made.parts[Member("app", "a")] if isinstance(part, Unit)}
    assert units == {"app.service", "app-worker-mail.service", "app-single.service", "app-stray-data.timer"}
    found = files(made)
    assert "Wants=app-worker-import.service app-scheduler.service\n" in found["app-single.target"]
    for name in ("app-worker-import.service", "app-job-clean.service"):
        assert "PartOf=app-single.target\n" in found[name]
        assert "[Install]" not in found[name]
    assert "PartOf=app.service\n" in found["app-worker-mail.service"]
    assert made.members_of("etcd")


def test_two_applications_have_guards_of_their_own() -> None:
    whole = TEXT.replace("  app:\n", "  app:\n    domains: [a.example.org]\n")
    own = TEXT.partition("  app:\n")[2]
    made = design(f"{whole}  news:\n    kind: app\n    domains: [b.example.org]\n{own}")
    assert len({json.loads(each.content)["lock"] for each in made_settings(made)}) == 2


def made_settings(made: Design) -> list[File]:
    parts = (part for member in ("app", "news") for part in made.parts[Member(member, "a")])
    return [part for part in parts if isinstance(part, File) and part.path.endswith("settings.json")]


def test_without_single_workers_nobody_has_to_agree() -> None:
    made = design(TEXT.partition("    workers:")[0] + "    workers: {mail: {command: python3 mail.py}}\n")
    assert "app-single.service" not in files(made)
    assert not any(binding.client.component == "app" for binding in made.bindings if binding.need.kind == "lock")


@pytest.mark.parametrize(
    ("before", "after", "why"),
    [
        ('at: "03:00"', 'at: "3 o\'clock"', "a time such as 03:00"),
        ("clean:", "Clean!:", "a name of lowercase letters"),
    ],
)
def test_what_systemd_could_not_read_is_refused(before: str, after: str, why: str) -> None:
    with pytest.raises(SpecError, match=why):
        design(TEXT.replace(before, after))


def told(**words: object) -> Output:
    last = {"began": "2026-12-24T03:00:01+00:00", "ended": "x", "result": "success", "status": "0", "host": "b"}
    units = [{"Id": "app-worker-import.service", "ActiveState": "active", "SubState": "running"}]
    return Output(0, json.dumps({"host": "a", "here": True, "units": units, "jobs": {"clean": last}} | words))


def test_the_host_that_runs_them_says_how_they_are() -> None:
    assert (read_single_workers(told()).state, read_single_workers(told()).role) == (State.OK, "workers")
    assert read_single_workers(told(here=False)).role == ""
    assert read_single_workers(told(host="")).state is State.DEGRADED
    failed = {"began": "2026-12-24T03:00:01+00:00", "ended": "x", "result": "success", "status": "1", "host": "b"}
    assert read_single_workers(told(jobs={"clean": failed})).warning == (
        "job clean failed at 2026-12-24 03:00 UTC on b (exit code 1)"
    )
    cut = read_single_workers(told(jobs={"clean": failed | {"result": "cut off"}}))
    assert (cut.state, "was interrupted on b" in cut.warning) == (State.OK, True)


def test_the_console_learns_of_each_worker_and_job() -> None:
    running = {"began": "2026-12-24T03:00:01+00:00"}
    jobs = {"new": {}, "long": running, "bad": running | {"ended": "x", "result": "cut off", "host": "b"}}
    assert read_single_workers(told()).facts == {"worker import runs": "1", "job clean succeeded": "1798081201"}
    assert read_single_workers(told(jobs=jobs, units=[])).facts.keys() == {"job long began", "job bad failed"}
    stopped = read_worker_states(Output(0, "Id=app-worker-mail.service\nActiveState=failed\nSubState=failed\n"))
    assert stopped.facts == {"worker mail runs": "0"}


def test_a_worker_that_does_not_run_is_named() -> None:
    output = "Id=app-worker-mail.service\nActiveState=activating\nSubState=auto-restart\n"
    found = read_worker_states(Output(0, output))
    assert (found.state, found.reason) == (State.DEGRADED, "app-worker-mail.service does not run (auto-restart)")


def test_one_that_ends_again_and_again_is_called_ill() -> None:
    output = (
        "Id=app-worker-mail.service\nActiveState=activating\nSubState=auto-restart\nNRestarts=9\nExecMainStatus=3\n"
    )
    assert list(read_worker_states(Output(0, output)).restart_counts.values()) == [9]
    assert "it has exited 9 times, most recently with status 3" in read_worker_states(Output(0, output)).reason
    text = files(design())["app-worker-mail.service"]
    assert "RestartSteps=8\nRestartMaxDelaySec=1min\n" in text


def test_each_says_how_long_it_needs_to_end() -> None:
    """A worker is told to end and gets that time; a job is waited for before anybody tells it."""
    text = TEXT.replace("mail.py", "mail.py, stop_within: 20min").replace('"03:00"', '"03:00", stop_within: 2h')
    made = design(text)
    found = files(made)
    assert "stop-program program app 1200 0\n" in found["app-worker-mail.service"]
    assert json.loads(found["settings.json"])["jobs"]["clean"]["stop_within_s"] == 7200
    units = (part for part in made.parts[Member("app", "a")] if isinstance(part, Unit))
    patience = {unit.timeout_s for unit in units if unit.name.endswith(".service")}
    assert patience == {120 + 1200 + 2 * 60}
    with pytest.raises(SpecError, match="a time such as 30s, 5min or 2h"):
        design(text.replace("2h", "2 days"))
    assert read_single_workers(told(busy={"clean": 7200})).restart_waits_s == {"job clean": 7200.0}


def test_a_guard_that_cannot_kill_its_workers_ends(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    """Its unit then kills them."""
    monkeypatch.setenv("PATH", str(tmp_path))
    with pytest.raises(HostError, match="systemctl"):
        systemctl("kill", "nothing.service")


@pytest.mark.parametrize(("result", "again"), [("stopped", True), ("success", False), ("exit-code", False)])
def test_a_job_that_a_release_cut_off_runs_again_right_after_it(result: str, again: bool) -> None:
    now = datetime(2026, 12, 24, 4, tzinfo=UTC)
    last = {"began": "x", "ended": "y", "due": "2026-12-24T03:00:00+00:00", "host": "a", "result": result}
    assert (first_due(last, "03:00 UTC", now) <= now) == again


@pytest.mark.parametrize(("held", "answer_s", "starts"), [(True, 1, True), (False, 1, False), (True, 8, False)])
def test_workers_start_only_under_a_fresh_lease(
    monkeypatch: pytest.MonkeyPatch, held: bool, answer_s: float, starts: bool
) -> None:
    verbs, over = list[str](), threading.Event()
    monkeypatch.setattr(single, "systemctl", lambda verb, *_: verbs.append(verb))
    monkeypatch.setattr(single, "time", SimpleNamespace(monotonic=iter((0, answer_s)).__next__))
    store: Any = SimpleNamespace(renew=lambda _: held, release=lambda _: None, write=lambda *_: None)
    over.set()
    single.hold_lease(store, GuardSettings("k", "a", "", [], "t", [], {}), LockPolicy(store), "7", over)
    assert ("start" in verbs) == starts


def test_a_missed_time_is_made_up_and_reported() -> None:
    """A job of every full hour, whose host died. It then takes longer than an hour."""
    eight, nine, eleven = (datetime(2026, 12, 24, *time, tzinfo=UTC) for time in ((8, 0), (9, 7), (11, 0)))
    assert first_due({"due": eight.isoformat()}, "hourly UTC", nine) < nine
    late = start_record({"due": eight.isoformat()}, "hourly UTC", nine)
    end = late | {"ended": "2026-12-24T10:30:00+00:00", "result": "success", "status": "0", "host": "a"}
    assert read_single_workers(told(jobs={"clean": end})).warning == (
        "job clean started 7 min late, at 2026-12-24 09:07 UTC"
    )
    assert start_record(end, "hourly UTC", eleven)["late_s"] == 0


@pytest.mark.parametrize(
    ("calendar", "after", "expected"),
    [
        ("02:30 Europe/Berlin", "03-27 00:00", ["03-27 01:30", "03-28 01:00", "03-29 00:30"]),
        ("02:30 Europe/Berlin", "10-30 00:00", ["10-30 00:30", "10-31 00:30", "11-01 01:30"]),
        ("02:30 Europe/Berlin", "10-31 01:10", ["11-01 01:30"]),
        ("Sun 02,03:15 Europe/Berlin", "03-27 00:00", ["03-28 01:00", "03-28 01:15", "04-04 00:15"]),
        ("*:30 Europe/Berlin", "03-28 00:00", ["03-28 00:30", "03-28 01:30", "03-28 02:30"]),
        ("*:30 Europe/Berlin", "10-30 23:00", ["10-30 23:30", "10-31 00:30", "10-31 01:30", "10-31 02:30"]),
        ("0/2:30 Europe/Berlin", "03-27 23:45", ["03-28 02:30"]),
        ("minutely", "10-31 00:58", ["10-31 00:59", "10-31 01:00", "10-31 01:01"]),
        ("02:30", "03-27 12:00", ["03-28 01:00"]),
        ("daily America/Santiago", "09-04 12:00", ["09-05 04:00", "09-06 03:00"]),
        ("02:15 Australia/Lord_Howe", "10-02 00:00", ["10-02 15:30"]),
        ("02:30:10.5 UTC", "03-27 12:00", ["03-28 02:30", "03-29 02:30"]),
        ("2020-01-01 02:30", "03-27 12:00", ["12-31 23:59"]),
    ],
)
def test_jobs_run_as_under_cron_when_the_clocks_change(monkeypatch, calendar, after, expected):
    """Times are those of 2027 in UTC. The host's zone is that of Berlin."""
    monkeypatch.setattr(calendars, "HOST_ZONE_FILE", Path("/usr/share/zoneinfo/Europe/Berlin"))
    due = datetime.fromisoformat(f"2027-{after}+00:00")
    assert [f"{(due := calendars.next_due(calendar, due)):%m-%d %H:%M}" for _ in expected] == expected


@pytest.mark.parametrize(
    ("busy", "is_lingering", "started"),
    [(0, False, ["j.service"]), (1, False, []), (1, True, ["j@2.service"]), (jobs.RUNS_MAX, True, [])],
)
def test_only_a_running_command_holds_up_the_next_run(monkeypatch, busy, is_lingering, started):
    units, calls = ["j.service", *(f"j@{number}.service" for number in range(2, 11))], []
    monkeypatch.setattr(jobs, "list_busy_units", lambda _: units[:busy])
    monkeypatch.setattr(jobs, "_is_lingering", lambda _: is_lingering)
    monkeypatch.setattr(jobs, "systemctl", lambda *words: calls.append(words[-1]))
    assert (jobs.start_job(Job("daily", "j.service", 60)), calls) == (bool(started), started)


def test_status_shows_the_notes_that_no_command_has_shown(monkeypatch, tmp_path):
    monkeypatch.setattr(interruptions, "FOLDER", tmp_path)
    for subject, age_s in (("old", 4 * 86400), ("patched", 3600), ("job.overran", 3600), ("released", 0)):
        interruptions.record("app", subject, f"{subject} text")
        os.utime(tmp_path / "app" / subject, (0, time.time() - age_s))
    assert interruptions.take(time.time() - 60) == ["released text"]
    warnings = read_interruptions(interruptions.collect("app", 3 * 86400)).warnings
    assert {code.name: text.partition("UTC, ")[2] for code, text in warnings.items()} == {
        "WORK_KILLED": "patched text",
        "JOB_OVERRAN": "job.overran text",
    }


@pytest.mark.parametrize("marker", ["leaving", "app"])
def test_a_job_that_falls_due_before_a_restart_is_held_back_and_runs_once(monkeypatch, tmp_path, marker):
    monkeypatch.setattr(guard_base, "HOST_LEAVING_FILE", tmp_path / "leaving")
    monkeypatch.setattr(guard_base, "RESTARTING_FOLDER", tmp_path)
    started = []

    def polls(*_):
        (tmp_path / marker).touch()
        yield from range(2)
        assert not started
        (tmp_path / marker).unlink()
        yield from range(2)

    monkeypatch.setattr(jobs, "polls", polls)
    monkeypatch.setattr(
        jobs, "LockStore", lambda _: SimpleNamespace(read=lambda _: '{"due": "2020-01-01T00:00:00Z"}')
    )
    monkeypatch.setattr(jobs, "start_job", lambda job: not started.append(job.unit))
    jobs.run_scheduler(GuardSettings("app", "a", "", [], "t", [], {"bill": Job("yearly UTC", "j.service", 60)}))
    assert started == ["j.service"]


def test_an_operator_who_was_cut_off_does_not_hold_jobs_back_for_ever(monkeypatch, tmp_path):
    monkeypatch.setattr(guard_base, "RESTARTING_FOLDER", tmp_path)
    (tmp_path / "app").touch()
    os.utime(tmp_path / "app", (0, time.time() - 301))
    assert not guard_base.is_about_to_restart(GuardSettings("app", "a", "", [], "t", [], {}))


def test_a_host_that_is_about_to_restart_leaves_a_free_lock_to_the_others():
    policy = LockPolicy(SimpleNamespace(read=lambda name: "" if name == "host" else "{}"))
    assert (policy.may_take(is_about_to_restart=True), policy.may_take()) == (False, True)
