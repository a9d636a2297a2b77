"""Run a complete audit. It changes nothing on this computer or on the servers."""

import asyncio
from collections.abc import Iterable, Mapping
from datetime import datetime
from pathlib import Path

from holdfast import __version__
from holdfast.common.finding import Finding
from holdfast.core import agent
from holdfast.core.agent import HelperError
from holdfast.core.design.design import Design
from holdfast.core.fleet import Fleet, run_on_hosts
from holdfast.features.audit import access, packages, ports, tls
from holdfast.features.audit.facts import AuditFacts
from holdfast.features.audit.lists import VulnerabilityLists
from holdfast.features.audit.service.audit import AUDIT, AuditRequest
from holdfast.features.audit.types import (
    SERVERS_CHECK,
    Audit,
    Check,
    IncompleteCheck,
    merge_incomplete_checks,
    rank_findings,
)
from holdfast.host import records
from holdfast.ssh.connection import Wire

# The check that is reported as incomplete if a query fails on a server, by the query's name. The query "debians"
# lists the packages that come from Debian.
CHECK_BY_QUERY = {
    "ssh": access.SSH_CHECK,
    "sockets": ports.CHECK_NAME,
    "packages": packages.VULNERABILITIES_CHECK,
    "updates": packages.UPDATES_CHECK,
    "debians": packages.THIRD_PARTY_CHECK,
}


async def run_audit(design: Design, fleet: Fleet, lists: VulnerabilityLists, ca_file: Path, now: datetime) -> Audit:
    """Audit every reachable host: collect facts on the host itself, and probe its ports over the network.

    ``ca_file`` is the cluster's CA certificate file.
    """
    handshake_task = asyncio.create_task(
        asyncio.to_thread(tls.probe_endpoints, tls.public_endpoints(design), ca_file)
    )
    facts, host_errors = await run_on_hosts(fleet, lambda host, wire: _fetch_facts(design, host, wire))
    listening_ports = {
        host: {listener.port for listener in host_facts.listeners if listener.protocol == "tcp"}
        for host, host_facts in facts.items()
    }
    scan, scan_errors = await ports.scan_ports(design, fleet, listening_ports)
    handshake_results = await handshake_task
    port_findings = ports.judge_ports(
        design, {host: host_facts.listeners for host, host_facts in facts.items()}, scan
    )
    coverage: list[Check | IncompleteCheck] = [
        *packages.summarize_checks(facts, lists, now),
        *access.summarize_checks(facts),
        *_list_failed_queries(facts),
        *ports.summarize_checks(scan, scan_errors),
        *tls.summarize_checks(handshake_results),
    ]
    incomplete_checks = [entry for entry in coverage if isinstance(entry, IncompleteCheck)]
    skipped_hosts = {host.name: "left out on purpose" for host in design.spec.hosts if host.name not in facts}
    incomplete_checks += [
        IncompleteCheck(SERVERS_CHECK, reason, (host,))
        for host, reason in {**skipped_hosts, **fleet.unreachable, **host_errors}.items()
    ]
    return Audit(
        cluster=design.spec.name,
        holdfast_version=__version__,
        digest=design.digest,
        audited_at=now.isoformat(timespec="seconds"),
        checks=tuple(entry for entry in coverage if isinstance(entry, Check)),
        findings=rank_findings(
            [*_judge_hosts(design, facts, lists), *port_findings, *tls.judge_handshakes(handshake_results, now)]
        ),
        incomplete_checks=merge_incomplete_checks(incomplete_checks),
        logins=access.list_logins(facts),
    )


async def _fetch_facts(design: Design, host: str, wire: Wire) -> AuditFacts:
    answer = await agent.ask(wire, AUDIT, AuditRequest(secrets=sorted(access.secret_files(design, host))))
    try:
        return records.load(AuditFacts, answer)
    except records.MalformedError as error:
        raise HelperError(f"{host} sent an invalid response: {error}") from error


def _list_failed_queries(facts: Mapping[str, AuditFacts]) -> Iterable[IncompleteCheck]:
    for host, host_facts in facts.items():
        for query, reason in host_facts.query_errors.items():
            yield IncompleteCheck(CHECK_BY_QUERY.get(query, SERVERS_CHECK), reason, (host,))


def _judge_hosts(design: Design, facts: Mapping[str, AuditFacts], lists: VulnerabilityLists) -> Iterable[Finding]:
    for host, host_facts in facts.items():
        yield from packages.judge_packages(host, host_facts, lists)
        yield from access.judge_access(host, host_facts, access.secret_files(design, host))
        yield from access.find_unlisted_keys(host, host_facts, design.spec.ssh)
