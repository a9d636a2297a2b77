"""Judging: what the readings of all members together say about the cluster."""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace
from typing import Any

from holdfast.design.design import Design
from holdfast.model.member import Member
from holdfast.model.probes import Reading, State
from holdfast.model.site_state import BEHIND, NOT_READY, SITE, TERM, WRITING, Term
from holdfast.model.warnings import GRAVE, Code, by_code

HEALTHY = "healthy"
DEGRADED = "degraded"
DOWN = "down"
UNSAFE = "unsafe"
UNKNOWN = "unknown"
# How long others wait for members that no customer depends on.
NOT_VITAL_S = 15.0
# The facts of a reading of which only is known that its host does not answer.
UNREACHABLE = {"host": "unreachable"}
# Its host was left out on purpose.
NOT_ASKED = Reading(State.UNKNOWN, reason="not asked")


@dataclass(frozen=True, slots=True)
class Status:
    """The state of a cluster at one moment, compared with its design.

    ``serving``: all that customers depend on runs as designed, whatever ails the rest.
    With two sites, ``term`` says which is in charge, and ``behind_s`` how far the other one is behind, by layer.
    """

    cluster: str
    digest: str
    health: str
    serving: bool
    vip: str
    vip_holder: str
    members: tuple[tuple[Member, Reading], ...]
    violations: tuple[str, ...]
    term: Term | None = None
    behind_s: Mapping[str, float] = field(default_factory=dict)

    def good_after(self, waited_s: float) -> bool:
        """Tell whether somebody who has waited for so long can go on, though what no customer needs may be sick."""
        return self.health == HEALTHY or (self.serving and waited_s > NOT_VITAL_S)

    def as_json(self) -> dict[str, Any]:
        """Return the status as stable JSON data (``schema_version`` 1)."""
        sites = self.term and {"in_charge": self.term.site, "term": self.term.number, "behind_s": dict(self.behind_s)}
        return {
            "schema_version": 1,
            "cluster": self.cluster,
            "digest": self.digest,
            "health": self.health,
            "vip": self.vip or None,
            "vip_holder": self.vip_holder or None,
            "violations": list(self.violations),
            **({"sites": sites} if sites else {}),
            "members": [
                {
                    "name": member.name,
                    "host": member.host,
                    "component": member.component,
                    "role": reading.role,
                    "state": reading.word,
                    "reason": reading.reason,
                    "warning": reading.warning,
                    "warnings": {code.name: text for code, text in reading.warnings.items()},
                    "facts": dict(reading.facts),
                }
                for member, reading in self.members
            ],
        }


def judge(design: Design, readings: Mapping[Member, Reading]) -> Status:
    """Return the status of a cluster from the reading of every member; a missing one counts as unknown."""
    whole = {each: readings.get(each, NOT_ASKED) for each in design.members}
    if design.spec.sites and not design.spec.site:
        return _of_sites(design, whole)
    violations = tuple(
        sentence
        for name, component in design.components.items()
        for sentence in component.leading.violations({each: whole[each] for each in design.of(name)})
    )
    vital = {each: reading for each, reading in whole.items() if design.components[each.component].vital}
    health = UNSAFE if violations else _health(design, vital)
    well = all(reading.state is State.OK and GRAVE.isdisjoint(reading.warnings) for reading in whole.values())
    return Status(
        cluster=design.spec.name,
        digest=design.digest,
        health=DEGRADED if health == HEALTHY and not well else health,
        serving=health == HEALTHY,
        vip=design.spec.entry.vip or "",
        vip_holder=next((each.host for each, reading in whole.items() if reading.role == "holder"), ""),
        members=tuple(whole.items()),
        violations=violations,
    )


def newest_term(readings: Mapping[Member, Reading]) -> Term:
    """Return the greatest term that a reading names; one of no site when none does."""
    told = (each.facts for each in readings.values() if SITE in each.facts)
    return max((Term(int(facts[TERM]), facts[SITE]) for facts in told), default=Term(0, ""))


def _of_sites(design: Design, readings: Mapping[Member, Reading]) -> Status:
    """Return the status of the site in charge. What ails the other one makes it degraded, unless that is unsafe."""
    term = newest_term(readings)
    names = sorted((each.name for each in design.spec.sites), key=lambda name: name != term.site)
    active, standby = (judge(design.at(name), readings) for name in names)
    here, there = (
        {layer for _, reading in each.members for layer in reading.facts.get(WRITING, "").split(", ") if layer}
        for each in (active, standby)
    )
    both = (f"both sites write to {layer}" for layer in sorted(here & there))
    violations = (*active.violations, *standby.violations, *both)
    ready = standby.health == HEALTHY and not any(each.facts.get(NOT_READY) for each in readings.values())
    health = DEGRADED if active.health == HEALTHY and not ready else active.health
    facts = (each for _, reading in standby.members for each in reading.facts.items())
    return replace(
        active,
        digest=design.digest,
        health=UNSAFE if violations else health,
        serving=active.serving and not violations,
        members=tuple(readings.items()),
        violations=violations,
        term=term if term.site else None,
        behind_s={name.removeprefix(BEHIND): float(text) for name, text in facts if name.startswith(BEHIND)},
    )


def irreplaceable(design: Design, host: str, readings: Mapping[Member, Reading]) -> tuple[str, ...]:
    """Say why an empty machine cannot take the place of a host now, a sentence for each engine that objects."""
    found, design = [], design.at(design.spec.host(host).site)
    for member in design.on(host):
        others = {each: readings[each] for each in design.of(member.component) if each != member}
        if reason := design.components[member.component].leading.irreplaceable(others):
            found.append(f"{member.name}: {reason}")
    return tuple(found)


def _health(design: Design, readings: Mapping[Member, Reading]) -> str:
    """Return the health that follows from the members that customers depend on."""
    if all(reading.state is State.UNKNOWN or reading.facts == UNREACHABLE for reading in readings.values()):
        # Nobody answers: that may be our own network as well.
        return UNKNOWN
    components = {member.component for member in readings}
    if any(_all_in(design, name, readings, State.DOWN) for name in components):
        return DOWN
    if any(_all_in(design, name, readings, State.DOWN, State.UNKNOWN) for name in components):
        # Who is late with an answer may serve all the same.
        return UNKNOWN
    # Every member may be well while nobody holds the floating address: just after a start, or by a fault.
    held = not design.spec.entry.vip or any(reading.role == "holder" for reading in readings.values())
    return HEALTHY if held and all(reading.state is State.OK for reading in readings.values()) else DEGRADED


def _all_in(design: Design, component: str, readings: Mapping[Member, Reading], *states: State) -> bool:
    return all(readings[each].state in states for each in design.of(component))


def what_is_wrong(status: Status | None) -> str:
    """Return what is wrong in a few words, for somebody who waits; None: no answer has come yet."""
    if status is None:
        return "nobody has answered yet"
    sick = [
        f"{member.name}: {reading.reason or reading.state}"
        for member, reading in status.members
        if reading.state is not State.OK
    ]
    warnings = ((member, each) for member, reading in status.members for each in reading.warnings.items())
    sick += [f"{member.name}: {text}" for member, (code, text) in warnings if code in GRAVE]
    more = f" and {len(sick) - 2} more" if len(sick) > 2 else ""
    return "; ".join([*status.violations, *sick[:2]]) + more or status.health


def warned(reading: Reading, code: Code, text: str) -> Reading:
    """Return a reading with one more warning."""
    return replace(reading, warnings=by_code((*reading.warnings.items(), (code, text))))


def unreachable(members: Iterable[Member], reason: str) -> Mapping[Member, Reading]:
    """Return the readings of members whose host does not answer."""
    silent = Reading(State.DOWN, reason=f"host unreachable: {reason}", facts=UNREACHABLE)
    return dict.fromkeys(members, silent)
