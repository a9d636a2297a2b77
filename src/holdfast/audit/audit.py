"""An audit from the first question to the last. It changes nothing, here or there."""

import asyncio
from collections.abc import Iterable, Mapping
from datetime import datetime
from pathlib import Path

from holdfast import __version__
from holdfast.audit import access, packages, ports, tls
from holdfast.audit.facts import Facts, read_facts
from holdfast.audit.lists import Lists
from holdfast.audit.result import SERVERS, Audit, AuditFinding, Check, Unknown, gathered, ranked
from holdfast.design.design import Design
from holdfast.runner import agent
from holdfast.runner.agent import AskError
from holdfast.runner.fleet import Fleet, each_host
from holdfast.wire.base import Wire

# Question to a server → the check that misses its answer.
ASKED_FOR = {
    "ssh": access.SSH,
    "sockets": ports.NAME,
    "packages": packages.VULNERABILITIES,
    "updates": packages.UPDATES,
    "debians": packages.ELSEWHERE,
}


async def audit(design: Design, fleet: Fleet, lists: Lists, authority: Path, now: datetime) -> Audit:
    """Look at every host that answers, from all sides. ``authority``: the file of the cluster's own CA."""
    handshakes = asyncio.create_task(asyncio.to_thread(tls.handshake_all, tls.endpoints(design), authority))
    facts, silent = await each_host(fleet, lambda host, wire: _facts(design, host, wire))
    heard = {host: {each.port for each in own.listening if each.protocol == "tcp"} for host, own in facts.items()}
    tried, lame = await ports.try_ports(design, fleet, heard)
    answered = await handshakes
    of_ports = ports.judge(design, {host: each.listening for host, each in facts.items()}, tried)
    said: list[Check | Unknown] = [*_checks(facts, lists, now), *ports.checks(tried, lame), *tls.checks(answered)]
    unknown = [each for each in said if isinstance(each, Unknown)]
    absent = {host.name: "left out on purpose" for host in design.spec.hosts if host.name not in facts}
    unknown += [Unknown(SERVERS, why, (host,)) for host, why in {**absent, **fleet.unreachable, **silent}.items()]
    return Audit(
        cluster=design.spec.name,
        holdfast=__version__,
        digest=design.digest,
        at=now.isoformat(timespec="seconds"),
        checks=tuple(each for each in said if isinstance(each, Check)),
        findings=ranked([*_findings(design, facts, lists), *of_ports, *tls.judge(answered, now)]),
        unknown=gathered(unknown),
        logins=access.logins(facts),
    )


async def _facts(design: Design, host: str, wire: Wire) -> Facts:
    answer = await agent.ask(wire, "audit", {"secrets": sorted(access.secret_files(design, host))})
    try:
        return read_facts(answer)
    except ValueError as error:
        raise AskError(f"{host} gave an answer that cannot be read: {error}") from error


def _checks(facts: Mapping[str, Facts], lists: Lists, now: datetime) -> Iterable[Check | Unknown]:
    yield from packages.checks(facts, lists, now)
    yield from access.checks(facts)
    for host, each in facts.items():
        yield from (Unknown(ASKED_FOR.get(name, SERVERS), why, (host,)) for name, why in each.failed.items())


def _findings(design: Design, facts: Mapping[str, Facts], lists: Lists) -> Iterable[AuditFinding]:
    for host, each in facts.items():
        yield from packages.judge(host, each, lists)
        yield from access.judge(host, each, access.secret_files(design, host))
        yield from access.unlisted_keys(host, each, design.spec.ssh)
