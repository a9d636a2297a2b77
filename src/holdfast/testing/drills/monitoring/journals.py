"""Read what each machine logged during a drill, and find the milestones in it.

A milestone is a journal message that marks a phase of a failover, such as the promotion of the new leader.
"""

import fnmatch
import json
import re
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from datetime import UTC, datetime

from holdfast.core.contract.hooks.faults import Milestone
from holdfast.core.contract.member import Member
from holdfast.core.contract.parts import Unit, value_mark
from holdfast.core.design.design import Design
from holdfast.core.fleet import probes_of
from holdfast.ssh.connection import Wire
from holdfast.testing.drills.monitoring.clocks import MachineClock
from holdfast.testing.drills.record import Moment

FIELDS = "MESSAGE,_SYSTEMD_UNIT,UNIT,SYSLOG_IDENTIFIER"
TIMEOUT_S = 30.0
# The phases of a failover, each with the phases that must precede it. The failure is detected, a successor is
# elected, the successor is promoted to accept writes, and clients are routed to it.
PHASES = {"detect": (), "elect": ("detect",), "promote": ("detect", "elect"), "route": ("detect",)}
# Secrets are masked line by line, because a private key has many lines. Lines shorter than this are not masked:
# they would also match ordinary text.
MIN_SECRET_LINE_LENGTH = 12


@dataclass(frozen=True, slots=True)
class JournalEntry:
    """One line of a machine's journal, placed on the drill's clock."""

    at_s: float
    wall_s: float
    host: str
    unit: str
    text: str


def journal_units(design: Design, member: Member) -> tuple[str, ...]:
    """Return the systemd units whose journals are read for a member (one component on one host).

    These are the member's own units, and the units that its health probes and its milestones refer to.
    """
    declared_units = [part.name for part in design.parts[member] if isinstance(part, Unit)]
    probed_units = [unit for probe in probes_of(design, member) for unit in probe.units]
    milestone_units = [milestone.unit for milestone in component_milestones(design, member.component)]
    return tuple(dict.fromkeys([*declared_units, *probed_units, *milestone_units]))


def component_milestones(design: Design, component: str) -> tuple[Milestone, ...]:
    """Return a component's milestones, each with the actual name of its systemd unit.

    A component may declare the unit as a glob pattern, or as "" for any unit. The first running unit that matches is
    used.
    """
    parts = (part for member in design.members_of(component) for part in design.parts[member])
    units = [part.name for part in parts if isinstance(part, Unit) and part.running]
    milestones = []
    for milestone in design.components[component].drills.milestones:
        matching_units = fnmatch.filter(units, milestone.unit or "*")
        milestones.append(replace(milestone, unit=matching_units[0]) if matching_units else milestone)
    return tuple(milestones)


async def read_journal(
    wire: Wire, host: str, units: Iterable[str], clock: MachineClock, since_s: float
) -> tuple[JournalEntry, ...]:
    """Return the entries of ``units`` on a host since ``since_s`` on the drill's clock. Raises WireError."""
    unit_options = [option for unit in units for option in ("-u", unit)]
    since_option = f"--since=@{clock.to_wall(since_s):.3f}"
    argv = ["journalctl", "--no-pager", "--output=json", f"--output-fields={FIELDS}", since_option, *unit_options]
    result = await wire.run(argv, timeout_s=TIMEOUT_S)
    return parse_entries(result.stdout, host, clock)


def parse_entries(text: str, host: str, clock: MachineClock) -> tuple[JournalEntry, ...]:
    """Parse a journal in JSON lines format, skipping invalid lines."""
    entries = []
    for line in text.splitlines():
        try:
            fields = json.loads(line)
            wall_s = int(fields["__REALTIME_TIMESTAMP"]) / 1e6
        except (ValueError, KeyError, TypeError):
            continue
        # UNIT is set in systemd's own messages about a unit, and _SYSTEMD_UNIT in messages from the unit's processes.
        unit = fields.get("UNIT") or fields.get("_SYSTEMD_UNIT") or ""
        message = _decode_message(fields.get("MESSAGE"))
        entries.append(JournalEntry(clock.from_wall(wall_s), wall_s, host, str(unit), message))
    return tuple(entries)


def _decode_message(message: object) -> str:
    # journalctl prints a binary message as a list of numbers, and an oversized one as null.
    if isinstance(message, list):
        return bytes(byte for byte in message if isinstance(byte, int)).decode(errors="replace")
    return message if isinstance(message, str) else ""


def find_milestones(
    journal: Iterable[JournalEntry], milestones: Sequence[Milestone], window: tuple[float, float]
) -> tuple[tuple[Milestone, JournalEntry], ...]:
    """Return the entries within ``window`` that match a milestone, each with its milestone, in time order."""
    begin_s, end_s = window
    patterns = [(milestone, re.compile(milestone.pattern)) for milestone in milestones]
    matches = [
        (milestone, entry)
        for entry in journal
        if begin_s <= entry.at_s <= end_s
        for milestone, pattern in patterns
        if milestone.unit == entry.unit and pattern.search(entry.text)
    ]
    return tuple(sorted(matches, key=lambda match: match[1].at_s))


def milestone_moments(matches: Iterable[tuple[Milestone, JournalEntry]]) -> tuple[Moment, ...]:
    """Convert matched milestones to moments."""
    return tuple(
        Moment(entry.at_s, "milestone", f"{milestone.phase}: {entry.text}", entry.host)
        for milestone, entry in matches
    )


def measure_phases(matches: Iterable[tuple[Milestone, JournalEntry]], fault_s: float) -> dict[str, float]:
    """Return the seconds from the fault to each phase of the failover.

    The time of a phase is that of its first milestone after the preceding phases. A proxy may route clients to the
    new leader before that leader accepts writes. In that case, ``route`` gets the time of ``promote``.
    """
    milestone_times = sorted((entry.at_s, milestone.phase) for milestone, entry in matches)
    phase_times_s: dict[str, float] = {}
    for phase, predecessors in PHASES.items():
        earliest_s = max((phase_times_s.get(predecessor, fault_s) for predecessor in predecessors), default=fault_s)
        if times_s := [at_s for at_s, name in milestone_times if name == phase and at_s >= earliest_s]:
            phase_times_s[phase] = times_s[0]
    if {"promote", "route"} <= phase_times_s.keys():
        phase_times_s["route"] = max(phase_times_s["promote"], phase_times_s["route"])
    return {phase: at_s - fault_s for phase, at_s in phase_times_s.items()}


def failover_milestones(design: Design) -> tuple[Milestone, ...]:
    """Return the milestones of the first database, and of the components that route clients to it."""
    database = design.member_name_for("database")
    database_milestones = component_milestones(design, database) if database else ()
    # A component without a kind is a helper program, such as the proxy that routes clients to the database.
    helper_components = [name for name, component in design.components.items() if not component.kind]
    helper_milestones = (milestone for name in helper_components for milestone in component_milestones(design, name))
    return (*database_milestones, *(milestone for milestone in helper_milestones if milestone.phase == "route"))


def format_journal(journal: Iterable[JournalEntry], units: Sequence[str]) -> str:
    """Format the entries of ``units`` in four columns: machine time (UTC), drill time, unit and message."""
    unit_entries = sorted((entry for entry in journal if entry.unit in units), key=lambda entry: entry.at_s)
    return "".join(
        f"{_format_utc(entry.wall_s)}  {entry.at_s:10.3f}  {entry.unit}  {entry.text}\n" for entry in unit_entries
    )


def _format_utc(wall_s: float) -> str:
    return datetime.fromtimestamp(wall_s, UTC).time().isoformat(timespec="milliseconds")


def mask_secrets(text: str, secret_names: Mapping[str, str]) -> str:
    """Replace each secret value in ``text`` with its placeholder. ``secret_names`` maps values to names."""
    # Longer secrets are replaced first, because they may contain shorter ones.
    for secret in sorted(secret_names, key=len, reverse=True):
        for line in secret.splitlines():
            if len(line) >= MIN_SECRET_LINE_LENGTH:
                text = text.replace(line, value_mark(secret_names[secret]))
    return text
