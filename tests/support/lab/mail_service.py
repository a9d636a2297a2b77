"""The user's mail service: an SMTP server on the lab's bridge that insists on TLS and a login, and can be stopped."""

import ssl
import time
from email import message_from_bytes, policy
from email.message import Message
from pathlib import Path
from typing import NamedTuple

from aiosmtpd.controller import Controller
from aiosmtpd.smtp import SMTP, AuthResult, Envelope, LoginPassword

from tests.support.lab.alert_receivers import self_signed

# The password has every sign that means something to the relay. A hyphen in the sender's domain has crashed it.
PORT, USER, PASSWORD, SENDER = 587, "agency@mail.example", 'pass:$word^\\"of-the-service', "web@my-shop.example"
# The service refuses this recipient for good.
UNKNOWN = "nobody@bakery.example"


class Taken(NamedTuple):
    sender: str
    to: list[str]
    message: Message


class _Controller(Controller):
    def factory(self) -> SMTP:
        """Prompt for AUTH LOGIN as Postfix and Exchange do. Alertmanager knows no other prompts."""
        session = SMTP(self.handler, **self.SMTP_kwargs)
        session.AuthLoginUsernameChallenge, session.AuthLoginPasswordChallenge = "Username:", "Password:"
        return session


class LabMailService:
    """It keeps its files in the folder of the cluster file, so that it is the same service on a kept lab."""

    def __init__(self, address: str, folder: Path) -> None:
        self.address, self.taken = address, list[Taken]()
        self.files = folder / "mail.crt", folder / "mail.pem"
        if not self.files[0].exists():
            self_signed(address, folder)
        (folder / "mail.password").write_text(f"{PASSWORD}\n")
        self._server: Controller | None = None

    def start(self) -> None:
        """Take mail, unless it does already."""
        if self._server is None:
            tls = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
            tls.load_cert_chain(*self.files)
            self._server = _Controller(
                self,
                hostname=self.address,
                port=PORT,
                tls_context=tls,
                require_starttls=True,
                auth_required=True,
                authenticator=_log_in,
            )
            self._server.start()

    def stop(self) -> None:
        """Have an outage."""
        if self._server:
            self._server.stop()
            self._server = None

    def having(self, text: str) -> list[Taken]:
        """Return the mails that came with a text."""
        return [each for each in self.taken if text in each.message.as_string()]

    def wait_for(self, text: str, within_s: float = 30.0) -> Taken:
        """Return the first mail with a text, once it has come."""
        end = time.monotonic() + within_s
        while not (found := self.having(text)):
            assert time.monotonic() < end, f"no mail with {text!r} has come within {within_s:g} s"
            time.sleep(0.2)
        return found[0]

    async def handle_RCPT(self, _server: object, _session: object, envelope: Envelope, to: str, _more: object) -> str:
        if to == UNKNOWN:
            return "550 no such mailbox"
        envelope.rcpt_tos.append(to)
        return "250 OK"

    async def handle_DATA(self, _server: object, _session: object, envelope: Envelope) -> str:
        assert isinstance(envelope.content, bytes)
        message = message_from_bytes(envelope.content, policy=policy.default)
        self.taken.append(Taken(envelope.mail_from or "", envelope.rcpt_tos, message))
        return "250 OK"


def _log_in(_server: object, _session: object, _envelope: object, _how: str, said: LoginPassword) -> AuthResult:
    return AuthResult(success=(said.login.decode(), said.password.decode()) == (USER, PASSWORD), handled=False)
