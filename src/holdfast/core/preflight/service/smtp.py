"""Greet a mail server from this host. No mail is sent."""

import smtplib
from typing import TypedDict

from holdfast.core.service.protocol import Data, Helper
from holdfast.host import commands

TIMEOUT_S = 15.0


class SmtpRequest(TypedDict):
    """The server, whether TLS begins with the first byte, and the name with which this host greets."""

    server: str
    port: int
    implicit_tls: bool
    hello: str


SMTP = Helper[SmtpRequest](__name__)


def answer(request: SmtpRequest) -> Data:
    """Return why the server did not answer, or whether it offers TLS."""
    client = smtplib.SMTP_SSL if request["implicit_tls"] else smtplib.SMTP
    timeout_s = TIMEOUT_S * commands.measure_slowness()
    try:
        with client(request["server"], request["port"], request["hello"], timeout=timeout_s) as session:
            session.ehlo_or_helo_if_needed()
            return {"problem": "", "offers_tls": request["implicit_tls"] or session.has_extn("starttls")}
    except (OSError, UnicodeError) as error:
        return {"problem": str(error), "offers_tls": False}
