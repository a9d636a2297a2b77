"""Collect the facts that `holdfast check go-live` needs for its checklist."""

import asyncio
from datetime import UTC, datetime
from functools import cache

from holdfast.core.cluster import Cluster
from holdfast.core.contract.hooks.monitoring import PAGE_PORT
from holdfast.core.fleet import expected_backups
from holdfast.core.opening import authority_file, is_lab, refuse_real_addresses, without_standby
from holdfast.features.app_import.estimate import read_run_records
from holdfast.features.audit import tls
from holdfast.features.backup.canary import try_canaries
from holdfast.features.check.steps import collect_findings
from holdfast.features.design_document.subject import Subject
from holdfast.features.go_live.checklist import ChecklistFacts


def collect_facts(cluster: Cluster) -> ChecklistFacts:
    """Return the inputs of the checklist. Servers are queried only when an item needs them."""
    file, design, in_lab = cluster.file, cluster.design, is_lab(cluster.file)
    # Results from a former lab in this folder do not apply to the real servers.
    run_records = tuple(record for record in read_run_records(file) if record.run.lab == in_lab)
    # The cluster without its standby site. The servers must be asked which site that is, so wait until first use.
    active_cluster = cache(lambda: without_standby(cluster))
    return ChecklistFacts(
        Subject(design, collect_findings(file, design), records=run_records),
        datetime.now(UTC),
        status=lambda: asyncio.run(cluster.status(thorough=True)),
        plan=lambda: asyncio.run(cluster.plan()),
        backups=cache(lambda: asyncio.run(active_cluster().backups(thorough=True))),
        expected_backups=lambda: expected_backups(design, active_cluster().excluded_hosts),
        canaries=lambda: asyncio.run(try_canaries(active_cluster())),
        handshakes=lambda: _probe_tls(cluster),
    )


def _probe_tls(cluster: Cluster) -> tuple[tls.Handshake, ...]:
    """Test TLS on each edge host directly, because DNS may still point to the server that the cluster replaces.

    The web console's port is skipped, since visitors do not use it.
    """
    refuse_real_addresses(cluster.file, cluster.design.spec)
    endpoints = (endpoint for endpoint in tls.public_endpoints(cluster.design) if endpoint.port != PAGE_PORT)
    return tls.probe_endpoints(endpoints, authority_file(cluster.file))
