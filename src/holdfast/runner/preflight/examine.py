"""Asking the servers for a preflight: each by itself, and all for their ways to each other."""

import asyncio
import secrets
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Iterator, Mapping
from contextlib import AsyncExitStack, aclosing
from dataclasses import dataclass, field
from pathlib import Path
from typing import TypeVar

from holdfast.design.design import Design
from holdfast.design.layout import data_of
from holdfast.host import records
from holdfast.model.domains import is_wildcard
from holdfast.model.parts import Package
from holdfast.model.preflight import Echo, Facts, Identity, Inspection, Reach, Target
from holdfast.model.spec import Spec
from holdfast.runner import agent
from holdfast.runner.agent import Data
from holdfast.runner.fleet import Fleet, claims, each_host
from holdfast.runner.onhost.reach import Prober
from holdfast.runner.preflight import addresses, machine, network, system
from holdfast.runner.preflight.findings import Check, Obstacle, Preflight, merged, refusal, warning
from holdfast.wire.base import Wire, WireError

T = TypeVar("T")
# Only a server that hangs takes so long: the limits of its own commands end sooner.
TIMEOUT_S = 900.0
# From the operator's computer, which may be far away, or kept out on purpose: that must not cost much time.
VISITS, VISIT_TIMEOUT_S = 2, 1.5


async def examine(design: Design, fleet: Fleet, vault: str, first: bool, spared: tuple[str, ...] = ()) -> Preflight:
    """Examine the hosts that are not set up yet. It changes nothing, and leaves nothing behind.

    ``vault``: the id of the cluster's vault. ``first``: no host that the cluster has had can hold its address.
    ``spared``: addresses that this computer must not visit.
    """
    return await _Examination(design, fleet, spared).run(vault, first)


def inspection(design: Design, host: str) -> Inspection:
    """Return what a new host is asked."""
    spec, own = design.spec, design.spec.host(host)
    parts = (part for member in design.on(host) for part in design.parts[member] if isinstance(part, Package))
    data = (Path(folder) for member in design.on(host) for folder in data_of(design, member))
    return Inspection(
        packages=tuple(sorted({part.name for part in parts if not part.physical_only})),
        paths=tuple(machine.ROOM),
        public=tuple(machine.PUBLIC),
        time_servers=spec.time_servers,
        addresses=tuple(filter(None, (own.address, spec.at(own.site).entry.vip))),
        names=tuple(name for name in spec.domains if spec.entry.acme and not is_wildcard(name)),
        # An engine's whole folder, such as /var/lib/etcd: another cluster had another name in it.
        data=tuple(sorted({str(Path(*each.parts[:4])) for each in data})),
        **claims(design, host),
    )


def judge_hosts(
    design: Design, identities: Mapping[str, Identity], facts: Mapping[str, Facts], first: bool
) -> Iterator[Obstacle]:
    """Yield what is wrong with new hosts, by what they and the others say of themselves. Pure."""
    yield from addresses.clones(identities)
    yield from addresses.architectures(identities)
    for site in design.spec.by_site:
        yield from network.mtus(site, identities)
        for host in (each for each in site.hosts if each.name in facts):
            name = host.name
            yield from machine.judge(design, name, facts[name])
            yield from addresses.own_addresses(site, host, identities, facts[name])
            yield from addresses.domains(design.spec, name, facts[name])
            yield from addresses.vip_fits(site, name, identities[name]) if name in site.hosts_of("edge") else ()
            yield from addresses.vip_is_free(site, name, identities[name], facts[name]) if first else ()


@dataclass
class _Examination:
    """One preflight under way. A host that cannot answer a question is noted, and left out of those that need it."""

    design: Design
    fleet: Fleet
    spared: tuple[str, ...]
    found: list[Obstacle] = field(default_factory=list)
    token: str = field(default_factory=lambda: secrets.token_hex(8))

    async def run(self, vault: str, first: bool) -> Preflight:
        for host, why in self.fleet.unreachable.items():
            self.found.append(refusal(Check.LOGIN, host, why, "check its address, the firewalls, and your SSH key"))
        greetings = await self._each(self.fleet.wires, lambda _, wire: system.greet(wire))
        unusable = {host: found for host, each in greetings.items() if (found := system.unusable(host, each))}
        self.found += unusable.values()
        identities = await self._each(greetings.keys() - unusable, lambda _, wire: _ask(wire, "identity", Identity))
        new = [host for host, each in identities.items() if not each.vault]
        for host in (host for host, each in identities.items() if each.vault not in ("", vault)):
            remedy = (
                "if it is yours, holdfast join gets its secrets; else correct the address, or reinstall the server"
            )
            self.found.append(refusal(Check.IDENTITY, host, "it belongs to a cluster with other secrets", remedy))
        if new:
            self.found += [each for host in new for each in system.clock_offset(host, greetings[host])]
            facts = await self._each(new, self._facts)
            self.found += judge_hosts(self.design, identities, facts, first and len(new) == len(identities))
            # After the facts: their ports would seem taken, and apt's work would count as delay.
            await self._try_network(identities, new)
        set_up = identities.keys() - new
        examined = {*self.fleet.wires, *self.fleet.unreachable} - set_up
        return Preflight(tuple(sorted(examined)), tuple(sorted(set_up)), merged(self.found))

    async def _facts(self, host: str, wire: Wire) -> Facts:
        return await _ask(wire, "facts", Facts, inspection=records.dump(inspection(self.design, host)))

    async def _try_network(self, identities: Mapping[str, Identity], new: list[str]) -> None:
        """Only new hosts listen: the firewall of the others does not know them yet, and their ports are in use."""
        spec = self.design.spec
        placed = [host for host in identities if _has_address(spec, host, identities)]
        listeners = [host for host in new if host in placed]
        # The fence against a dead leader stands until its successor at that address is a replica.
        ways = [
            (source, target)
            for source, target in network.ways(self.design, placed, listeners)
            if f"{target.address}:{target.port}" not in identities[source].fenced
        ]
        public = network.public_targets(self.design, listeners)
        wanted = {*public, *(target for _, target in ways)}
        # Running engines call a host that is being replaced. A failed TLS handshake costs GlusterFS a good brick too.
        hidden = {each.port for each in wanted} - {each.port for each in public} if identities.keys() - new else ()
        over = asyncio.Event()
        async with AsyncExitStack() as stack:
            echoes = {
                host: _Echoes(self._listen(host, wanted, hidden, over, stack))
                for host in {each.host for each in wanted}
            }
            stack.callback(over.set)
            ready = await self._each(echoes, lambda host, _: echoes[host].ready())
            listening = {each for each in wanted if [each.protocol, each.port] in ready.get(each.host, ())}
            vips = _vips_to_try(spec, {host: identities[host] for host in placed})
            slowness = max(each.slowness for each in identities.values())

            async def reach(host: str, wire: Wire) -> Reach:
                targets = [target for source, target in ways if source == host and target in listening]
                asked = {"targets": records.dump(targets), "token": self.token, "vip": vips.get(host, "")}
                return await _ask(wire, "reach", Reach, slowness=slowness, **asked)

            visitor = Prober(self.token.encode(), VISIT_TIMEOUT_S * slowness, VISITS)
            outside = visitor.echoes(
                [each for each in public if each in listening and each.address not in self.spared]
            )
            reaches, visited = await asyncio.gather(self._each(placed, reach), outside)
            over.set()
            heard = await self._each(ready, lambda host, _: echoes[host].heard())
        self.found += judge_network(spec, identities, reaches, visited)
        for vip in set(vips.values()):
            senders = {host: each for host, each in reaches.items() if vips.get(host) == vip}
            self.found += network.filtered(vip, senders, heard)

    def _listen(
        self, host: str, wanted: Iterable[Target], hidden: Iterable[int], over: asyncio.Event, stack: AsyncExitStack
    ) -> AsyncIterator[Data]:
        ports = sorted({(each.protocol, each.port) for each in wanted if each.host == host})
        request = {"host": host, "token": self.token, "ports": ports, "hidden": sorted(hidden)}
        events = agent.events(self.fleet.wires[host], "echo", request, _until(over))
        stack.push_async_exit(aclosing(events))
        return events

    async def _each(self, hosts: Iterable[str], work: Callable[[str, Wire], Awaitable[T]]) -> dict[str, T]:
        async def limited(host: str, wire: Wire) -> T:
            try:
                return await asyncio.wait_for(work(host, wire), TIMEOUT_S)
            except TimeoutError:
                raise WireError(f"no answer within {TIMEOUT_S:g} s") from None

        answers, failures = await each_host(
            Fleet({host: self.fleet.wires[host] for host in sorted(hosts)}, {}), limited
        )
        for host, why in failures.items():
            what = f"it could not be examined to the end: {why}"
            self.found.append(warning(Check.UNCHECKED, host, what, "run holdfast preflight again"))
        return answers


@dataclass(frozen=True, slots=True)
class _Echoes:
    """The two events of a host that listens; see `onhost.echo`."""

    events: AsyncIterator[Data]

    async def ready(self) -> list[list[str | int]]:
        return list((await anext(self.events))["ports"])

    async def heard(self) -> list[str]:
        return [address async for event in self.events for address in event["answer"]["heard"]]


def judge_network(
    spec: Spec,
    identities: Mapping[str, Identity],
    reaches: Mapping[str, Reach],
    visited: Iterable[tuple[Target, Echo]],
) -> Iterator[Obstacle]:
    """Yield what is wrong with the ways between hosts, and from the operator's computer to them. Pure."""
    yield from network.closed(reaches)
    yield from network.black_holes(spec, reaches)
    yield from network.losses(reaches)
    yield from network.delays(spec, reaches)
    yield from network.visitors(identities, visited)
    for source, reach in reaches.items():
        yield from network.wrong_addresses(spec, source, reach)


def _has_address(spec: Spec, host: str, identities: Mapping[str, Identity]) -> bool:
    """Whether a host's ways are worth trying: it has its address, and is no second name of another one."""
    own = identities[host]
    is_first = host == min(name for name, each in identities.items() if each.instance == own.instance)
    return is_first and (spec.wireguard or own.card_of(spec.host(host).address) is not None)


def _vips_to_try(spec: Spec, identities: Mapping[str, Identity]) -> dict[str, str]:
    """Return the floating address of each edge host that would send from it on the link of the hosts.

    Only where all are new: neighbours drop what claims to come from an address that they hold themselves.
    """
    return {
        host: vip
        for site in spec.by_site
        if (vip := site.entry.vip) and not site.entry.moved_by_provider and not spec.wireguard
        if not any(each.vault or each.card_of(vip) for each in identities.values())
        for host in site.hosts_of("edge")
        if host in identities
        if addresses.card_towards(identities[host], vip) == identities[host].card_of(site.host(host).address)
    }


async def _ask(wire: Wire, ask: str, kind: type[T], **request: object) -> T:
    return records.load(kind, (await agent.ask(wire, ask, request))[ask])


async def _until(over: asyncio.Event) -> AsyncIterator[bytes]:
    await over.wait()
    yield b"\n"
