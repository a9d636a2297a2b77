"""The verb by which an old site moves in: its database, and the files that visitors uploaded."""

import asyncio
import sys
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field
from datetime import UTC, datetime
from pathlib import Path
from typing import Annotated

import typer

from holdfast.cli.changes import apply_plan, show_and_perform
from holdfast.cli.common import (
    CLUSTER_FILE,
    AppOption,
    FileOption,
    application,
    authority_file,
    cluster_of,
    open_cluster,
    open_design,
    without_standby,
)
from holdfast.cli.measurements import move_of, records
from holdfast.cli.progress import Progress
from holdfast.cli.terminal import YesOption, confirm, say, show, under_way
from holdfast.design.design import Design
from holdfast.design.planning.reading import load_answers
from holdfast.model.dump import Contents
from holdfast.model.errors import UsageError
from holdfast.model.spec import SiteOptions
from holdfast.model.terms import HttpTerms
from holdfast.moving import transfer
from holdfast.moving.database import (
    Access,
    Database,
    Loaded,
    contents_of,
    converse,
    database_of,
    has_database,
    load,
    require_room,
)
from holdfast.moving.source import InputFile
from holdfast.moving.uploads import (
    FileTree,
    OldUploads,
    Size,
    UploadFolder,
    count,
    distinct_folders,
    examine,
    on_disk,
    spread,
    upload_folders,
)
from holdfast.runner import authority, state
from holdfast.runner.cluster import Cluster
from holdfast.runner.errors import RunError
from holdfast.runner.fleet import Fleet
from holdfast.runner.operation import Operation, back_up
from holdfast.runner.runs import RESULTS, recorded
from holdfast.runner.transition import read_layout
from holdfast.runner.vault import FOLDER
from holdfast.views.description.move import move_plan
from holdfast.views.moving import arrival_lines, contents_words, pace_words
from holdfast.views.report.markdown import folded
from holdfast.views.text import clean, counted, listed

COMMAND = "import"
SHOW_S = 0.5
ALL_OR_NOTHING = "tables and files are replaced only when all have arrived; run the same command to continue"


@dataclass(frozen=True, slots=True)
class Data:
    """A dump that moves in, and where to. ``read_s``: how long it took to check it."""

    dump: Path
    contents: Contents
    database: Database
    read_s: float


@dataclass(frozen=True, slots=True)
class Files:
    """Files that move in, and where to."""

    tree: FileTree
    places: tuple[UploadFolder, ...]


@dataclass(frozen=True, slots=True)
class Present:
    """What an import would replace, in words. ``lacking``: the tables and views that the dump does not have."""

    tables: str
    folders: tuple[str, ...]
    lacking: tuple[str, ...] = ()

    @property
    def words(self) -> tuple[str, ...]:
        """One sentence for the database, and one for each folder."""
        return tuple(filter(None, (self.tables, *self.folders)))


@dataclass(slots=True)
class Arrived:
    """What is there afterwards, and how long each part took. ``files``: sent and there, by place."""

    loaded: Loaded = field(default_factory=lambda: Loaded({}))
    files: dict[str, tuple[Size, Size]] = field(default_factory=dict)
    dump_s: float = 0.0
    files_s: float = 0.0


def import_(
    dump: Annotated[
        Path | None, typer.Argument(help="A dump of the old database, plain or compressed (gz, xz, bz2, zst, zip).")
    ] = None,
    files: Annotated[
        Path | None, typer.Option("--files", help="The old site's uploads: a folder, a tar or a zip archive.")
    ] = None,
    into: Annotated[str, typer.Option("--into", help="The target folder, if the application has several.")] = "",
    app: AppOption = "",
    replace: Annotated[bool, typer.Option("--replace", help="Overwrite the existing data, which is lost.")] = False,
    plan: Annotated[
        bool, typer.Option("--plan", help="Only print the plan of the move, and try the dump beside the real data.")
    ] = False,
    file: FileOption = CLUSTER_FILE,
    yes: YesOption = False,
) -> None:
    """Import an existing site's database and uploads into an application.

    It reads the whole dump first, shows what is in it, and asks. It counts the rows and files that arrive, and then
    opens an application that is closed_until_import.
    """
    if not (dump or files or plan):
        raise UsageError("nothing to import. Give a DUMP or --files FOLDER; holdfast import --plan shows the steps")
    design = open_design(file)
    layer = application(file, design.spec, app)
    # First what costs no time to find out.
    database = dump and database_of(design, layer)
    with files_for(file, design, layer, _uploads(design, layer, files, into) if files else {}) as found:
        data = read_dump(dump, database) if dump and database else None
        if not plan:
            bring(cluster_of(file, design), layer, data, found, replace, yes)
            return
        answers = load_answers(file)
        own = answers if len(design.spec.of_kind("app")) == 1 else None
        move = move_of(layer, records(file), own, _sizes(data, found))
        typer.echo(folded(move_plan(design, layer, move, answers)), nl=False)
        if data or found:
            _try(file, design, data, found)


def bring(cluster: Cluster, layer: str, data: Data | None, files: Sequence[Files], replace: bool, yes: bool) -> None:
    """Ask, import, and open the application. Raises UsageError, DumpError, RunError and WireError."""
    design = cluster.design
    there = asyncio.run(_look(cluster, data, files))
    if there.words and not replace:
        raise UsageError("\n".join((*there.words, "nothing was changed; --replace overwrites all of this")))
    for each in there.words:
        say(f"{each}: they will be deleted")
    _name_lacking(there)
    confirm(f"Import this into {layer} of cluster {design.spec.name}?", yes)
    # Nothing is locked while the question waits.
    if not yes and len(asyncio.run(_look(cluster, data, files)).words) > len(there.words):
        raise RunError(f"{layer} has got data meanwhile; nothing was changed. Run the same command to see which")
    with under_way(ALL_OR_NOTHING), recorded(cluster.file, COMMAND, design.digest) as run:
        if data and there.tables and design.spec.of_kind("backup"):
            _back_up_data(without_standby(cluster), data.database.layer)
        arrived = asyncio.run(_bring_data(cluster, data, replace)) if data else Arrived()
        if there.folders and design.spec.of_kind("backup"):
            _back_up_files(without_standby(cluster), layer)
        for one in files:
            asyncio.run(_bring_files(cluster, one, arrived))
        _tell(data, arrived)
        parts = zip(("dump", "files"), _sizes(data, files), (arrived.dump_s, arrived.files_s), strict=True)
        timed = {part: {"size_bytes": size, "took_s": took_s} for part, size, took_s in parts if size}
        run.write(RESULTS[COMMAND], {"schema_version": 1, "application": layer, **timed})
    if is_closed(design, layer):
        if data or not has_database(design, layer):
            _open(cluster, layer, yes)
        else:
            say(f"{layer} stays closed until its database is imported")
    if files and design.spec.of_kind("backup"):
        # The database's WAL or binlog is archived at once. Files would wait for up to an hour.
        say("all has arrived, and is now backed up; if this stops, holdfast backup run does it")
        _back_up_files(without_standby(open_cluster(cluster.file)), layer)
    say("done: everything was imported. Next: check the site")


def is_closed(design: Design, layer: str) -> bool:
    """Tell whether an application keeps visitors out until its import."""
    offers = design.declarations[design.of(design.serving(layer))[0]].offers
    return any(isinstance(each.terms, HttpTerms) and each.terms.closed for each in offers)


def _open(cluster: Cluster, layer: str, yes: bool) -> None:
    cluster.vault.note_import(layer)
    cluster.vault.save()
    say(f"opening {layer} to visitors; if this stops, holdfast apply does it")
    opened = open_cluster(cluster.file)
    apply_plan(opened, asyncio.run(opened.plan()), yes, diffs=False)


def _try(file: Path, design: Design, data: Data | None, files: Sequence[Files]) -> None:
    """Do all that an import would, but put nothing in place. Raises what it would."""
    if read_layout(file.resolve().parent / FOLDER) is None:
        say("Only the database can tell whether it takes every statement: run this again after holdfast apply")
        return
    cluster = cluster_of(file, design)
    there = asyncio.run(_look(cluster, data, files))
    for each in there.words:
        say(f"{each}: the import needs --replace")
    _name_lacking(there)
    if data:
        with under_way("the application's data was not changed"):
            loaded = asyncio.run(_bring_data(cluster, data, bool(there.tables), trial=True)).loaded
        _tell(data, Arrived(loaded))
        say("the database took the whole dump in a trial, which is removed again")


def _name_lacking(present: Present) -> None:
    if present.lacking:
        say(f"not in the dump, so --replace deletes them and nothing takes their place: {', '.join(present.lacking)}")


def _sizes(data: Data | None, files: Sequence[Files]) -> tuple[int, int]:
    return data.dump.stat().st_size if data else 0, sum(each.tree.size.size_bytes for each in files)


def _back_up_data(cluster: Cluster, layer: str) -> None:
    """Make a backup unless a repository has all of the database's log. Raises RunError."""
    kept = [each for each in asyncio.run(cluster.backups(thorough=True)) if each.database == layer]
    if all(each.shortfall for each in kept):
        steps = back_up(cluster.design, datetime.now(UTC), cluster.without).steps
        show_and_perform(cluster, Operation(COMMAND, steps), yes=True)
    moment = datetime.now(UTC).isoformat(timespec="seconds")
    say(f"the present tables are in the backups: holdfast restore --layer {layer} --to {moment}")


def _back_up_files(cluster: Cluster, layer: str) -> None:
    """The hourly backup lacks the newest files. Raises RunError."""
    spec = cluster.design.spec
    others = cluster.without | {each.name for each in spec.hosts if each.name not in spec.layers[layer].hosts}
    steps = back_up(cluster.design, datetime.now(UTC), others, only_files=True).steps
    show_and_perform(cluster, Operation(COMMAND, steps), yes=True)
    moment = datetime.now(UTC).isoformat(timespec="seconds")
    say(f"the present files are in the backups for two days: holdfast restore --layer {layer} --to {moment}")


def read_dump(dump: Path, database: Database) -> Data:
    """Read a whole dump, and say what is in it. Raises DumpError."""
    begun_s = time.monotonic()
    with _pace("reading the dump", dump.stat().st_size) as heard:
        contents = contents_of(InputFile(dump, heard), database)
    for line in contents_words(dump.name, contents):
        say(line)
    return Data(dump, contents, database, time.monotonic() - begun_s)


def _uploads(design: Design, layer: str, path: Path, into: str) -> dict[str, OldUploads]:
    """Return the files for each folder that is meant. Raises UsageError when that is not clear."""
    known = SiteOptions.of(design.spec.layers[layer]).files
    if known[1:] and not into and (found := spread(path, known)):
        return found
    folder = upload_folders(design, layer, into)[0].folder
    return {folder: examine(path, folder)}


@contextmanager
def files_for(file: Path, design: Design, layer: str, uploads: Mapping[str, OldUploads]) -> Iterator[list[Files]]:
    """Yield the files of each folder with their places, and say how many they are. Raises as `on_disk`."""
    with ExitStack() as unpacked:
        found = []
        for folder, old in uploads.items():
            transfer.require_program()
            say(f"{old.path}: {counted(old.size.files, 'file')} for {folder}")
            if old.links:
                say(f"left out, as links or special files: {listed(old.links)}")
            tree = unpacked.enter_context(on_disk(old, file.resolve().parent / FOLDER))
            found.append(Files(tree, upload_folders(design, layer, folder)))
        yield found


@contextmanager
def _pace(what: str, all_bytes: int) -> Iterator[Callable[[int], None]]:
    """Yield who is told how much is done, and tells the person at the terminal now and then."""
    progress, begun_s, told_s = Progress(sys.stderr), time.monotonic(), time.monotonic()

    def heard(done_bytes: int) -> None:
        nonlocal told_s
        now_s = time.monotonic()
        if now_s - told_s >= SHOW_S:
            told_s = now_s
            progress.live(pace_words(what, done_bytes, all_bytes, now_s - begun_s))

    try:
        yield heard
    finally:
        progress.end()


def _access(cluster: Cluster, fleet: Fleet, database: Database) -> Access:
    password = cluster.vault.values_for(cluster.design, authority.now())[database.terms.secret(database.name)]
    return Access(fleet, database, password, authority_file(cluster.file))


async def _look(cluster: Cluster, data: Data | None, files: Sequence[Files]) -> Present:
    """Return what would be replaced. Raises DumpError or RunError when the new does not fit beside it."""
    tables, folders, lacking = "", list[str](), list[str]()
    async with cluster.undisturbed(COMMAND) as fleet:
        # An older folder may take a site for closed that a colleague has opened.
        stamps = (each["stamp"] for each in (await state.listings(fleet)).values())
        state.refuse_stale(stamps, cluster.vault.path.parent)
        if data:
            database = data.database
            await require_room(fleet, database, data.contents.size_bytes)
            async with _access(cluster, fleet, database).as_application() as session:
                if names := await converse(session, database.dumps.present(database.name)):
                    which = f"{counted(len(names), 'table')} of {database.layer} ({listed(names)})"
                    tables = f"database {database.name} has {which}"
                    # A dump may quote names that need no quotes.
                    dumped = {name.replace('"', "") for name in (*data.contents.rows, *data.contents.views)}
                    lacking = [clean(name) for name in names if name.replace('"', "") not in dumped]
        # Space first: looking writes a mark, which a full disk would refuse with a less helpful error.
        await transfer.require_space(fleet, [(place, one.tree) for one in files for place in one.places])
        for one in files:
            for place in await distinct_folders(fleet, one.places):
                if (size := await count(fleet.wires[place.member.host], place)).files:
                    folders.append(f"folder {place.folder} on {place.member.host} has {counted(size.files, 'file')}")
    return Present(tables, tuple(folders), tuple(lacking))


async def _bring_data(cluster: Cluster, data: Data, replace: bool, trial: bool = False) -> Arrived:
    async with cluster.undisturbed(COMMAND) as fleet:
        begun_s = time.monotonic()
        with _pace("loading the dump", data.dump.stat().st_size) as heard:
            access = _access(cluster, fleet, data.database)
            loaded = await load(access, InputFile(data.dump, heard), data.contents.rows, replace, trial)
    return Arrived(loaded, dump_s=data.read_s + time.monotonic() - begun_s)


async def _bring_files(cluster: Cluster, files: Files, arrived: Arrived) -> None:
    async with cluster.undisturbed(COMMAND) as fleet:
        begun_s, size = time.monotonic(), files.tree.size
        for place in await distinct_folders(fleet, files.places):
            wire, where = fleet.wires[place.member.host], f"in {place.folder} on {place.member.host}"
            changed = await transfer.changed_files(wire, place, files.tree)
            say(f"{changed.size.files:,} of {counted(size.files, 'file')} are new or changed {where}")
            await transfer.deliver(wire, place, changed, transfer.Reporter(_pace, say))
            arrived.files[where] = size, await transfer.publish(wire, place, files.tree, changed)
        arrived.files_s += time.monotonic() - begun_s


def _tell(data: Data | None, arrived: Arrived) -> None:
    """Say what has arrived. Raises RunError when that is not all."""
    in_dump, counts = data.contents.rows if data else {}, arrived.loaded.rows
    sent = {table: rows for table, rows in in_dump.items() if table in counts}
    show(arrival_lines(Contents(sent) if data else None, counts, arrived.files))
    for table in (each for each in in_dump if in_dump[each] and each not in counts):
        say(f"left out, as the table belongs to an extension: {counted(in_dump[table], 'row')} of {table}")
    for each in arrived.loaded.refused:
        say(f"the database rejected this statement, and imported the rest: {each}")
    if sent != counts:
        raise RunError("the tables have other numbers of rows than the dump; do its triggers add or remove some?")
    if any(size != there for size, there in arrived.files.values()):
        raise RunError("the counts differ from what was sent; is the application writing already?")
