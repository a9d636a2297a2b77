"""The verb by which an old site moves in: its database, and the files that visitors uploaded."""

import asyncio
import sys
import time
from collections.abc import AsyncIterator, Callable, Iterator, Mapping, Sequence
from contextlib import asynccontextmanager, contextmanager, suppress
from dataclasses import dataclass, field
from datetime import UTC, datetime
from pathlib import Path
from typing import Annotated

import typer

from holdfast.cli.changes import show_and_perform
from holdfast.cli.common import (
    CLUSTER_FILE,
    AppOption,
    FileOption,
    application,
    authority_file,
    cluster_of,
    open_design,
    without_standby,
)
from holdfast.cli.measurements import move_of, records
from holdfast.cli.progress import Progress
from holdfast.cli.terminal import YesOption, confirm, say, show, under_way
from holdfast.design.planning.saved_answers import load_answers
from holdfast.model.dump import Contents, DumpError
from holdfast.model.errors import UsageError
from holdfast.moving.database import (
    Database,
    contents_of,
    converse,
    counts,
    database_of,
    load,
    open_session,
    require_room,
)
from holdfast.moving.source import InputFile
from holdfast.moving.uploads import (
    OldUploads,
    Size,
    UploadFolder,
    examine,
    look,
    packed,
    room_bytes,
    send,
    upload_folders,
)
from holdfast.runner import authority
from holdfast.runner.cluster import Cluster
from holdfast.runner.errors import RunError
from holdfast.runner.fleet import Fleet
from holdfast.runner.operation import Operation, back_up
from holdfast.runner.runs import RESULTS, recorded
from holdfast.views.description.move import move_plan
from holdfast.views.moving import arrival_lines, contents_words, pace_words
from holdfast.views.report.markdown import folded
from holdfast.views.text import counted, listed
from holdfast.wire.base import WireError
from holdfast.wire.sql import BulkSession

COMMAND = "import"
SHOW_S, CLEAN_S = 0.5, 20.0
ALL_OR_NOTHING = (
    "the dump and each folder were imported completely or not at all; run the same command to start again"
)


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

    old: OldUploads
    places: tuple[UploadFolder, ...]


@dataclass(slots=True)
class Arrived:
    """What is there afterwards, and how long each part took. ``refused``: what the database would not take."""

    rows: Mapping[str, int | None] = field(default_factory=dict)
    refused: tuple[str, ...] = ()
    files: dict[str, Size] = field(default_factory=dict)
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
        bool, typer.Option("--plan", help="Only print the plan of the move: steps, expected outage, the way back.")
    ] = False,
    file: FileOption = CLUSTER_FILE,
    yes: YesOption = False,
) -> None:
    """Import an existing site's database and uploads into an application: each completely or not at all.

    It reads the whole dump first, shows what is in it, and asks. Afterwards it counts the rows and files.
    """
    if not (dump or files or plan):
        raise UsageError("nothing to import. Give a DUMP or --files FOLDER; holdfast import --plan shows the steps")
    design = open_design(file)
    layer = application(file, design.spec, app)
    # First what costs no time to find out.
    database, places = dump and database_of(design, layer), upload_folders(design, layer, into) if files else ()
    data = _read(dump, database) if dump and database else None
    found = Files(_examine(files, places[0].folder), places) if files else None
    sizes = (data.dump.stat().st_size if data else 0, found.old.size.size_bytes if found else 0)
    if plan:
        answers = load_answers(file) if len(design.spec.of_kind("app")) == 1 else None
        typer.echo(folded(move_plan(design, layer, move_of(layer, records(file), answers, sizes))), nl=False)
        return
    cluster = cluster_of(file, design)
    has_tables = asyncio.run(_look(cluster, data, found, replace))
    confirm(f"Import this into {layer} of cluster {design.spec.name}?", yes)
    with under_way(ALL_OR_NOTHING), recorded(file, COMMAND, design.digest) as run:
        if data and has_tables and design.spec.of_kind("backup"):
            _back_up_data(without_standby(cluster), data.database.layer)
        arrived = asyncio.run(_bring_data(cluster, data, replace)) if data else Arrived()
        if found:
            if replace and design.spec.of_kind("backup"):
                _back_up_files(without_standby(cluster), layer)
            asyncio.run(_bring_files(cluster, found, arrived))
        _tell(data, found, arrived)
        parts = zip(("dump", "files"), sizes, (arrived.dump_s, arrived.files_s), strict=True)
        timed = {part: {"size_bytes": size, "took_s": took_s} for part, size, took_s in parts if size}
        run.write(RESULTS[COMMAND], {"schema_version": 1, "application": layer, **timed})


def _back_up_data(cluster: Cluster, layer: str) -> None:
    """Make a backup unless a repository has all of the database's log. Raises RunError."""
    kept = [each for each in asyncio.run(cluster.backups(thorough=True)) if each.database == layer]
    if all(each.problem or each.is_cut for each in kept):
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
    say(f"the present files are in the backups: holdfast restore --layer {layer} --to {moment}")


def _read(dump: Path, database: Database) -> Data:
    begun_s = time.monotonic()
    with _pace("reading the dump", dump.stat().st_size) as heard:
        contents = contents_of(InputFile(dump, heard), database)
    for line in contents_words(dump.name, contents):
        say(line)
    return Data(dump, contents, database, time.monotonic() - begun_s)


def _examine(path: Path, folder: str) -> OldUploads:
    old = examine(path, folder)
    say(f"{path}: {counted(old.size.files, 'file')}" + (f" below {'/'.join(old.prefix)}" if old.prefix else ""))
    if old.links:
        say(f"left out, as links or special files: {listed(old.links)}")
    return old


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


@asynccontextmanager
async def _session(cluster: Cluster, fleet: Fleet, database: Database) -> AsyncIterator[BulkSession]:
    password = cluster.vault.values_for(cluster.design, authority.now())[database.terms.secret(database.name)]
    session = await open_session(fleet, database, password, authority_file(cluster.file))
    try:
        yield session
    finally:
        await session.close()


async def _look(cluster: Cluster, data: Data | None, files: Files | None, replace: bool) -> bool:
    """Say what will be replaced; return whether tables are among it.

    Raises UsageError when something is there and nobody said that it may go, RunError when the files do not fit.
    """
    tables: Sequence[str] = ()
    there, sizes = [], dict[UploadFolder, Size]()
    async with cluster.undisturbed(COMMAND) as fleet:
        if data:
            await require_room(fleet, data.database, data.contents.size_bytes)
            async with _session(cluster, fleet, data.database) as session:
                tables = await converse(session, data.database.dumps.present(data.database.name))
            if tables:
                which = f"{counted(len(tables), 'table')} of {data.database.layer} ({listed(tables)})"
                there.append(f"database {data.database.name} has {which}")
        if files:
            # Room first: looking writes a mark, which a full disk would refuse with a less helpful error.
            for place in (each for each in files.places if each.member.host in fleet.wires):
                _require_room(place, files.old.size.size_bytes, await room_bytes(fleet, place))
            sizes = await look(fleet, files.places)
    for place, size in sizes.items():
        if size.files:
            there.append(f"folder {place.folder} on {place.member.host} has {counted(size.files, 'file')}")
    if there and not replace:
        raise UsageError("\n".join((*there, "nothing was changed; --replace overwrites all of this")))
    for each in there:
        say(f"{each}: they will be deleted")
    return bool(tables)


def _require_room(place: UploadFolder, needed_bytes: int, left_bytes: int) -> None:
    if needed_bytes > left_bytes:
        where = f"folder {place.folder} on {place.member.host}"
        raise RunError(
            f"the files have {needed_bytes / 1e6:,.0f} MB, and {where} has room for {left_bytes / 1e6:,.0f} MB "
            "beside its present ones; nothing was changed. Make room on that disk, or get a larger one"
        )


async def _bring_data(cluster: Cluster, data: Data, replace: bool) -> Arrived:
    async with cluster.undisturbed(COMMAND) as fleet:
        begun_s = time.monotonic()
        refused = await _load(cluster, fleet, data, replace)
        say("counting the rows")
        async with _session(cluster, fleet, data.database) as session:
            rows = await counts(session, data.database, data.contents)
    return Arrived(rows, refused, dump_s=data.read_s + time.monotonic() - begun_s)


async def _bring_files(cluster: Cluster, files: Files, arrived: Arrived) -> None:
    async with cluster.undisturbed(COMMAND) as fleet:
        begun_s = time.monotonic()
        for place in await look(fleet, files.places):
            host = place.member.host
            with _pace(f"files to {host}", files.old.size.size_bytes) as heard:
                arrived.files[host] = await send(fleet.wires[host], place, packed(files.old, heard))
        arrived.files_s = time.monotonic() - begun_s


async def _load(cluster: Cluster, fleet: Fleet, data: Data, replace: bool) -> tuple[str, ...]:
    try:
        with _pace("loading the dump", data.dump.stat().st_size) as heard:
            async with _session(cluster, fleet, data.database) as session:
                return await load(session, InputFile(data.dump, heard), data.database, replace)
    except BaseException:
        if clean := data.database.dumps.clean:
            # Without the database it stays until the next import, and only takes room.
            with suppress(WireError, DumpError, TimeoutError):
                async with asyncio.timeout(CLEAN_S), _session(cluster, fleet, data.database) as session:
                    await converse(session, clean(data.database.name))
        raise


def _tell(data: Data | None, files: Files | None, arrived: Arrived) -> None:
    """Say what has arrived. Raises RunError when that is not all."""
    sent = files.old.size if files else Size()
    show(arrival_lines(data.contents if data else None, arrived.rows, arrived.files, sent))
    for each in arrived.refused:
        say(f"the database rejected this statement, and imported the rest: {each}")
    same = not data or data.contents.rows == arrived.rows
    if not same or any(size != sent for size in arrived.files.values()):
        raise RunError("the counts differ from what was sent; is the application writing already?")
    say("done: everything was imported. Next: check the site")
