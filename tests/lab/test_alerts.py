"""People are told once of a dead host, in time and in a sentence, and once that it is over; in the way they like."""

import json
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from holdfast.testing.lab.plan import gateway
from tests.support import project
from tests.support.alerts import TEXT, design, settings, without_repeated_annotations
from tests.support.lab.alert_receivers import Messages, mail_server, self_signed, web_server
from tests.support.lab.cluster import LabCluster
from tests.support.lab.measurements import Measured

pytestmark = [pytest.mark.lab, pytest.mark.long]

TOLD_WITHIN_S = 30.0
OVER_WITHIN_S = 90.0
LOGIN = ("holdfast", "not a secret")
MAIL = "{{mail: {{to: [ops@example.org], server: '{}:{}', sender: me@example.org, user: {}, password: mail.key}}}}"
TRUSTED = "/usr/local/share/ca-certificates/trial.crt"


@pytest.fixture
def messages(cluster: LabCluster) -> Iterator[Messages]:
    """What comes by a webhook."""
    with web_server(gateway(cluster.lab.plan)) as found:
        (cluster.folder / "hook").write_text(f"{found.url}/hook\n")
        with_metrics(cluster, "alerts: [{webhook: hook}]")
        yield found


def with_metrics(cluster: LabCluster, options: str) -> None:
    """Have two hosts watch the cluster."""
    cluster.file.write_text(cluster.spec)
    cluster.edit("  cache: {}", f"  cache: {{}}\n  metrics: {{hosts: [a, b], {options}}}")
    cluster.holdfast("apply", "-y", timeout_s=400)


def sentences(messages: Messages) -> list[str]:
    told = messages.by("/hook")
    return [f"{each['status']}: {alert['annotations']['what']}" for each in told for alert in each["alerts"]]


def until(messages: Messages, status: str, within_s: float) -> float:
    """Wait for a message with a status; return when it came."""
    begun_s = time.monotonic()
    while time.monotonic() - begun_s < within_s:
        if found := [at for at, _, each in messages.came if each["status"] == status]:
            return found[0]
        time.sleep(0.1)
    raise AssertionError(f"nobody was told '{status}' within {within_s:g} s: {sentences(messages)}")


def test_a_dead_leader_is_one_message_and_so_is_its_return(
    cluster: LabCluster, messages: Messages, measured: Measured
) -> None:
    cluster.holdfast("alert", "test")
    until(messages, "resolved", OVER_WITHIN_S)
    assert cluster.data("alert", "list")["alerts"] == []
    messages.came.clear()
    dead = cluster.leader("postgres")
    begun_s = time.monotonic()
    # Not by the command line, whose start would count as time in which nobody was told.
    cluster.lab.power_off(dead)
    told_s = until(messages, "firing", TOLD_WITHIN_S + 10) - begun_s
    measured("a power cut was told after (s)", told_s)
    (told,) = sentences(messages)
    assert f"host {dead} does not answer; nobody could write to the database for about" in told
    assert cluster.data("alert", "list")["alerts"][0]["name"] == "HostDown"
    with measured.in_time():
        assert told_s < TOLD_WITHIN_S
    cluster.power("on", dead)
    until(messages, "resolved", OVER_WITHIN_S)
    cluster.ready()
    # Whoever wanted to say more would have by now.
    time.sleep(45)
    assert len(messages.came) == 2, sentences(messages)


def test_every_rule_finds_what_it_is_for(cluster: LabCluster, messages: Messages) -> None:
    """Figures as engines tell them, over hours, go through the rules in the engine's own test program."""
    assert messages
    folder = "/run/trial"
    cluster.inside("a", "mkdir", "-p", folder)
    rules = json.loads(cluster.inside("a", "cat", "/etc/prometheus/rules.yml").partition("\n")[2])
    cluster.inside("a", "tee", f"{folder}/rules.yml", stdin=json.dumps(without_repeated_annotations(rules)))
    galera = settings(design(TEXT.replace("database: {}", "database: {engine: galera}")), "a", "rules.yml")
    cluster.inside("a", "tee", f"{folder}/galera-rules.yml", stdin=json.dumps(without_repeated_annotations(galera)))
    for cases in project.ROOT.glob("tests/data/*alerts*.yml"):
        cluster.inside("a", "tee", f"{folder}/{cases.name}", stdin=cases.read_text())
        assert "SUCCESS" in cluster.inside("a", "promtool", "test", "rules", f"{folder}/{cases.name}")


def test_people_are_told_by_mail_and_in_chats_and_somebody_outside_that_all_lives(
    cluster: LabCluster, tmp_path: Path
) -> None:
    address = gateway(cluster.lab.plan)
    certificate, key = self_signed(address, tmp_path)
    for host in "ab":
        cluster.inside(host, "tee", TRUSTED, stdin=certificate.read_text())
        cluster.inside(host, "update-ca-certificates")
    try:
        with (
            web_server(address) as web,
            mail_server(address, certificate, key, LOGIN) as (port, mails),
            mail_server(address, certificate, key, LOGIN, port=465) as (safe_port, safe_mails),
        ):
            for name in ("slack", "rocketchat", "teams", "alive"):
                (cluster.folder / name).write_text(f"{web.url}/{name}\n")
            (cluster.folder / "mail.key").write_text(f"{LOGIN[1]}\n")
            by_mail = ", ".join(MAIL.format(address, each, LOGIN[0]) for each in (port, safe_port))
            ways = f"{by_mail}, {{slack: slack}}, {{rocketchat: rocketchat}}, {{teams: teams}}"
            with_metrics(cluster, f"heartbeat: alive, alerts: [{ways}]")
            assert cluster.data("check", "servers")["obstacles"] == []
            cluster.holdfast("alert", "test")
            # The command has waited until everybody had it.
            told = [mails[0], safe_mails[0], str(web.by("/slack")[0]), str(web.by("/teams")[0])]
            told.append(web.by("/rocketchat")[0]["text"])
            assert all("this is a test: alerts reach you" in each for each in told), told
            assert mails[0].startswith("to ops@example.org\n")
            wait_for(lambda: [web.by("/alive")], 100)
            (cluster.folder / "mail.key").write_text("another one\n")
            cluster.holdfast("apply", "-y")
            refused = cluster.holdfast("alert", "test", expect=1).stderr
            assert "Authentication credentials invalid" in refused
    finally:
        for host in "ab":
            cluster.inside(host, "rm", TRUSTED)
            cluster.inside(host, "update-ca-certificates")


def wait_for(came: Any, within_s: float) -> None:
    """Wait until something came by every way."""
    begun_s = time.monotonic()
    while not all(found := came()):
        assert time.monotonic() - begun_s < within_s, found
        time.sleep(0.5)


def test_a_database_that_loses_its_members_is_told_step_by_step(cluster: LabCluster, messages: Messages) -> None:
    """It comes last: its alerts outlast it by a minute, and would reach the receivers of the next test."""
    assert messages
    leader = cluster.leader("postgres")
    others = [host for host in cluster.hosts if host != leader]
    try:
        for host in others:
            cluster.inside(host, "systemctl", "stop", "patroni")
        until_in_force(cluster, "DatabaseWithoutStandby", 200)
        cluster.inside(leader, "systemctl", "stop", "patroni")
        until_in_force(cluster, "DatabaseUnreachable", 90)
        until_in_force(cluster, "EngineUnhealthy", 200)
    finally:
        for host in cluster.hosts:
            cluster.inside(host, "systemctl", "start", "--no-block", "patroni")
    cluster.ready()


def until_in_force(cluster: LabCluster, name: str, within_s: float) -> None:
    begun_s = time.monotonic()
    while name not in (found := {each["name"] for each in cluster.data("alert", "list")["alerts"]}):
        assert time.monotonic() - begun_s < within_s, f"in force: {found}"
        time.sleep(2)
