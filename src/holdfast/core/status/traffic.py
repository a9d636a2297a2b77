"""Fetch the statistics of recent requests, for `holdfast status` and for a diagnosis."""

import asyncio
from collections.abc import Mapping
from dataclasses import asdict, replace

from holdfast.core import agent
from holdfast.core.agent import Data
from holdfast.core.cluster import Cluster
from holdfast.core.contract.hooks.traffic import CHECK_RESULTS, STATUS_SAMPLE_BYTES, CheckResults, Traffic
from holdfast.core.contract.probes import Call, host_state
from holdfast.core.design.design import Design
from holdfast.core.fleet import Fleet, run_on_hosts
from holdfast.core.service.requests import OBSERVE, ObserveRequest
from holdfast.core.status.examination import describe_failure
from holdfast.core.status.status import Status, with_traffic
from holdfast.core.status.traffic_analysis import assess_logs
from holdfast.host import records
from holdfast.ssh.connection import Wire

DIAGNOSIS_SAMPLE_BYTES = 4 * STATUS_SAMPLE_BYTES
TIMEOUT_S, CONNECT_TIMEOUT_S = 12.0, 3.0
_HTTPS_PORT = 443
# This is higher than the limit for health probes, because inspections mostly sleep between two samples.
_MAX_PARALLEL_COLLECTORS = 8


async def fetch_status_with_traffic(cluster: Cluster) -> Status:
    """Return the cluster's status, including the statistics of recent requests.

    Health gates use `Cluster.status` instead, so that failing requests cannot block a repair.
    """
    async with cluster.open_fleet() as fleet:
        status = await cluster.status(fleet=fleet)
        traffic, _ = await fetch_traffic(cluster.design, fleet, STATUS_SAMPLE_BYTES)
    return with_traffic(status, traffic)


async def fetch_traffic(design: Design, fleet: Fleet, sample_bytes: int) -> tuple[tuple[Traffic, ...], list[str]]:
    """Return the traffic of each application that has visitors, and the logs that could not be read."""
    calls = design.hook_results(lambda engine: engine.diagnostics.traffic, sample_bytes)
    collectors = {member.host: {"requests": (calls[member], TIMEOUT_S)} for member in calls}
    for layer in design.spec.of_kind("metrics"):
        for host in layer.hosts:
            collectors.setdefault(host, {})["checks"] = (host_state(documents={"results": CHECK_RESULTS}), TIMEOUT_S)
    answers, gaps = await run_collectors(fleet, collectors)
    logs = [answer["requests"] for answer in answers.values() if "counts" in answer.get("requests", ())]
    documents = (answer.get("checks", {}).get("results", {}) for answer in answers.values())
    results = (records.load(CheckResults, document) for document in documents)
    checks = max(results, key=lambda result: result.at_s, default=CheckResults())
    traffic = assess_logs(logs, len(logs) == len(calls), checks)
    # If requests have stopped, there may be no visitors, or the site may be unreachable. Connect to find out.
    silent_applications = [application for application in traffic if application.has_dropped and not application.rate]
    vip = design.spec.edge.vip
    if silent_applications and vip and not design.spec.sites and not await _can_connect(vip):
        traffic = tuple(
            replace(application, is_unreachable=application in silent_applications) for application in traffic
        )
    return traffic, gaps


async def _can_connect(address: str) -> bool:
    try:
        _, writer = await asyncio.wait_for(asyncio.open_connection(address, _HTTPS_PORT), CONNECT_TIMEOUT_S)
    except OSError:
        return False
    writer.close()
    return True


async def run_collectors(
    fleet: Fleet, calls: Mapping[str, Mapping[str, tuple[Call, float]]]
) -> tuple[dict[str, Data], list[str]]:
    """Run collectors; return the answers of those that succeeded by host and key, and a phrase for each failure."""

    async def collect_on(host: str, wire: Wire) -> Data:
        probes = [
            {"key": key, "collect": asdict(call), "timeout_s": timeout_s}
            for key, (call, timeout_s) in calls.get(host, {}).items()
        ]
        return (
            await agent.ask(wire, OBSERVE, ObserveRequest(probes=probes, max_parallel=_MAX_PARALLEL_COLLECTORS))
            if probes
            else {}
        )

    answers, failures = await run_on_hosts(fleet, collect_on)
    gaps = [f"host {host} (no answer)" for host in fleet.unreachable if host in calls]
    gaps += [f"host {host} ({reason[-80:]})" for host, reason in failures.items()]
    for host, host_answers in answers.items():
        for key, answer in tuple(host_answers.items()):
            if reason := describe_failure(answer):
                gaps.append(f"{key.split()[0]} on {host} ({reason})")
                del host_answers[key]
    return answers, gaps
