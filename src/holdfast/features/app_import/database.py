"""Import a dump into an application's database.

A dump is untrusted code. A trial import, which only tests the dump, loads it through a temporary account that cannot
reach the application's data. Depending on the engine, a real import uses either such an account or the application's
own account. With the application's account, the dump runs inside a transaction that it cannot commit or roll back.
"""

import asyncio
import re
import secrets
from collections.abc import AsyncIterator, Iterable, Iterator, Mapping
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import TypeVar

from holdfast.clients.drivers import OPENERS
from holdfast.clients.sql import BulkSession, SqlAddress
from holdfast.common.errors import UsageError
from holdfast.core.contract.hooks.dumps import (
    TRIAL_SUFFIX,
    Answer,
    DumpContents,
    DumpError,
    Dumps,
    Query,
    Refusal,
    SqlScript,
)
from holdfast.core.contract.kinds import LocalSqlTerms
from holdfast.core.contract.sql import SqlTerms
from holdfast.core.contract.thresholds import DISK_NEARLY_FULL_PERCENT
from holdfast.core.design.design import Design
from holdfast.core.design.layout import data_folders_of
from holdfast.core.fleet import Fleet
from holdfast.features.app_import.source import InputFile
from holdfast.ssh.connection import NotSentError, RefusedError, UnansweredError, WireError

T = TypeVar("T")
LOGIN_TIMEOUT_S, CLEANUP_TIMEOUT_S, ACCOUNT_TIMEOUT_S = 20.0, 20.0, 600.0
# An estimate: the tables, their indexes and the database's log (with its archive) each take as much as the dump.
SPACE_PER_DUMP_BYTE = 3
NOTHING_CHANGED = "No data was changed: run the same command again"
OUTCOME_UNKNOWN = "The dump may or may not have been imported: run the same command to find out"
_TABLE = re.compile(rb"\b(?:TABLE|INTO|COPY)\s+(?:IF\s+NOT\s+EXISTS\s+|ONLY\s+)?([^\s(]+)", re.IGNORECASE)


@dataclass(frozen=True, slots=True)
class LoadResult:
    """The row count of each loaded table, and the optional parts of the dump that the database refused."""

    rows: Mapping[str, int | None]
    refused_parts: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class Database:
    """An application's database.

    - ``hosts``: the application's hosts.
    - ``port``: the local port that leads to the database on each of those hosts.
    - ``name``: the name of the database, and of the user that owns it.
    - ``terms``: the engine's SQL dialect and its command for temporary accounts.
    - ``dumps``: the engine's functions for reading and loading dumps.
    - ``folders``: maps each host of the database to its data directory.
    - ``servers``: maps the address of each database server to (host name, port).
    """

    layer: str
    hosts: tuple[str, ...]
    port: int
    name: str
    terms: SqlTerms
    dumps: Dumps
    folders: Mapping[str, str]
    servers: Mapping[str, tuple[str, int]]


def has_database(design: Design, application: str) -> bool:
    """Return whether a layer uses a database."""
    context = design.context_of(design.member_name_for(application))
    return bool(context.bindings_of(SqlTerms) and context.bindings_of(LocalSqlTerms))


def find_database(design: Design, application: str) -> Database:
    """Return the database that a layer uses. Raises UsageError when it has none."""
    members = design.members_of(design.member_name_for(application))
    context = design.contexts[members[0]]
    servers, routes = context.bindings_of(SqlTerms), context.bindings_of(LocalSqlTerms)
    if not has_database(design, application):
        raise UsageError(f"layer {application} uses no database: give it one in the cluster file, and apply")
    layer, terms = design.contexts[servers[0].server].layer.name, servers[0].offer.terms
    if not terms.dumps:
        raise UsageError(f"layer {layer} cannot import dumps")
    hosts = tuple(member.host for member in members)
    folders = {
        binding.server.host: folder for binding in servers for folder in data_folders_of(design, binding.server)
    }
    # Include both sites, since the leader may be at either.
    server_hosts = (design.contexts[member].host for member in design.members_of(servers[0].server.component))
    addresses = {host.address: (host.name, servers[0].offer.port) for host in server_hosts}
    account = servers[0].need.account
    return Database(layer, hosts, routes[0].offer.port, account, terms, terms.dumps, folders, addresses)


def read_dump_contents(source: InputFile, database: Database) -> DumpContents:
    """Read a whole dump. Raises DumpError when it cannot be loaded into a database."""
    if source.path.is_dir() or not database.dumps.recognizes(source.first_piece()):
        problem = f"{source.path} is not a dump for layer {database.layer}"
        raise DumpError(f"{problem}. That layer accepts {database.dumps.format_description}")
    sizes = list[int]()

    def measure_pieces() -> Iterator[bytes]:
        for piece in source.pieces():
            sizes.append(len(piece))
            yield piece

    contents = database.dumps.read(measure_pieces())
    if not contents.rows:
        raise DumpError(f"{source.path} has no table")
    return replace(contents, size_bytes=sum(sizes))


async def require_free_space(fleet: Fleet, database: Database, dump_bytes: int) -> None:
    """Raise DumpError if importing a dump would leave the disk of any database host nearly full.

    The data is replicated, so an import that is too large would fill the disks of all members at the same time.
    """
    needed_bytes = SPACE_PER_DUMP_BYTE * dump_bytes
    for host in sorted(database.folders.keys() & fleet.wires.keys()):
        result = await fleet.wires[host].run(("df", "--block-size=1", "--output=used,avail", database.folders[host]))
        if result.exit_code:
            # A member that is being rebuilt has no such folder.
            continue
        used, available = map(int, result.stdout.split()[-2:])
        free_bytes = (used + available) * DISK_NEARLY_FULL_PERCENT // 100 - used
        if free_bytes < needed_bytes:
            need = f"the import needs about {needed_bytes / 1e6:,.0f} MB, including indexes and the database's log"
            problem = f"{need}, but {host} has room for {max(free_bytes, 0) / 1e6:,.0f} MB"
            raise DumpError(f"{problem}; nothing was changed. Make room on that disk, or get a larger one")


@dataclass(frozen=True, slots=True)
class DatabaseAccess:
    """Opens sessions for an import. ``password`` is the application's, and ``ca`` is the cluster's CA file."""

    fleet: Fleet
    database: Database
    password: str = field(repr=False)
    ca: Path

    @asynccontextmanager
    async def as_application(self) -> AsyncIterator[BulkSession]:
        """Yield a session on the leader, logged in as the application. Raises WireError."""
        async with _closing_session(await self._connect_as_application()) as session:
            yield session

    async def _connect_as_application(self) -> BulkSession:
        """Connect to the database through a host of its application. Raises WireError if that fails on every host."""
        fleet, database, reasons = self.fleet, self.database, []
        for host in database.hosts:
            try:
                if host not in fleet.wires:
                    raise WireError(fleet.unreachable.get(host, f"{host}: no answer"))
                local_port = await fleet.wires[host].forward(database.port)
                return await self._log_in(local_port, database.name, self.password)
            except (WireError, NotSentError) as error:
                reasons.append(f"{host}: {error}" if isinstance(error, NotSentError) else str(error))
        raise WireError("\n".join((*reasons, "cannot connect to the database: see holdfast status")))

    async def _log_in(self, local_port: int, name: str, password: str) -> BulkSession:
        """Log in as the user ``name`` to the database of the same name."""
        open_session = OPENERS[self.database.terms.dialect.driver]
        return await open_session(SqlAddress(local_port, name, name, password, self.ca), LOGIN_TIMEOUT_S)

    @asynccontextmanager
    async def as_temporary_account(self, name: str) -> AsyncIterator[BulkSession]:
        """Create the temporary account ``name`` on the leader, yield its session, and then drop the account.

        The account can access only the database of the same name. Raises WireError, DumpError.
        """
        async with self.as_application() as session:
            address = await run_script(session, _query_server_address(self.database.dumps))
        host, port = self.database.servers[address]
        if host not in self.fleet.wires:
            raise WireError(f"{host} has the database's leader, but does not answer. {NOTHING_CHANGED}")
        wire, terms, password = self.fleet.wires[host], self.database.terms, secrets.token_hex(24)
        advice = f"{NOTHING_CHANGED}. If you have updated Holdfast, run holdfast apply first"
        try:
            result = await wire.run((*terms.import_account, "create", name), password.encode(), ACCOUNT_TIMEOUT_S)
            if result.exit_code:
                reason = result.stderr.strip().rpartition("\n")[2]
                raise DumpError(f"{host} cannot create the account {name}: {reason}. {advice}")
            # Connect directly instead of through a router, because the account may exist on this member only.
            local_port = await wire.forward(port, address)
            async with _closing_session(await self._log_in(local_port, name, password)) as session:
                yield session
        except NotSentError as error:
            raise WireError(f"{name} cannot log in on {host}: {error}. {advice}") from error
        finally:
            await self._drop_account(name)

    async def _drop_account(self, name: str) -> None:
        """Drop the account on every member, as the leader may have changed. The next import removes leftovers."""
        argv = (*self.database.terms.import_account, "drop", name)
        wires = (self.fleet.wires[host] for host, _ in self.database.servers.values() if host in self.fleet.wires)
        await asyncio.gather(*(wire.run(argv, timeout_s=ACCOUNT_TIMEOUT_S) for wire in wires), return_exceptions=True)


@asynccontextmanager
async def _closing_session(session: BulkSession) -> AsyncIterator[BulkSession]:
    try:
        yield session
    except BaseException:
        session.hang_up()
        raise
    finally:
        await session.close()


def _query_server_address(dumps: Dumps) -> SqlScript[str]:
    rows = yield Query(dumps.server_address)
    assert not isinstance(rows, Refusal)
    return str(rows[0][0])


async def run_script(session: BulkSession, script: SqlScript[T], advice_if_lost: str = NOTHING_CHANGED) -> T:
    """Run a script's queries and return its result. Raises DumpError if the database refuses a required query.

    A script is a generator that yields each query and is sent the answer.

    Raises WireError if the session is lost; its message ends with ``advice_if_lost``.
    """
    answer: Answer | None = None
    while True:
        try:
            # The first value sent to a generator must be None.
            query = script.send(answer)  # type: ignore[arg-type]
        except StopIteration as stop:
            result: T = stop.value
            return result
        try:
            answer = (await session.run_script(query.text, query.data)).rows
        except RefusedError as error:
            answer = Refusal(str(error))
            if not query.may_fail:
                script.throw(DumpError(f"{_describe_location(query)}the database refused a statement: {error}"))
        except UnansweredError as error:
            reason = f"the session with the database was lost ({error}), perhaps because the leader changed"
            raise WireError(f"{reason}. {advice_if_lost}") from error


def _describe_location(query: Query) -> str:
    """Describe a statement's position in the dump. A line number alone is hard to find in a compressed file."""
    match = _TABLE.search(query.text[:200])
    table = ", table " + re.sub('[`"]', "", match[1].decode(errors="replace")) if match else ""
    return f"line {query.line}{table}: " if query.line else ""


async def load(
    access: DatabaseAccess, source: InputFile, tables: Iterable[str], replace: bool, is_trial: bool
) -> LoadResult:
    """Load a dump completely or not at all. Raises DumpError, WireError.

    The data is first loaded where the application cannot see it. That step returns a *switch script*, which then puts
    the data in place. A trial omits the switch, and so leaves the application's data unchanged.
    """
    dumps, name = access.database.dumps, access.database.name

    async def load_and_count(
        session: BulkSession, target: str
    ) -> tuple[SqlScript[tuple[str, ...]], Mapping[str, int | None]]:
        switch_script = await run_script(session, dumps.load(source.pieces(), target, replace))
        # Count now, while no application can see or write to the tables.
        return switch_script, await run_script(session, dumps.count(target, tables))

    if is_trial:
        async with access.as_temporary_account(name + TRIAL_SUFFIX) as session:
            _, rows = await load_and_count(session, name + TRIAL_SUFFIX)
        return LoadResult(rows)
    if not dumps.load_target:
        # This engine needs no temporary database: the transaction hides the data until the switch.
        async with access.as_application() as session:
            switch_script, rows = await load_and_count(session, name)
            return await _put_in_place(session, switch_script, rows)
    try:
        async with access.as_temporary_account(dumps.load_target(name)) as session:
            switch_script, rows = await load_and_count(session, dumps.load_target(name))
        async with access.as_application() as session:
            return await _put_in_place(session, switch_script, rows)
    except BaseException:
        await _clean_up(access)
        raise


async def _clean_up(access: DatabaseAccess) -> None:
    if clean := access.database.dumps.clean:
        # If the database is unreachable, the leftovers only take up space until the next import.
        with suppress(WireError, DumpError, TimeoutError):
            async with asyncio.timeout(CLEANUP_TIMEOUT_S), access.as_application() as session:
                await run_script(session, clean(access.database.name))


async def _put_in_place(
    session: BulkSession, switch_script: SqlScript[tuple[str, ...]], rows: Mapping[str, int | None]
) -> LoadResult:
    switch_task = asyncio.create_task(run_script(session, switch_script, OUTCOME_UNKNOWN))
    try:
        return LoadResult(rows, await asyncio.shield(switch_task))
    except asyncio.CancelledError:
        # Finish despite the cancellation: stopping now could leave only part of the data in place.
        with suppress(DumpError, WireError):
            await switch_task
        raise
