"""Why something is not well now: what the servers tell about it, put into a sentence a person can act on."""

from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, replace
from datetime import datetime
from typing import Any

from holdfast.design.cluster_status import warned
from holdfast.design.design import Design
from holdfast.model.member import Member
from holdfast.model.parts import Directory, File, Package, Unit, User, key_of
from holdfast.model.probes import Reading, State
from holdfast.model.warnings import Code
from holdfast.runner import agent
from holdfast.runner.agent import Data
from holdfast.runner.fleet import Fleet, each_host, probes_of
from holdfast.runner.log_excerpts import RECENT_S, JournalLine, failure_reason, was_stopped
from holdfast.runner.manifest import to_look
from holdfast.wire.base import Wire

SICK = (State.DEGRADED, State.DOWN, State.UNKNOWN)
_MOST = 3
_APPLY = "holdfast apply"
_RESULTS = {
    "oom-kill": "was killed by the OOM killer",
    "signal": "was killed",
    "core-dump": "crashed",
    "timeout": "does not start in time",
    "watchdog": "hung",
}
_FULL = "holdfast apply shows what fills the disk, and frees a reserve to give you time to clean up"


@dataclass(frozen=True, slots=True)
class Cause:
    """Why a member is not well, and what helps; "" when that is another one's business to say."""

    what: str
    remedy: str = ""


@dataclass(frozen=True, slots=True, order=True)
class BlockedConnection:
    """A connection that the design wants and that does not come about; ``refused``: somebody answers that."""

    source: str
    target: str
    port: int
    refused: bool = False


async def with_root_causes(
    design: Design,
    fleet: Fleet,
    values: Callable[[], Mapping[str, str]],
    readings: Mapping[Member, Reading],
    thorough: bool = False,
) -> dict[Member, Reading]:
    """Return readings that name their causes. While all is well nobody is asked, unless ``thorough``."""
    sick = {each for each, reading in readings.items() if reading.state in SICK and each.host in fleet.wires}
    if not sick and not thorough:
        return dict(readings)
    known = values()

    async def one(host: str, wire: Wire) -> tuple[Data, Data]:
        own = [member for member in design.on(host) if member in sick]
        parts = [to_look(part, known) for member in own for part in _telling(design, member)]
        found = await agent.ask(wire, "look", {"parts": parts, "partial": True}) if parts else {}
        return found, await agent.ask(wire, "evidence", request(design, own, host, frozenset(fleet.wires)))

    answers, _ = await each_host(fleet, one)
    names = {host.address: host.name for host in design.spec.hosts}
    closed = frozenset(
        BlockedConnection(host, names[address], port, how == "refused")
        for host, (_, found) in answers.items()
        for address, port, how in found["closed"]
    )
    found = dict(readings)
    for member in sick:
        if member.host in answers:
            reading, (looked, evidence) = readings[member], answers[member.host]
            causes = (
                *causes_of(design, member, looked, evidence),
                *blocked_connections(design, member, closed, readings),
            )
            found[member] = put_first(reading, causes, own_words(design, member, evidence, reading.state))
    return _warned_of(design, found, closed, readings)


def request(design: Design, members: Iterable[Member], host: str, reachable: frozenset[str]) -> Data:
    """Return what a host is asked about its members, and about its ways to services on other hosts."""
    own = tuple(members)
    folders = {part.path: part.owner for each in own for part in design.parts[each] if isinstance(part, Directory)}
    addresses = {each.name: each.address for each in design.spec.hosts}
    ports = {
        (addresses[flow.target], flow.port)
        for flow in design.flows
        # A port that only one user may ask would refuse this question, and one for peers only may come to harm by it.
        if flow.source == host != flow.target and flow.protocol == "tcp" and not (flow.sender or flow.transient)
        if flow.target in reachable
    }
    units = sorted({name for each in own for name in units_of(design, each)})
    return {"units": units, "folders": folders, "ports": sorted(ports)}


def units_of(design: Design, member: Member) -> tuple[str, ...]:
    """Return the units that a member runs, and those whose journal explains it."""
    own = [part.name for part in design.parts[member] if isinstance(part, Unit) and part.running]
    return tuple(dict.fromkeys([*own, *(name for probe in probes_of(design, member) for name in probe.units)]))


def causes_of(design: Design, member: Member, looked: Data, evidence: Data) -> tuple[Cause, ...]:
    """Return why a member is not well, as its own host tells; what explains the most comes first."""
    folders = [part.path for part in design.parts[member] if isinstance(part, Directory)]
    folders += [path for name in units_of(design, member) for path in evidence["homes"].get(name, ())]
    ailing = {path: evidence["folders"][path] for path in folders if path in evidence["folders"]}
    words = own_words(design, member, evidence).lower()
    # Folders with the same room left are on one disk.
    full = {each["full"]: path for path, each in reversed(ailing.items()) if "full" in each}
    found = [
        *(Cause(f"the disk of {path} is full", _FULL) for path in full.values()),
        *(
            Cause(f"the disk of {path} is read-only", "check that disk")
            for path in ailing
            if "read_only" in ailing[path]
        ),
        *_changed(design, member, looked),
    ]
    # A service may keep files of root's on purpose: they matter when it was denied something.
    if any(each in words for each in ("denied", "owner", "permi")):
        for each in ailing.values():
            if "wrong_owner" not in each:
                continue
            item, whose, owner = each["wrong_owner"]
            remedy = f"on {member.host}: chown -R {owner}: {item}; then {_APPLY}"
            found.append(Cause(f"{item} belongs to {whose}, not to {owner}", remedy))
    found += [
        cause
        for name in units_of(design, member)
        if (cause := unit_cause(member.host, name, evidence["units"].get(name, {}), _words(evidence, name)))
    ]
    return tuple(dict.fromkeys(found))


def unit_cause(host: str, name: str, facts: Mapping[str, Any], said: tuple[JournalLine, ...]) -> Cause | None:
    """Say why a unit does not run; None when it does."""
    state, pid = facts.get("ActiveState"), facts.get("MainPID")
    if facts.get("halted"):
        return Cause(f"{name} is suspended: its process {pid} received SIGSTOP", f"on {host}: kill -CONT {pid}")
    often = int(facts.get("NRestarts") or 0)
    if state == "activating" and often:
        return Cause(f"{name} keeps crashing: {often} restarts so far")
    # What a timer or a path unit starts has an end.
    on_demand = facts.get("Type") == "oneshot" or facts.get("UnitFileState") == "static"
    if state not in ("inactive", "failed") or (state == "inactive" and on_demand):
        return None
    # For good, or until the next boot ("masked-runtime").
    if facts.get("LoadState") == "masked" or facts.get("UnitFileState", "").startswith("masked"):
        return Cause(f"{name} is masked, so nothing starts it", f"{_APPLY} unmasks and starts it")
    if facts.get("LoadState") == "not-found":
        return Cause(f"there is no {name} any more", _APPLY)
    if state == "inactive":
        at = facts.get("InactiveEnterTimestamp", "").removeprefix("@")
        since = f" at {datetime.fromtimestamp(float(at)).astimezone():%H:%M:%S}" if at else ""
        how = (
            f"was stopped by hand{since}"
            if was_stopped(said)
            else f"exited by itself{since}"
            if at
            else "is not started"
        )
        return Cause(f"{name} {how}", f"{_APPLY} starts it")
    how = _RESULTS.get(facts.get("Result", ""), f"exits with code {facts.get('ExecMainStatus', '?')}")
    return Cause(f"{name} {how}")


def _words(evidence: Data, unit: str) -> tuple[JournalLine, ...]:
    return tuple(JournalLine(**each) for each in evidence["words"].get(unit, ()))


def own_words(design: Design, member: Member, evidence: Data, state: State = State.DOWN) -> str:
    """Return the reason that a member itself gave last."""
    names = units_of(design, member)
    said = [word for name in names for word in _words(evidence, name)]
    runs = all(evidence["units"].get(name, {}).get("ActiveState") == "active" for name in names)
    # What runs has got over what it said long ago. What serves, though not as it should, complains of others, too.
    return failure_reason(said, evidence["now_s"] - RECENT_S if runs else 0.0, fatal=runs and state is State.DEGRADED)


def _telling(design: Design, member: Member) -> list[Directory | File | Package | User]:
    """Return the parts of a member whose change by somebody else explains an illness."""
    return [part for part in design.parts[member] if isinstance(part, (Directory, File, Package, User))]


def _changed(design: Design, member: Member, looked: Data) -> Iterable[Cause]:
    """Yield what somebody changed of a member since the last apply."""
    if not looked:
        return
    ledger, states = looked["ledger"], looked["states"]
    applied = ledger["design"] == design.digest
    for part in _telling(design, member):
        state = states[key_of(part)]
        if state["state"] == "same":
            continue
        if isinstance(part, File):
            written = ledger["files"].get(part.path, {}).get("sha256")
            if written and state["state"] == "absent":
                yield Cause(f"{part.path} is missing", f"{_APPLY} writes it again")
            elif written and state.get("sha256") != written:
                yield Cause(f"{part.path} was changed by hand", f"holdfast diff shows how, {_APPLY} undoes it")
            elif written and state.get("why") != "content":
                yield Cause(f"{part.path} is {state.get('why')}", _APPLY)
        elif applied:
            name = part.path if isinstance(part, Directory) else f"{type(part).__name__.lower()} {part.name}"
            yield Cause(f"{name} is {state.get('why') or 'missing'}", _APPLY)


def blocked_connections(
    design: Design, member: Member, closed: Iterable[BlockedConnection], readings: Mapping[Member, Reading]
) -> tuple[Cause, ...]:
    """Return which of the connections that a member lives by are closed."""
    servers = {binding.server for binding in design.bindings if binding.client == member}
    own = [
        each
        for each in sorted(closed)
        for owner in owners(design, each)
        if owner == member
        or (each.source == member.host and (owner in servers or owner.component == member.component))
        # Nobody listens where the service is down: that is no closed port.
        if not each.refused or readings[owner].state is State.OK
    ]
    return tuple(Cause(words, _way(own)) for words in in_words(own))


def owners(design: Design, closed: BlockedConnection) -> tuple[Member, ...]:
    """Return the members that listen on a closed port."""
    return tuple(each for each in design.on(closed.target) if closed.port in design.declarations[each].listens)


def _way(closed: Iterable[BlockedConnection]) -> str:
    hosts = _listed(sorted({each.target for each in closed}))
    return f"a firewall rule or the network blocks the connection: nft list ruleset on {hosts} shows the rules"


def in_words(closed: Iterable[BlockedConnection]) -> tuple[str, ...]:
    """Say who cannot reach whom, in as few sentences as it takes."""
    own = tuple(closed)
    sources, targets = ({getattr(each, end) for each in own} for end in ("source", "target"))
    if len(sources) == 1 and len(targets) > 1:
        ports = _listed(sorted({each.port for each in own}))
        return (f"{_listed(sources)} cannot reach {_listed(sorted(targets))} at {ports}",)
    found = []
    for target in sorted(targets):
        here = [each for each in own if each.target == target]
        ports, others = (_listed(sorted({getattr(each, end) for each in here})) for end in ("port", "source"))
        found.append(f"{target} cannot be reached at {ports} by {others}")
    return tuple(found)


def _listed(things: Iterable[object]) -> str:
    words = [str(each) for each in things]
    if len(words) > 5:
        words = [*words[:4], f"{len(words) - 4} more"]
    return " and ".join(filter(None, (", ".join(words[:-1]), *words[-1:])))


def put_first(reading: Reading, causes: tuple[Cause, ...], words: str) -> Reading:
    """Return a reading that begins with its causes; what was noticed of them stands in brackets."""
    summary = "; ".join(each.what for each in causes[:_MOST])
    if words and words not in reading.reason and not reading.lasting:
        summary = f"{summary or reading.reason}; its log says: {words}"
    if not summary:
        return reading
    noticed = f" ({reading.reason})" if causes and reading.reason else ""
    remedy = next((each.remedy for each in causes if each.remedy), reading.remedy)
    return replace(reading, reason=f"{summary}{noticed}", remedy=remedy)


def _warned_of(
    design: Design,
    found: dict[Member, Reading],
    closed: Iterable[BlockedConnection],
    before: Mapping[Member, Reading],
) -> dict[Member, Reading]:
    """Add closed ports that make nobody ill yet, to those who listen there."""
    for member, reading in found.items():
        if reading.state is State.OK:
            own = [each for each in closed if not each.refused and member in owners(design, each)]
            if own and before[member].state is State.OK:
                found[member] = warned(reading, Code.PORT_UNREACHABLE, "; ".join(in_words(own)))
    return found
