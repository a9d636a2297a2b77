"""Connect to all servers of a cluster and query them in parallel."""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Mapping
from contextlib import asynccontextmanager
from dataclasses import asdict, dataclass, replace
from typing import TypeVar

from holdfast.core import agent
from holdfast.core.agent import Data, HelperError
from holdfast.core.contract.hooks.backups import BackupListing, Inventory, merge_inventories
from holdfast.core.contract.member import Member
from holdfast.core.contract.parts import Archive, Package, Part, Unit
from holdfast.core.contract.probes import (
    RETRY_TIMEOUT_FACTOR,
    SEVERITY,
    Probe,
    Reading,
    State,
    merge_readings,
    reading_of,
)
from holdfast.core.contract.warnings import Code
from holdfast.core.design.design import Design
from holdfast.core.design.layout import Layout
from holdfast.core.errors import RunError, UnreachableError
from holdfast.core.manifest import is_on_servers, serialize_for_look
from holdfast.core.plan.plan import HostState
from holdfast.core.preflight.system import explain_failure
from holdfast.core.service.requests import LOOK, OBSERVE, SURVEY, LookRequest, ObserveRequest, SurveyRequest
from holdfast.core.status.status import unreachable_readings, with_warning
from holdfast.core.status.unapplied import find_backlog, mark_unapplied
from holdfast.ssh.connection import Wire, WireError

OUTDATED_WARNING = "it runs an older version than the one installed: holdfast apply restarts it, one member at a time"
UNVERIFIED_RELEASE_WARNING = (
    "an earlier version of Holdfast unpacked this release without recording checksums: run holdfast apply to check it"
)

T = TypeVar("T")
Connect = Callable[[str], Awaitable[Wire]]


@dataclass(frozen=True, slots=True)
class Fleet:
    """The connections to a cluster: ``wires`` maps hosts to open connections, ``unreachable`` to error messages."""

    wires: dict[str, Wire]
    unreachable: Mapping[str, str]

    def require_any(self) -> None:
        """Raise UnreachableError when no host answers."""
        if not self.wires:
            raise UnreachableError("\n".join(["no host answered:", *self.unreachable.values()]))

    async def run(self, host: str, argv: tuple[str, ...], timeout_s: float) -> None:
        """Run a command on a host. Raises RunError with its output when it fails."""
        result = await self.wires[host].run(argv, timeout_s=timeout_s)
        if result.exit_code:
            raise RunError(f"{host}: {' '.join(argv)}: {(result.stderr or result.stdout).strip()}")


@asynccontextmanager
async def connect_fleet(
    design: Design, connect: Connect, excluded_hosts: frozenset[str] = frozenset()
) -> AsyncIterator[Fleet]:
    """Connect in parallel to all hosts of a design except those in ``excluded_hosts``; disconnect after the block."""
    hosts = [host.name for host in design.spec.hosts if host.name not in excluded_hosts]
    wires, unreachable = await _gather({host: connect(host) for host in hosts})
    fleet = Fleet(wires, unreachable)
    try:
        yield fleet
    finally:
        await asyncio.gather(*(wire.close() for wire in fleet.wires.values()), return_exceptions=True)


async def run_on_hosts(
    fleet: Fleet, work: Callable[[str, Wire], Awaitable[T]]
) -> tuple[dict[str, T], dict[str, str]]:
    """Run ``work`` on all reachable hosts in parallel; return the results and the failure reasons, both by host."""
    return await _gather({host: work(host, wire) for host, wire in fleet.wires.items()})


async def _gather(work: Mapping[str, Awaitable[T]]) -> tuple[dict[str, T], dict[str, str]]:
    answers: dict[str, T] = {}
    failures: dict[str, str] = {}
    for host, answer in zip(work, await asyncio.gather(*work.values(), return_exceptions=True), strict=True):
        if isinstance(answer, (WireError, HelperError)):
            failures[host] = str(answer)
        elif isinstance(answer, BaseException):
            raise answer
        else:
            answers[host] = answer
    return answers, failures


async def inspect_hosts(
    design: Design, fleet: Fleet, values: Mapping[str, str], only_members: frozenset[Member] | None = None
) -> tuple[dict[str, HostState], dict[str, str]]:
    """Return the state of each host and the reason for each failure, both by host name.

    If ``only_members`` is given, only the parts of those members are inspected. Each host takes one round trip.
    """

    async def inspect_host(host: str, wire: Wire) -> HostState:
        members = _select_members(design, host, only_members)
        parts = [
            serialize_for_look(part, values)
            for member in members
            for part in design.parts[member]
            if is_on_servers(part)
        ]
        # Only a full inspection looks for services that Holdfast does not manage but that occupy the design's units
        # or ports. Such services matter only before the first change, and partial inspections come later.
        request: LookRequest = {"parts": parts, "partial": only_members is not None}
        if only_members is None:
            request["claims"] = claimed_units_and_ports(design, host)
        try:
            answer = await agent.ask(wire, LOOK, request)
        except (WireError, HelperError):
            await explain_failure(host, wire, design.spec.debian)
            raise
        return HostState(
            answer["states"], answer["obsolete_files"], answer["ledger"], tuple(answer["foreign_services"])
        )

    host_states, failures = await run_on_hosts(fleet, inspect_host)
    return host_states, {**fleet.unreachable, **failures}


def claimed_units_and_ports(design: Design, host: str) -> Data:
    """Return the units and TCP ports that the design's engines need on a host, each with the member's name."""
    members = [member for member in design.members_on(host) if not design.components[member.component].system]
    units = {part.name: member.name for member in members for part in design.parts[member] if isinstance(part, Unit)}
    ports: dict[str, str] = {}
    for member in members:
        declared = design.declarations[member]
        member_ports = [offer.port for offer in declared.offers]
        member_ports += [peer.port for peer in declared.peers if peer.protocol == "tcp"]
        ports |= {str(port): member.name for port in member_ports}
    return {"units": units, "ports": ports}


async def observe(
    design: Design, fleet: Fleet, only_members: frozenset[Member] | None = None
) -> dict[Member, Reading]:
    """Probe the members and return their health readings. Members on a host that does not answer count as down.

    If ``only_members`` is given, only those members are probed, which saves CPU time on the servers. The probes have
    longer timeouts than in a `survey`, because decisions depend on the results.
    """

    async def observe_host(host: str, wire: Wire) -> dict[Member, Reading]:
        members = _select_members(design, host, only_members)
        answer = await agent.ask(
            wire, OBSERVE, ObserveRequest(probes=probes_to_run(design, members, RETRY_TIMEOUT_FACTOR))
        )
        return readings_of(design, members, answer)

    answers, failures = await run_on_hosts(fleet, observe_host)
    return _merge_with_unreachable(design, fleet, answers.values(), failures, only_members)


def _merge_with_unreachable(
    design: Design,
    fleet: Fleet,
    answers: Iterable[Mapping[Member, Reading]],
    failures: Mapping[str, str],
    only_members: frozenset[Member] | None = None,
) -> dict[Member, Reading]:
    readings = {member: reading for answer in answers for member, reading in answer.items()}
    for host, reason in {**fleet.unreachable, **failures}.items():
        readings |= unreachable_readings(_select_members(design, host, only_members), reason)
    return readings


async def survey(design: Design, fleet: Fleet, layout: Layout | None = None) -> dict[Member, Reading]:
    """Return the readings of all members like `observe`, and also check their units and releases.

    With the ``layout`` of the last apply, members that were added since then are marked as not applied yet.
    """
    in_use: dict[tuple[Member, str], bool] = {}
    unapplied: set[Member] = set()

    async def survey_host(host: str, wire: Wire) -> dict[Member, Reading]:
        members = design.members_on(host)
        units = {member: packages_by_running_unit(design.parts[member]) for member in members}
        packages = {unit: names for member_units in units.values() for unit, names in member_units.items()}
        archives = [
            (member, part) for member in members for part in design.parts[member] if isinstance(part, Archive)
        ]
        beside_by_path = {part.path: part.beside for _, part in archives}
        request = SurveyRequest(probes=probes_to_run(design, members), packages=packages, archives=beside_by_path)
        answer = await agent.ask(wire, SURVEY, request)
        readings = readings_of(design, members, answer["probes"])
        backlog = find_backlog(units, answer.get("installed", {}), design.digest, layout)
        for member, member_units in units.items():
            if member_units.keys() & answer["outdated"].keys():
                readings[member] = with_warning(readings[member], Code.RESTART_NEEDED, OUTDATED_WARNING)
            stopped_units = [name for name in member_units if name in set(answer["stopped_units"]) - backlog.units]
            if stopped_units and readings[member].state is State.OK:
                # The probes can pass although a unit is stopped: a timer, for instance.
                readings[member] = replace(
                    readings[member], state=State.DEGRADED, reason=f"{stopped_units[0]} does not run"
                )
            if member_units and "units_error" in answer and readings[member].state is State.OK:
                readings[member] = replace(readings[member], state=State.UNKNOWN, reason=answer["units_error"])
        for member, part in archives:
            file_check = answer["archives"].get(part.path, {})
            readings[member] = with_release_check(readings[member], part.path, file_check)
            in_use[member, part.path] = file_check.get("in_use", True)
        unapplied.update(backlog.members)
        return readings

    answers, failures = await run_on_hosts(fleet, survey_host)
    readings = mark_outdated_members(_merge_with_unreachable(design, fleet, answers.values(), failures), in_use)
    return (readings | mark_unapplied(unapplied, design.members, layout)) if layout else readings


def mark_outdated_members(
    readings: dict[Member, Reading], in_use: dict[tuple[Member, str], bool]
) -> dict[Member, Reading]:
    """Return readings with each member marked as degraded (or worse) if it does not run the live release.

    ``in_use`` tells, for each member and release folder of the design, whether the member runs from that folder. If
    no member does, none is marked, because the design itself may be out of date.
    """
    live_folders = {folder for (_, folder), is_used in in_use.items() if is_used}
    outdated = {member for (member, folder), is_used in in_use.items() if folder in live_folders and not is_used}
    return readings | {
        member: replace(
            readings[member],
            state=max(readings[member].state, State.DEGRADED, key=SEVERITY.index),
            reason="; ".join(filter(None, ("it does not run the live release", readings[member].reason))),
            remedy="unless a release is under way, holdfast apply brings the member up to date",
        )
        for member in outdated
    }


def with_release_check(reading: Reading, path: str, file_check: Data) -> Reading:
    """Return a reading that also reports whether the files of the release in ``path`` are intact.

    ``file_check`` is the server's report on those files. Its key ``live`` is true if the release is both
    damaged and in use. The probes may miss such damage, because no probe reads all of the files.
    """
    if file_check.get("unchecked"):
        return replace(reading, warnings={**reading.warnings, Code.RELEASE_UNVERIFIED: UNVERIFIED_RELEASE_WARNING})
    if not file_check.get("live"):
        return reading
    reason = "; ".join(filter(None, (f"{path} differs from its release ({file_check['reason']})", reading.reason)))
    worst_state = max(reading.state, State.DEGRADED, key=SEVERITY.index)
    return replace(
        reading,
        state=worst_state,
        reason=reason,
        remedy="holdfast apply unpacks the release again, one host at a time",
    )


async def list_backups(design: Design, fleet: Fleet, thorough: bool, folder: str = "") -> tuple[BackupListing, ...]:
    """Return the backups that all members report, merged; each database is named after its layer.

    With ``thorough``, the members also test that new WAL or binlog reaches the repositories. If ``folder`` is given,
    they list the off-site backups in that folder, which belongs to another site.
    """

    async def list_on_host(host: str, wire: Wire) -> tuple[BackupListing, ...]:
        inventories = _inventories(design, host, thorough, folder)
        # In parallel, because an unreachable repository is slow to fail.
        outputs = await asyncio.gather(
            *(wire.run(inventory.argv, timeout_s=inventory.timeout_s) for inventory in inventories)
        )
        return tuple(
            backups
            for inventory, output in zip(inventories, outputs, strict=True)
            for backups in inventory.read(output)
        )

    answers, _ = await run_on_hosts(fleet, list_on_host)
    if thorough and any(backups.ends_at_gap for answer in answers.values() for backups in answer):
        # List again: one member may have seen a gap in the WAL or binlog archive while another one was filling it.
        answers, _ = await run_on_hosts(fleet, list_on_host)
    return tuple(
        replace(backups, database=_layer_name(design, backups.database))
        for backups in merge_inventories(tuple(answers.values()))
    )


def find_unlisted_backups(
    design: Design, excluded_hosts: frozenset[str], listed_backups: Iterable[BackupListing]
) -> list[str]:
    """Return the databases and files that `list_backups` omits, as they have no backup or could not be listed."""
    return sorted(expected_backups(design, excluded_hosts) - {backups.database for backups in listed_backups})


def expected_backups(design: Design, excluded_hosts: frozenset[str]) -> set[str]:
    """Return the databases and files that are to be backed up, as `list_backups` names them."""
    hosts = {host.name for host in design.spec.hosts} - excluded_hosts
    inventories = (inventory for host in hosts for inventory in _inventories(design, host))
    return {_layer_name(design, name) for inventory in inventories for name in inventory.expected_databases}


def _inventories(design: Design, host: str, thorough: bool = False, folder: str = "") -> list[Inventory]:
    """Return the commands that list the backups of a host's members, each with the parser for its output."""
    factories = (
        (member, design.components[member.component].backups.inventory) for member in design.members_on(host)
    )
    return [
        make_inventory(design.contexts[member], thorough, folder)
        for member, make_inventory in factories
        if make_inventory
    ]


def _layer_name(design: Design, database: str) -> str:
    """Return the layer of the component named ``database``, or that name itself if there is no such component."""
    return next((design.contexts[member].layer.name for member in design.members_of(database)), database)


def packages_by_running_unit(parts: Iterable[Part]) -> dict[str, list[str]]:
    """Return every unit that should run, with the packages whose update requires a restart of that unit."""
    all_parts = tuple(parts)
    units = (part.name for part in all_parts if isinstance(part, Unit) and part.running)
    return {
        name: [part.name for part in all_parts if isinstance(part, Package) and part.unit == name] for name in units
    }


def _select_members(design: Design, host: str, only_members: frozenset[Member] | None) -> tuple[Member, ...]:
    return tuple(member for member in design.members_on(host) if only_members is None or member in only_members)


def probes_of(design: Design, member: Member) -> tuple[Probe, ...]:
    """Return the probes of a member."""
    return design.components[member.component].probes(design.contexts[member])


def _probes_by_key(design: Design, members: Iterable[Member]) -> dict[str, tuple[Member, Probe]]:
    return {
        f"{member.name}/{probe.name}": (member, probe) for member in members for probe in probes_of(design, member)
    }


def probes_to_run(design: Design, members: Iterable[Member], timeout_factor: int = 1) -> list[Data]:
    """Return the probes of a host's members as request data, with their timeouts multiplied by ``timeout_factor``."""
    return [
        {"key": key, "collect": asdict(probe.collect), "timeout_s": probe.timeout_s * timeout_factor}
        for key, (_, probe) in _probes_by_key(design, members).items()
    ]


def readings_of(design: Design, members: tuple[Member, ...], answers: Mapping[str, Data]) -> dict[Member, Reading]:
    """Return the readings of a host's members, given the answers to their `probes_to_run`."""
    by_member: dict[Member, list[Reading]] = {}
    for key, (member, probe) in _probes_by_key(design, members).items():
        by_member.setdefault(member, []).append(reading_of(probe, answers[key]))
    unprobed = {member: Reading(State.OK) for member in members if member not in by_member}
    return unprobed | {member: merge_readings(tuple(readings)) for member, readings in by_member.items()}
