"""A dump comes into the database of an application, asked as that application itself: it can be nobody else there."""

import asyncio
import re
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path
from typing import TypeVar

from holdfast.design.design import Design
from holdfast.design.layout import data_of
from holdfast.model.dump import Answer, Ask, Contents, DumpError, Dumps, Refusal, Talk
from holdfast.model.errors import UsageError
from holdfast.model.sql import SqlTerms
from holdfast.model.terms import LocalSqlTerms
from holdfast.model.thresholds import DISK_NEARLY_FULL_PERCENT
from holdfast.moving.source import InputFile
from holdfast.runner.fleet import Fleet
from holdfast.wire.base import NotSentError, RefusedError, UnansweredError, WireError
from holdfast.wire.drivers import OPENERS
from holdfast.wire.sql import BulkSession, SqlAddress

T = TypeVar("T")
LOGIN_TIMEOUT_S = 20.0
# An estimate: the tables are as large as their dump; so are their indexes, and the log with its archive on that disk.
ROOM_PER_DUMP_BYTE = 3
AS_BEFORE = "No data was changed: run the same command again"
DOUBTFUL = "The dump may or may not have been imported: run the same command to find out"
_TABLE = re.compile(rb"\b(?:TABLE|INTO|COPY)\s+(?:IF\s+NOT\s+EXISTS\s+|ONLY\s+)?([^\s(]+)", re.IGNORECASE)


@dataclass(frozen=True, slots=True)
class Loaded:
    """How many rows each table got, and what the database would not take though the dump can do without."""

    rows: Mapping[str, int | None]
    refused: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class Database:
    """Where an application has its data: the layer, the way there from its hosts, its name, which is its owner's.

    ``folders``: where each host of the layer keeps the data.
    """

    layer: str
    hosts: tuple[str, ...]
    port: int
    name: str
    terms: SqlTerms
    dumps: Dumps
    folders: Mapping[str, str]


def has_database(design: Design, application: str) -> bool:
    """Tell whether a layer uses a database."""
    context = design.contexts[design.of(design.serving(application))[0]]
    return bool(context.bound(SqlTerms) and context.bound(LocalSqlTerms))


def database_of(design: Design, application: str) -> Database:
    """Return the database that a layer uses. Raises UsageError when it has none."""
    members = design.of(design.serving(application))
    context = design.contexts[members[0]]
    servers, routes = context.bound(SqlTerms), context.bound(LocalSqlTerms)
    if not has_database(design, application):
        raise UsageError(f"layer {application} uses no database: give it one in the cluster file, and apply")
    layer, terms = design.contexts[servers[0].server].layer.name, servers[0].offer.terms
    if not terms.dumps:
        raise UsageError(f"layer {layer} cannot import dumps")
    hosts = tuple(member.host for member in members)
    folders = {each.server.host: folder for each in servers for folder in data_of(design, each.server)}
    return Database(layer, hosts, routes[0].offer.port, servers[0].need.account, terms, terms.dumps, folders)


def contents_of(source: InputFile, database: Database) -> Contents:
    """Read a whole dump. Raises DumpError when it cannot be loaded into a database."""
    if not database.dumps.known(source.begin()):
        what = f"{source.path} is not a dump for layer {database.layer}"
        raise DumpError(f"{what}. That takes {database.dumps.takes}")
    sizes = list[int]()

    def measured() -> Iterator[bytes]:
        for piece in source.pieces():
            sizes.append(len(piece))
            yield piece

    found = database.dumps.read(measured())
    if not found.rows:
        raise DumpError(f"{source.path} has no table")
    return replace(found, size_bytes=sum(sizes))


async def require_room(fleet: Fleet, database: Database, dump_bytes: int) -> None:
    """Raise DumpError if the import of a dump would leave a disk nearly full: all would fill together."""
    needed_bytes = ROOM_PER_DUMP_BYTE * dump_bytes
    for host in sorted(database.folders.keys() & fleet.wires.keys()):
        done = await fleet.wires[host].run(("df", "--block-size=1", "--output=used,avail", database.folders[host]))
        if done.exit_code:
            # A member that is being rebuilt has no such folder.
            continue
        used, available = map(int, done.stdout.split()[-2:])
        if (room := (used + available) * DISK_NEARLY_FULL_PERCENT // 100 - used) < needed_bytes:
            needs = f"with indexes and log the dump takes about {needed_bytes / 1e6:,.0f} MB"
            sizes = f"{needs}, and {host} has room for {max(room, 0) / 1e6:,.0f} MB"
            raise DumpError(f"{sizes}; nothing was changed. Make room on that disk, or get a larger one")


async def open_session(fleet: Fleet, database: Database, password: str, ca: Path) -> BulkSession:
    """Enter a database through a host of its application. Raises WireError when none leads there."""
    reasons = []
    for host in database.hosts:
        try:
            if host not in fleet.wires:
                raise WireError(fleet.unreachable.get(host, f"{host}: no answer"))
            port = await fleet.wires[host].forward(database.port)
            address = SqlAddress(port, database.name, database.name, password, ca)
            return await OPENERS[database.terms.dialect.driver](address, LOGIN_TIMEOUT_S)
        except (WireError, NotSentError) as error:
            reasons.append(f"{host}: {error}" if isinstance(error, NotSentError) else str(error))
    raise WireError("\n".join((*reasons, "cannot connect to the database: see holdfast status")))


async def converse(session: BulkSession, talk: Talk[T], when_lost: str = AS_BEFORE) -> T:
    """Run what a talk asks for, and return its end. Raises DumpError for what the database refuses.

    Raises WireError when the session is lost; ``when_lost``: what is said then of the data.
    """
    answer: Answer | None = None
    while True:
        try:
            # A talk begins with no answer.
            ask = talk.send(answer)  # type: ignore[arg-type]
        except StopIteration as end:
            result: T = end.value
            return result
        try:
            answer = (await session.pour(ask.text, ask.data)).rows
        except RefusedError as error:
            answer = Refusal(str(error))
            if not ask.may_fail:
                talk.throw(DumpError(f"{_place(ask)}the database refuses it: {error}"))
        except UnansweredError as error:
            why = f"the session with the database was lost ({error}), as when another server takes over"
            raise WireError(f"{why}. {when_lost}") from error


def _place(ask: Ask) -> str:
    """Say where in a dump a statement is; a line alone is hard to find in a packed file."""
    found = _TABLE.search(ask.text[:200])
    table = ", table " + re.sub('[`"]', "", found[1].decode(errors="replace")) if found else ""
    return f"line {ask.line}{table}: " if ask.line else ""


async def load(
    session: BulkSession, source: InputFile, database: Database, tables: Iterable[str], replace: bool, trial: bool
) -> Loaded:
    """Load a dump: all of it, or nothing. A ``trial`` is never put in place; `Dumps.clean` removes what it leaves."""
    try:
        in_place = await converse(session, database.dumps.load(source.pieces(), database.name, replace))
        # Now, while no application can see the tables and write to them.
        rows = await converse(session, database.dumps.count(database.name, tables))
    except BaseException:
        session.hang_up()
        raise
    if trial:
        session.hang_up()
        return Loaded(rows)
    ending = asyncio.create_task(converse(session, in_place, DOUBTFUL))
    try:
        return Loaded(rows, await asyncio.shield(ending))
    except asyncio.CancelledError:
        # Half of this would be worse than all or nothing of it.
        with suppress(DumpError, WireError):
            await ending
        raise
