"""The limit and the quarantine of a real Exim with its generated settings. Time passes by backdating files."""

import json
import os
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass, field
from email import message_from_bytes

import pytest
from aiosmtpd.controller import Controller
from aiosmtpd.smtp import Envelope

from holdfast.core.contract.member import Member
from holdfast.core.contract.probes import Output
from holdfast.core.contract.warnings import Code
from holdfast.engines.mail.exim.readings import read_relay
from holdfast.engines.mail.senders import PROGRAM
from holdfast.host.waiting import holds_within
from tests.support.cluster_files import build_design, cluster_file
from tests.support.rig import CLIENT_PACKAGES, Rig, running_rig

pytestmark = [pytest.mark.long, pytest.mark.skipif(os.geteuid() != 0, reason="a rig needs root")]

PER_HOUR, SPOOL, UNKNOWN = 20, "/var/spool/exim4", "nobody@example.org"
SERVICE = f'\nmail: {{server: "127.0.0.1:2525", sender: web@example.org, per_hour: {PER_HOUR}}}\n'
DESIGN = build_design(cluster_file("app: {source: x, command: run}", hosts="a") + SERVICE)
SENDER = """
import json, smtplib, sys
with smtplib.SMTP("127.0.0.1") as relay:
    for subject, to in json.load(sys.stdin):
        relay.sendmail("web@example.org", to, f"Subject: {subject}\\r\\n\\r\\nHello")
"""


def as_user(name: str) -> tuple[str, ...]:
    return ("setpriv", f"--reuid={name}", f"--regid={name}", "--clear-groups")


@dataclass
class Relay:
    rig: Rig
    subjects: list[str] = field(default_factory=list)

    async def handle_RCPT(self, _server: object, _session: object, envelope: Envelope, to: str, _more: object) -> str:
        envelope.rcpt_tos.append(to)
        return "550 no such mailbox" if to == UNKNOWN else "250 OK"

    async def handle_DATA(self, _server: object, _session: object, envelope: Envelope) -> str:
        assert isinstance(envelope.content, bytes)
        self.subjects.append(message_from_bytes(envelope.content)["Subject"])
        return "250 OK"

    def send(self, *subjects: str, to: tuple[str, ...] = ("you@example.org",)) -> None:
        mails = json.dumps([(subject, to) for subject in subjects])
        self.rig.run(*as_user("app"), "python3", "-c", SENDER, stdin=mails)
        self.settle()

    def send_to_many(self, subject: str, count: int) -> None:
        self.send(subject, to=tuple(f"reader{number}@example.org" for number in range(count)))

    def queued(self) -> list[dict[str, str]]:
        return list(map(json.loads, self.rig.run(PROGRAM, "list").stdout.splitlines()))

    def states(self) -> dict[str, str]:
        return {mail["subject"]: mail["state"] for mail in self.queued()}

    def settle(self) -> None:
        assert holds_within(lambda: "waiting" not in self.states().values(), 120, 0.5)

    def run_after(self, minutes: int) -> list[str]:
        """Return the subjects that a run of the queues sends."""
        path, count = f"{SPOOL}/allowance-app.json", len(self.subjects)
        allowance = json.loads(self.rig.read(path))
        self.rig.write(path, json.dumps(allowance | {"at_s": allowance["at_s"] - 60 * minutes}))
        self.rig.run(PROGRAM, "run")
        self.settle()
        return sorted(self.subjects[count:])


@pytest.fixture
def relay(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Relay]:
    with running_rig(tmp_path_factory.mktemp("mail") / "rig", DESIGN, CLIENT_PACKAGES) as rig, rig.network():
        rig.run("useradd", "--system", "app")
        rig.run("chmod", "0755", "/usr/sbin/exim4")
        rig.install(DESIGN, Member("exim", "a"), {})
        rig.install_program()
        # Stands for the socket that systemd opens.
        subprocess.run(("sysctl", "-qw", "net.ipv4.ip_unprivileged_port_start=25"), check=True)
        made = Relay(rig)
        service = Controller(made, hostname="127.0.0.1", port=2525, server_hostname="service")
        service.start()
        try:
            rig.start("relay", *as_user("Debian-exim"), "/usr/sbin/exim4", "-bdf")
            assert holds_within(lambda: ":25 " in rig.run("ss", "-Htln").stdout, 60, 0.2)
            yield made
        finally:
            service.stop()


def test_held_mail_leaves_at_the_rate_and_a_password_reset_passes_it(relay: Relay) -> None:
    orders = [f"order {number}" for number in range(5)]
    relay.send_to_many("burst", PER_HOUR)
    relay.send(*["news"] * 20, *orders)
    assert (relay.subjects, relay.run_after(0)) == (["burst"], [])
    # 15 minutes are worth 5 mails, of which 2 are kept for new mail.
    assert relay.run_after(15) == orders[:3]
    relay.send("reset")
    assert relay.subjects[-1] == "reset"
    assert relay.run_after(15) == ["news", "news", *orders[3:]]
    # A flood gets what was kept for new mail, and no more.
    relay.send(*["spam"] * 5)
    assert relay.subjects.count("spam") == 2
    assert len(relay.run_after(600)) == PER_HOUR
    assert (len(relay.run_after(60)), relay.queued()) == (1, [])


def test_what_cannot_be_sent_is_kept_shown_and_sent_on_request(relay: Relay) -> None:
    relay.send("wrong", to=(UNKNOWN,))
    relay.send_to_many("burst", PER_HOUR - 1)
    relay.send_to_many("old", 10)
    relay.rig.run("sh", "-c", f"touch -d '15 days ago' {SPOOL}/*/input/*-D")
    relay.send_to_many("crowd", PER_HOUR + 1)
    assert relay.run_after(0) == relay.run_after(0) == relay.run_after(60) == []
    assert relay.states() == dict.fromkeys(("wrong", "old", "crowd"), "quarantined")
    status = json.loads(relay.rig.run(PROGRAM, "status").stdout) | {"runner": True}
    assert "3 mails from app" in read_relay(Output(0, json.dumps(status))).warnings[Code.MAIL_QUARANTINED]
    relay.rig.run(PROGRAM, "retry", stdin=" ".join(mail["id"] for mail in relay.queued()))
    assert relay.run_after(0) == ["crowd", "old"]
    assert relay.states() == {"wrong": "quarantined"}


def test_mail_is_held_if_its_allowance_cannot_be_read(relay: Relay) -> None:
    relay.rig.run("rm", "/etc/exim4/limits.json")
    relay.send("hello")
    assert relay.states() == {"hello": "held"}
