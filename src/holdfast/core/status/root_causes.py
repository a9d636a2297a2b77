"""Find out from the servers why a member is unhealthy, and state the cause in a sentence an operator can act on.

Each host receives two requests. The *look* request compares its files, packages and users with the design. The
*evidence* request returns the state of its units, journals, folders and outgoing connections.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from datetime import datetime
from typing import Any

from holdfast.common.grouping import group_by_key
from holdfast.core import agent
from holdfast.core.agent import Data
from holdfast.core.contract.hooks.diagnosis import DECISIVE, SICK_SERVICE, Lead, rank_leads
from holdfast.core.contract.hooks.inspection import Stage
from holdfast.core.contract.member import Member
from holdfast.core.contract.parts import Directory, File, Package, Program, Unit, User, key_of
from holdfast.core.contract.probes import FENCED_FACT, NOT_APPLIED, Reading, State
from holdfast.core.contract.warnings import Code
from holdfast.core.design.design import Design
from holdfast.core.fleet import Fleet, probes_of, run_on_hosts
from holdfast.core.manifest import serialize_for_look
from holdfast.core.service.requests import EVIDENCE, LOOK, EvidenceRequest, LookRequest
from holdfast.core.status.log_excerpts import JournalLine, failure_reason, was_stopped
from holdfast.core.status.status import with_warning
from holdfast.ssh.connection import Wire

UNHEALTHY_STATES = (State.DEGRADED, State.DOWN, State.UNKNOWN)
_MAX_CAUSES = 3
_APPLY_COMMAND = "holdfast apply"
_UNIT_RESULT_TEXTS = {
    "oom-kill": "was killed by the OOM killer",
    "signal": "was killed",
    "core-dump": "crashed",
    "timeout": "did not start in time",
    "watchdog": "hung",
}
_KILL_RESULTS = ("oom-kill", "signal", "watchdog")
# A running service is checked every few seconds, so an error that still matters was logged within this time.
_ONGOING_S = 60.0
# The weights of causes. A bad disk explains a missing file, that explains a failed unit, and that a closed port.
_DISK, _CHANGE, _UNIT, _CONNECTION = DECISIVE + 2, DECISIVE + 1, DECISIVE, SICK_SERVICE
_DISK_FULL_REMEDY = (
    "holdfast apply shows what fills the disk, and frees space that Holdfast has set aside, so that you can clean up"
)


@dataclass(frozen=True, slots=True, order=True)
class BlockedConnection:
    """A required connection that fails. ``refused`` is True if it was rejected, and False if it timed out."""

    source: str
    target: str
    port: int
    refused: bool = False


def _lead(weight: int, summary: str, remedy: str = "") -> Lead:
    return Lead(weight, "member", Stage.HOST, (), summary, next_command=remedy)


async def with_root_causes(
    design: Design,
    fleet: Fleet,
    values: Callable[[], Mapping[str, str]],
    readings: Mapping[Member, Reading],
    thorough: bool = False,
) -> dict[Member, Reading]:
    """Return the readings, after adding the root causes to the reading of each unhealthy member.

    If all members are healthy, the servers are queried only if ``thorough`` is set. ``values`` returns the secrets
    and other values that fill the placeholders in the design's files.
    """
    unhealthy = {
        member
        for member, reading in readings.items()
        if reading.state in UNHEALTHY_STATES and member.host in fleet.wires and reading.facts != NOT_APPLIED
    }
    if not unhealthy and not thorough:
        return dict(readings)
    placeholder_values = values()

    async def inspect_host(host: str, wire: Wire) -> tuple[Data, Data]:
        host_members = [member for member in design.members_on(host) if member in unhealthy]
        parts = (part for member in host_members for part in _diagnostic_parts(design, member))
        look_request = LookRequest(
            parts=[serialize_for_look(part, placeholder_values) for part in parts], partial=True
        )
        look_answer = await agent.ask(wire, LOOK, look_request) if look_request["parts"] else {}
        evidence_request = build_evidence_request(design, host_members, host, frozenset(fleet.wires))
        return look_answer, await agent.ask(wire, EVIDENCE, evidence_request)

    answers, _ = await run_on_hosts(fleet, inspect_host)
    host_by_address = {host.address: host.name for host in design.spec.hosts}
    blocked_connections = frozenset(
        BlockedConnection(host, host_by_address[address], port, refused=failure == "refused")
        for host, (_, evidence) in answers.items()
        for address, port, failure in evidence["closed_ports"]
    )
    explained_readings = dict(readings)
    for member in unhealthy:
        if member.host in answers:
            look_answer, evidence = answers[member.host]
            causes = causes_of(design, member, look_answer, evidence)
            causes += find_connection_causes(design, member, blocked_connections, readings)
            log_reason = find_logged_reason(design, member, evidence, readings[member])
            explained_readings[member] = prepend_causes(readings[member], causes, log_reason)
    return _add_port_warnings(design, explained_readings, blocked_connections)


def build_evidence_request(
    design: Design, members: Sequence[Member], host: str, reachable_hosts: frozenset[str]
) -> EvidenceRequest:
    """Build a request for the state of the members' units and folders, and of the host's outgoing connections."""
    parts = (part for member in members for part in design.parts[member])
    folders = {part.path: part.owner for part in parts if isinstance(part, Directory)}
    addresses = {host_spec.name: host_spec.address for host_spec in design.spec.hosts}
    ports = {
        (addresses[flow.target], flow.port)
        for flow in design.flows
        # The host tests each port by connecting to it. Skip the flows of one particular system user (``sender``), and
        # the ports whose service would mistake the test connection for a peer (``transient``).
        if flow.protocol == "tcp" and not (flow.sender or flow.transient)
        if flow.source == host and flow.target in reachable_hosts - {host}
    }
    units = sorted({name for member in members for name in units_of(design, member)})
    return {"units": units, "folders": folders, "ports": sorted(ports)}


def units_of(design: Design, member: Member) -> tuple[str, ...]:
    """Return the systemd units that a member runs, and any further units that its health probes name."""
    running_units = [part.name for part in design.parts[member] if isinstance(part, Unit) and part.running]
    probed_units = [name for probe in probes_of(design, member) for name in probe.units]
    return tuple(dict.fromkeys(running_units + probed_units))


def causes_of(design: Design, member: Member, look_answer: Data, evidence: Data) -> tuple[Lead, ...]:
    """Return the causes found on an unhealthy member's own host."""
    folders = [part.path for part in design.parts[member] if isinstance(part, Directory)]
    folders += [path for name in units_of(design, member) for path in evidence["data_folders"].get(name, ())]
    problem_folders = {path: evidence["folders"][path] for path in folders if path in evidence["folders"]}
    log_reason = find_logged_reason(design, member, evidence).lower()
    # Report each full disk once. ``problems["full"]`` is the number of free bytes, and folders with the same number
    # are assumed to be on the same disk. Iterating in reverse keeps the first folder of each disk.
    full_folders = {
        problems["full"]: path for path, problems in reversed(problem_folders.items()) if "full" in problems
    }
    causes = [_lead(_DISK, f"the disk of {path} is full", _DISK_FULL_REMEDY) for path in full_folders.values()]
    for path, problems in problem_folders.items():
        if "read_only" in problems:
            causes.append(_lead(_DISK, f"the disk of {path} is read-only", "check that disk"))
    causes += _find_drift_causes(design, member, look_answer)
    # A service may have files owned by root on purpose; ownership matters only after a permission error.
    if any(keyword in log_reason for keyword in ("denied", "owner", "permission", "permit")):
        for problems in problem_folders.values():
            if "wrong_owner" not in problems:
                continue
            entry_path, actual_owner, owner = problems["wrong_owner"]
            remedy = f"on {member.host}: chown -R {owner}: {entry_path}; then {_APPLY_COMMAND}"
            causes.append(_lead(_CHANGE, f"{entry_path} belongs to {actual_owner}, not to {owner}", remedy))
    for name in units_of(design, member):
        if cause := unit_cause(member.host, name, evidence["units"].get(name, {}), _journal_of(evidence, name)):
            causes.append(cause)
    return tuple(dict.fromkeys(causes))


def unit_cause(host: str, name: str, properties: Mapping[str, Any], journal: tuple[JournalLine, ...]) -> Lead | None:
    """Return the reason why a unit is not running, or None if it runs or need not run."""
    state, pid = properties.get("ActiveState"), properties.get("MainPID")
    if properties.get("is_suspended"):
        return _lead(
            _UNIT, f"{name} is suspended: its process {pid} received SIGSTOP", f"on {host}: kill -CONT {pid}"
        )
    restart_count = int(properties.get("NRestarts") or 0)
    if state == "activating" and restart_count:
        return _lead(_UNIT, f"{name} keeps crashing: {restart_count} restarts so far")
    # A unit started by a timer or a path unit is expected to exit.
    on_demand = properties.get("Type") == "oneshot" or properties.get("UnitFileState") == "static"
    if state not in ("inactive", "failed") or (state == "inactive" and on_demand):
        return None
    # Masked permanently, or until the next boot ("masked-runtime").
    if properties.get("LoadState") == "masked" or properties.get("UnitFileState", "").startswith("masked"):
        return _lead(_UNIT, f"{name} is masked, so nothing starts it", f"{_APPLY_COMMAND} unmasks and starts it")
    if properties.get("LoadState") == "not-found":
        return _lead(_UNIT, f"{name} is not installed", _APPLY_COMMAND)
    if state == "inactive":
        timestamp = properties.get("InactiveEnterTimestamp", "").removeprefix("@")
        time_suffix = f" at {datetime.fromtimestamp(float(timestamp)).astimezone():%H:%M:%S}" if timestamp else ""
        if was_stopped(journal):
            outcome = f"was stopped by hand{time_suffix}"
        elif timestamp:
            outcome = f"exited by itself{time_suffix}"
        else:
            outcome = "is not started"
        return _lead(_UNIT, f"{name} {outcome}", f"{_APPLY_COMMAND} starts it")
    outcome = _UNIT_RESULT_TEXTS.get(
        properties.get("Result", ""), f"exits with code {properties.get('ExecMainStatus', '?')}"
    )
    return _lead(_UNIT, f"{name} {outcome}")


def _journal_of(evidence: Data, unit: str) -> tuple[JournalLine, ...]:
    return tuple(JournalLine(**entry) for entry in evidence["journals"].get(unit, ()))


def find_logged_reason(design: Design, member: Member, evidence: Data, reading: Reading | None = None) -> str:
    """Return the reason for a member's problem from the journals of the units that have it; "" if there is none."""
    units = {name: evidence["units"].get(name, {}) for name in units_of(design, member)}
    journals = {name: _journal_of(evidence, name) for name in units}
    if faulty := [name for name in units if unit_cause(member.host, name, units[name], journals[name])]:
        # A service that somebody else has stopped says nothing about that, whatever errors it had logged before.
        exited = [name for name in faulty if not _was_ended_from_outside(units[name], journals[name])]
        was_killed = all(units[name].get("Result") in _KILL_RESULTS for name in exited)
        return failure_reason([line for name in exited for line in journals[name]], only_fatal=was_killed)
    names = (reading.units if reading else ()) or tuple(units)
    # A running service has recovered from its old errors, so only recent lines count. If it is only degraded, or
    # hangs, only fatal errors count, because its other errors may be about its peers, or about single requests.
    is_running = all(units[name].get("ActiveState") == "active" for name in names)
    since_s = evidence["now_s"] - _ONGOING_S if is_running else 0.0
    only_fatal = is_running and reading is not None and reading.state is not State.DOWN
    return failure_reason([line for name in names for line in journals[name]], since_s, only_fatal)


def _was_ended_from_outside(properties: Mapping[str, Any], journal: tuple[JournalLine, ...]) -> bool:
    is_stopped = properties.get("ActiveState") == "inactive" and was_stopped(journal)
    return bool(
        is_stopped or properties.get("is_suspended") or properties.get("LoadState") in ("masked", "not-found")
    )


def _diagnostic_parts(design: Design, member: Member) -> list[Directory | File | Package | Program | User]:
    """Return the parts of a member whose modification outside Holdfast could explain a failure."""
    return [part for part in design.parts[member] if isinstance(part, (Directory, File, Package, Program, User))]


def _find_drift_causes(design: Design, member: Member, look_answer: Data) -> Iterable[Lead]:
    """Yield the changes made to a member outside Holdfast since the last apply."""
    if not look_answer:
        return
    # The ledger is the host's record of what the last apply has installed.
    ledger, comparisons = look_answer["ledger"], look_answer["states"]
    is_design_applied = ledger["design"] == design.digest
    for part in _diagnostic_parts(design, member):
        comparison = comparisons[key_of(part)]
        if comparison["state"] == "same":
            continue
        if isinstance(part, File | Program):
            written_sha256 = ledger["files"].get(part.path, {}).get("sha256")
            if written_sha256 and comparison["state"] == "absent":
                yield _lead(_CHANGE, f"{part.path} is missing", f"{_APPLY_COMMAND} writes it again")
            elif written_sha256 and comparison.get("sha256") != written_sha256:
                remedy = f"holdfast check drift shows the change, {_APPLY_COMMAND} undoes it"
                yield _lead(_CHANGE, f"{part.path} was changed by hand", remedy)
            elif written_sha256 and comparison.get("reason") not in ("content", "comments"):
                yield _lead(_CHANGE, f"{part.path} is {comparison.get('reason')}", _APPLY_COMMAND)
        elif is_design_applied:
            name = part.path if isinstance(part, Directory) else f"{type(part).__name__.lower()} {part.name}"
            yield _lead(_CHANGE, f"{name} is {comparison.get('reason') or 'missing'}", _APPLY_COMMAND)


def find_connection_causes(
    design: Design,
    member: Member,
    blocked_connections: Iterable[BlockedConnection],
    readings: Mapping[Member, Reading],
) -> tuple[Lead, ...]:
    """Return causes for the blocked connections that a member depends on."""
    servers = {binding.server for binding in design.bindings if binding.client == member}
    fences = {(each.host, reading.facts.get(FENCED_FACT)) for each, reading in readings.items()}
    relevant_connections = []
    for connection in sorted(blocked_connections):
        for listener in find_listening_members(design, connection):
            is_database = design.components[listener.component].kind == "database"
            if is_database and (connection.source, connection.target) in fences:
                # The cluster blocks this connection on purpose.
                continue
            is_server_or_peer = listener in servers or listener.component == member.component
            affects_member = listener == member or (connection.source == member.host and is_server_or_peer)
            if affects_member and (not connection.refused or _should_listen(design, listener, readings[listener])):
                relevant_connections.append(connection)
    hosts = _format_list(sorted({connection.target for connection in relevant_connections}))
    remedy = f"a firewall rule or the network blocks the connection: nft list ruleset on {hosts} shows the rules"
    return tuple(
        _lead(_CONNECTION, sentence, remedy) for sentence in describe_blocked_connections(relevant_connections)
    )


def _should_listen(design: Design, member: Member, reading: Reading) -> bool:
    """Return whether a member is expected to accept connections.

    An unhealthy member is not. Nor is the standby of an application that runs on only one host at a time.
    """
    component = design.components[member.component]
    is_standby = component.kind == "app" and component.leading.roles and reading.role not in component.leading.roles
    return reading.state is State.OK and not is_standby


def find_listening_members(design: Design, connection: BlockedConnection) -> tuple[Member, ...]:
    """Return the members that listen on the target port of a blocked connection."""
    return tuple(
        member
        for member in design.members_on(connection.target)
        if connection.port in design.declarations[member].listening_ports
    )


def describe_blocked_connections(blocked: Iterable[BlockedConnection]) -> tuple[str, ...]:
    """Describe which hosts cannot reach which others, in as few sentences as possible."""
    connections = tuple(blocked)
    sources = {connection.source for connection in connections}
    targets = {connection.target for connection in connections}
    if len(sources) == 1 and len(targets) > 1:
        ports = _format_list(sorted({connection.port for connection in connections}))
        return (f"{_format_list(sources)} cannot reach {_format_list(sorted(targets))} at port {ports}",)
    sentences = []
    for target in sorted(targets):
        to_target = [connection for connection in connections if connection.target == target]
        ports = _format_list(sorted({connection.port for connection in to_target}))
        source_names = _format_list(sorted({connection.source for connection in to_target}))
        sentences.append(f"{target} cannot be reached at port {ports} by {source_names}")
    return tuple(sentences)


def _format_list(items: Iterable[object]) -> str:
    """Format items as "a, b and c", shortening a long list."""
    names = [str(item) for item in items]
    if len(names) > 5:
        names = [*names[:4], f"{len(names) - 4} more"]
    if len(names) < 2:
        return "".join(names)
    return f"{', '.join(names[:-1])} and {names[-1]}"


def prepend_causes(reading: Reading, causes: tuple[Lead, ...], log_reason: str) -> Reading:
    """Return the reading with its causes first, and the observed symptom after them in brackets."""
    ranked_causes = rank_leads(causes)
    summary = "; ".join(cause.summary for cause in ranked_causes[:_MAX_CAUSES])
    if log_reason and log_reason not in reading.reason and not reading.is_full_copy:
        summary = f"{summary or reading.reason}; its log says: {log_reason}"
    if not summary:
        return reading
    symptom = f" ({reading.reason})" if causes and reading.reason else ""
    remedy = next((cause.next_command for cause in ranked_causes if cause.next_command), reading.remedy)
    return replace(reading, reason=f"{summary}{symptom}", remedy=remedy, has_cause=bool(causes))


def _add_port_warnings(
    design: Design, readings: dict[Member, Reading], connections: Iterable[BlockedConnection]
) -> dict[Member, Reading]:
    """Add a warning to each healthy member whose port cannot be reached from another host."""
    timed_out_connections = group_by_key(
        (member, connection)
        for connection in connections
        for member in find_listening_members(design, connection)
        if not connection.refused and readings[member].state is State.OK
    )
    for member, blocked in timed_out_connections.items():
        warning = "; ".join(describe_blocked_connections(blocked))
        readings[member] = with_warning(readings[member], Code.PORT_UNREACHABLE, warning)
    return readings
