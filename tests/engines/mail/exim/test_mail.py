"""Mail: who gets a relay, what it is told, and how its queue is read. `tests/lab/test_mail.py` sends some."""

import asyncio
import json
import subprocess
from ipaddress import IPv4Network
from pathlib import Path, PurePath
from typing import cast

import pytest

from holdfast.config.errors import SpecError
from holdfast.config.load import load, private_files
from holdfast.config.parse import parse
from holdfast.core.contract.member import Member
from holdfast.core.contract.parts import Effect, File, unescape_content
from holdfast.core.contract.probes import Output, State
from holdfast.core.contract.warnings import Code
from holdfast.core.design.design import make_design
from holdfast.core.fleet import Fleet
from holdfast.core.plan.plan import Change, Plan
from holdfast.engines.mail.exim.readings import read_relay
from holdfast.engines.mail.exim.service import queues
from holdfast.engines.mail.queue import MailState, QueuedMail
from holdfast.engines.mail.senders import PROGRAM
from holdfast.features.mail.output import readable_mail
from holdfast.features.mail.relays import find_mail_left_behind, find_stranded_mail
from holdfast.features.mail.steps import select_for_retry
from holdfast.host import records
from holdfast.ssh.connection import Wire
from holdfast.testing.lab.cluster_copy import rewrite_for_lab
from tests.support import project
from tests.support.cluster_files import build_design

SERVICE = "mail: {server: smtp.example.org, sender: web@example.org, user: web, password: mail.key}\n"
CLUSTER = """\
name: shop
hosts: {a: 10.5.0.1, b: 10.5.0.2, c: 10.5.0.3}
layers:
  edge: {hosts: [c]}
  app: {hosts: [a, b], package: shop, command: shop, domains: [example.org]}
  copy: {kind: app, hosts: [b], package: shop, command: shop, domains: [copy.example.org], mail: catch}
"""
ALERTS = "  metrics: {hosts: [c], alerts: [{mail: {to: [ops@example.org]}}]}\n"
# As Exim 4.98 wrote them, without the lines that nobody reads.
HEADER = """\
ID-H
Debian-exim 101 102
<nobody@localhost>
1798636597 0
-frozen 1798636599
-aclm _queue 8
send.app
YY fine@b.example
2
nobody@bakery.example
fine@b.example

042T To: nobody@bakery.example, fine@b.example
037  Subject: =?UTF-8?Q?Gr=C3=BC=C3=9Fe?=
"""
LOG = """\
2026-12-30 13:14:03 Received from nobody@localhost H=(localhost) [127.0.0.1] P=esmtp S=281 Q=send.app
2026-12-30 13:14:03 nobody@bakery.example Q=send.app R=service T=service H=127.0.0.2 [127.0.0.2] \
X=TLS1.3:ECDHE_X25519__EdDSA_Ed25519__AES_256_GCM:256 CV=yes: SMTP error from remote mail server after \
RCPT TO:<nobody@bakery.example>: 550 no such mailbox
2026-12-30 13:14:20 late@b.example Q=send.app R=service T=service defer (-54): retry time not reached for any host
"""


def files_on(text: str, host: str) -> dict[str, File]:
    parts = (part for member in build_design(text).members_on(host) for part in build_design(text).parts[member])
    return {part.path: part for part in parts if isinstance(part, File)}


def test_only_hosts_of_applications_with_mail_have_a_relay() -> None:
    assert [each.host for each in build_design(CLUSTER + SERVICE).members_of("exim")] == ["a", "b"]
    assert [each.host for each in build_design(CLUSTER).members_of("exim")] == ["b"]
    assert "driver = smtp" not in files_on(CLUSTER, "b")["/etc/exim4/exim4.conf"].content


def test_naming_a_service_restarts_no_application() -> None:
    def restarting(text: str) -> list[File]:
        return [each for each in files_on(text, "a").values() if each.unit == "app.service"]

    assert restarting(CLUSTER + SERVICE) == restarting(CLUSTER) != []


def test_only_the_relay_can_read_the_password() -> None:
    found = [each for each in files_on(CLUSTER + SERVICE, "a").values() if "mail-service/password" in each.content]
    assert [(each.owner, each.mode, each.sensitive) for each in found] == [("Debian-exim", 0o600, True)]


def test_applications_reach_the_relay_and_no_way_around_it() -> None:
    def chain(text: str, user: str) -> str:
        return (
            files_on(text, "b")["/etc/holdfast/outgoing.nft"].content.split(f"chain of-{user} {{")[1].split("\n\n")[0]
        )

    relay = "ip daddr 127.0.0.1 tcp dport 25 accept"
    sending, caught = chain(CLUSTER + SERVICE, "app"), chain(CLUSTER, "app-copy")
    assert sending.index(relay) < sending.index("tcp dport { 25 } counter reject")
    assert caught.index(relay) < caught.index("tcp dport { 25, 465, 587, ")
    assert relay not in chain(CLUSTER, "app")


@pytest.mark.parametrize(
    ("socket", "queue"),
    [
        ("uid:901 ino:138712 sk:3", "send.app"),
        ("timer:(keepalive,119min,0) uid:902 ino:138712 sk:3", "catch.copy"),
        ("ino:138712 sk:3", "send.ROOT"),
        ("uid:65534 ino:138712 sk:3", "stranger"),
        # Its owner has closed it, and must not pass for root.
        ("ino:0 sk:3", ""),
    ],
)
def test_the_owner_of_a_socket_chooses_the_queue(socket: str, queue: str) -> None:
    kernel = f'ss() {{ echo "0 0 127.0.0.1:41950 127.0.0.1:25 {socket}"; }}\n'
    kernel += "id() { [ $2 = app ] && echo 901 || echo 902; }"
    script = files_on(CLUSTER + SERVICE, "b")["/usr/local/lib/holdfast/mail-admit"].content
    assert (
        subprocess.run(["sh", "-c", f"{kernel}\n{script}"], capture_output=True, text=True, check=False).stdout
        == queue
    )


def test_alerts_use_the_account_of_the_cluster() -> None:
    found = files_on(CLUSTER + ALERTS + SERVICE, "c")
    settings = json.loads(unescape_content(found["/etc/prometheus/alertmanager.yml"].content).partition("\n")[2])
    (mail,) = settings["receivers"][0]["email_configs"]
    assert (mail["smarthost"], mail["from"], mail["require_tls"]) == ("smtp.example.org:587", "web@example.org", True)
    assert found[mail["auth_password_file"]].content == "@@mail-service/password@@"


@pytest.mark.parametrize(
    ("text", "words"),
    [
        (CLUSTER + ALERTS, "there is no server to send this mail"),
        (CLUSTER + SERVICE.replace(", password: mail.key", ""), "both `user` and `password`"),
        (CLUSTER + SERVICE.replace("web@example.org", '"${run{id}}@example.org"'), "a mail address such as"),
        (CLUSTER + SERVICE.replace("smtp.example.org", "smtp.example.org:99999"), "a port from 1 to 65535"),
        (CLUSTER + "mail: {sender: nobody}\n", "a mail address such as"),
        (CLUSTER + SERVICE, "the file with the password does not exist"),
    ],
)
def test_what_cannot_work_is_refused(tmp_path: Path, text: str, words: str) -> None:
    (tmp_path / "cluster.yaml").write_text(text)
    with pytest.raises(SpecError, match=words):
        load(tmp_path / "cluster.yaml")


def test_the_password_goes_into_no_release(tmp_path: Path) -> None:
    (tmp_path / "mail.key").write_text("secret\n")
    found = (tmp_path / "mail.key").stat()
    assert (found.st_dev, found.st_ino) in private_files(
        tmp_path / "cluster.yaml", build_design(CLUSTER + SERVICE).spec
    )


def test_a_copy_for_a_lab_catches_all_mail() -> None:
    copy = rewrite_for_lab(CLUSTER + SERVICE, PurePath("/shop/cluster.yaml"), IPv4Network("10.77.0.0/24"))
    assert "smtp.example.org" not in copy.text
    assert copy.text.count("mail: catch") == 2


def test_mail_that_has_not_left_is_a_warning_but_no_illness() -> None:
    said = json.loads((project.COMPONENTS["exim"] / "samples/relay-stuck.json").read_text())["stdout"]
    reading = read_relay(Output(0, said))
    assert (reading.state, set(reading.warnings)) == (State.OK, {Code.MAIL_HELD, Code.MAIL_REFUSED, Code.MAIL_STUCK})
    assert reading.warnings[Code.MAIL_STUCK] == "2 mails from app stuck for up to 10 min: Connection refused"
    assert Code.MAIL_STUCK not in read_relay(Output(0, said.replace("606", "60"))).warnings


def test_the_spool_is_read(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(queues, "SPOOL", tmp_path)
    for name, text in {"input/ID-H": HEADER, "input/ID-D": "", "msglog/ID": LOG, "input/GONE-H": HEADER}.items():
        (tmp_path / "send.app" / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / "send.app" / name).write_text(text)
    (mail,) = map(queues.describe_entry, queues.list_entries())
    assert (mail.id, mail.application, mail.state, mail.subject) == ("ID", "app", MailState.REFUSED, "Grüße")
    assert mail.to == ("nobody@bakery.example", "fine@b.example")
    assert mail.reason == "RCPT TO:<nobody@bakery.example>: 550 no such mailbox"


def test_a_retry_takes_held_mail_only_when_asked_for_and_caught_mail_never() -> None:
    found = [("a", QueuedMail(state, "app", state, 0.0, (), "", "")) for state in MailState]
    assert [mail.id for _, mail in select_for_retry(found, include_held=False)] == ["waiting", "refused"]
    assert [mail.id for _, mail in select_for_retry(found, include_held=True)] == [
        "waiting",
        "refused",
        "held",
        "quarantined",
    ]


@pytest.mark.parametrize(
    ("state", "exit_code", "refused"),
    [(MailState.WAITING, 0, ["a"]), (MailState.HELD, 0, ["a"]), (MailState.CAUGHT, 0, []), (MailState.HELD, 127, [])],
)
def test_a_host_does_not_leave_with_mail_to_send(state: MailState, exit_code: int, refused: list[str]) -> None:
    class Relay:
        async def run(self, *_: object) -> Output:
            return Output(exit_code, records.to_json(QueuedMail("ID", "app", state, 0.0, (), "", "")))

    fleet = Fleet(dict.fromkeys("abc", cast(Wire, Relay())), {})
    before, after = build_design(CLUSTER + SERVICE), build_design(CLUSTER.replace("[a, b]", "[b]") + SERVICE)
    assert [each.split()[0] for each in asyncio.run(find_stranded_mail(before, after, fleet))] == refused
    removal = Plan("shop", "", (Change(Member("exim", "a"), f"file:{PROGRAM}", "-", Effect.NONE, ""),))
    assert [each.split()[0] for each in asyncio.run(find_mail_left_behind(removal, fleet))] == refused


def test_a_mail_is_shown_decoded_and_cannot_steer_the_terminal() -> None:
    head = "Subject: Reset\nContent-Type: text/plain; charset=utf-8\n"
    encoded = f"{head}Content-Transfer-Encoding: quoted-printable\n\n/reset?key=3Dab=\ncd =1B[2J\n"
    assert readable_mail(encoded) == "Subject: Reset\n\n/reset?key=abcd [2J\n"
    assert readable_mail(f"{head}\nGrüße\n") == "Subject: Reset\n\nGrüße\n"


def test_sendmail_takes_no_option_that_runs_a_command_or_names_a_file() -> None:
    script = files_on(CLUSTER, "b")["/usr/local/lib/holdfast/sendmail"].content.replace("/usr/bin/msmtp", "true")

    def code(words: str) -> int:
        return subprocess.run(
            ("bash", "-c", script, "-", *words.split()), capture_output=True, check=False
        ).returncode

    assert {*map(code, ("-t -i -fX@b.example", "-oi -f a@b.example -- c@d.example", "-ti -FCron -B8BITMIME"))} == {0}
    assert {*map(code, ("-fa --passwordeval=id", "-f -- --passworde id", "-X/tmp/a.php", "-tCupload.txt"))} == {64}


def test_the_log_of_a_mail_does_not_grow_with_its_attempts(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(queues, "SPOOL", tmp_path)
    log = tmp_path / "send.app/msglog/ID"
    log.parent.mkdir(parents=True)
    log.write_text(LOG * 100)
    queues.run_queues()
    assert (log.stat().st_size <= queues.LOG_MAX_BYTES, log.read_text().endswith(LOG)) == (True, True)


@pytest.mark.parametrize(
    ("option", "rows"),
    [
        ("mail: catch", ["send.app: example.org:b.example"]),
        ("mail: send", ["send.app: example.org"]),
        ("mail_domains: [b.example]", ["send.app: example.org", "send.copy: b.example"]),
    ],
)
def test_an_application_sends_from_its_own_domains_only(option: str, rows: list[str]) -> None:
    service = "mail: {server: smtp.example.org, sender: web@example.org, domains: [example.org, b.example]}\n"
    spec = parse(CLUSTER.replace("mail: catch", option) + service, "cluster.yaml", lambda *_: "")
    parts = make_design(spec).parts[Member("exim", "b")]
    table = next(part.content for part in parts if isinstance(part, File) and part.path.endswith("sender-domains"))
    assert table.splitlines()[1:-1] == rows
