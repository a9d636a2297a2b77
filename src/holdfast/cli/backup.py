"""Commands that list, check, take and test backups."""

import asyncio
from collections.abc import Sequence
from dataclasses import asdict, replace
from datetime import UTC, datetime
from typing import Annotated

import typer

from holdfast.cli.changes import show_and_perform
from holdfast.cli.common import (
    CLUSTER_FILE,
    FileOption,
    TimeoutOption,
    WithoutOption,
    cluster_of,
    open_cluster,
    open_design,
    site_in_charge,
    without_standby,
)
from holdfast.cli.terminal import Format, OutputOption, YesOption, emit, print_error, say
from holdfast.model.backup import Backups
from holdfast.model.errors import Exit, UsageError
from holdfast.model.storage import folder_of
from holdfast.model.warnings import Code
from holdfast.runner import gate
from holdfast.runner.canary import try_canaries
from holdfast.runner.cluster import Cluster
from holdfast.runner.fleet import find_unlisted_backups
from holdfast.runner.operation import plan_backup, plan_restore_tests
from holdfast.views.backups import backups_lines

FromOption = Annotated[
    str,
    typer.Option("--from", help="Use the off-site backups of the other site: its name, or a removed site's number."),
]


def resolve_source_folder(cluster: Cluster, source: str) -> str:
    """Return the off-site folder that --from selects; "" for the site in charge. Raises UsageError, RunError."""
    if not source:
        return ""
    spec = cluster.design.spec
    if not folder_of(spec):
        raise UsageError("--from needs s3 or sftp in the backup layer: only a site itself reads those on its hosts")
    names = [site.name for site in spec.sites]
    if source not in names and not source.isdecimal():
        raise UsageError(f"--from takes {' or '.join((*names, 'the number of a removed site, such as 1'))}")
    folder = folder_of(spec.at(source) if source in names else replace(spec, site_number=int(source)))
    return "" if folder == folder_of(spec.at(site_in_charge(cluster))) else folder


def backup_list(
    source: FromOption = "",
    file: FileOption = CLUSTER_FILE,
    output: OutputOption = Format.TEXT,
    without: WithoutOption = None,
) -> None:
    """List each backup repository, with the period that can be restored and the space used."""
    cluster = without_standby(open_cluster(file, without=without))
    backups = asyncio.run(cluster.backups(folder=resolve_source_folder(cluster, source)))
    emit(output, _as_json(cluster, backups), backups_lines(backups))


def backup_check(
    file: FileOption = CLUSTER_FILE, output: OutputOption = Format.TEXT, without: WithoutOption = None
) -> None:
    """Check that new WAL or binlog reaches every repository. Exit code 3 if not, or without a sound backup.

    It also tries to delete a canary in each off-site storage with a server's keys, and warns if a thief could.
    """
    cluster = without_standby(open_cluster(file, without=without))
    backups = asyncio.run(cluster.backups(thorough=True))
    canaries, missing = (
        asyncio.run(try_canaries(cluster)),
        find_unlisted_backups(cluster.design, cluster.without, backups),
    )
    checked = {"unlisted": missing, "canaries": [asdict(canary) for canary in canaries]}
    emit(output, _as_json(cluster, backups) | checked, backups_lines(backups, canaries))
    faults = [f"{entry.database} on {entry.place}: {entry.shortfall}" for entry in backups if entry.shortfall]
    faults += [f"{entry.database} on {entry.place}: {entry.fault}" for entry in backups if entry.fault]
    if missing:
        faults.append(f"no repository lists a backup of: {', '.join(missing)}. Next: holdfast backup run")
    if faults or not backups:
        print_error("; ".join(faults) or "no backups")
        raise typer.Exit(Exit.DEGRADED)


def _as_json(cluster: Cluster, backups: Sequence[Backups]) -> dict[str, object]:
    return {
        "schema_version": 1,
        "cluster": cluster.design.spec.name,
        "backups": [entry.as_json() for entry in backups],
    }


def backup_run(
    file: FileOption = CLUSTER_FILE,
    yes: YesOption = False,
    timeout_s: TimeoutOption = gate.TIMEOUT_S,
    without: WithoutOption = None,
) -> None:
    """Take a full backup to every repository now. It continues if you disconnect; run it again to follow it."""
    design = open_design(file)
    cluster = without_standby(cluster_of(file, design, timeout_s, without))
    backup_members = tuple(
        member for member in design.contexts if design.components[member.component].backups.back_up
    )
    readings = asyncio.run(cluster.observe(backup_members)) if backup_members else {}
    leaders = frozenset(member for member in backup_members if gate.is_leader(design, member, readings))
    corrupt = frozenset(member for member, reading in readings.items() if Code.DATA_CORRUPT in reading.warnings)
    operation = plan_backup(design, datetime.now(UTC), cluster.without, leaders=leaders, corrupt=corrupt)
    show_and_perform(cluster, operation, yes)
    say("done. Next: holdfast backup list")


def backup_prove(
    file: FileOption = CLUSTER_FILE, yes: YesOption = False, timeout_s: TimeoutOption = gate.TIMEOUT_S
) -> None:
    """Run a restore test now: restore a backup beside production, verify every row, index and page, and remove it.

    This also happens by itself, once a week on each host that has a database.
    """
    design = open_design(file)
    cluster = cluster_of(file, design, timeout_s)
    active = design.at(site_in_charge(cluster))
    readings = {
        member: reading for member, reading in asyncio.run(cluster.status()).members if member in active.contexts
    }
    operation = plan_restore_tests(active, datetime.now(UTC), readings)
    show_and_perform(cluster, operation, yes)
    say("done: the restore test passed. Next: holdfast backup list")
