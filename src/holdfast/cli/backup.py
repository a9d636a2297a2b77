"""Verbs about backups: which there are, whether all is well with them, and one more now."""

import asyncio
from datetime import UTC, datetime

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
from holdfast.cli.terminal import Format, OutputOption, YesOption, complain, emit, say
from holdfast.model.backup import Backups
from holdfast.model.errors import Exit
from holdfast.runner import gate
from holdfast.runner.cluster import Cluster
from holdfast.runner.operation import back_up, prove
from holdfast.views.backups import backups_lines


def backup_list(
    file: FileOption = CLUSTER_FILE, output: OutputOption = Format.TEXT, without: WithoutOption = None
) -> None:
    """List each backup repository, with the period that can be restored and the space used."""
    _show(open_cluster(file, without=without), output)


def backup_check(
    file: FileOption = CLUSTER_FILE, output: OutputOption = Format.TEXT, without: WithoutOption = None
) -> None:
    """Check that new WAL or binlog reaches every repository. Exit code 3 if not, or if there is no backup."""
    found = _show(open_cluster(file, without=without), output, thorough=True)
    sick = [each for each in found if each.problem]
    if sick or not found:
        complain("; ".join(f"{each.database} on {each.place}: {each.problem}" for each in sick) or "no backups")
        raise typer.Exit(Exit.DEGRADED)


def _show(cluster: Cluster, output: Format, thorough: bool = False) -> tuple[Backups, ...]:
    found = asyncio.run(without_standby(cluster).backups(thorough))
    data = {"schema_version": 1, "cluster": cluster.design.spec.name, "backups": [each.as_json() for each in found]}
    emit(output, data, backups_lines(found))
    return found


def backup_run(
    file: FileOption = CLUSTER_FILE,
    yes: YesOption = False,
    timeout_s: TimeoutOption = gate.TIMEOUT_S,
    without: WithoutOption = None,
) -> None:
    """Take a full backup to every repository now. It continues if you disconnect; run it again to follow it."""
    design = open_design(file)
    cluster = without_standby(cluster_of(file, design, timeout_s, without))
    makers = tuple(each for each in design.contexts if design.components[each.component].backups.back_up)
    readings = asyncio.run(cluster.observe(makers)) if makers else {}
    leaders = frozenset(each for each in makers if gate.leads(design, each, readings))
    show_and_perform(cluster, back_up(design, datetime.now(UTC), cluster.without, leaders=leaders), yes)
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
    readings = {member: each for member, each in asyncio.run(cluster.status()).members if member in active.contexts}
    operation = prove(active, datetime.now(UTC), readings)
    show_and_perform(cluster, operation, yes)
    say("done: the restore test passed. Next: holdfast backup list")
