"""Outgoing mail: the user's mail service, and the relay on each host of an application."""

from collections.abc import Iterator
from dataclasses import dataclass
from typing import Annotated, ClassVar, Literal

from pydantic import Field

from holdfast.common.finding import Finding
from holdfast.config.fields import Domain, Section, Server, matching
from holdfast.config.options.announce import Announce
from holdfast.core.contract.kinds import Terms
from holdfast.core.contract.parts import Secret

SMTP_PORT, SUBMISSION_PORT, IMPLICIT_TLS_PORT = 25, 587, 465
# The ports that hosting providers close for outgoing connections, unless the customer asks.
_BLOCKED_PORTS = {
    "digitalocean": (SMTP_PORT, IMPLICIT_TLS_PORT, SUBMISSION_PORT),
    "hetzner": (SMTP_PORT, IMPLICIT_TLS_PORT),
}
OTHER_PORT_REMEDY = "have the provider open that port, or name another one of your mail service, such as 2525"
ADDRESS = "[A-Za-z0-9][A-Za-z0-9._+=-]*@[A-Za-z0-9][A-Za-z0-9.-]*"

MailAddress = Annotated[str, matching(ADDRESS, "a mail address such as web@example.org")]
MailMode = Annotated[
    Literal["send", "catch"],
    Field(
        description="How the application's mail is handled. With `catch`, mail never leaves the host, and "
        "`holdfast mail list` shows it."
    ),
]
MailDomains = Annotated[
    tuple[Domain, ...],
    Field(
        description="Domains that the application may use in the From header. By default these are the domains in "
        "`mail.domains` that it serves, or all of `mail.domains` if no other application sends mail."
    ),
]


def find_blocked_port(announce: Announce | None, port: int, option_path: str) -> Iterator[Finding]:
    """Yield a finding if the provider that ``announce`` names blocks a mail server's port."""
    if announce and port in _BLOCKED_PORTS.get(announce.provider or "", ()):
        yield Finding(
            f"{announce.provider} blocks port {port}, so no mail would leave", option_path, OTHER_PORT_REMEDY
        )


@dataclass(frozen=True, slots=True)
class MailRoute:
    """A mail server that a member connects to, and when the member uses TLS."""

    server: str
    port: int
    tls: Literal["required", "if offered", "never"]


class MailService(Section):
    """The mail service that delivers for all applications, and for alerts."""

    server: Server = Field(
        examples=["smtp.example.org"], description="The service's SMTP server: NAME for port 587, or NAME:PORT."
    )
    sender: MailAddress = Field(
        examples=["web@example.org"], description="The address that mail comes from, and that bounces go to."
    )
    user: Annotated[str, matching("[!-~]*", "one word")] = Field(
        default="", description="The login name. If it is set, the server must offer TLS with a valid certificate."
    )
    password: str = Field(default="", description="The file with the password, beside the cluster file.")
    ca: str = Field(default="", description="For a mail server of your own: file with its CA's certificate (PEM).")
    domains: tuple[Domain, ...] = Field(
        default=(),
        description="Domains that the service lets you send from. Any other From address is replaced by `sender`.",
    )
    per_hour: int = Field(
        default=200,
        ge=1,
        description="Limit on recipients per hour, for each application on each host. Mail beyond the limit is "
        "held, and then sent at this rate.",
    )

    @property
    def endpoint(self) -> tuple[str, int]:
        """Name and port of the server."""
        name, _, port = self.server.partition(":")
        return name, int(port or SUBMISSION_PORT)

    @property
    def requires_tls(self) -> bool:
        """Whether the server must show a valid certificate."""
        return bool(self.user or self.ca) or self.endpoint[1] == IMPLICIT_TLS_PORT

    @property
    def secrets(self) -> dict[str, Secret]:
        """The secrets that come from the user's files, keyed by option."""
        paths = {"password": self.password, "ca": self.ca}
        return {option: Secret(f"mail-service/{option}", file=path) for option, path in paths.items() if path}


@dataclass(frozen=True, slots=True)
class MailTerms(Terms):
    """A relay for the applications on its host. It accepts mail through ``sendmail``, or by SMTP without a login.

    Root controls the relay with `mailing.PROGRAM`:

    - ``PROGRAM list`` prints one `QueuedMail` as JSON on each line.
    - ``PROGRAM show|retry|drop`` act on the mails whose IDs are on standard input.
    - ``PROGRAM test ADDRESS`` fails unless the mail service accepts a test mail.
    """

    kind: ClassVar[str] = "mail"
