"""Import an existing site's database and uploaded files, verify them, and open the application."""

import asyncio
import sys
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field
from datetime import UTC, datetime
from pathlib import Path

from holdfast.design.design import Design
from holdfast.design.planning.reading import load_answers
from holdfast.model.dump import DumpContents
from holdfast.model.errors import UsageError
from holdfast.model.spec import SiteOptions
from holdfast.model.terms import HttpTerms
from holdfast.moving import transfer
from holdfast.moving.database import (
    Access,
    Database,
    LoadResult,
    find_database,
    has_database,
    load,
    read_dump_contents,
    require_free_space,
    run_script,
)
from holdfast.moving.inventory import count
from holdfast.moving.source import InputFile
from holdfast.moving.uploads import (
    FileTree,
    OldUploads,
    Size,
    UploadFolder,
    assign_to_folders,
    examine,
    find_distinct_folders,
    find_upload_folders,
    open_file_tree,
)
from holdfast.runner import authority, state
from holdfast.runner.cluster import Cluster
from holdfast.runner.errors import RunError
from holdfast.runner.fleet import Fleet
from holdfast.runner.operation import Operation, plan_backup
from holdfast.runner.runs import RESULT_FILES, record_run
from holdfast.runner.transition import read_layout
from holdfast.runner.vault import FOLDER
from holdfast.views.description.move import move_plan
from holdfast.views.moving import arrival_lines, describe_dump_contents, describe_pace
from holdfast.views.progress import Progress
from holdfast.views.report.markdown import wrap_blocks
from holdfast.views.terminal import confirm, on_interrupt, say, show, show_plain
from holdfast.views.text import clean, counted, format_list
from holdfast.workflows.changes import apply_plan, show_and_perform
from holdfast.workflows.clusters import (
    authority_file,
    cluster_of,
    open_cluster,
    open_design,
    resolve_application,
    without_standby,
)
from holdfast.workflows.measurements import estimate_move, read_run_records

COMMAND = "import"
PROGRESS_INTERVAL_S = 0.5
ALL_OR_NOTHING = "tables and files are replaced only when all have arrived; run the same command to continue"


@dataclass(frozen=True, slots=True)
class DumpImport:
    """A dump to import and its target database. ``read_s`` is the time that checking the dump took."""

    dump: Path
    contents: DumpContents
    database: Database
    read_s: float


@dataclass(frozen=True, slots=True)
class FilesImport:
    """Files to import and their target folders."""

    tree: FileTree
    places: tuple[UploadFolder, ...]


@dataclass(frozen=True, slots=True)
class ExistingData:
    """Describes the data that an import would replace. ``lacking`` lists tables and views missing from the dump."""

    tables: str
    folders: tuple[str, ...]
    lacking: tuple[str, ...] = ()

    @property
    def words(self) -> tuple[str, ...]:
        """One sentence for the database, and one for each folder."""
        return tuple(filter(None, (self.tables, *self.folders)))


@dataclass(slots=True)
class ImportResult:
    """The result and duration of an import. ``files`` maps each location to the size sent and the size present."""

    loaded: LoadResult = field(default_factory=lambda: LoadResult({}))
    files: dict[str, tuple[Size, Size]] = field(default_factory=dict)
    dump_s: float = 0.0
    files_s: float = 0.0


def import_site(
    file: Path, app: str, dump: Path | None, files: Path | None, into: str, *, replace: bool, plan: bool, yes: bool
) -> None:
    """Import a dump, uploads or both. With ``plan``, only print the plan of the move and try the dump.

    ``into`` is the target folder of the uploads. Raises the errors of `run_import`.
    """
    design = open_design(file)
    layer = resolve_application(file, design.spec, app)
    # Do the cheap checks first.
    database = dump and find_database(design, layer)
    with prepare_files(file, design, layer, _find_uploads(design, layer, files, into) if files else {}) as uploads:
        data = read_dump(dump, database) if dump and database else None
        if not plan:
            run_import(cluster_of(file, design), layer, data, uploads, replace, yes)
            return
        answers = load_answers(file)
        app_answers = answers if len(design.spec.of_kind("app")) == 1 else None
        dump_bytes, upload_bytes = _sizes(data, uploads)
        upload_size = Size(sum(upload.tree.size.files for upload in uploads), upload_bytes)
        move = estimate_move(layer, read_run_records(file), app_answers, dump_bytes, upload_size)
        show_plain(wrap_blocks(move_plan(design, layer, move, answers)).removesuffix("\n"))
        if data or uploads:
            _dry_run(file, design, data, uploads)


def run_import(
    cluster: Cluster, layer: str, data: DumpImport | None, files: Sequence[FilesImport], replace: bool, yes: bool
) -> None:
    """Confirm, import, and open the application. Raises UsageError, DumpError, RunError and WireError."""
    design = cluster.design
    existing = asyncio.run(_inspect_target(cluster, data, files))
    if existing.words and not replace:
        raise UsageError("\n".join((*existing.words, "nothing was changed; --replace overwrites all of this")))
    for description in existing.words:
        say(f"{description}: they will be deleted")
    _warn_of_dropped_tables(existing)
    confirm(f"Import this into {layer} of cluster {design.spec.name}?", yes)
    # The cluster is not locked during the prompt, so check again.
    if not yes and len(asyncio.run(_inspect_target(cluster, data, files)).words) > len(existing.words):
        raise RunError(f"{layer} has got data meanwhile; nothing was changed. Run the same command to see which")
    with on_interrupt(ALL_OR_NOTHING), record_run(cluster.file, COMMAND, design.digest) as run:
        if data and existing.tables and design.spec.of_kind("backup"):
            _back_up_data(without_standby(cluster), data.database.layer)
        arrived = asyncio.run(_import_dump(cluster, data, replace)) if data else ImportResult()
        if existing.folders and design.spec.of_kind("backup"):
            _back_up_files(without_standby(cluster), layer)
        for upload in files:
            asyncio.run(_import_files(cluster, upload, arrived))
        _report_result(data, arrived)
        parts = zip(("dump", "files"), _sizes(data, files), (arrived.dump_s, arrived.files_s), strict=True)
        timings = {part: {"size_bytes": size, "took_s": took_s} for part, size, took_s in parts if size}
        run.write(RESULT_FILES[COMMAND], {"schema_version": 1, "application": layer, **timings})
    if is_closed(design, layer):
        if data or not has_database(design, layer):
            _open_to_visitors(cluster, layer, yes)
        else:
            say(f"{layer} stays closed until its database is imported")
    if files and design.spec.of_kind("backup"):
        # The database's WAL or binlog is archived at once. Files would wait for up to an hour.
        say("all has arrived, and is now backed up; if this stops, holdfast backup run does it")
        _back_up_files(without_standby(open_cluster(cluster.file)), layer)
    say("done: everything was imported. Next: check the site")


def is_closed(design: Design, layer: str) -> bool:
    """Return whether an application keeps visitors out until its import."""
    offers = design.declarations[design.of(design.member_name_for(layer))[0]].offers
    return any(isinstance(offer.terms, HttpTerms) and offer.terms.closed for offer in offers)


def _open_to_visitors(cluster: Cluster, layer: str, yes: bool) -> None:
    cluster.vault.record_import(layer)
    cluster.vault.save()
    say(f"opening {layer} to visitors; if this stops, holdfast apply does it")
    opened = open_cluster(cluster.file)
    apply_plan(opened, asyncio.run(opened.plan()), yes, diffs=False)


def _dry_run(file: Path, design: Design, data: DumpImport | None, files: Sequence[FilesImport]) -> None:
    """Try the import without putting anything in place. Raises the same errors as a real import."""
    if read_layout(file.resolve().parent / FOLDER) is None:
        say("Only the database can tell whether it takes every statement: run this again after holdfast apply")
        return
    cluster = cluster_of(file, design)
    existing = asyncio.run(_inspect_target(cluster, data, files))
    for description in existing.words:
        say(f"{description}: the import needs --replace")
    _warn_of_dropped_tables(existing)
    if data:
        with on_interrupt("the application's data was not changed"):
            loaded = asyncio.run(_import_dump(cluster, data, bool(existing.tables), trial=True)).loaded
        _report_result(data, ImportResult(loaded))
        say("the database took the whole dump in a trial, which is removed again")


def _warn_of_dropped_tables(present: ExistingData) -> None:
    if present.lacking:
        say(f"not in the dump, so --replace deletes them and nothing takes their place: {', '.join(present.lacking)}")


def _sizes(data: DumpImport | None, files: Sequence[FilesImport]) -> tuple[int, int]:
    return data.dump.stat().st_size if data else 0, sum(upload.tree.size.size_bytes for upload in files)


def _back_up_data(cluster: Cluster, layer: str) -> None:
    """Make a backup unless a repository has all of the database's log. Raises RunError."""
    repositories = [
        repository for repository in asyncio.run(cluster.backups(thorough=True)) if repository.database == layer
    ]
    if all(repository.unrestorable_reason for repository in repositories):
        steps = plan_backup(cluster.design, datetime.now(UTC), cluster.without).steps
        show_and_perform(cluster, Operation(COMMAND, steps), yes=True)
    moment = datetime.now(UTC).isoformat(timespec="seconds")
    say(f"the present tables are in the backups: holdfast restore --layer {layer} --to {moment}")


def _back_up_files(cluster: Cluster, layer: str) -> None:
    """Back up the application's files now, because the hourly backup lacks the newest. Raises RunError."""
    spec = cluster.design.spec
    excluded = cluster.without | {host.name for host in spec.hosts if host.name not in spec.layers[layer].hosts}
    steps = plan_backup(cluster.design, datetime.now(UTC), excluded, only_files=True).steps
    show_and_perform(cluster, Operation(COMMAND, steps), yes=True)
    moment = datetime.now(UTC).isoformat(timespec="seconds")
    say(f"the present files are in the backups for two days: holdfast restore --layer {layer} --to {moment}")


def read_dump(dump: Path, database: Database) -> DumpImport:
    """Read a whole dump and print a summary of its contents. Raises DumpError."""
    begun_s = time.monotonic()
    with _progress_callback("reading the dump", dump.stat().st_size) as on_progress:
        contents = read_dump_contents(InputFile(dump, on_progress), database)
    for line in describe_dump_contents(dump.name, contents):
        say(line)
    return DumpImport(dump, contents, database, time.monotonic() - begun_s)


def _find_uploads(design: Design, layer: str, path: Path, into: str) -> dict[str, OldUploads]:
    """Map each target folder to its uploads. Raises UsageError if the target is ambiguous."""
    app_folders = SiteOptions.of(design.spec.layers[layer]).files
    if app_folders[1:] and not into and (by_folder := assign_to_folders(path, app_folders)):
        return by_folder
    folder = find_upload_folders(design, layer, into)[0].folder
    return {folder: examine(path, folder)}


@contextmanager
def prepare_files(
    file: Path, design: Design, layer: str, uploads: Mapping[str, OldUploads]
) -> Iterator[list[FilesImport]]:
    """Yield each folder's files with their targets, and print their number. Raises the errors of `open_file_tree`."""
    with ExitStack() as unpacked:
        prepared = []
        for folder, old_uploads in uploads.items():
            transfer.require_copy_tool()
            say(f"{old_uploads.path}: {counted(old_uploads.size.files, 'file')} for {folder}")
            if old_uploads.links:
                say(f"left out, as links or special files: {format_list(old_uploads.links)}")
            tree = unpacked.enter_context(open_file_tree(old_uploads, file.resolve().parent / FOLDER))
            prepared.append(FilesImport(tree, find_upload_folders(design, layer, folder)))
        yield prepared


@contextmanager
def _progress_callback(label: str, total_bytes: int) -> Iterator[Callable[[int], None]]:
    """Yield a callback that takes the bytes done so far and periodically updates the progress line."""
    progress, begun_s, shown_s = Progress(sys.stderr), time.monotonic(), time.monotonic()

    def on_progress(done_bytes: int) -> None:
        nonlocal shown_s
        now_s = time.monotonic()
        if now_s - shown_s >= PROGRESS_INTERVAL_S:
            shown_s = now_s
            progress.live(describe_pace(label, done_bytes, total_bytes, now_s - begun_s))

    try:
        yield on_progress
    finally:
        progress.end()


def _access(cluster: Cluster, fleet: Fleet, database: Database) -> Access:
    password = cluster.vault.values_for(cluster.design, authority.now())[database.terms.secret(database.name)]
    return Access(fleet, database, password, authority_file(cluster.file))


async def _inspect_target(cluster: Cluster, data: DumpImport | None, files: Sequence[FilesImport]) -> ExistingData:
    """Return the data that would be replaced. Raises DumpError or RunError if the import does not fit beside it."""
    tables, folders, lacking = "", list[str](), list[str]()
    async with cluster.hold_lock(COMMAND) as fleet:
        # A stale state folder may consider a site closed that a colleague has opened.
        stamps = (listing["stamp"] for listing in (await state.list_server_states(fleet)).values())
        state.refuse_stale(stamps, cluster.vault.path.parent)
        if data:
            database = data.database
            await require_free_space(fleet, database, data.contents.size_bytes)
            async with _access(cluster, fleet, database).as_application() as session:
                if names := await run_script(session, database.dumps.existing_tables(database.name)):
                    table_summary = f"{counted(len(names), 'table')} of {database.layer} ({format_list(names)})"
                    tables = f"database {database.name} has {table_summary}"
                    # A dump may quote names that need no quotes.
                    dumped = {name.replace('"', "") for name in (*data.contents.rows, *data.contents.views)}
                    lacking = [clean(name) for name in names if name.replace('"', "") not in dumped]
        # Check space first: comparing folders writes a marker, which fails less clearly on a full disk.
        await transfer.require_space(fleet, [(place, upload.tree) for upload in files for place in upload.places])
        for upload in files:
            for place in await find_distinct_folders(fleet, upload.places):
                if (size := await count(fleet.wires[place.member.host], place)).files:
                    folders.append(f"folder {place.folder} on {place.member.host} has {counted(size.files, 'file')}")
    return ExistingData(tables, tuple(folders), tuple(lacking))


async def _import_dump(cluster: Cluster, data: DumpImport, replace: bool, trial: bool = False) -> ImportResult:
    async with cluster.hold_lock(COMMAND) as fleet:
        begun_s = time.monotonic()
        with _progress_callback("loading the dump", data.dump.stat().st_size) as on_progress:
            access = _access(cluster, fleet, data.database)
            loaded = await load(access, InputFile(data.dump, on_progress), data.contents.rows, replace, trial)
    return ImportResult(loaded, dump_s=data.read_s + time.monotonic() - begun_s)


async def _import_files(cluster: Cluster, files: FilesImport, arrived: ImportResult) -> None:
    async with cluster.hold_lock(COMMAND) as fleet:
        begun_s, size = time.monotonic(), files.tree.size
        for place in await find_distinct_folders(fleet, files.places):
            wire, location = fleet.wires[place.member.host], f"in {place.folder} on {place.member.host}"
            changed = await transfer.find_changed_files(wire, place, files.tree)
            say(f"{changed.size.files:,} of {counted(size.files, 'file')} are new or changed {location}")
            await transfer.deliver(wire, place, changed, transfer.Reporter(_progress_callback, say))
            arrived.files[location] = size, await transfer.publish(wire, place, files.tree, changed)
        arrived.files_s += time.monotonic() - begun_s


def _report_result(data: DumpImport | None, arrived: ImportResult) -> None:
    """Report the imported rows and files. Raises RunError if the counts differ from those sent."""
    in_dump, counts = data.contents.rows if data else {}, arrived.loaded.rows
    sent = {table: rows for table, rows in in_dump.items() if table in counts}
    show(arrival_lines(DumpContents(sent) if data else None, counts, arrived.files))
    for table in (name for name in in_dump if in_dump[name] and name not in counts):
        say(f"left out, as the table belongs to an extension: {counted(in_dump[table], 'row')} of {table}")
    for statement in arrived.loaded.refused:
        say(f"the database rejected this statement, and imported the rest: {statement}")
    if sent != counts:
        raise RunError("the tables have other numbers of rows than the dump; do its triggers add or remove some?")
    if any(size != actual for size, actual in arrived.files.values()):
        raise RunError("the counts differ from what was sent; is the application writing already?")
