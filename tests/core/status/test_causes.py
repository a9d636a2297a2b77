"""The servers find the cause that `diagnose` finds, and keep their secrets."""

import json
import subprocess
import sys

from holdfast.core.contract.hooks.inspection import SCOPES_FILE
from holdfast.core.contract.hooks.traffic import Outcome, Traffic, Trouble
from holdfast.core.contract.parts import File, unescape_content
from holdfast.core.contract.probes import Reading, State
from holdfast.core.contract.programs import program_sources
from holdfast.core.status import causes
from tests.support.layouts import home

TRAFFIC = Traffic("app", 0, 4, 4, 20, 20, (Trouble(Outcome.FAILED, 30, 40, 0.3, 0.0, ("500",)),))
ERROR = {"source": "app.service", "message": 'Error: the key a"bcdef or hunter-two was refused', "severity": 2}
ERROR |= {"count": 40, "first_age_s": 29, "last_age_s": 1, "earlier_rate": 0, "pause_s": None}
ERROR |= {"baseline_s": 3600, "moment_count": 25}


def scopes_text():
    parts = (part for member, parts in home("prometheus").parts.items() if member.host == "a" for part in parts)
    return next(unescape_content(p.content) for p in parts if isinstance(p, File) and p.path == SCOPES_FILE)


def test_the_cause_and_the_release_arrive_without_the_secrets_of_the_host(tmp_path, monkeypatch):
    """The collectors' answers are imitated."""
    scopes = json.loads(scopes_text())
    (tmp_path / "app.env").write_text(
        'CACHE_URL="rediss://app:hunter-two@127.0.0.1/0"\nKEY="a\\"bcdef"\nA="refused"\n'
    )
    for scope in scopes:
        scope["secret_variables"] = {str(tmp_path / "app.env"): ["CACHE_URL", "KEY"]}
    (tmp_path / "scopes").write_text(json.dumps(scopes))
    (tmp_path / "probes").write_text("[]")
    answers = {"journal": {"templates": [ERROR]}, "changes": {"changes": [["release", 400, "app@a", "release 12ab"]]}}
    monkeypatch.setattr(causes, "SCOPES_FILE", str(tmp_path / "scopes"))
    monkeypatch.setattr(causes, "PROBES_FILE", str(tmp_path / "probes"))
    monkeypatch.setattr(causes, "run_probes", lambda *_, **__: answers | {"base 0": {"exit_code": 124}})
    monkeypatch.setattr(causes, "collect_readings", lambda _: {"app": Reading(State.OK)})
    answer = json.loads(json.dumps(causes.examine_host(0, 30)))
    cause, release = causes.find_causes(TRAFFIC, {"a": answer}, [])
    assert cause.summary == "app logs: Error: the key * or * was refused"
    assert release.next_command == "holdfast release rollback --app app"
    assert "restore --survivor a" in causes.find_causes(TRAFFIC, {"a": answer}, ["b", "c"])[0].next_command


def test_the_installed_program_has_every_collector_and_reader(tmp_path):
    for path, source in program_sources().items():
        (tmp_path / path).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / path).write_text(source)
    inspections = [inspection for scope in json.loads(scopes_text()) for inspection in scope["inspections"]]
    modules = {each[key]["function"].partition(":")[0] for each in inspections for key in ("collect", "read")}
    modules |= {"holdfast.core.service.recent_logs", "holdfast.core.service.recent_changes"}
    subprocess.run((sys.executable, "-BS", "-c", f"import {', '.join(modules)}"), cwd=tmp_path, check=True)
