"""Point-in-time recovery of a database, a part of it, or files."""

import asyncio
import shlex
from collections.abc import Mapping
from dataclasses import dataclass, replace
from datetime import UTC, datetime

from holdfast.design.design import Design
from holdfast.model.backup import BackupListing
from holdfast.model.errors import UsageError
from holdfast.model.guarantees import Feature
from holdfast.model.member import Member
from holdfast.model.probes import Reading
from holdfast.model.restore import BEFORE_DROP, LATEST, UNDO, RecoveryTarget
from holdfast.model.task import Task
from holdfast.runner.cluster import Cluster
from holdfast.runner.errors import RunError
from holdfast.runner.operation import (
    NO_BACKUPS,
    MatchRelease,
    Operation,
    plan_file_restore,
    plan_partial_restore,
    plan_restore,
    plan_restored_copy,
    refuse_changed_leader,
)
from holdfast.runner.restore_releases import KEEP_RELEASE_FLAG, release_steps
from holdfast.views.terminal import say
from holdfast.wire.ssh import format_ssh_command
from holdfast.workflows.changes import perform, show_and_confirm, show_and_perform
from holdfast.workflows.clusters import address_of


@dataclass(frozen=True, slots=True)
class RestoreOptions:
    """The options of ``holdfast restore``.

    - ``target_spec``: the recovery target in the form that engines take: an ISO 8601 time, or a keyword such as
      `LATEST`. The suffix ``@FOLDER`` selects another site's backups by their folder in the off-site storage.
    - ``target_args``: the same target as command-line arguments.
    - ``as_copy``: restore a separate copy beside the running database.
    - ``database``, ``table``: restore only this part of the data.
    - ``missing_only``: restore only the files that no longer exist.
    - ``keep_release``: do not go back to the release that matches the restored data.
    - ``without_undo``: restore even if the backups lack some of the present data.
    """

    layer: str
    target_spec: str
    target_args: tuple[str, ...]
    as_copy: bool
    database: str
    table: str
    missing_only: bool
    keep_release: bool
    without_undo: bool


def restore_layer(cluster: Cluster, options: RestoreOptions, yes: bool) -> None:
    """Restore an application's files or a database, after confirmation. Raises UsageError, RunError."""
    layer, now = options.layer, datetime.now(UTC)
    if tasks := plan_file_restore(
        cluster.design, layer, options.target_spec, options.missing_only, now, cluster.excluded_hosts
    ):
        _restore_files(cluster, options, tasks, yes)
    elif options.missing_only:
        raise UsageError(f"--missing is for files, and {layer} is not an application with `files`")
    else:
        _restore_data(cluster, options, yes)


def _restore_data(cluster: Cluster, options: RestoreOptions, yes: bool) -> None:
    """Restore all data of a layer, one database or table, or a separate copy."""
    layer, target_spec, keep_release = options.layer, options.target_spec, options.keep_release
    command_args = ["restore", "--layer", layer, *options.target_args]
    if keep_release:
        command_args.append(KEEP_RELEASE_FLAG)
    design, engine = cluster.design, _find_recovery_engine(cluster.design, layer)
    if other_layers := [
        other.name for other in design.spec.of_kind("database") if design.member_name_for(other.name) != engine
    ]:
        say(f"this restores the layer {layer} only; for another database, use --layer {' or '.join(other_layers)}")
    # A thorough listing makes the leader archive its newest WAL or binlog first.
    repositories = [repo for repo in asyncio.run(cluster.backups(thorough=True)) if repo.database == layer]
    source_repositories = _find_repositories(cluster, layer, target_spec, repositories)
    readings = asyncio.run(cluster.observe(tuple(design.contexts)))
    targets = asyncio.run(cluster.find_recovery_targets(engine, target_spec, readings))
    for warning in restore_warnings(targets[-1].at, source_repositories):
        say(warning)
    if options.as_copy:
        _restore_beside(cluster, engine, shlex.join((*command_args, "--beside")), targets[-1], readings, yes)
        return
    database, table = options.database, options.table
    if database or table:
        part_args = (f"--{name}={value}" for name, value in (("database", database), ("table", table)) if value)
        command = shlex.join((*command_args, *part_args))
        part_names = (database, table) if table else (database,)
        # The application keeps its release when a table is restored. When a whole database is restored, the
        # application may have to go back to the release that matches the data.
        release_match_steps = () if table else release_steps(cluster, engine, None, keep_release)
        _restore_part(cluster, engine, command, targets[-1], part_names, readings, release_match_steps, yes)
        return
    has_leader = any(
        readings[member].role in design.components[engine].leading.roles for member in design.members_of(engine)
    )
    if has_leader and not (options.without_undo or targets[0].restore_started_at):
        refuse_irreversible(repositories)
    release_match_steps = release_steps(cluster, engine, targets[-1].at, keep_release)
    targets = tuple(replace(target, without_undo=options.without_undo) for target in targets)
    target, operation = plan_restore(
        design, engine, shlex.join(command_args), targets, readings, cluster.excluded_hosts, release_match_steps
    )
    if guarantees := design.components[engine].rules.guarantees:
        engine_guarantees = guarantees(design.spec, design.context_of(engine).layer)
        for limit in engine_guarantees.describe_missing(Feature.EXACT_RESTORE, Feature.RELEASE_ROLLBACK):
            say(limit)
    say(describe_consequence(target, layer))
    show_and_confirm(cluster, operation, yes)
    if not target.restore_started_at:
        # Finding the target and waiting for confirmation may have taken minutes, so the leader may have changed.
        refuse_changed_leader(
            design, engine, readings, asyncio.run(cluster.observe(tuple(design.members_of(engine))))
        )
    perform(cluster, operation, yes=True)
    undo_command = shlex.join(("holdfast", "restore", "--layer", layer, "--undo"))
    say(f"done: {layer} is restored. To undo this: {undo_command}. Next: holdfast status")


def _find_repositories(
    cluster: Cluster, layer: str, target_spec: str, local_repos: list[BackupListing]
) -> list[BackupListing]:
    """Return the repositories that a restore reads. Raises RunError when the recovery target is not in them."""
    moment, _, folder = target_spec.partition("@")
    if not folder:
        hint = "\nfor a time when the other site was in charge, add --from SITE"
        refuse_target_outside_backups(moment, local_repos, hint if cluster.design.spec.sites else "")
        return local_repos
    folder_repos = [repo for repo in asyncio.run(cluster.backups(folder=folder)) if repo.database == layer]
    if not folder_repos:
        raise RunError(f"no server could list the folder {folder}: does holdfast plan show changes?")
    refuse_target_outside_backups(
        moment, folder_repos, f"\nthe backups were read from the folder {folder}: check the value of --from"
    )
    # Unlike this site's repositories, those in another site's folder do not reach up to the present.
    newest = max(repo.restorable_until for repo in folder_repos if repo.restorable_until)
    if moment != LATEST and datetime.fromisoformat(moment) > newest:
        raise RunError(
            f"the backups in {folder} end at {format_local_and_utc(newest)}: choose an earlier time, or --latest"
        )
    return folder_repos


def _restore_files(cluster: Cluster, options: RestoreOptions, tasks: tuple[Task, ...], yes: bool) -> None:
    layer, moment = options.layer, options.target_spec.partition("@")[0]
    if options.as_copy or options.table or options.database or moment == BEFORE_DROP:
        raise UsageError(
            f"{layer} has files, not a database: use --to, --latest or --undo; "
            "add --missing to restore only the files that are gone"
        )
    command = ("restore", "--layer", layer, *options.target_args, *(("--missing",) if options.missing_only else ()))
    target_time = None if moment in (LATEST, UNDO) else datetime.fromisoformat(moment)
    release_match_steps = release_steps(
        cluster, cluster.design.member_name_for(layer), target_time, options.keep_release
    )
    show_and_perform(cluster, Operation(shlex.join(command), (*tasks, *release_match_steps)), yes)
    if options.missing_only:
        say("each host has listed any files it restored. A backup lacks files deleted before it was taken:")
        say("if files are still missing, use --to with a time when they existed")
    else:
        say(f"done. To undo this: holdfast restore --layer {layer} --undo")


def _restore_beside(
    cluster: Cluster, engine: str, command: str, target: RecoveryTarget, readings: Mapping[Member, Reading], yes: bool
) -> None:
    refuse_unfinished_restore(target)
    copy_plan = plan_restored_copy(
        cluster.design, engine, target, datetime.now(UTC), readings, cluster.excluded_hosts
    )
    say(f"the copy is of {describe_recovery_target(target)}")
    show_and_perform(cluster, Operation(command, (copy_plan.task,)), yes)
    address = address_of(cluster.file, cluster.design.spec, copy_plan.task.member.host)
    say(f"done: the copy is running. Connect to it with\n  {format_ssh_command(address, copy_plan.open_argv)}")


def _restore_part(
    cluster: Cluster,
    engine: str,
    command: str,
    target: RecoveryTarget,
    part: tuple[str, ...],
    readings: Mapping[Member, Reading],
    release_match_steps: tuple[MatchRelease, ...],
    yes: bool,
) -> None:
    """Restore one database or one table. ``part`` is (database,) or (database, table)."""
    refuse_unfinished_restore(target)
    task = plan_partial_restore(cluster.design, engine, target, part, datetime.now(UTC), readings)
    say(f"recovery target: {describe_recovery_target(target)}")
    show_and_perform(cluster, Operation(command, (task, *release_match_steps)), yes)


def refuse_unfinished_restore(target: RecoveryTarget) -> None:
    """Raise RunError if a restore of the whole database is unfinished."""
    if not target.arguments:
        raise RunError("a restore is unfinished: run the same command again, or abandon it with --undo")


def _find_recovery_engine(design: Design, layer: str) -> str:
    engine = design.member_name_for(layer)
    if not engine or design.components[engine].recovery is None:
        restorable_layers = [
            name for name in design.spec.layers if design.components[design.member_name_for(name)].recovery
        ]
        raise RunError(
            f"layer {layer} cannot be restored; restorable layers: {', '.join(restorable_layers) or 'none'}"
        )
    return engine


def refuse_target_outside_backups(target: str, repositories: list[BackupListing], hint: str = "") -> None:
    """Raise RunError if none of the repositories has a backup, or if ``target`` is before the oldest backup."""
    if not repositories:
        raise RunError(NO_BACKUPS)
    oldest_times = [repo.restorable_from for repo in repositories if repo.restorable_from]
    if not oldest_times:
        raise RunError("\n".join(f"{repo.location} has no backup: {repo.problem}" for repo in repositories) + hint)
    if target not in (LATEST, UNDO, BEFORE_DROP) and datetime.fromisoformat(target) < min(oldest_times):
        raise RunError(
            f"the oldest backup is from {format_local_and_utc(min(oldest_times))}: "
            f"nothing before it can be restored{hint}"
        )


def restore_warnings(target_time: datetime | None, repositories: list[BackupListing]) -> list[str]:
    """Return reasons why a restore to ``target_time`` (None: the newest state) may fail or miss commits.

    A gap is a period for which a repository lacks WAL or binlog. It causes only a warning, because one repository may
    fill another's gap, and only the replay shows whether it does.
    """
    warnings = [
        f"{repo.location} cannot be used, and may have newer data: {repo.problem}"
        for repo in repositories
        if not repo.backups
    ]
    gaps = [
        _find_gap_start(target_time, repo)
        for repo in repositories
        if repo.restorable_from and (target_time is None or repo.restorable_from <= target_time)
    ]
    if gaps and all(gaps):
        last_gap_start = format_local_and_utc(max(filter(None, gaps)))
        remedy = f"choose {last_gap_start} or earlier, or a time after the next backup"
        warnings.append(
            f"every repository has a gap before the recovery target, so this will probably fail: {remedy}"
        )
    return warnings


def _find_gap_start(target_time: datetime | None, repository: BackupListing) -> datetime | None:
    """Return the start of the repository's gap that contains ``target_time``, or None if no gap does."""
    if (
        repository.ends_at_gap
        and repository.restorable_until
        and (target_time is None or target_time > repository.restorable_until)
    ):
        return repository.restorable_until
    return next((begin for begin, end in repository.gaps if target_time and begin < target_time < end), None)


def refuse_irreversible(repositories: list[BackupListing]) -> None:
    """Raise RunError if a restore could not be undone, because no repository has all of the database's data."""
    if all(repo.unrestorable_reason for repo in repositories):
        reasons = (f"{repo.location}: {repo.unrestorable_reason}" for repo in repositories)
        message = (
            "the backups lack some of the present data, so --undo could not bring that data back; nothing was changed"
        )
        raise RunError("\n".join((message, *reasons, "run holdfast backup run first, or add --without-undo")))


def describe_consequence(target: RecoveryTarget, layer: str) -> str:
    """Describe the recovery target, and the writes that restoring to it removes."""
    summary = f"{layer} goes back to {describe_recovery_target(target)}"
    if target.restore_started_at:
        summary = f"continuing the restore begun at {format_local_and_utc(target.restore_started_at)}: {summary}"
    if target.at is None:
        return summary
    age = _format_duration((datetime.now(UTC) - target.at).total_seconds())
    return f"{summary}\nwhat was written since then ({age}) will be removed; the backups keep it"


def describe_recovery_target(target: RecoveryTarget) -> str:
    """Describe a recovery target for the operator."""
    if target.at is None:
        return "the newest state that the backups have"
    return format_local_and_utc(target.at) + (f", right before {target.description}" if target.description else "")


def format_local_and_utc(moment: datetime) -> str:
    """Format a time in this computer's time zone, and also in UTC if that differs."""
    local, utc = moment.astimezone(), moment.astimezone(UTC)
    local_text = f"{local:%Y-%m-%d %H:%M:%S.%f %Z}"
    return local_text if local.utcoffset() == utc.utcoffset() else f"{local_text} ({utc:%H:%M:%S} UTC)"


def _format_duration(seconds: float) -> str:
    if seconds < 120:
        return f"{seconds:.0f} seconds"
    return f"{seconds / 60:.0f} minutes" if seconds < 7200 else f"{seconds / 3600:.1f} hours"
