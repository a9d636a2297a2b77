"""Point-in-time recovery of a database layer, a single database or table, or an application's files."""

import asyncio
import shlex
from collections.abc import Mapping
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from functools import partial

from holdfast.cli.terminal import say, show
from holdfast.common.errors import UsageError
from holdfast.config.spec import ApplicationOptions
from holdfast.core.apply.acting import install_program
from holdfast.core.apply.steps import confirm_changes, perform, show_and_perform
from holdfast.core.cluster import Cluster
from holdfast.core.context import RunContext
from holdfast.core.contract.hooks.backups import BackupListing
from holdfast.core.contract.hooks.guarantees import Feature
from holdfast.core.contract.hooks.restore import BEFORE_DROP, LATEST, UNDO, RecoveryTarget
from holdfast.core.contract.member import Member
from holdfast.core.contract.probes import Reading
from holdfast.core.contract.task import Task
from holdfast.core.design.design import Design
from holdfast.core.errors import RunError
from holdfast.core.opening import address_of, find_leader_hosts, refuse_during_live_import
from holdfast.core.operation import NO_BACKUPS, Action, Operation
from holdfast.core.plan.output import step_lines
from holdfast.features.app_import.folders import find_upload_folders
from holdfast.features.restore.applications import (
    are_held,
    find_applications,
    find_replaced_applications,
    released_on_failure,
)
from holdfast.features.restore.plan import (
    find_recovery_targets,
    plan_file_restore,
    plan_partial_restore,
    plan_restore,
    plan_restored_copy,
    refuse_changed_leader,
)
from holdfast.features.restore.releases import KEEP_RELEASE_FLAG, release_steps
from holdfast.features.restore.stopping import STOP_NOTICE, application_stopped, has_sqlite
from holdfast.host.counters import MARGIN_TEXT
from holdfast.ssh.client import format_ssh_command

IDS_NOTICE = (
    "no id is given twice: each counter continues after its highest value. "
    f"Where that is not certain, as always with MariaDB, it also skips {MARGIN_TEXT}"
)


@dataclass(frozen=True, slots=True)
class RestoreOptions:
    """The options of ``holdfast restore``.

    - ``target``: the recovery target, as an ISO 8601 time or a keyword such as `LATEST`.
    - ``source_site``: the value of --from, which selects the backups of another site.
    - ``source_folder``: the folder of those backups in the off-site storage, or "" for the site in charge.
    - ``as_copy``: restore a separate copy beside the running database.
    - ``database``, ``table``: restore only this part of the data.
    - ``missing_only``: restore only the files that no longer exist.
    - ``keep_release``: do not go back to the release that matches the restored data.
    - ``without_undo``: restore even if the backups lack some of the present data.
    """

    layer: str
    target: str
    source_site: str
    source_folder: str
    as_copy: bool
    database: str
    table: str
    missing_only: bool
    keep_release: bool
    without_undo: bool

    @property
    def target_time(self) -> datetime | None:
        """The recovery target as a time, or None if it is a keyword."""
        return None if self.target in (LATEST, UNDO, BEFORE_DROP) else datetime.fromisoformat(self.target)

    @property
    def target_spec(self) -> str:
        """The recovery target in the form that engines take: TARGET, or TARGET@FOLDER."""
        return f"{self.target}@{self.source_folder}" if self.source_folder else self.target

    @property
    def command(self) -> str:
        """The command that repeats this restore."""
        argv = ["restore", "--layer", self.layer]
        argv += ["--to", self.target] if self.target_time else [f"--{self.target}"]
        if self.source_folder:
            argv += ["--from", self.source_site]
        flags = {KEEP_RELEASE_FLAG: self.keep_release, "--beside": self.as_copy, "--missing": self.missing_only}
        argv += [flag for flag, is_given in flags.items() if is_given]
        argv += [f"--{name}={value}" for name, value in (("database", self.database), ("table", self.table)) if value]
        return shlex.join(argv)


def restore_layer(cluster: Cluster, options: RestoreOptions, yes: bool) -> None:
    """Restore an application's files or a database, after confirmation. Raises UsageError, RunError."""
    layer, now = options.layer, datetime.now(UTC)
    if not options.as_copy:
        refuse_during_live_import(cluster.design.spec, layer, "a restore")
    if tasks := plan_file_restore(
        cluster.design, layer, options.target_spec, options.missing_only, now, cluster.excluded_hosts
    ):
        _restore_files(cluster, options, tasks, yes)
    elif options.missing_only:
        raise UsageError(f"--missing is for files, and {layer} is not an application with `files` or `volumes`")
    else:
        _restore_database_layer(cluster, options, yes)


def _restore_database_layer(cluster: Cluster, options: RestoreOptions, yes: bool) -> None:
    """Restore all data of a layer, one database or table, or a separate copy."""
    layer = options.layer
    design, engine = cluster.design, _find_recovery_engine(cluster.design, layer)
    database_layers = (other.name for other in design.spec.of_kind("database"))
    if other_layers := [name for name in database_layers if design.member_name_for(name) != engine]:
        say(f"this restores the layer {layer} only; for another database, use --layer {' or '.join(other_layers)}")
    # A thorough listing makes the leader archive its newest WAL or binlog first.
    repositories = [repo for repo in asyncio.run(cluster.backups(thorough=True)) if repo.database == layer]
    source_repositories = _find_repositories(cluster, options, repositories)
    readings = asyncio.run(cluster.observe(tuple(design.contexts)))
    # The last target is the requested one. If an earlier restore was interrupted, its target comes first.
    targets = asyncio.run(find_recovery_targets(cluster, engine, options.target_spec, readings))
    for warning in restore_warnings(targets[-1].at, source_repositories):
        say(warning)
    if options.as_copy:
        _restore_as_copy(cluster, engine, options.command, targets[-1], readings, yes)
        return
    if options.database or options.table:
        _restore_part(cluster, options, targets[-1], readings, yes)
        return
    has_leader = bool(find_leader_hosts(design, layer, readings))
    if has_leader and not (options.without_undo or targets[0].restore_started_at):
        refuse_irreversible(repositories)
    applications = find_applications(design, engine)
    surround = partial(applications.surround, release_steps(cluster, engine, targets[-1].at, options.keep_release))
    is_held = are_held(cluster, applications)
    targets = tuple(replace(target, without_undo=options.without_undo) for target in targets)
    target, operation = plan_restore(
        design, engine, options.command, targets, readings, cluster.excluded_hosts, surround, is_held
    )
    if get_guarantees := design.components[engine].rules.guarantees:
        engine_guarantees = get_guarantees(design.spec, design.context_of(engine).layer)
        for limitation in engine_guarantees.describe_missing(Feature.EXACT_RESTORE):
            say(limitation)
    say(describe_consequence(target, layer))
    if target.arguments:
        say(IDS_NOTICE)
    operation = with_current_program(operation)
    show(step_lines(*operation.steps))
    confirm_changes(cluster, yes)
    if not target.restore_started_at:
        # Finding the target and waiting for confirmation may have taken minutes, so the leader may have changed.
        refuse_changed_leader(design, engine, readings, asyncio.run(cluster.observe(design.members_of(engine))))
    finished_restore = targets[0] if target != targets[0] else None
    with released_on_failure(cluster, applications, options.target_spec, finished_restore):
        perform(cluster, operation, yes=True)
    undo_command = shlex.join(("holdfast", "restore", "--layer", layer, "--undo"))
    say(f"done: {layer} is restored. To undo this: {undo_command}. Next: holdfast status")


def _find_repositories(
    cluster: Cluster, options: RestoreOptions, local_repos: list[BackupListing]
) -> list[BackupListing]:
    """Return the repositories that a restore reads. Raises RunError when the recovery target is not in them."""
    layer, folder = options.layer, options.source_folder
    if not folder:
        hint = "\nfor a time when the other site was in charge, add --from SITE"
        refuse_target_outside_backups(options.target, local_repos, hint if cluster.design.spec.sites else "")
        return local_repos
    folder_repos = [repo for repo in asyncio.run(cluster.backups(folder=folder)) if repo.database == layer]
    if not folder_repos:
        raise RunError(f"no server could list the folder {folder}: check holdfast plan for unapplied changes")
    hint = f"\nthe backups were read from the folder {folder}: check the value of --from"
    refuse_target_outside_backups(options.target, folder_repos, hint)
    # Unlike this site's repositories, those in another site's folder do not reach up to the present.
    newest = max(repo.restorable_until for repo in folder_repos if repo.restorable_until)
    if options.target_time and options.target_time > newest:
        raise RunError(
            f"the backups in {folder} end at {format_local_and_utc(newest)}: choose an earlier time, or --latest"
        )
    return folder_repos


def _restore_files(cluster: Cluster, options: RestoreOptions, tasks: tuple[Task, ...], yes: bool) -> None:
    layer, component = options.layer, cluster.design.member_name_for(options.layer)
    if options.as_copy or options.table or options.database or options.target == BEFORE_DROP:
        raise UsageError(
            f"{layer} has files, not a database: use --to, --latest or --undo; "
            "add --missing to restore only the files that are gone"
        )
    release_match_steps = release_steps(cluster, component, options.target_time, options.keep_release)
    operation = Operation(options.command, (*tasks, *release_match_steps))
    application = ApplicationOptions.of(cluster.design.spec.layers[layer])
    folders = (folder for name in application.files for folder in find_upload_folders(cluster.design, layer, name))
    if not options.missing_only and (application.kept_volumes or has_sqlite(cluster, folders)):
        show(step_lines(*operation.steps))
        say(STOP_NOTICE)
        confirm_changes(cluster, yes)
        with application_stopped(cluster, component, options.command):
            perform(cluster, operation, yes=True)
    else:
        show_and_perform(cluster, operation, yes)
    if options.missing_only:
        say("any restored files are listed above. If files are still missing, they may have been deleted")
        say("before the backup was taken: use --to with a time when they existed")
    else:
        say(f"done. To undo this: holdfast restore --layer {layer} --undo")


def _restore_as_copy(
    cluster: Cluster, engine: str, command: str, target: RecoveryTarget, readings: Mapping[Member, Reading], yes: bool
) -> None:
    refuse_unfinished_restore(target)
    copy_plan = plan_restored_copy(
        cluster.design, engine, target, datetime.now(UTC), readings, cluster.excluded_hosts
    )
    say(f"the copy will be restored to {describe_recovery_target(target)}")
    show_and_perform(cluster, Operation(command, (copy_plan.task,)), yes)
    address = address_of(cluster.file, cluster.design.spec, copy_plan.task.member.host)
    say(f"done: the copy is running. Connect to it with\n  {format_ssh_command(address, copy_plan.open_argv)}")


def _restore_part(
    cluster: Cluster, options: RestoreOptions, target: RecoveryTarget, readings: Mapping[Member, Reading], yes: bool
) -> None:
    """Restore one database or one table."""
    engine = cluster.design.member_name_for(options.layer)
    refuse_unfinished_restore(target)
    part = (options.database, options.table) if options.table else (options.database,)
    task = plan_partial_restore(cluster.design, engine, target, part, datetime.now(UTC), readings)
    say(f"recovery target: {describe_recovery_target(target)}")
    say(f"no id is given twice: the counters of what is restored skip {MARGIN_TEXT}")
    if options.table:
        # The application keeps its release and its cache, because the rest of its data stays.
        show_and_perform(cluster, with_current_program(Operation(options.command, (task,))), yes)
        return
    applications = find_replaced_applications(cluster, engine, options.database, readings)
    release_match_steps = release_steps(cluster, engine, None, options.keep_release)
    # --undo does not apply to a part, so this is not the restore that ``target`` identifies.
    steps = applications.surround(release_match_steps, replace(target, restore_id="", undone_id=""), (task,), True)
    operation = with_current_program(Operation(options.command, steps))
    show(step_lines(*operation.steps))
    confirm_changes(cluster, yes)
    with released_on_failure(cluster, applications):
        perform(cluster, operation, yes=True)


def with_current_program(operation: Operation) -> Operation:
    """Begin an operation by installing this version's program, because no apply may have run since an update."""

    async def install(ctx: RunContext) -> None:
        await install_program(ctx, ctx.fleet.wires)

    step = Action(install, "Holdfast's program on the servers is checked", "an earlier version would give ids twice")
    return replace(operation, steps=(step, *operation.steps))


def refuse_unfinished_restore(target: RecoveryTarget) -> None:
    """Raise RunError if a restore of the whole database is unfinished."""
    # A target lacks the arguments for the backup program only if it belongs to an unfinished restore.
    if not target.arguments:
        raise RunError("a restore is unfinished: run the same command again, or abandon it with --undo")


def _find_recovery_engine(design: Design, layer: str) -> str:
    """Return the name of the component that restores ``layer``. Raises RunError if the layer cannot be restored."""
    engine = design.member_name_for(layer)
    if engine and design.components[engine].recovery:
        return engine
    layers = [name for name in design.spec.layers if design.components[design.member_name_for(name)].recovery]
    raise RunError(f"layer {layer} cannot be restored; restorable layers: {', '.join(layers) or 'none'}")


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

    A gap is a period for which a repository lacks WAL or binlog. A gap is not an error, because another repository
    may have the missing part. Only the replay can tell.
    """
    warnings = [
        f"{repo.location} cannot be used, and may have newer data: {repo.problem}"
        for repo in repositories
        if not repo.backups
    ]
    gap_starts = [
        _find_gap_start(target_time, repo)
        for repo in repositories
        if repo.restorable_from and (target_time is None or repo.restorable_from <= target_time)
    ]
    if gap_starts and all(gap_starts):
        last_gap_start = format_local_and_utc(max(filter(None, gap_starts)))
        remedy = f"choose {last_gap_start} or earlier, or a time after the next backup"
        warnings.append(
            f"every repository has a gap in its log before the recovery target, so this will probably fail: {remedy}"
        )
    return warnings


def _find_gap_start(target_time: datetime | None, repository: BackupListing) -> datetime | None:
    """Return the start of the repository's gap that contains ``target_time``, or None if no gap does."""
    last_restorable = repository.restorable_until
    if repository.ends_at_gap and last_restorable and (target_time is None or target_time > last_restorable):
        return last_restorable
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
    """Describe the recovery target, and say which writes the restore will remove."""
    summary = f"{layer} goes back to {describe_recovery_target(target)}"
    if target.restore_started_at:
        summary = f"continuing the restore begun at {format_local_and_utc(target.restore_started_at)}: {summary}"
    if target.at is None:
        return summary
    age = _format_duration((datetime.now(UTC) - target.at).total_seconds())
    return f"{summary}\ndata written since then (the last {age}) will be removed, but stays in the backups"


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
