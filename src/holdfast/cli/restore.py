"""The verb for point-in-time recovery."""

import asyncio
import shlex
from collections.abc import Mapping
from dataclasses import replace
from datetime import UTC, datetime
from typing import Annotated

import typer

from holdfast.cli.backup import FromOption, other_folder
from holdfast.cli.changes import perform, show_and_confirm, show_and_perform
from holdfast.cli.common import (
    CLUSTER_FILE,
    FileOption,
    TimeoutOption,
    WithoutOption,
    address_of,
    cluster_of,
    open_design,
    parse_time,
    without_standby,
)
from holdfast.cli.restore_releases import KEEP, release_steps
from holdfast.cli.survivor import continue_from
from holdfast.cli.terminal import YesOption, say, show
from holdfast.design.design import Design
from holdfast.model.backup import Backups
from holdfast.model.errors import UsageError
from holdfast.model.guarantees import Feature
from holdfast.model.member import Member
from holdfast.model.probes import Reading
from holdfast.model.restore import BEFORE_DROP, LATEST, UNDO, RecoveryTarget
from holdfast.model.task import Task
from holdfast.runner import gate
from holdfast.runner.cluster import Cluster
from holdfast.runner.errors import RunError
from holdfast.runner.operation import (
    NO_BACKUPS,
    MatchRelease,
    Operation,
    open_copy,
    refuse_moved_lead,
    restoration,
    restore_files,
    restore_part,
)
from holdfast.views.changes import step_lines
from holdfast.wire.ssh import ssh_command

KeepReleaseOption = Annotated[
    bool,
    typer.Option(
        KEEP,
        help="Keep the current release and rerun its before_release, instead of restoring the matching release.",
    ),
]
MissingOption = Annotated[
    bool,
    typer.Option("--missing", help="Restore only missing files; overwrite nothing."),
]
SurvivorOption = Annotated[
    str, typer.Option("--survivor", help="Give up all other hosts, and continue with the data of this one.")
]


def restore(
    to: Annotated[
        str, typer.Option("--to", help="Recovery target: '2026-12-18 14:03:00', in local time or with +HH:MM.")
    ] = "",
    before_drop: Annotated[
        bool, typer.Option("--before-drop", help="Just before the last DROP or TRUNCATE of a table or database.")
    ] = False,
    latest: Annotated[bool, typer.Option("--latest", help="The newest state that the backups have.")] = False,
    undo: Annotated[bool, typer.Option("--undo", help="The state before the last restore.")] = False,
    beside: Annotated[
        bool, typer.Option("--beside", help="Restore a separate copy to inspect; production is not changed.")
    ] = False,
    table: Annotated[
        str,
        typer.Option("--table", help="Restore only this table into the running database; nothing is overwritten."),
    ] = "",
    database: Annotated[
        str,
        typer.Option("--database", help="Restore only this database; with --table, the table's database."),
    ] = "",
    layer: Annotated[
        str, typer.Option("--layer", help="The layer to restore; for an application, its files.")
    ] = "database",
    missing: MissingOption = False,
    keep_release: KeepReleaseOption = False,
    without_undo: Annotated[
        bool, typer.Option("--without-undo", help="Restore although the backups lack some of the present data.")
    ] = False,
    survivor: SurvivorOption = "",
    source: FromOption = "",
    file: FileOption = CLUSTER_FILE,
    yes: YesOption = False,
    timeout_s: TimeoutOption = gate.TIMEOUT_S,
    without: WithoutOption = None,
) -> None:
    """Restore a database to an earlier time (point-in-time recovery). Run it again if it was interrupted.

    It first shows what is lost: all writes after the recovery target. The backups keep them; --undo restores them.
    With --table or --database, only that is restored, and nothing else changes.
    """
    if survivor:
        if any((to, before_drop, latest, undo, beside, table, database, missing, source, layer != "database")):
            raise UsageError("--survivor continues with all that this host has: it takes no target and no layer")
        continue_from(survivor, file, timeout_s, yes)
        return
    wanted, words = _wanted(to, before_drop, latest, undo, datetime.now().astimezone())
    if beside and (table or database):
        raise UsageError("--beside makes a copy of everything: leave out --table and --database")
    design = open_design(file)
    cluster = without_standby(cluster_of(file, design, timeout_s, without))
    wanted, words = _in_folder(wanted, words, source, other_folder(cluster, source))
    if files := restore_files(design, layer, wanted, missing, datetime.now(UTC), cluster.without):
        if beside or table or database or wanted == BEFORE_DROP:
            raise UsageError(f"{layer} has files: say --to, --latest or --undo, and --missing if only some are gone")
        command = ("restore", "--layer", layer, *words, *(("--missing",) if missing else ()))
        _restore_files(cluster, shlex.join(command), files, layer, wanted, keep_release, yes)
        if missing:
            say("each host has said what it restored, if anything. A newer backup lacks what was deleted before it:")
            say("if files are still missing, give --to a time when they were there")
        else:
            say(f"done. To undo this: holdfast restore --layer {layer} --undo")
        return
    if missing:
        raise UsageError(f"--missing is for files, and {layer} is not an application with files")
    asked = ("restore", "--layer", layer, *words, *((KEEP,) if keep_release else ()))
    _restore_data(cluster, layer, asked, wanted, beside, (database, table), keep_release, without_undo, yes)


def _restore_data(
    cluster: Cluster,
    layer: str,
    asked: tuple[str, ...],
    wanted: str,
    beside: bool,
    part: tuple[str, str],
    keep_release: bool,
    without_undo: bool,
    yes: bool,
) -> None:
    """Bring back all data of a layer, a ``part`` of it (a database or "", a table or ""), or a copy beside it."""
    design, engine = cluster.design, _engine(cluster.design, layer)
    if others := [each.name for each in design.spec.of_kind("database") if design.serving(each.name) != engine]:
        say(f"this restores the layer {layer} only; for another database, use --layer {' or '.join(others)}")
    # The leader archives its newest WAL or binlog first.
    kept = [each for each in asyncio.run(cluster.backups(thorough=True)) if each.database == layer]
    sources = _sources(cluster, layer, wanted, kept)
    readings = asyncio.run(cluster.observe(tuple(design.contexts)))
    targets = asyncio.run(cluster.search(engine, wanted, readings))
    for doubt in doubts(targets[-1].at, sources):
        say(doubt)
    if beside:
        _restore_beside(cluster, engine, shlex.join((*asked, "--beside")), targets[-1], readings, yes)
        return
    if any(part):
        options = (f"--{name}={word}" for name, word in zip(("database", "table"), part, strict=True) if word)
        command, (database, table) = shlex.join((*asked, *options)), part
        what = (database, table) if table else (database,)
        # Data that are there stay as they are, and know their release. Those of a database that was gone may not.
        fits = () if table else release_steps(cluster, engine, None, keep_release)
        _restore_part(cluster, engine, command, targets[-1], what, readings, fits, yes)
        return
    is_led = any(readings[each].role in design.components[engine].leading.roles for each in design.of(engine))
    if is_led and not (without_undo or targets[0].begun):
        refuse_irreversible(kept)
    fits = release_steps(cluster, engine, targets[-1].at, keep_release)
    targets = tuple(replace(each, without_undo=without_undo) for each in targets)
    target, operation = restoration(design, engine, shlex.join(asked), targets, readings, cluster.without, fits)
    if guarantees := design.components[engine].rules.guarantees:
        given = guarantees(design.spec, design.contexts[design.of(engine)[0]].layer)
        for limit in given.limits(Feature.EXACT_RESTORE, Feature.RELEASE_ROLLBACK):
            say(limit)
    say(consequence(target, layer))
    show_and_confirm(cluster, operation, yes)
    if not target.begun:
        # The search and the question may have taken minutes.
        refuse_moved_lead(design, engine, readings, asyncio.run(cluster.observe(tuple(design.of(engine)))))
    perform(cluster, operation, yes=True)
    back = shlex.join(("holdfast", "restore", "--layer", layer, "--undo"))
    say(f"done: {layer} is restored. To undo this: {back}. Next: holdfast status")


def _sources(cluster: Cluster, layer: str, wanted: str, own: list[Backups]) -> list[Backups]:
    """Return the repositories that a restore reads. Raises RunError when the recovery target is not in them."""
    moment, _, folder = wanted.partition("@")
    if not folder:
        hint = "\nfor a time when the other site was in charge, add --from SITE"
        refuse_unreachable(moment, own, hint if cluster.design.spec.sites else "")
        return own
    found = [each for each in asyncio.run(cluster.backups(folder=folder)) if each.database == layer]
    if not found:
        raise RunError(f"no server could list the folder {folder}: does holdfast plan show changes?")
    refuse_unreachable(moment, found, f"\nthat is in the folder {folder}: check what you gave to --from")
    # Unlike our own, these do not end in the present.
    newest = max(each.newest for each in found if each.newest)
    if moment != LATEST and datetime.fromisoformat(moment) > newest:
        raise RunError(f"the backups in {folder} end at {local_and_utc(newest)}: choose an earlier time, or --latest")
    return found


def _restore_files(
    cluster: Cluster, command: str, files: tuple[Task, ...], layer: str, wanted: str, keep_release: bool, yes: bool
) -> None:
    moment = wanted.partition("@")[0]
    at = None if moment in (LATEST, UNDO) else datetime.fromisoformat(moment)
    fits = release_steps(cluster, cluster.design.serving(layer), at, keep_release)
    show_and_perform(cluster, Operation(command, (*files, *fits)), yes)


def _restore_beside(
    cluster: Cluster, engine: str, command: str, target: RecoveryTarget, readings: Mapping[Member, Reading], yes: bool
) -> None:
    refuse_unfinished(target)
    copy = open_copy(cluster.design, engine, target, datetime.now(UTC), readings, cluster.without)
    say(f"the copy is of {described(target)}")
    show(step_lines(copy.task))
    perform(cluster, Operation(command, (copy.task,)), yes)
    address = address_of(cluster.file, cluster.design.spec, copy.task.member.host)
    say(f"done: the copy is running. Connect to it with\n  {ssh_command(address, copy.enter)}")


def _restore_part(
    cluster: Cluster,
    engine: str,
    command: str,
    target: RecoveryTarget,
    part: tuple[str, ...],
    readings: Mapping[Member, Reading],
    fits: tuple[MatchRelease, ...],
    yes: bool,
) -> None:
    refuse_unfinished(target)
    task = restore_part(cluster.design, engine, target, part, datetime.now(UTC), readings)
    say(f"as it was at {described(target)}")
    show_and_perform(cluster, Operation(command, (task, *fits)), yes)


def refuse_unfinished(target: RecoveryTarget) -> None:
    """Raise RunError while a restore of the whole database has not ended."""
    if not target.arguments:
        raise RunError("a restore is unfinished: run the same command again, or abandon it with --undo")


def _wanted(to: str, before_drop: bool, latest: bool, undo: bool, now: datetime) -> tuple[str, tuple[str, ...]]:
    """Return what is wanted as an engine takes it, and as words of the command line."""
    given = [word for word, is_wanted in ((BEFORE_DROP, before_drop), (LATEST, latest), (UNDO, undo)) if is_wanted]
    if len(given) + bool(to) != 1:
        raise UsageError("choose one recovery target: --to '2026-12-18 14:03:00', --before-drop, --latest or --undo")
    if given:
        return given[0], (f"--{given[0]}",)
    at = parse_time("--to", to, now).isoformat()
    return at, ("--to", at)


def _in_folder(wanted: str, words: tuple[str, ...], source: str, folder: str) -> tuple[str, tuple[str, ...]]:
    """Return the same for the backups in another site's folder, if one is given."""
    if folder and wanted in (UNDO, BEFORE_DROP):
        raise UsageError("--from goes with --to or --latest")
    return (f"{wanted}@{folder}", (*words, "--from", source)) if folder else (wanted, words)


def _engine(design: Design, layer: str) -> str:
    engine = design.serving(layer)
    if not engine or design.components[engine].recovery is None:
        able = [name for name in design.spec.layers if design.components[design.serving(name)].recovery]
        raise RunError(f"layer {layer} cannot be restored; these can: {', '.join(able) or 'none'}")
    return engine


def refuse_unreachable(wanted: str, places: list[Backups], hint: str = "") -> None:
    """Raise RunError when no backup reaches back to a moment, or none can be had."""
    if not places:
        raise RunError(NO_BACKUPS)
    oldest = [each.oldest for each in places if each.oldest]
    if not oldest:
        raise RunError("\n".join(f"{each.place} has no backup: {each.problem}" for each in places) + hint)
    if wanted not in (LATEST, UNDO, BEFORE_DROP) and datetime.fromisoformat(wanted) < min(oldest):
        raise RunError(
            f"the oldest backup is from {local_and_utc(min(oldest))}: nothing before it can be restored{hint}"
        )


def doubts(at: datetime | None, places: list[Backups]) -> list[str]:
    """Say why a restore to a moment (None: the newest) may fail, or lack commits.

    A gap is no reason to refuse: repositories may fill each other's, which only the replay shows.
    """
    found = [
        f"{each.place} cannot be used, and may have newer data: {each.problem}" for each in places if not each.backups
    ]
    gaps = [_gap_begin(at, each) for each in places if each.oldest and (at is None or each.oldest <= at)]
    if gaps and all(gaps):
        until = local_and_utc(max(filter(None, gaps)))
        way = f"choose {until} or earlier, or a time after the next backup"
        found.append(f"every repository has a gap before the recovery target, so this will probably fail: {way}")
    return found


def _gap_begin(at: datetime | None, place: Backups) -> datetime | None:
    """Return when the gap begins that a moment lies in; None if it lies in none."""
    if place.is_cut and place.newest and (at is None or at > place.newest):
        return place.newest
    return next((begin for begin, end in place.gaps if at and begin < at < end), None)


def refuse_irreversible(places: list[Backups]) -> None:
    """Raise RunError when no repository has all that the running database has."""
    if all(each.shortfall for each in places):
        reasons = (f"{each.place}: {each.shortfall}" for each in places)
        what = "the backups lack some of the present data, so --undo could not bring them back; nothing was changed"
        raise RunError("\n".join((what, *reasons, "run holdfast backup run first, or add --without-undo")))


def consequence(target: RecoveryTarget, layer: str) -> str:
    """Say which recovery target it is, and what that costs."""
    begun = f"continuing the restore begun at {local_and_utc(target.begun)}: " if target.begun else ""
    goes = f"{begun}{layer} goes back to {described(target)}"
    if target.at is None:
        return goes
    ago = datetime.now(UTC) - target.at
    return f"{goes}\nwhat was written since then ({_long(ago.total_seconds())}) will be removed; the backups keep it"


def described(target: RecoveryTarget) -> str:
    """Say which recovery target it is."""
    if target.at is None:
        return "the newest state that the backups have"
    return local_and_utc(target.at) + (f", right before {target.what}" if target.what else "")


def local_and_utc(when: datetime) -> str:
    """Return a moment in this computer's time zone, and in UTC where that is another one."""
    local, utc = when.astimezone(), when.astimezone(UTC)
    here = f"{local:%Y-%m-%d %H:%M:%S.%f %Z}"
    return here if local.utcoffset() == utc.utcoffset() else f"{here} ({utc:%H:%M:%S} UTC)"


def _long(seconds: float) -> str:
    if seconds < 120:
        return f"{seconds:.0f} seconds"
    return f"{seconds / 60:.0f} minutes" if seconds < 7200 else f"{seconds / 3600:.1f} hours"
