"""The ``restore`` command: point-in-time recovery."""

from datetime import datetime
from typing import Annotated

import typer

from holdfast.cli.options import FileOption, FromOption, TimeoutOption, WithoutOption, YesOption, parse_time
from holdfast.common.errors import UsageError
from holdfast.core.apply import gate
from holdfast.core.contract.hooks.restore import BEFORE_DROP, LATEST, UNDO
from holdfast.core.opening import CLUSTER_FILE, open_cluster, without_standby
from holdfast.features.backup.steps import resolve_source_folder
from holdfast.features.restore.releases import KEEP_RELEASE_FLAG
from holdfast.features.restore.steps import RestoreOptions, restore_layer
from holdfast.features.survivor.steps import continue_from_survivor

KeepReleaseOption = Annotated[
    bool,
    typer.Option(
        KEEP_RELEASE_FLAG,
        help="Keep the current release and rerun its `before_release`. By default, the release that matches the "
        "restored data is restored too.",
    ),
]
MissingOption = Annotated[
    bool,
    typer.Option("--missing", help="Restore only missing files; overwrite nothing."),
]
SurvivorOption = Annotated[
    str, typer.Option("--survivor", help="Continue with only this host and its data; give up all others.")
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
        bool,
        typer.Option("--without-undo", help="Restore even if some current data is in no backup and will be lost."),
    ] = False,
    survivor: SurvivorOption = "",
    source: FromOption = "",
    file: FileOption = CLUSTER_FILE,
    yes: YesOption = False,
    timeout_s: TimeoutOption = gate.TIMEOUT_S,
    without: WithoutOption = None,
) -> None:
    """Restore a database to an earlier time (point-in-time recovery). Run it again if it was interrupted.

    It first shows what is lost: all writes after the recovery target. The backups keep those writes, and --undo
    restores them. No id is given twice. The database's applications stop meanwhile, and their caches are saved for
    --undo and emptied. With --table or --database, only that table or database is restored.
    """
    if survivor:
        if any((to, before_drop, latest, undo, beside, table, database, missing, source, layer != "database")):
            raise UsageError("--survivor keeps all data of that host: do not give a recovery target or a layer")
        continue_from_survivor(survivor, file, timeout_s, yes, known_off=without or ())
        return
    target = _parse_target(to, before_drop, latest, undo)
    if beside and (table or database):
        raise UsageError("--beside makes a copy of everything: leave out --table and --database")
    cluster = without_standby(open_cluster(file, timeout_s, without))
    source_folder = resolve_source_folder(cluster, source)
    if source_folder and target in (UNDO, BEFORE_DROP):
        raise UsageError("--from requires --to or --latest")
    options = RestoreOptions(
        layer=layer,
        target=target,
        source_site=source,
        source_folder=source_folder,
        as_copy=beside,
        database=database,
        table=table,
        missing_only=missing,
        keep_release=keep_release,
        without_undo=without_undo,
    )
    restore_layer(cluster, options, yes)


def _parse_target(to: str, before_drop: bool, latest: bool, undo: bool) -> str:
    """Return the recovery target: a keyword such as `LATEST`, or an ISO 8601 time in UTC. Raises UsageError."""
    flags = {BEFORE_DROP: before_drop, LATEST: latest, UNDO: undo}
    keywords = [keyword for keyword, is_given in flags.items() if is_given]
    target_count = len(keywords) + (1 if to else 0)
    if target_count != 1:
        raise UsageError("choose one recovery target: --to '2026-12-18 14:03:00', --before-drop, --latest or --undo")
    return keywords[0] if keywords else parse_time("--to", to, datetime.now().astimezone()).isoformat()
