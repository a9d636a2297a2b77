"""Derive the status of the cluster from the readings of all its members.

A member is one component on one host, and a reading is the result of a member's health check.
"""

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field, replace
from typing import Any

from holdfast.config.options.storage import offsite_folder_of
from holdfast.config.spec import Spec
from holdfast.core.contract.hooks.monitoring import MonitoringOptions
from holdfast.core.contract.hooks.site_state import (
    BEHIND_PREFIX,
    NOT_READY_FACT,
    SITE_FACT,
    TERM_FACT,
    WRITING_FACT,
    Term,
)
from holdfast.core.contract.hooks.traffic import Traffic
from holdfast.core.contract.member import Member
from holdfast.core.contract.probes import NEXT_PATCH_FACT, Reading, State
from holdfast.core.contract.warnings import Code, by_code
from holdfast.core.design.design import Design
from holdfast.core.status.judgement import (
    DEGRADED,
    DOWN,
    HEALTHY,
    UNKNOWN,
    UNREACHABLE,
    UNSAFE,
    Judgement,
    leave_out_unapplied,
)
from holdfast.core.status.remedies import REASON_CODES

# How long a caller waits for non-vital members to become healthy. A member is vital if customers depend on it.
NON_VITAL_WAIT_S = 15.0
# The reading of a member whose host was deliberately skipped.
NOT_ASKED = Reading(State.UNKNOWN, reason="not asked")


@dataclass(frozen=True, slots=True)
class Status:
    """The state of a cluster at one moment, compared with its design.

    - ``serving``: whether all vital members run as designed, regardless of the other members.
    - ``term``: with two sites, the newest `Term`, which names the site that takes writes (the site in charge).
    - ``behind_s``: with two sites, the standby site's lag for each layer.
    - ``violations``: a sentence for each broken safety rule, such as two sites that both take writes. Any violation
      makes the cluster unsafe.
    - ``traffic``: the requests of each application, if they were counted; see `with_traffic`.
    - ``reminders``: the safeguards that the cluster lacks, and that only its owner can provide.
    - ``judgement``: that of the site in charge, which has the headline.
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
    traffic: tuple[Traffic, ...] = ()
    reminders: tuple[str, ...] = ()
    judgement: Judgement | None = None

    @property
    def next_patch_run(self) -> str:
        """The time of the next scheduled patch run, as the hosts report it; "" if none reports one."""
        return next(filter(None, (reading.facts.get(NEXT_PATCH_FACT, "") for _, reading in self.members)), "")

    def is_good_enough_after(self, waited_s: float) -> bool:
        """Return whether a caller that has waited ``waited_s`` for a healthy cluster may stop waiting.

        After `NON_VITAL_WAIT_S`, it is enough that the vital members are healthy.
        """
        return self.health == HEALTHY or (self.serving and waited_s > NON_VITAL_WAIT_S)

    def as_json(self) -> dict[str, Any]:
        """Return the status as stable JSON data (``schema_version`` 1)."""
        sites = None
        if self.term:
            sites = {"in_charge": self.term.site, "term": self.term.number, "behind_s": dict(self.behind_s)}
        return {
            "schema_version": 1,
            "cluster": self.cluster,
            "digest": self.digest,
            "health": self.health,
            "vip": self.vip or None,
            "vip_holder": self.vip_holder or None,
            "violations": list(self.violations),
            **({"sites": sites} if sites else {}),
            **({"applications": [application.as_json() for application in self.traffic]} if self.traffic else {}),
            "members": [
                {
                    "name": member.name,
                    "host": member.host,
                    "component": member.component,
                    "role": reading.role,
                    "state": reading.state_label,
                    "reason": reading.reason,
                    "warning": reading.warning,
                    "warnings": {code.name: text for code, text in reading.warnings.items()},
                    "facts": dict(reading.facts),
                }
                for member, reading in self.members
            ],
        }


def derive_status(design: Design, readings: Mapping[Member, Reading]) -> Status:
    """Return the status of a cluster from its members' readings. A member without a reading counts as unknown."""
    all_readings = {member: readings.get(member, NOT_ASKED) for member in design.members}
    covers_both_sites = design.spec.sites and not design.spec.site
    if covers_both_sites:
        return _derive_two_site_status(design, all_readings)
    violations = tuple(
        violation
        for name, component in design.components.items()
        if component.leading.violations
        for violation in component.leading.violations(
            {member: all_readings[member] for member in design.members_of(name)}
        )
    )
    vip_holder = next((member.host for member, reading in all_readings.items() if reading.role == "holder"), "")
    vital = {name for name, component in design.components.items() if component.vital}
    applied = leave_out_unapplied(all_readings)
    new_components = design.components.keys() - {member.component for member in applied}
    is_vip_new = any("holder" in design.components[name].leading.roles for name in new_components)
    judgement = Judgement(applied, vital, violations, bool(design.spec.edge.vip and not (vip_holder or is_vip_new)))
    return Status(
        cluster=design.spec.name,
        digest=design.digest,
        health=judgement.member_health,
        serving=judgement.vital_health == HEALTHY,
        vip=design.spec.edge.vip or "",
        vip_holder=vip_holder,
        members=tuple(all_readings.items()),
        violations=violations,
        reminders=tuple(_list_reminders(design.spec)),
        judgement=judgement,
    )


def _list_reminders(spec: Spec) -> Iterator[str]:
    if spec.of_kind("backup") and not offsite_folder_of(spec):
        yield "all backups are on the cluster's own servers: add off-site storage under `layers.backup.to`"
    if not any(MonitoringOptions.of(layer).has_alert_receiver for layer in spec.layers.values()):
        yield "nobody is told of a failure: add a receiver under `layers.metrics.alerts`"


def with_traffic(status: Status, traffic: tuple[Traffic, ...]) -> Status:
    """Add the applications' request statistics to a status, and lower its health if customers are not served."""
    health = status.health
    if health != UNSAFE and any(application.is_down for application in traffic):
        health = DOWN
    elif health == HEALTHY and any(application.state != "served" for application in traffic):
        health = DEGRADED
    elif health == HEALTHY and any(application.is_unreachable for application in traffic):
        health = UNKNOWN
    states = {
        each.application: UNKNOWN if each.is_unreachable and not each.problems else each.state for each in traffic
    }
    has_requests = any(application.rate for application in traffic)
    judgement = status.judgement and replace(status.judgement, applications=states, has_requests=has_requests)
    return replace(status, traffic=traffic, health=health, judgement=judgement)


def newest_term(readings: Mapping[Member, Reading]) -> Term:
    """Return the highest term in any reading. If no reading has a term, return term 0, which names no site."""
    term_facts = (reading.facts for reading in readings.values() if SITE_FACT in reading.facts)
    return max((Term(int(facts[TERM_FACT]), facts[SITE_FACT]) for facts in term_facts), default=Term(0, ""))


def _derive_two_site_status(design: Design, readings: Mapping[Member, Reading]) -> Status:
    """Return the status of the site in charge, taking the standby site into account.

    A problem at the standby site makes the cluster degraded, and a violation there makes it unsafe.
    """
    term = newest_term(readings)
    # The site in charge comes first.
    names = sorted((site.name for site in design.spec.sites), key=lambda name: name != term.site)
    active, standby = (derive_status(design.at(name), readings) for name in names)
    layers_writable_at_both = _writable_layers(active) & _writable_layers(standby)
    double_writes = (f"both sites write to {layer}" for layer in sorted(layers_writable_at_both))
    violations = (*active.violations, *standby.violations, *double_writes)
    is_standby_ready = standby.health == HEALTHY and not any(
        reading.facts.get(NOT_READY_FACT) for reading in readings.values()
    )
    health = DEGRADED if active.health == HEALTHY and not is_standby_ready else active.health
    if standby.vip and not standby.vip_holder:
        # The headline shows only the address of the site in charge.
        text = f"the standby site is not ready: no host holds its floating address {standby.vip}"
        member = next(member for member, _ in standby.members if design.components[member.component].kind == "edge")
        readings = {**readings, member: with_warning(readings[member], Code.STANDBY_SITE_NOT_READY, text)}
    facts = (fact for _, reading in standby.members for fact in reading.facts.items())
    return replace(
        active,
        digest=design.digest,
        health=UNSAFE if violations else health,
        serving=active.serving and not violations,
        members=tuple(readings.items()),
        violations=violations,
        judgement=active.judgement and replace(active.judgement, violations=violations),
        term=term if term.site else None,
        behind_s={
            name.removeprefix(BEHIND_PREFIX): float(text) for name, text in facts if name.startswith(BEHIND_PREFIX)
        },
    )


def _writable_layers(status: Status) -> set[str]:
    """Return the layers that accept writes at one site, given that site's status."""
    layer_lists = (reading.facts.get(WRITING_FACT, "") for _, reading in status.members)
    return {layer for layer_list in layer_lists for layer in layer_list.split(", ") if layer}


def replacement_obstacles(design: Design, host: str, readings: Mapping[Member, Reading]) -> tuple[str, ...]:
    """Return the reasons why ``host`` cannot be replaced by an empty machine now, at most one for each member."""
    reasons = []
    design = design.at(design.spec.host(host).site)
    for member in design.members_on(host):
        peer_readings = {peer: readings[peer] for peer in design.members_of(member.component) if peer != member}
        if reason := design.components[member.component].leading.irreplaceable_reason(peer_readings):
            reasons.append(f"{member.name}: {reason}")
    return tuple(reasons)


def summarize_problems(status: Status | None) -> str:
    """Summarize the cluster's problems for a progress message. ``status`` is None before the first answer."""
    if status is None:
        return "no host has answered yet"
    problems = [
        f"{member.name}: {reading.reason or reading.state}"
        for member, reading in status.members
        if reading.state is not State.OK
    ]
    warnings = ((member, warning) for member, reading in status.members for warning in reading.warnings.items())
    problems += [f"{member.name}: {text}" for member, (code, text) in warnings if code in REASON_CODES]
    suffix = f" and {len(problems) - 2} more" if len(problems) > 2 else ""
    summary = "; ".join([*status.violations, *problems[:2]]) + suffix
    return summary or status.health


def with_warning(reading: Reading, code: Code, text: str) -> Reading:
    """Return a reading with one more warning."""
    return replace(reading, warnings=by_code((*reading.warnings.items(), (code, text))))


def unreachable_readings(members: Iterable[Member], reason: str) -> Mapping[Member, Reading]:
    """Return the readings of members whose host does not answer."""
    reading = Reading(State.DOWN, reason=f"host unreachable: {reason}", facts=UNREACHABLE)
    return dict.fromkeys(members, reading)
