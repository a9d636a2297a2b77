"""Try the mail servers from the hosts that will use them: many hosting providers block the usual ports."""

import asyncio
from collections.abc import Collection, Iterator
from itertools import chain

from holdfast.common.finding import Finding
from holdfast.common.text import clean
from holdfast.config.options.mail import IMPLICIT_TLS_PORT, OTHER_PORT_REMEDY, MailRoute
from holdfast.core import agent
from holdfast.core.contract.member import Member
from holdfast.core.design.design import Design
from holdfast.core.fleet import Fleet
from holdfast.core.preflight.findings import Check, refusal, warning
from holdfast.core.preflight.service.smtp import SMTP, SmtpRequest
from holdfast.ssh.connection import WireError

# A name can have several addresses, and the host waits for each of them.
TIMEOUT_S = 180.0


def list_mail_routes(design: Design, members: Collection[Member]) -> list[tuple[str, MailRoute]]:
    """Return the mail servers that ``members`` connect to, each with the member's host."""
    routes = design.hook_results(lambda engine: engine.diagnostics.mail_routes)
    return [(member.host, route) for member in routes if member in members for route in routes[member]]


async def check_mail_routes(design: Design, fleet: Fleet, routes: list[tuple[str, MailRoute]]) -> list[Finding]:
    """Greet each mail server from its host, and return the problems."""

    async def check_route(host: str, route: MailRoute) -> list[Finding]:
        hello = f"[{design.spec.host(host).external_address}]"
        implicit_tls = route.port == IMPLICIT_TLS_PORT
        request = SmtpRequest(server=route.server, port=route.port, implicit_tls=implicit_tls, hello=hello)
        try:
            answer = await asyncio.wait_for(agent.ask(fleet.wires[host], SMTP, request), TIMEOUT_S)
        except (agent.HelperError, WireError, TimeoutError):
            problem = f"the mail server {route.server} could not be tried"
            return [warning(Check.UNCHECKED, host, problem, "run holdfast check servers again")]
        return list(_judge_route(host, route, clean(answer["problem"]), answer["offers_tls"]))

    checks = (check_route(host, route) for host, route in dict.fromkeys(routes) if host in fleet.wires)
    return list(chain.from_iterable(await asyncio.gather(*checks)))


def _judge_route(host: str, route: MailRoute, problem: str, offers_tls: bool) -> Iterator[Finding]:
    server = f"the mail server {route.server}:{route.port}"
    if problem:
        yield warning(Check.MAIL, host, f"it cannot reach {server}: {problem}", OTHER_PORT_REMEDY)
    elif route.tls == "required" and not offers_tls:
        remedy = "use a port with TLS; for alerts without a login, you can add `tls: false` to the receiver's `mail`"
        yield refusal(Check.MAIL, host, f"{server} offers no TLS, so no mail would leave", remedy)
    elif route.tls == "never" and offers_tls:
        yield warning(Check.MAIL, host, f"{server} offers TLS, but alerts do not use it", "remove `tls: false`")
