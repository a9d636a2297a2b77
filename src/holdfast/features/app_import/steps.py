"""Import an existing website's database and uploaded files, verify them, and open the application to visitors."""

import asyncio
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager, nullcontext
from dataclasses import dataclass, field
from pathlib import Path

from holdfast.cli.documents.markdown import wrap_blocks
from holdfast.cli.progress import show_transfer
from holdfast.cli.terminal import confirm, on_interrupt, say, show, show_plain
from holdfast.common.text import counted, format_list
from holdfast.config.options.volumes import is_volume
from holdfast.config.spec import ApplicationOptions
from holdfast.core.apply.steps import apply_plan
from holdfast.core.cluster import Cluster
from holdfast.core.contract.hooks.dumps import DumpContents
from holdfast.core.contract.kinds import HttpTerms
from holdfast.core.design.design import Design
from holdfast.core.errors import RunError
from holdfast.core.host_changes.transition import read_layout
from holdfast.core.opening import (
    cluster_of,
    open_cluster,
    open_design,
    refuse_during_live_import,
    resolve_application,
    state_folder,
    without_standby,
)
from holdfast.features.app_import import transfer
from holdfast.features.app_import.attributes import with_attributes, without_mount_point
from holdfast.features.app_import.database import (
    Database,
    LoadResult,
    find_database,
    has_database,
    load,
    read_dump_contents,
    require_free_space,
)
from holdfast.features.app_import.estimate import estimate_move, read_run_records
from holdfast.features.app_import.existing_data import (
    COMMAND,
    ExistingData,
    back_up_database,
    back_up_files,
    find_existing_data,
    make_access,
    require_replace_option,
    wait_for_transfers,
    warn_of_existing_data,
)
from holdfast.features.app_import.folders import find_upload_folders
from holdfast.features.app_import.output import arrival_lines, describe_dump_contents
from holdfast.features.app_import.plan_output import move_plan
from holdfast.features.app_import.source import InputFile
from holdfast.features.app_import.uploads import (
    FileTree,
    OldUploads,
    Size,
    UploadFolder,
    assign_to_folders,
    examine_uploads,
    find_distinct_folders,
    open_file_tree,
)
from holdfast.features.init.planning.reading import load_answers
from holdfast.features.restore.stopping import STOP_NOTICE, application_stopped, has_sqlite
from holdfast.features.run.schema import changing_schema
from holdfast.state import copies
from holdfast.state.history import RESULT_FILES, record_run

RESUME_HINT = "tables and files are replaced only when all have arrived; run the same command to continue"


@dataclass(frozen=True, slots=True)
class DumpImport:
    """A dump to import and its target database. ``read_s`` is the time spent reading and checking the dump."""

    dump: Path
    contents: DumpContents
    database: Database
    read_s: float


@dataclass(frozen=True, slots=True)
class FilesImport:
    """Files to import and their target folders."""

    tree: FileTree
    target_folders: tuple[UploadFolder, ...]


@dataclass(slots=True)
class ImportResult:
    """The result of an import, and how long the dump and the files took.

    ``files`` maps a target folder, written "in FOLDER on HOST", to the size that was sent and the size that arrived.
    """

    load_result: LoadResult = field(default_factory=lambda: LoadResult({}))
    files: dict[str, tuple[Size, Size]] = field(default_factory=dict)
    dump_s: float = 0.0
    files_s: float = 0.0


def import_site(
    file: Path, app: str, dump: Path | None, files: Path | None, into: str, *, replace: bool, plan: bool, yes: bool
) -> None:
    """Import a dump, uploads or both. ``into`` is the uploads' target folder. Raises the errors of `run_import`.

    With ``plan``, only print the steps of the move, load the dump as a trial, and remove the trial's data again.
    """
    design = open_design(file)
    layer = resolve_application(file, design.spec, app)
    # Do the cheap checks first.
    database = find_database(design, layer) if dump else None
    uploads = _find_uploads(design, layer, files, into) if files else {}
    with prepare_files(file, design, layer, uploads) as file_imports:
        dump_import = read_dump(dump, database) if dump and database else None
        if not plan:
            run_import(cluster_of(file, design), layer, dump_import, file_imports, replace, yes)
            return
        # The user's answers to `holdfast init` give sizes for the whole cluster, not for each application.
        answers = load_answers(file)
        app_answers = answers if len(design.spec.of_kind("app")) == 1 else None
        dump_bytes, upload_bytes = _total_sizes(dump_import, file_imports)
        upload_size = Size(sum(file_import.tree.size.file_count for file_import in file_imports), upload_bytes)
        move = estimate_move(layer, read_run_records(file), app_answers, dump_bytes, upload_size)
        show_plain(wrap_blocks(move_plan(design, layer, move, answers)).removesuffix("\n"))
        if dump_import or file_imports:
            _run_trial(file, design, dump_import, file_imports)


def run_import(
    cluster: Cluster,
    layer: str,
    dump_import: DumpImport | None,
    file_imports: Sequence[FilesImport],
    replace: bool,
    yes: bool,
) -> None:
    """Confirm, import, and open the application to visitors. Raises UsageError, DumpError, RunError, WireError."""
    design = cluster.design
    refuse_during_live_import(design.spec, layer, "another import")
    existing_data = asyncio.run(_inspect_target(cluster, dump_import, file_imports))
    require_replace_option(existing_data, replace)
    folders = [folder for file_import in file_imports for folder in file_import.target_folders]
    must_stop = any(is_volume(folder.folder) for folder in folders) or has_sqlite(cluster, folders)
    if must_stop:
        say(STOP_NOTICE)
    confirm(f"Import this into {layer} of cluster {design.spec.name}?", yes)
    # The cluster is not locked during the prompt, so check again.
    current_data = existing_data if yes else asyncio.run(_inspect_target(cluster, dump_import, file_imports))
    if len(current_data.descriptions) > len(existing_data.descriptions):
        raise RunError(
            f"{layer} received data while you were confirming; nothing was changed. Run the command again for details"
        )
    with on_interrupt(RESUME_HINT), record_run(cluster.file, COMMAND, design.digest) as run:
        component = design.member_name_for(layer)
        if dump_import:
            asyncio.run(wait_for_transfers(cluster, dump_import.database))
        with application_stopped(cluster, component, COMMAND) if must_stop else nullcontext():
            if dump_import and existing_data.tables and design.spec.of_kind("backup"):
                back_up_database(without_standby(cluster), dump_import.database.layer)
            result = ImportResult()
            if dump_import:
                # A stopped application must stay so. Its start replaces the poolers' sessions.
                with nullcontext() if must_stop else changing_schema(cluster, component):
                    result = asyncio.run(_import_dump(cluster, dump_import, replace))
            if existing_data.folders and design.spec.of_kind("backup"):
                back_up_files(without_standby(cluster), layer)
            for file_import in file_imports:
                asyncio.run(_import_files(cluster, file_import, result))
        _report_result(dump_import, result)
        dump_bytes, files_bytes = _total_sizes(dump_import, file_imports)
        timings: dict[str, dict[str, float]] = {}
        if dump_bytes:
            timings["dump"] = {"size_bytes": dump_bytes, "took_s": result.dump_s}
        if files_bytes:
            timings["files"] = {"size_bytes": files_bytes, "took_s": result.files_s}
        run.write(RESULT_FILES[COMMAND], {"schema_version": 1, "application": layer, **timings})
    if is_closed(design, layer):
        if dump_import or not has_database(design, layer):
            _open_to_visitors(cluster, layer, yes)
        else:
            say(f"{layer} stays closed until its database is imported")
    if file_imports and design.spec.of_kind("backup"):
        # Imported rows are archived at once in the WAL or binlog, but files would wait for the next hourly backup.
        say("everything has arrived; backing up the files now. If this is interrupted, run holdfast backup run")
        back_up_files(without_standby(open_cluster(cluster.file)), layer)
    say("done: everything was imported. Next: check the site")


def is_closed(design: Design, layer: str) -> bool:
    """Return whether an application keeps visitors out until its data has been imported."""
    first_member = design.members_of(design.member_name_for(layer))[0]
    offers = design.declarations[first_member].offers
    return any(isinstance(offer.terms, HttpTerms) and offer.terms.awaits_import for offer in offers)


def _open_to_visitors(cluster: Cluster, layer: str, yes: bool) -> None:
    cluster.vault.record_import(layer)
    cluster.vault.save()
    say(f"opening {layer} to visitors; if this is interrupted, run holdfast apply")
    opened_cluster = open_cluster(cluster.file)
    apply_plan(opened_cluster, asyncio.run(opened_cluster.plan()), yes, diffs=False)


def _run_trial(
    file: Path, design: Design, dump_import: DumpImport | None, file_imports: Sequence[FilesImport]
) -> None:
    """Try the import without changing the application's data. Raises the same errors as a real import."""
    if read_layout(state_folder(file)) is None:
        say("A trial import needs a running cluster: run this again after holdfast apply")
        return
    cluster = cluster_of(file, design)
    existing_data = asyncio.run(_inspect_target(cluster, dump_import, file_imports))
    warn_of_existing_data(existing_data, "the import needs --replace")
    if dump_import:
        with on_interrupt("the application's data was not changed"):
            result = asyncio.run(_import_dump(cluster, dump_import, replace=bool(existing_data.tables), trial=True))
        _report_result(dump_import, result)
        say("the trial import loaded the whole dump; its data is not kept")


def _total_sizes(dump_import: DumpImport | None, file_imports: Sequence[FilesImport]) -> tuple[int, int]:
    """Return the size of the dump and the total size of the files, in bytes."""
    dump_bytes = dump_import.dump.stat().st_size if dump_import else 0
    files_bytes = sum(file_import.tree.size.size_bytes for file_import in file_imports)
    return dump_bytes, files_bytes


def read_dump(dump: Path, database: Database) -> DumpImport:
    """Read a whole dump and print a summary of its contents. Raises DumpError."""
    begun_s = time.monotonic()
    with show_transfer("reading the dump", dump.stat().st_size) as on_progress:
        contents = read_dump_contents(InputFile(dump, on_progress), database)
    for line in describe_dump_contents(dump.name, contents):
        say(line)
    return DumpImport(dump, contents, database, time.monotonic() - begun_s)


def _find_uploads(design: Design, layer: str, path: Path, into: str) -> dict[str, OldUploads]:
    """Map each target folder to its uploads. Raises UsageError if the target is ambiguous."""
    app_folders = ApplicationOptions.of(design.spec.layers[layer]).kept_folders
    if len(app_folders) > 1 and not into and (by_folder := assign_to_folders(path, app_folders)):
        return by_folder
    folder = find_upload_folders(design, layer, into)[0].folder
    return {folder: examine_uploads(path, folder)}


@contextmanager
def prepare_files(
    file: Path, design: Design, layer: str, uploads: Mapping[str, OldUploads]
) -> Iterator[list[FilesImport]]:
    """Yield a FilesImport for each folder of ``uploads``, and print the file counts. Raises DumpError, UsageError."""
    with ExitStack() as cleanup:
        imports = []
        for folder, old_uploads in uploads.items():
            transfer.require_copy_tool()
            say(f"{old_uploads.path}: {counted(old_uploads.size.file_count, 'file')} for {folder}")
            tree = cleanup.enter_context(open_file_tree(old_uploads, state_folder(file)))
            if is_volume(folder):
                tree, skipped = with_attributes(tree, old_uploads)
            else:
                skipped = old_uploads.skipped_names
            if skipped:
                say(f"left out, as links or special files: {format_list(skipped)}")
            targets = find_upload_folders(design, layer, folder)
            for mount_point in targets[0].mount_points:
                full_size = tree.size
                tree = without_mount_point(tree, mount_point)
                if tree.size != full_size and f"{folder}/{mount_point}" not in uploads:
                    say(f"left out, as something else is mounted there: {folder}/{mount_point}")
            imports.append(FilesImport(tree, targets))
        yield imports


async def _inspect_target(
    cluster: Cluster, dump_import: DumpImport | None, file_imports: Sequence[FilesImport]
) -> ExistingData:
    """Return the data that would be replaced. Raises DumpError or RunError if the disks lack room for the import."""
    database: Database | None = None
    new_tables: tuple[str, ...] = ()
    async with cluster.hold_lock(COMMAND) as fleet:
        # Refuse an outdated state folder: a colleague may have opened the application to visitors in the meantime.
        await copies.check_up_to_date(fleet, cluster.vault.path.parent)
        if dump_import:
            database, new_tables = dump_import.database, (*dump_import.contents.rows, *dump_import.contents.views)
            await require_free_space(fleet, database, dump_import.contents.size_bytes)
        # Check space first: `find_distinct_folders` writes a marker file, and its error on a full disk is less clear.
        await transfer.require_space(
            fleet,
            [(target, file_import.tree) for file_import in file_imports for target in file_import.target_folders],
        )
        folders = [file_import.target_folders for file_import in file_imports]
        return await find_existing_data(cluster, fleet, database, folders, new_tables)


async def _import_dump(cluster: Cluster, dump_import: DumpImport, replace: bool, trial: bool = False) -> ImportResult:
    async with cluster.hold_lock(COMMAND) as fleet:
        begun_s = time.monotonic()
        with show_transfer("loading the dump", dump_import.dump.stat().st_size) as on_progress:
            access = make_access(cluster, fleet, dump_import.database)
            load_result = await load(
                access, InputFile(dump_import.dump, on_progress), dump_import.contents.rows, replace, trial
            )
    return ImportResult(load_result, dump_s=dump_import.read_s + time.monotonic() - begun_s)


async def _import_files(cluster: Cluster, file_import: FilesImport, result: ImportResult) -> None:
    async with cluster.hold_lock(COMMAND) as fleet:
        begun_s, reporter = time.monotonic(), transfer.Reporter(show_transfer, say)
        for target in await find_distinct_folders(fleet, file_import.target_folders):
            arrived_size = await transfer.replace_files(
                fleet.wires[target.member.host], target, file_import.tree, reporter
            )
            result.files[f"in {target.folder} on {target.member.host}"] = file_import.tree.size, arrived_size
        result.files_s += time.monotonic() - begun_s


def _report_result(dump_import: DumpImport | None, result: ImportResult) -> None:
    """Report the imported rows and files. Raises RunError if the counts differ from those sent."""
    dump_rows = dump_import.contents.rows if dump_import else {}
    loaded_rows = result.load_result.rows
    sent_rows = {table: rows for table, rows in dump_rows.items() if table in loaded_rows}
    show(arrival_lines(sent_rows, loaded_rows, result.files))
    for table, row_count in dump_rows.items():
        if row_count and table not in loaded_rows:
            say(f"left out, as the table belongs to an extension: {counted(row_count, 'row')} of {table}")
    for statement in result.load_result.refused_parts:
        say(f"the rest of the dump was imported, but the database rejected this statement: {statement}")
    if sent_rows != loaded_rows:
        raise RunError("the tables' row counts differ from the dump's; do triggers add or remove rows?")
    if any(sent_size != arrived_size for sent_size, arrived_size in result.files.values()):
        raise RunError("the file counts differ from what was sent; is the application already writing files?")
