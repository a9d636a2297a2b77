"""Commands that list, check, take and test backups."""

import asyncio
from collections.abc import Sequence
from dataclasses import asdict

import typer

from holdfast.cli.options import (
    FileOption,
    Format,
    FromOption,
    OutputOption,
    TimeoutOption,
    WithoutOption,
    YesOption,
    emit,
)
from holdfast.cli.terminal import print_error, say
from holdfast.common.errors import Exit
from holdfast.core.apply import gate
from holdfast.core.cluster import Cluster
from holdfast.core.contract.hooks.backups import BackupListing
from holdfast.core.fleet import find_unlisted_backups
from holdfast.core.opening import CLUSTER_FILE, open_cluster, without_standby
from holdfast.features.backup.canary import try_canaries
from holdfast.features.backup.output import backups_lines
from holdfast.features.backup.steps import resolve_source_folder, run_restore_tests, take_backups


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
    """Check that every repository has a usable backup and receives new WAL or binlog. Exit code 3 if not.

    Using a server's keys, it also tries to delete a test file in each off-site storage. Unless that shows the backups
    to be protected, the exit code is 3 too; the storage's option `deletable: true` accepts the risk.
    """
    cluster = without_standby(open_cluster(file, without=without))
    backups = asyncio.run(cluster.backups(thorough=True))
    # A canary is the test file that Holdfast tries to delete.
    canaries = asyncio.run(try_canaries(cluster))
    unlisted_names = find_unlisted_backups(cluster.design, cluster.excluded_hosts, backups)
    check_results = {"unlisted": unlisted_names, "canaries": [asdict(canary) for canary in canaries]}
    emit(output, _as_json(cluster, backups) | check_results, backups_lines(backups, canaries))
    problems = [
        f"{listing.database} on {listing.location}: {problem}"
        for listing in backups
        for problem in (listing.unrestorable_reason, listing.newest_backup_problem)
        if problem
    ]
    problems += [canary.problem for canary in canaries if canary.problem]
    if unlisted_names:
        problems.append(f"no repository lists a backup of: {', '.join(unlisted_names)}. Next: holdfast backup run")
    if problems or not backups:
        print_error("; ".join(problems) or "no backups")
        raise typer.Exit(Exit.DEGRADED)


def _as_json(cluster: Cluster, backups: Sequence[BackupListing]) -> dict[str, object]:
    return {"cluster": cluster.design.spec.name, "backups": [listing.as_json() for listing in backups]}


def backup_run(
    file: FileOption = CLUSTER_FILE,
    yes: YesOption = False,
    timeout_s: TimeoutOption = gate.TIMEOUT_S,
    without: WithoutOption = None,
) -> None:
    """Take a full backup to every repository now.

    The backup continues if you disconnect. Run the command again to follow its progress.
    """
    take_backups(open_cluster(file, timeout_s, without), yes)
    say("done. Next: holdfast backup list")


def backup_prove(
    file: FileOption = CLUSTER_FILE, yes: YesOption = False, timeout_s: TimeoutOption = gate.TIMEOUT_S
) -> None:
    """Run a restore test now: restore a backup beside production, and verify every row, index and page.

    The restored copy is then removed. The test also runs automatically, once a week on each host that has a database.
    """
    run_restore_tests(open_cluster(file, timeout_s), yes)
    say("done: the restore test passed. Next: holdfast backup list")
