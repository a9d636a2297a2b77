"""The checklist for going live: each item notices its own fault, and nothing unknown passes."""

import json
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from functools import cache
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock

import pytest

from holdfast.common.errors import Exit
from holdfast.common.finding import Finding, Severity
from holdfast.core.contract.hooks.backups import Backup, BackupListing
from holdfast.core.contract.hooks.canary_result import Canary, Verdict
from holdfast.core.contract.probes import Reading, State
from holdfast.core.contract.warnings import Code
from holdfast.core.fleet import expected_backups
from holdfast.core.plan.plan import Plan
from holdfast.core.status.status import Status, derive_status
from holdfast.features.audit.tls import Endpoint, Handshake
from holdfast.features.design_document.subject import RunRecord, Subject
from holdfast.features.go_live.checklist import ITEMS, MAX_TEST_AGE, ChecklistFacts, evaluate_checklist
from holdfast.state.history import RunSummary
from tests.support.alerts import design
from tests.support.cli import Desk, a_shop

NOW = datetime(2027, 1, 2, tzinfo=UTC)
OLD = NOW - MAX_TEST_AGE
KEY = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAI" + "A" * 42
TEXT = """\
name: shop
hosts: {a: 10.5.0.1, b: 10.5.0.2, c: 10.5.0.3}
patch: {every: "Sun 03:00"}
ssh: {operators: {ann: KEYa, bob: KEYb}}
mail: {server: "mx.example.org:587", sender: shop@example.org}
layers:
  edge: {}
  app: {source: shop, command: python3 -m shop}
  database: {}
  metrics: {alerts: [{slack: slack.url}], heartbeat: alive.url}
  backup: {to: [{s3: {endpoint: s3.example.org, region: eu, bucket: shop, access_key: AKIA, secret_key: s3.key}}]}
""".replace("KEY", KEY)
PLACE = "s3:shop"
BACKUP = Backup("1", "full", NOW, NOW, 1, 1)
STORED = BackupListing("database", PLACE, (BACKUP,), NOW, tested_at=NOW)
EDGE = Endpoint("a", "10.5.0.1", 443, "shop.example.org")
CLEAN: dict[str, Any] = {"findings": [{"severity": "low", "what": "little"}], "unknown": []}
designed = cache(design)


def record(command: str, results: Any = None, **changed: Any) -> RunRecord:
    run = RunSummary("", NOW.isoformat(), command, designed(TEXT).digest, "done", command=command)
    return RunRecord(replace(run, **changed), results or {})


def drill(verdict: str) -> dict[str, Any]:
    return {"drills": [{"name": "leader-crash", "verdict": verdict}]}


def status(reading: Reading) -> Status:
    return derive_status(designed(TEXT), dict.fromkeys(designed(TEXT).members, reading))


def ready() -> ChecklistFacts:
    past = (record("alert test"), record("mail test"), record("audit", CLEAN), record("prove", drill("kept")))
    return ChecklistFacts(
        Subject(designed(TEXT), (Finding("a remark", "", "", Severity.LOW),), records=past),
        NOW,
        status=lambda: status(Reading(State.OK)),
        plan=lambda: Plan("shop", "", ()),
        backups=lambda: [STORED, BackupListing("files of an application that has left", PLACE)],
        expected_backups=lambda: expected_backups(designed(TEXT), frozenset()),
        canaries=lambda: [Canary(PLACE, "a", Verdict.PROTECTED, "")],
        handshakes=lambda: [Handshake(EDGE, expires_at=NOW + timedelta(days=60))],
    )


def with_subject(**changed: Any) -> ChecklistFacts:
    return replace(ready(), subject=replace(ready().subject, **changed))


def left(facts: ChecklistFacts) -> str:
    """Return what is not ok, of the items that a program checks."""
    return ", ".join(
        f"{item.name} {each.result}" for item, each in evaluate_checklist(facts) if item.judge and each.result != "ok"
    )


def test_a_cluster_can_be_ready() -> None:
    assert left(ready()) == ""


@pytest.mark.parametrize(
    ("question", "answer", "expected"),
    [
        ("plan", Plan("shop", "", (), moves=("d joins",)), "applied open"),
        ("plan", Plan("shop", "", (), unfinished=True), "applied open"),
        ("plan", Plan("shop", "", (), unreachable={"c": "timed out"}), "applied unknown"),
        ("backups", [replace(STORED, location="c")], "backup unknown, restore unknown"),
        ("backups", [replace(STORED, ends_at_gap=True)], "backup open"),
        ("backups", [replace(STORED, backups=(replace(BACKUP, ended=OLD),))], "backup open"),
        ("backups", [replace(STORED, tested_at=OLD)], "restore open"),
        ("backups", [replace(STORED, tested_at=None), replace(STORED, location="c")], "restore open"),
        ("expected_backups", {"database", "files of app on a"}, "backup unknown, restore unknown"),
        ("expected_backups", set(), "backup open, restore open"),
        ("canaries", [], "ransomware unknown"),
        ("canaries", [Canary(PLACE, "a", Verdict.UNKNOWN, "silent")], "ransomware unknown"),
        ("canaries", [Canary(PLACE, "a", Verdict.DELETABLE, "gone")], "ransomware open"),
        ("handshakes", [Handshake(EDGE, trust_error="self-signed", signed_by_cluster=True)], "certificate open"),
        ("handshakes", [Handshake(EDGE), Handshake(EDGE, error="timed out")], "certificate unknown"),
    ],
)
def test_what_the_servers_say_decides(question: str, answer: Any, expected: str) -> None:
    changed: dict[str, Any] = {question: lambda: answer}
    assert left(replace(ready(), **changed)) == expected


@pytest.mark.parametrize(
    ("reading", "expected"),
    [
        (Reading(State.DEGRADED), "health open"),
        (Reading(State.OK, warnings={Code.SSH_PASSWORD_LOGIN: "yes"}), "health open"),
        (Reading(State.UNKNOWN), "health unknown"),
    ],
)
def test_health_includes_warnings(reading: Reading, expected: str) -> None:
    assert left(replace(ready(), status=lambda: status(reading))) == expected


@pytest.mark.parametrize(
    ("command", "changed", "expected"),
    [
        ("alert test", {"result": "failed: refused"}, "alerts open"),
        ("mail test", {"digest": "another design"}, "mail open"),
        ("apply", {"begun": (NOW + timedelta(minutes=1)).isoformat()}, "alerts open, mail open, audit open"),
        ("apply", {"begun": (NOW - timedelta(minutes=1)).isoformat()}, ""),
        ("audit", {}, "audit unknown"),
        ("audit", {"results": CLEAN | {"unknown": [{"why": "no lists"}]}}, "audit unknown"),
        ("audit", {"results": CLEAN | {"findings": [{"severity": "medium", "what": "a port"}]}}, "audit open"),
        ("drill", {"results": drill("broken")}, "drills open"),
        ("drill", {"results": drill("unknown")}, "drills unknown"),
    ],
)
def test_the_last_run_counts(command: str, changed: dict[str, Any], expected: str) -> None:
    assert left(with_subject(records=(*ready().subject.records, record(command, **changed)))) == expected


def test_one_key_under_two_names_is_one_operator() -> None:
    assert "operators open" in left(with_subject(design=design(TEXT.replace(f"{KEY}b", f"{KEY}a"))))


def test_old_runs_do_not_count() -> None:
    old = tuple(record(each.run.command, each.results, begun=OLD.isoformat()) for each in ready().subject.records)
    assert left(with_subject(records=old)) == "drills open, alerts open, mail open, audit open"


def test_what_the_file_lacks_is_open() -> None:
    bare = design("name: shop\nhosts: {a: 10.5.0.1}\nlayers: {database: {}, backup: false}\npatch: {every: never}\n")
    found = left(with_subject(design=bare, findings=(Finding("one server", "", ""),))).split(", ")
    lacking = ("design", "patching", "operators", "heartbeat", "backup", "restore", "ransomware", "alerts")
    assert {"mail manual", *(f"{each} open" for each in lacking)} <= set(found)


@pytest.fixture
def desk(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> Desk:
    a_shop(tmp_path)
    (tmp_path / "cluster.yaml").write_text(TEXT.replace("source: shop", "source: examples/shop"))
    for name in ("slack.url", "alive.url", "s3.key"):
        (tmp_path / name).write_text("https://example.org/secret\n")
    return Desk(tmp_path, monkeypatch, capsys)


def only(desk: Desk, *names: str) -> tuple[int, set[str]]:
    """Run the command for some items; return its exit code and their results."""
    skipped = (f"--skip={each.name}" for each in ITEMS if each.name not in names)
    code, printed, _ = desk.holdfast("check", "go-live", "-o", "json", *skipped)
    return code, {each["result"] for each in json.loads(printed)["items"] if each["name"] in names}


@pytest.mark.slow
def test_the_command_answers_while_hosts_are_down(desk: Desk) -> None:
    desk.down = {"c"}
    code, printed, _ = desk.holdfast("check", "go-live", "--skip", "certificate", "--skip", "ransomware")
    assert code == Exit.DEGRADED
    assert "? unknown applied: The servers match the cluster file\n  c does not answer\n" in printed
    assert "unknown backup:" in printed, "these servers answer nonsense"
    desk.down = set("abc")
    assert only(desk, "health", "applied", "backup", "restore", "ransomware") == (Exit.UNKNOWN, {"unknown"})
    assert only(desk, "patching", "dns") == (Exit.OK, {"ok", "manual"})
    assert desk.holdfast("check", "go-live", "--skip", "all")[0] == Exit.USAGE


@pytest.mark.slow
def test_a_test_alert_and_a_test_mail_are_remembered(desk: Desk) -> None:
    assert only(desk, "alerts", "mail") == (Exit.DEGRADED, {"open"})
    desk.monkeypatch.setattr("holdfast.features.alerts.command.send_test_alert", AsyncMock(return_value="a"))
    desk.monkeypatch.setattr("holdfast.features.mail.command.ask_relays", lambda *_: {"a": ""})
    desk.holdfast("alert", "test")
    desk.holdfast("mail", "test", "me@example.org")
    assert only(desk, "alerts", "mail") == (Exit.OK, {"ok"})
    desk.monkeypatch.setattr("holdfast.features.go_live.steps.is_lab", lambda _: True)
    assert only(desk, "alerts", "mail") == (Exit.DEGRADED, {"open"}), "those were other servers"
