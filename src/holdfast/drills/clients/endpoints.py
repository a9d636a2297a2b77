"""Where loads go in: the applications, the routes on their hosts, the members, and tunnels to them."""

import asyncio
import contextlib
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from itertools import groupby
from pathlib import Path
from typing import TypeVar

from holdfast.design.design import Design
from holdfast.drills.faults.targets import is_further
from holdfast.model.component import Binding, bound
from holdfast.model.domains import visited
from holdfast.model.probes import Output
from holdfast.model.spec import Spec
from holdfast.model.sql import SqlDialect, SqlTerms
from holdfast.model.terms import CacheTerms, HttpTerms, LocalCacheTerms, LocalSqlTerms, Terms
from holdfast.runner.fleet import Connect
from holdfast.wire.base import Wire, WireError
from holdfast.wire.http import HttpDoor

T = TypeVar("T", bound=Terms)
FAREWELL_S = 2.0


@dataclass(frozen=True, slots=True)
class Application:
    """An application as its visitors know it: where they come in, and the first page.

    ``others``: where they go when the door is gone.
    """

    name: str
    door: HttpDoor
    page: str = "/"
    others: tuple[HttpDoor, ...] = ()


def applications(design: Design, ca: Path, site: str = "") -> tuple[Application, ...]:
    """Return every application behind the floating address, by its own domain; none without a way in.

    With two sites it has the addresses of both, those of ``site`` first.
    """
    found = {each.server.component: each.offer.terms for each in bound(design.bindings, HttpTerms)}
    places = sorted(design.spec.by_site, key=lambda each: each.hosts[0].site != site)
    addresses = [address for each in places for address in _addresses(each)]
    return tuple(
        Application(name, doors[0], terms.path or "/", doors[1:])
        for name, terms in sorted(found.items())
        for domain in visited(terms.domains)[:1] or ("",)
        if (doors := tuple(HttpDoor(f"https://{each}", ca, name=domain) for each in addresses))
    )


def _addresses(spec: Spec) -> tuple[str, ...]:
    """Return the floating address. Without one, sites and servers with public addresses only are visited directly."""
    if spec.entry.vip:
        return (spec.entry.vip,)
    edges = map(spec.host, spec.hosts_of("edge") if spec.sites or spec.wireguard else ())
    return tuple(host.external_address for host in edges)


@dataclass(frozen=True, slots=True)
class Server:
    """One member that clients may be led to."""

    member: str
    host: str
    address: str
    port: int


@dataclass(frozen=True, slots=True)
class Endpoints:
    """How applications reach data: from which hosts, through which of their own ports, as whom.

    ``secret``: the name of the password in the vault. ``servers``: the members themselves.
    """

    clients: tuple[str, ...]
    port: int
    servers: tuple[Server, ...]
    user: str
    secret: str

    def node(self, address: str) -> str:
        """Return the host that has an address, or the address itself."""
        return next((each.host for each in self.servers if each.address == address), address)


@dataclass(frozen=True, slots=True)
class SqlEndpoints(Endpoints):
    """How applications reach a database. ``port`` leads to its leader. ``dialect``: how it is spoken to."""

    replica_port: int
    database: str
    dialect: SqlDialect


def sql_endpoints(design: Design) -> SqlEndpoints | None:
    """Return where SQL is spoken, None where the design has no database or no route to it."""
    servers = _servers(design, SqlTerms)
    routes = _routes(design, LocalSqlTerms, servers)
    if not routes or not servers:
        return None
    route, terms = routes[0].offer, servers[0].offer.terms
    return SqlEndpoints(
        clients=tuple(each.host.name for each in routes),
        port=route.port,
        servers=tuple(map(_server, servers)),
        user=terms.account,
        secret=terms.secret(terms.account),
        replica_port=route.terms.replica_port,
        database=terms.account,
        dialect=terms.dialect,
    )


def cache_endpoints(design: Design) -> Endpoints | None:
    """Return where the cache is reached, None where the design has none or no route to it."""
    servers = _servers(design, CacheTerms)
    routes = _routes(design, LocalCacheTerms, servers)
    if not routes or not servers:
        return None
    terms = servers[0].offer.terms
    return Endpoints(
        clients=tuple(each.host.name for each in routes),
        port=routes[0].offer.port,
        servers=tuple(map(_server, servers)),
        user=terms.user,
        secret=terms.secret,
    )


def _servers(design: Design, terms: type[T]) -> list[Binding[T]]:
    """Return a binding to each server of the first layer that offers a kind."""
    found = _each_once(bound(design.bindings, terms))
    return [each for each in found if not is_further(design, each.server.component)]


def _routes(design: Design, terms: type[T], servers: Sequence[Binding[Terms]]) -> list[Binding[T]]:
    """Return a binding to each router that leads to these servers."""
    layers = ("", *(design.contexts[each.server].layer.name for each in servers[:1]))
    return _each_once(each for each in bound(design.bindings, terms) if each.offer.layer in layers)


def _each_once(bindings: Iterable[Binding[T]]) -> list[Binding[T]]:
    found = sorted(bindings, key=lambda each: each.server)
    return [next(same) for _, same in groupby(found, key=lambda each: each.server)]


def _server(binding: Binding[Terms]) -> Server:
    return Server(binding.server.name, binding.host.name, binding.host.address, binding.offer.port)


class Tunnels:
    """Tunnels from here to ports of hosts, by SSH connections of their own; one that broke is made again.

    So every client runs here, on one clock, while its session comes from the host itself.
    """

    def __init__(self, connect: Connect) -> None:
        self._connect = connect
        self._wires: dict[str, asyncio.Future[Wire]] = {}

    async def port(self, host: str, port: int, address: str = "127.0.0.1") -> int:
        """Return a port of this computer that leads to a port as the host reaches it. Raises WireError."""
        wire = await self._wire(host)
        try:
            return await wire.forward(port, address)
        except WireError:
            # It was good once, and has died with the host or its cable: make another, once.
            await self._forget(host, wire)
            return await (await self._wire(host)).forward(port, address)

    async def run(self, host: str, argv: tuple[str, ...]) -> Output:
        """Run a command on a host. Raises WireError; if the connection is lost, the next call opens a new one."""
        wire = await self._wire(host)
        try:
            return await wire.run(argv)
        finally:
            if wire.is_lost():
                await self._forget(host, wire)

    async def _wire(self, host: str) -> Wire:
        opening = self._wires.get(host)
        if opening is None or (opening.done() and not _good(opening)):
            opening = self._wires[host] = asyncio.ensure_future(self._connect(host))
        # Several clients may wait for it: one that gives up must not take it away from the others.
        return await asyncio.shield(opening)

    async def _forget(self, host: str, wire: Wire) -> None:
        opening = self._wires.get(host)
        # Somebody else may have replaced it already.
        if opening and _good(opening) and opening.result() is wire:
            del self._wires[host]
            await _closed(opening)

    async def close(self) -> None:
        """Close all connections."""
        wires = list(self._wires.values())
        self._wires.clear()
        for opening in wires:
            if not opening.done():
                opening.cancel()
        await asyncio.gather(*(_closed(opening) for opening in wires), return_exceptions=True)


def _good(opening: asyncio.Future[Wire]) -> bool:
    return opening.done() and not opening.cancelled() and not opening.exception()


async def _closed(opening: asyncio.Future[Wire]) -> None:
    if _good(opening):
        with contextlib.suppress(TimeoutError, WireError):
            # The other side may be dead: nobody waits for its farewell.
            await asyncio.wait_for(opening.result().close(), FAREWELL_S)
