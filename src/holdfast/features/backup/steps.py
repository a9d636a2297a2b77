"""Take and test backups on request."""

import asyncio
from dataclasses import replace
from datetime import UTC, datetime

from holdfast.common.errors import UsageError
from holdfast.config.options.storage import offsite_folder_of
from holdfast.core.apply import gate
from holdfast.core.apply.steps import show_and_perform
from holdfast.core.cluster import Cluster
from holdfast.core.contract.warnings import Code
from holdfast.core.opening import site_in_charge, without_standby
from holdfast.features.backup.plan import plan_backup, plan_restore_tests


def resolve_source_folder(cluster: Cluster, source: str) -> str:
    """Return the folder in the off-site storage that the option --from selects. Raises UsageError, RunError.

    ``source`` is a site's name or number. Returns "" if ``source`` is empty or names the site in charge, which
    is the site that takes writes.
    """
    if not source:
        return ""
    spec = cluster.design.spec
    if not offsite_folder_of(spec):
        raise UsageError("--from needs `s3` or `sftp` in the backup layer: backups on hosts are local to their site")
    site_names = [site.name for site in spec.sites]
    if source not in site_names and not source.isdecimal():
        raise UsageError(f"--from takes {' or '.join((*site_names, 'the number of a removed site, such as 1'))}")
    source_spec = spec.at(source) if source in site_names else replace(spec, site_number=int(source))
    source_folder = offsite_folder_of(source_spec)
    active_folder = offsite_folder_of(spec.at(site_in_charge(cluster)))
    return "" if source_folder == active_folder else source_folder


def take_backups(cluster: Cluster, yes: bool) -> None:
    """Take a full backup to every repository of the site in charge, after confirmation. Raises RunError."""
    design, cluster = cluster.design, without_standby(cluster)
    backup_members = tuple(
        member for member in design.contexts if design.components[member.component].backups.back_up
    )
    readings = asyncio.run(cluster.observe(backup_members)) if backup_members else {}
    leaders = frozenset(member for member in backup_members if gate.is_leader(design, member, readings))
    corrupt_members = frozenset(
        member for member, reading in readings.items() if Code.DATA_CORRUPT in reading.warnings
    )
    operation = plan_backup(
        design, datetime.now(UTC), cluster.excluded_hosts, leaders=leaders, corrupt_members=corrupt_members
    )
    show_and_perform(cluster, operation, yes)


def run_restore_tests(cluster: Cluster, yes: bool) -> None:
    """Test a restore of each database at the site in charge, after confirmation. Raises RunError."""
    active_design = cluster.design.at(site_in_charge(cluster))
    status = asyncio.run(cluster.status())
    readings = {member: reading for member, reading in status.members if member in active_design.contexts}
    operation = plan_restore_tests(active_design, datetime.now(UTC), readings)
    show_and_perform(cluster, operation, yes)
