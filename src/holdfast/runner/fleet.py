"""All servers of a cluster at once."""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Mapping
from contextlib import asynccontextmanager
from dataclasses import dataclass, replace
from typing import TypeVar

from holdfast.design.cluster_status import unreachable, warned
from holdfast.design.design import Design
from holdfast.model.backup import Backups, Inventory, merged
from holdfast.model.member import Member
from holdfast.model.parts import Archive, Package, Part, Unit
from holdfast.model.probes import RETRY_TIMEOUT_FACTOR, SEVERITY, Output, Probe, Reading, State, reading_of, worst
from holdfast.model.warnings import Code
from holdfast.runner import agent
from holdfast.runner.agent import AskError, Data
from holdfast.runner.errors import RunError, UnreachableError
from holdfast.runner.manifest import is_on_servers, to_look
from holdfast.runner.plan import HostState
from holdfast.runner.preflight.system import explain_failure
from holdfast.wire.base import Wire, WireError

OUTDATED = "it runs an older version than the one installed: holdfast apply restarts it, one member at a time"
UNCHECKED = "an earlier version of Holdfast unpacked its release: holdfast apply checks the files"

T = TypeVar("T")
Connect = Callable[[str], Awaitable[Wire]]


@dataclass(frozen=True, slots=True)
class Fleet:
    """Open wires by host, and the hosts that could not be reached with the reason."""

    wires: dict[str, Wire]
    unreachable: Mapping[str, str]

    def require_any(self) -> None:
        """Raise UnreachableError when no host answers."""
        if not self.wires:
            raise UnreachableError("\n".join(["no host answered:", *self.unreachable.values()]))

    async def run(self, host: str, argv: tuple[str, ...], timeout_s: float) -> None:
        """Run a command on a host. Raises RunError with its output when it fails."""
        done = await self.wires[host].run(argv, timeout_s=timeout_s)
        if done.exit_code:
            raise RunError(f"{host}: {' '.join(argv)}: {(done.stderr or done.stdout).strip()}")


@asynccontextmanager
async def connected(design: Design, connect: Connect, without: frozenset[str] = frozenset()) -> AsyncIterator[Fleet]:
    """Connect to all hosts of a design in parallel, except those ``without``; disconnect after the block."""
    fleet = Fleet(
        *await _gather({host.name: connect(host.name) for host in design.spec.hosts if host.name not in without})
    )
    try:
        yield fleet
    finally:
        await asyncio.gather(*(wire.close() for wire in fleet.wires.values()), return_exceptions=True)


async def each_host(fleet: Fleet, work: Callable[[str, Wire], Awaitable[T]]) -> tuple[dict[str, T], dict[str, str]]:
    """Do something on all reachable hosts in parallel; return the answers, and the reasons of failures, by host."""
    return await _gather({host: work(host, wire) for host, wire in fleet.wires.items()})


async def _gather(work: Mapping[str, Awaitable[T]]) -> tuple[dict[str, T], dict[str, str]]:
    answers: dict[str, T] = {}
    failures: dict[str, str] = {}
    for host, answer in zip(work, await asyncio.gather(*work.values(), return_exceptions=True), strict=True):
        if isinstance(answer, (WireError, AskError)):
            failures[host] = str(answer)
        elif isinstance(answer, BaseException):
            raise answer
        else:
            answers[host] = answer
    return answers, failures


async def look(
    design: Design, fleet: Fleet, values: Mapping[str, str], only: frozenset[Member] | None = None
) -> tuple[dict[str, HostState], dict[str, str]]:
    """Look at the parts of all members (or ``only`` some) on every host: one round trip each."""

    async def one(host: str, wire: Wire) -> HostState:
        members = _those(design, host, only)
        parts = [to_look(part, values) for member in members for part in design.parts[member] if is_on_servers(part)]
        # Others' services matter before anything is changed; afterwards what runs is ours.
        wanted = {"wanted": claims(design, host)} if only is None else {"partial": True}
        try:
            answer = await agent.ask(wire, "look", {"parts": parts} | wanted)
        except (WireError, AskError):
            await explain_failure(host, wire)
            raise
        return HostState(answer["states"], answer["extra"], answer["ledger"], tuple(answer["foreign"]))

    host_states, failures = await each_host(fleet, one)
    return host_states, {**fleet.unreachable, **failures}


def claims(design: Design, host: str) -> Data:
    """Return the units and TCP ports of a host that the engines of a design want for themselves, by member."""
    engines = [member for member in design.on(host) if not design.components[member.component].system]
    units = {part.name: each.name for each in engines for part in design.parts[each] if isinstance(part, Unit)}
    ports: dict[str, str] = {}
    for member in engines:
        declared = design.declarations[member]
        own = [offer.port for offer in declared.offers]
        own += [peer.port for peer in declared.peers if peer.protocol == "tcp"]
        ports |= {str(port): member.name for port in own}
    return {"units": units, "ports": ports}


async def observe(design: Design, fleet: Fleet, only: frozenset[Member] | None = None) -> dict[Member, Reading]:
    """Return the reading of all members (or ``only`` some); members of hosts that do not answer are down.

    Only what is asked for is probed: probes take processor time of the servers that are looked at. They get more
    time than in a `survey`, as something will be decided by what they say.
    """

    async def one(host: str, wire: Wire) -> dict[Member, Reading]:
        members = _those(design, host, only)
        answer = await agent.ask(wire, "observe", {"probes": probes_to_run(design, members, RETRY_TIMEOUT_FACTOR)})
        return readings_of(design, members, answer)

    answers, failures = await each_host(fleet, one)
    return _and_silent(design, fleet, answers.values(), failures, only)


def _and_silent(
    design: Design,
    fleet: Fleet,
    answers: Iterable[Mapping[Member, Reading]],
    failures: Mapping[str, str],
    only: frozenset[Member] | None = None,
) -> dict[Member, Reading]:
    readings = {member: reading for each in answers for member, reading in each.items()}
    for host, reason in {**fleet.unreachable, **failures}.items():
        readings |= unreachable(_those(design, host, only), reason)
    return readings


async def survey(design: Design, fleet: Fleet) -> dict[Member, Reading]:
    """Return the reading of all members as `observe` does, and what no probe notices: their units and releases."""
    in_use: dict[tuple[Member, str], bool] = {}

    async def one(host: str, wire: Wire) -> dict[Member, Reading]:
        members = design.on(host)
        units = {each: read_at_start(design.parts[each]) for each in members}
        packages = {unit: names for own in units.values() for unit, names in own.items()}
        archives = [(each, part) for each in members for part in design.parts[each] if isinstance(part, Archive)]
        request: Data = {"probes": probes_to_run(design, members), "packages": packages}
        request["archives"] = {part.path: part.beside for _, part in archives}
        answer = await agent.ask(wire, "survey", request)
        found = readings_of(design, members, answer["probes"])
        for member, own in units.items():
            if own.keys() & answer["outdated"].keys():
                found[member] = warned(found[member], Code.RESTART_NEEDED, OUTDATED)
            idle = [name for name in own if name in answer["idle"]]
            if idle and found[member].state is State.OK:
                # No customer may have noticed yet: a timer, for instance.
                found[member] = replace(found[member], state=State.DEGRADED, reason=f"{idle[0]} does not run")
            if own and "unanswered" in answer and found[member].state is State.OK:
                found[member] = replace(found[member], state=State.UNKNOWN, reason=answer["unanswered"])
        for member, part in archives:
            state = answer["archives"].get(part.path, {})
            found[member] = with_release(found[member], part.path, state)
            in_use[member, part.path] = state.get("in_use", True)
        return found

    answers, failures = await each_host(fleet, one)
    return with_outdated(_and_silent(design, fleet, answers.values(), failures), in_use)


def with_outdated(readings: dict[Member, Reading], in_use: dict[tuple[Member, str], bool]) -> dict[Member, Reading]:
    """Return readings in which a member is at best degraded if it does not run the release that others run.

    ``in_use``: whether a member runs a release folder of the design. If none does, the design may be the old one.
    """
    live = {folder for (_, folder), is_used in in_use.items() if is_used}
    outdated = {member for (member, folder), is_used in in_use.items() if folder in live and not is_used}
    return readings | {
        member: replace(
            readings[member],
            state=max(readings[member].state, State.DEGRADED, key=SEVERITY.index),
            reason="; ".join(filter(None, ("it does not run the live release", readings[member].reason))),
            remedy="unless a release is under way, holdfast apply brings it up to date",
        )
        for member in outdated
    }


def with_release(reading: Reading, path: str, state: Data) -> Reading:
    """Return a reading with what a server says of the files of a release: no probe opens them all."""
    if state.get("unchecked"):
        return replace(reading, warnings={**reading.warnings, Code.RELEASE_UNVERIFIED: UNCHECKED})
    if not state.get("live"):
        return reading
    reason = "; ".join(filter(None, (f"{path} is not as it was released ({state['why']})", reading.reason)))
    worse = max(reading.state, State.DEGRADED, key=SEVERITY.index)
    return replace(reading, state=worse, reason=reason, remedy="holdfast apply unpacks it again, one host at a time")


async def list_backups(design: Design, fleet: Fleet, thorough: bool, folder: str = "") -> tuple[Backups, ...]:
    """Return what all members together know of backups; a database is called like its layer."""

    async def one(host: str, wire: Wire) -> tuple[Backups, ...]:
        questions = _inventories(design, host, thorough, folder)
        # Side by side: a dead repository takes its time.
        said = await asyncio.gather(*(wire.run(each.argv, timeout_s=each.timeout_s) for each in questions))
        return tuple(one for each, output in zip(questions, said, strict=True) for one in each.read(output))

    answers, _ = await each_host(fleet, one)
    if thorough and any(each.is_cut for answer in answers.values() for each in answer):
        # One member may have listed a gap while another one was filling it.
        answers, _ = await each_host(fleet, one)
    return tuple(replace(each, database=_layer(design, each.database)) for each in merged(tuple(answers.values())))


def unlisted(design: Design, without: frozenset[str], found: Iterable[Backups]) -> list[str]:
    """Return the databases and files that `list_backups` should have named: never saved, or their listing failed."""
    return sorted(expected_backups(design, without) - {each.database for each in found})


def expected_backups(design: Design, without: frozenset[str]) -> set[str]:
    """Return the databases and files that are to be backed up, as `list_backups` names them."""
    hosts = {each.name for each in design.spec.hosts} - without
    asked = (each for host in hosts for each in _inventories(design, host))
    return {_layer(design, name) for each in asked for name in each.expected}


def _inventories(design: Design, host: str, thorough: bool = False, folder: str = "") -> list[Inventory]:
    able = ((member, design.components[member.component].backups.inventory) for member in design.on(host))
    return [ask(design.contexts[member], thorough, folder) for member, ask in able if ask]


def _layer(design: Design, database: str) -> str:
    return next((design.contexts[member].layer.name for member in design.of(database)), database)


def read_at_start(parts: Iterable[Part]) -> dict[str, list[str]]:
    """Return every unit that shall run, with the packages that it reads only when it starts."""
    own = tuple(parts)
    units = (part.name for part in own if isinstance(part, Unit) and part.running)
    return {name: [part.name for part in own if isinstance(part, Package) and part.unit == name] for name in units}


def _those(design: Design, host: str, only: frozenset[Member] | None) -> tuple[Member, ...]:
    return tuple(member for member in design.on(host) if only is None or member in only)


def probes_of(design: Design, member: Member) -> tuple[Probe, ...]:
    """Return the probes of a member."""
    return design.components[member.component].probes(design.contexts[member])


def _probes_of_all(design: Design, members: Iterable[Member]) -> dict[str, tuple[Member, Probe]]:
    return {
        f"{member.name}/{probe.name}": (member, probe) for member in members for probe in probes_of(design, member)
    }


def probes_to_run(design: Design, members: Iterable[Member], factor: int = 1) -> list[Data]:
    """Return the probes of a host's members as they travel, with their timeouts multiplied by ``factor``."""
    return [
        {"key": key, "argv": list(probe.argv), "timeout_s": probe.timeout_s * factor}
        for key, (_, probe) in _probes_of_all(design, members).items()
    ]


def readings_of(design: Design, members: tuple[Member, ...], outputs: Mapping[str, Data]) -> dict[Member, Reading]:
    """Return the readings of a host's members from what their `probes_to_run` answered there."""
    found: dict[Member, list[Reading]] = {}
    for key, (member, probe) in _probes_of_all(design, members).items():
        found.setdefault(member, []).append(reading_of(probe, Output(**outputs[key])))
    silent = {member: Reading(State.OK) for member in members if member not in found}
    return silent | {member: worst(tuple(readings)) for member, readings in found.items()}
