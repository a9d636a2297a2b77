"""The mail of the agency's site gets out: through an outage of the service, a power cut, and within limits."""

import time
from collections.abc import Iterator
from secrets import token_hex
from typing import Any

import pytest

from tests.support.lab.agency import OWNER, Agency
from tests.support.lab.mail_service import SENDER, UNKNOWN, LabMailService

pytestmark = [pytest.mark.lab, pytest.mark.long]

# The queue runner comes every minute.
NEXT_RUN_S = 90.0
AS_SITE = ("/usr/local/lib/holdfast/app-run", "/opt/holdfast/app/current")


@pytest.fixture
def service(agency: Agency) -> Iterator[LabMailService]:
    """The mail service. After the test it runs, and nothing is queued."""
    yield agency.mail
    agency.mail.start()
    agency.holdfast("mail", "drop", "--app", "app", "-y")


def queued(agency: Agency, state: str) -> list[dict[str, Any]]:
    """Return the site's mails in a state, once there is one."""
    end = time.monotonic() + 30
    while True:
        found = agency.data("mail", "list", "--app", "app")["mails"]
        if own := [each for each in found if each["state"] == state]:
            return own
        assert time.monotonic() < end, f"no mail is {state}: {found}"


def warnings(agency: Agency) -> dict[str, str]:
    relays = (each for each in agency.status()["members"] if each["component"] == "exim")
    return {code: text for each in relays for code, text in each["warnings"].items()}


def as_site(agency: Agency, script: str) -> str:
    """Run a script on host a as the site would: with its user, its sandbox and its firewall rules."""
    return agency.inside("a", *AS_SITE, "bash", "-c", f"exec 2>&1; {script}", check=False)


def test_the_contact_form_and_the_test_mail_arrive(agency: Agency, service: LabMailService) -> None:
    text = token_hex(8)
    assert agency.contact(text)
    mail = service.wait_for(text)
    assert (mail.sender, mail.to) == (SENDER, [OWNER])
    assert SENDER in mail.message["From"]
    agency.holdfast("mail", "test", f"{text}@bakery.example")
    assert len(service.having(f"To: {text}@")) == len(agency.hosts)
    assert "550 no such mailbox" in agency.holdfast("mail", "test", UNKNOWN, expect=1).stderr


def test_mail_outlasts_an_outage_of_the_service_and_a_power_cut(agency: Agency, service: LabMailService) -> None:
    early, last = token_hex(8), token_hex(8)
    service.stop()
    assert agency.contact(early)
    (mail,) = queued(agency, "waiting")
    host = mail["host"]
    agency.inside(host, "touch", "-d", "10 minutes ago", f"/var/spool/exim4/send.app/input/{mail['id']}-D")
    assert "Connection refused" in warnings(agency)["MAIL_STUCK"]

    assert agency.contact(last)
    hosts = (
        each for each in agency.hosts if agency.inside(each, "grep", "-rl", last, "/var/spool/exim4", check=False)
    )
    host = next(hosts)
    agency.power("off", host)
    try:
        service.start()
    finally:
        agency.power("on", host)
    service.wait_for(last, within_s=60 + NEXT_RUN_S)
    service.wait_for(early, within_s=NEXT_RUN_S)
    agency.ready(240)
    assert (len(service.having(early)), len(service.having(last))) == (1, 1)
    assert "MAIL_STUCK" not in warnings(agency)


def test_a_hacked_site_has_neither_the_password_nor_a_way_around_the_limit(
    agency: Agency, service: LabMailService
) -> None:
    text = token_hex(8)
    assert "Permission denied" in as_site(agency, "cat /etc/exim4/service.password")
    assert "not supported" in as_site(agency, f"/usr/sbin/sendmail --passwordeval=id {OWNER}")
    assert as_site(agency, f"echo Subject: wrong | /usr/sbin/sendmail {UNKNOWN}") == ""
    assert as_site(agency, f"echo Subject: {text} | /usr/sbin/sendmail victim{{0..200}}@example.org") == ""
    agency.inside("a", "systemctl", "start", "holdfast-mail-queue.service")
    (held,), (refused,) = queued(agency, "quarantined"), queued(agency, "refused")
    assert "550 no such mailbox" in refused["reason"]
    assert {"MAIL_QUARANTINED", "MAIL_REFUSED"} <= set(warnings(agency))
    assert text in agency.holdfast("mail", "show", held["id"]).stdout
    assert not service.having(text)
    # Nobody listens there, so only the firewall's counter tells who has refused.
    as_site(agency, f"timeout 5 bash -c ': < /dev/tcp/{service.address}/25'")
    rules = agency.inside("a", "nft", "list", "chain", "inet", "holdfast_outgoing", "of-app")
    (rule,) = (line for line in rules.splitlines() if "dport 25 counter" in line)
    assert "packets 0 " not in rule


def test_alerts_use_the_same_account(agency: Agency, service: LabMailService) -> None:
    agency.edit("  cache: {}\n", f"  cache: {{}}\n  metrics: {{alerts: [{{mail: {{to: [{OWNER}]}}}}]}}\n")
    try:
        agency.holdfast("apply", "-y", timeout_s=900)
        agency.holdfast("alert", "test")
        mail = service.wait_for("alerts reach you")
        assert (mail.sender, mail.to) == (SENDER, [OWNER])
    finally:
        agency.file.write_text(agency.spec)
        agency.holdfast("apply", "-y", timeout_s=900)
