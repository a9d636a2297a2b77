"""Take the measurements for a diagnosis of the present."""

import time
from dataclasses import replace

from holdfast.common.grouping import group_by_key
from holdfast.core.cluster import Cluster
from holdfast.core.contract.hooks.inspection import Scope
from holdfast.core.design.design import Design
from holdfast.core.design.scopes import make_scope
from holdfast.core.status.examination import (
    DEFAULT_ONSET_AGE_S,
    Examination,
    find_onset_age_s,
    list_calls,
    list_urls,
    with_answers,
)
from holdfast.core.status.judgement import UNREACHABLE
from holdfast.core.status.status import Status, with_traffic
from holdfast.core.status.traffic import DIAGNOSIS_SAMPLE_BYTES, fetch_traffic, run_collectors


async def examine(cluster: Cluster) -> tuple[Status, Examination]:
    """Return the status and the measurements. Hosts and collectors that do not answer are left out."""
    scopes = list_scopes(cluster.design)
    async with cluster.open_fleet() as fleet:
        traffic, gaps = await fetch_traffic(cluster.design, fleet, DIAGNOSIS_SAMPLE_BYTES)
        onset_age_s, urls = find_onset_age_s(traffic) or DEFAULT_ONSET_AGE_S, list_urls(traffic)
        now_s = traffic[0].at_s if traffic else time.time()
        calls = {host: list_calls(scopes[host], now_s, onset_age_s, urls) for host in fleet.wires}
        # Run the collectors first, then the health probes. In parallel, they would time out on a busy host, and would
        # measure each other's load.
        answers, failures = await run_collectors(fleet, calls)
        status = with_traffic(await cluster.status(thorough=True, fleet=fleet), traffic)
    examination = replace(begin_examination(scopes, status, now_s), gaps=(*gaps, *failures))
    for host, host_answers in answers.items():
        examination = with_answers(examination, scopes[host], host_answers)
    return status, examination


def list_scopes(design: Design) -> dict[str, list[Scope]]:
    """Return the scope of each member, by host."""
    return group_by_key(
        (member.host, make_scope(design.components[member.component], design.contexts[member], design.parts[member]))
        for member in design.members
    )


def begin_examination(scopes: dict[str, list[Scope]], status: Status, now_s: float) -> Examination:
    """Return an examination that has only what the status shows."""
    silent_hosts = {member.host: reading.reason for member, reading in status.members if reading.facts == UNREACHABLE}
    return Examination(
        now_s,
        places={scope.component: scope.place for host_scopes in scopes.values() for scope in host_scopes},
        members=tuple((member, reading) for member, reading in status.members if member.host not in silent_hosts),
        traffic=status.traffic,
        silent_hosts=silent_hosts,
        violations=status.violations,
        has_sites=any(host_scopes[0].has_sites for host_scopes in scopes.values()),
    )
