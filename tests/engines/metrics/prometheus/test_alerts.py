"""Alerts: who is told and how, which rules there are, and how members tell of themselves."""

import json
import sys
from dataclasses import replace
from datetime import UTC, datetime
from typing import Any

import pytest
from ruamel.yaml import YAML

from holdfast.config.errors import SpecError
from holdfast.core.contract.context import Neighbour
from holdfast.core.contract.member import Member
from holdfast.core.contract.probes import Reading, State, reading_of
from holdfast.core.contract.programs import _serialize_probe, with_imports
from holdfast.core.contract.warnings import Code
from holdfast.engines.metrics.prometheus.service.members import format_metrics
from holdfast.engines.metrics.prometheus.spec import check_file_contents
from holdfast.host.probe_runner import load_function
from tests.support import project
from tests.support.alerts import TEXT, design, settings
from tests.support.layouts import SAMPLES, home, probes
from tests.support.layouts import probe_of as probe_of_sample


def test_two_hosts_keep_the_metrics_of_all() -> None:
    made = design()
    for host in "ab":
        jobs = {each["job_name"]: each for each in settings(made, host, "prometheus.yml")["scrape_configs"]}
        asked = [each["labels"]["host"] for each in jobs["host"]["static_configs"]]
        assert asked == ["a", "b", "c"]
        assert jobs["postgres"]["static_configs"][0]["targets"] == ["a:8008"]
    assert not [part for part in made.parts[Member("prometheus", "c")] if getattr(part, "name", "") == "prometheus"]


def test_addresses_and_passwords_stand_in_files_of_their_own() -> None:
    (people, *_) = settings(design(), "a", "alertmanager.yml")["receivers"]
    (mail,), (slack,) = people["email_configs"], people["slack_configs"]
    assert (mail["to"], mail["from"], mail["auth_username"]) == ("ops@example.org", "me@example.org", "me")
    assert mail["auth_password_file"] == "/etc/prometheus/alerts.0.mail.password"
    assert slack["api_url_file"] == "/etc/prometheus/alerts.1.slack"


@pytest.mark.parametrize(
    ("server", "starttls"), [("mx:465", False), ("mx:587", True), ("mx:2465", True), ("mx", True)]
)
def test_starttls_is_asked_for_where_tls_does_not_begin_by_itself(server: str, starttls: bool) -> None:
    (people, *_) = settings(design(TEXT.replace("mx:587", server)), "a", "alertmanager.yml")["receivers"]
    (mail,) = people["email_configs"]
    assert (mail["require_tls"], mail["hello"]) == (starttls, "[10.5.0.1]")


def test_mail_without_a_login_is_encrypted_too_and_only_a_login_needs_a_valid_certificate() -> None:
    def mail(text: str) -> Any:
        return settings(design(text), "a", "alertmanager.yml")["receivers"][0]["email_configs"][0]

    login = ", user: me, password: mail.key"
    assert "tls_config" not in mail(TEXT)
    assert mail(TEXT.replace(login, ""))["require_tls"]
    assert not mail(TEXT.replace(login, ", tls: false"))["require_tls"]
    with pytest.raises(SpecError, match="need TLS"):
        design(TEXT.replace(login, f"{login}, tls: false"))


def test_the_heartbeat_is_due_well_before_the_second_group_interval() -> None:
    route = settings(design(), "a", "alertmanager.yml")["route"]["routes"][0]
    assert (route["group_interval"], route["repeat_interval"]) == ("30s", "40s")


@pytest.mark.parametrize(
    ("path", "is_refused"),
    [(f"hooks/{'6f' * 12}/{'Tk' * 24}", True), (f"hooks/{'m' * 26}", False), ("services/T01/B02/secret", False)],
)
def test_rocket_chat_is_not_taken_for_slack(path: str, is_refused: bool) -> None:
    spec = design().spec
    texts = {"alerts.1.slack": f"https://chat.example.org/{path}\n"}
    found = check_file_contents(spec, spec.layers["metrics"], texts, datetime.now(UTC))
    assert ["write `rocketchat`" in str(each) for each in found] == [True] * is_refused


@pytest.mark.parametrize(
    ("query", "is_raw"),
    [("", True), ("?auth=secret", True), ("?template=alertmanager", False), ("?auth=secret&tpl=alertmanager", False)],
)
def test_ntfy_without_its_template_is_reported(query: str, is_raw: bool) -> None:
    spec = design(TEXT.replace("{slack: slack.url}", "{webhook: ntfy.url}")).spec
    texts = {"alerts.1.webhook": f"https://ntfy.example.org/shop{query}\n"}
    found = check_file_contents(spec, spec.layers["metrics"], texts, datetime.now(UTC))
    assert [each.message for each in found] == ["ntfy would show raw JSON"] * is_raw


def test_somebody_is_told_in_one_way() -> None:
    both = TEXT.replace("{slack: slack.url}", "{slack: slack.url, teams: teams.url}")
    with pytest.raises(SpecError, match="exactly one of `mail`, `slack`, `rocketchat`, `teams` and `webhook`"):
        design(both)


@pytest.mark.parametrize(("component", "sample"), SAMPLES)
def test_a_server_understands_an_answer_as_the_operator_does(component: str, sample: Any) -> None:
    probe = probes(component)[probe_of_sample(sample)]
    member = Member(component, "a")
    neighbour = Neighbour(member, True, (probe,), (), (), (), None, None, None)
    travelled = replace(probe, read=load_function(json.loads(json.dumps(_serialize_probe(neighbour, probe)))["read"]))
    data = json.loads(sample.read_text())
    data.pop("expect")
    assert reading_of(travelled, data) == reading_of(probe, data)


def test_readers_need_nothing_that_is_not_on_a_server() -> None:
    readers = [project.module(path) for path in project.in_components("readings.py")]
    shipped = {each for name in readers for each in with_imports(name)}
    for name in shipped:
        needed = {each.target for each in project.imports(project.modules()[name])} - shipped
        assert {each.split(".")[0] for each in needed} <= sys.stdlib_module_names, name


def test_what_a_member_says_is_one_line_of_metrics() -> None:
    found = {
        "x": Reading(State.DOWN, "leader", 'it "hangs"\nfor\t5 s', {"lag": "7", "at": "b"}, remedy="wait"),
        "y": Reading(State.OK, warnings={Code.JOB_FAILED: "one", Code.JOB_DELAYED: "two"}),
    }
    lines = list(format_metrics(found, {"x": True, "y": False}))
    assert lines == [
        'holdfast_member_state{member="x",vital="true"} 4\n',
        'holdfast_member_role{member="x",vital="true",role="leader"} 1\n',
        'holdfast_member_claim{member="x",role="leader"} 1\n',
        'holdfast_member_reason{member="x",vital="true",reason="it \\"hangs\\" for 5 s",remedy="wait"} 1\n',
        'holdfast_member_fact{member="x",vital="true",fact="lag"} 7\n',
        'holdfast_member_state{member="y",vital="false"} 0\n',
        'holdfast_member_warning{member="y",vital="false",code="JOB_FAILED",warning="one"} 1\n',
        'holdfast_member_warning{member="y",vital="false",code="JOB_DELAYED",warning="two"} 1\n',
    ]


@pytest.mark.parametrize(
    ("text", "is_missed"),
    [
        (TEXT, True),
        (TEXT.replace("database: {}", "database: {hosts: [c]}"), False),
        (TEXT + "promises: {durability: performance, rpo: 5s}\n", False),
    ],
)
def test_a_synchronous_replica_is_missed_only_if_the_design_has_one(text: str, is_missed: bool) -> None:
    assert ("DatabaseWithoutStandby" in str(settings(design(text), "a", "rules.yml"))) == is_missed


def test_every_alert_says_what_to_do() -> None:
    groups = settings(home("prometheus"), "a", "rules.yml")["groups"]
    alerts = [rule for group in groups for rule in group["rules"] if "alert" in rule]
    assert len({each["alert"] for each in alerts}) == len(alerts) > 10
    assert all(each["annotations"]["what"] and each["annotations"]["remedy"] for each in alerts)
    for annotations in (each["annotations"] for each in alerts):
        assert annotations["summary"] == annotations["what"]
        assert annotations["remedy"] in annotations["description"]


def test_every_alert_has_metrics_that_bring_it_about() -> None:
    """`tests/lab/test_alerts.py` puts them through the engine."""
    read = YAML(typ="safe").load
    cases = [case for file in project.ROOT.glob("tests/data/alerts*.yml") for case in read(file)["tests"]]
    shown = {each["alertname"] for case in cases for each in case["alert_rule_test"] if "exp_alerts" in each}
    groups = read(project.COMPONENTS["prometheus"] / "golden/etc/prometheus/rules.yml")["groups"]
    assert shown | {"Heartbeat"} == {rule["alert"] for group in groups for rule in group["rules"] if "alert" in rule}
