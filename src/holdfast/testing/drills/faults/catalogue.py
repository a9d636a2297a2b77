"""The catalogue: the faults that can be injected into a cluster, and the drills (scenarios) that use them.

A *known disaster* is a kind of failure that a cluster should survive. Each has a code, such as ``A1`` for a crash of
the database's leader. Faults and scenarios list the codes of the disasters that they simulate.
"""

import re
from collections.abc import Mapping
from dataclasses import replace

from holdfast.core.contract.hooks.faults import Fault
from holdfast.core.design.design import Design
from holdfast.testing.drills.faults.generic import generic_faults, member_fault_name
from holdfast.testing.drills.faults.scenarios import SCENARIOS
from holdfast.testing.drills.faults.targets import (
    is_additional_layer,
    is_target_possible,
    members_offering,
    qualify_target,
)
from holdfast.testing.drills.record import Unsupported
from holdfast.testing.drills.scenario import PlannedFault, Scenario

# The reasons why no drill simulates a disaster; see `_UNSUPPORTED`.
NEEDS_BACKUPS = "the cluster file has no backup layer that stores backups on the cluster's own hosts"
NEEDS_RESTORE = "a restore discards writes, which a drill would count as lost: try holdfast restore on a lab"
NEEDS_LOGS = "no drill simulates it; if there is a logs layer, run `holdfast lab power off` for both log servers"
_NO_IO_ERRORS = "I/O errors cannot be injected into a running server: the servers have no strace and no device mapper"
_NO_CLOCK = "the machines share one clock, and a server's clock cannot be set back safely"


def faults_of(design: Design) -> tuple[Fault, ...]:
    """Return every fault of a design, sorted by name. Raises ValueError when two have the same name."""
    engine_faults = (
        _adapt_to_layer(fault, design, engine_name=component.name, instance_name=name)
        for name, component in design.components.items()
        for fault in component.drills.faults(tuple(design.contexts[member] for member in design.members_of(name)))
    )
    faults = tuple(sorted((*generic_faults(design), *engine_faults), key=lambda fault: fault.name))
    names = [fault.name for fault in faults]
    if duplicates := sorted({name for name in names if names.count(name) > 1}):
        raise ValueError(f"two faults have the name {duplicates[0]}")
    return faults


def _adapt_to_layer(fault: Fault, design: Design, *, engine_name: str, instance_name: str) -> Fault:
    """Adapt an engine's fault to one layer: in a layer called news, ``ENGINE-memory`` becomes ``news-memory``.

    A layer is one database, cache or application of the cluster, and its engine is the software that it runs.
    ``instance_name`` is the layer's custom name if it has one, and otherwise the engine's name.
    """
    return replace(
        fault,
        name=re.sub(f"^{engine_name}-", f"{instance_name}-", fault.name),
        target=qualify_target(fault.target, design, instance_name),
        # The faults of a second database or cache cover no known disaster, because a drill's clients use only the
        # default one.
        codes=() if is_additional_layer(design, instance_name) else fault.codes,
    )


def scenarios(design: Design) -> tuple[Scenario, ...]:
    """Return the predefined and the single-fault drills that a design supports, sorted by name.

    A drill is left out if its faults need a layer that the design lacks.
    """
    faults = {fault.name: fault for fault in faults_of(design)}
    predefined_drills = tuple(
        scenario for template in SCENARIOS if (scenario := _bind_scenario(template, design, faults))
    )
    covered_codes = {code for template in SCENARIOS for code in template.codes}
    # A fault gets a drill of its own if ``is_drill`` is set, or if it simulates a disaster that no scenario covers.
    standalone_faults = (fault for fault in faults.values() if fault.is_drill or set(fault.codes) - covered_codes)
    single_fault_drills = (
        _single_fault_scenario(fault) for fault in standalone_faults if is_target_possible(fault.target, design)
    )
    return tuple(sorted((*predefined_drills, *single_fault_drills), key=lambda scenario: scenario.name))


def _bind_scenario(template: Scenario, design: Design, faults: Mapping[str, Fault]) -> Scenario | None:
    """Resolve a scenario's faults for a design; return None if the design lacks something it needs."""
    if template.uses_both_sites and not design.spec.sites:
        return None
    if template.crowd_s:
        has_visitors = design.spec.edge.vip and members_offering(design, "http")
        return replace(template, must_keep_leader=bool(design.spec.hosts_of("database"))) if has_visitors else None
    bound_faults = []
    for planned_fault in template.faults:
        name = _resolve_fault_name(planned_fault.fault, design, faults)
        if name not in faults or not is_target_possible(planned_fault.target, design):
            return None
        bound_faults.append(replace(planned_fault, fault=name))
    # A drill without faults needs either a second site or a database.
    is_applicable = template.faults or template.uses_both_sites or design.spec.hosts_of("database")
    return replace(template, faults=tuple(bound_faults)) if is_applicable else None


def _resolve_fault_name(reference: str, design: Design, faults: Mapping[str, Fault]) -> str:
    """Return the name of the fault that ``reference`` refers to, or "" if a code or a kind matches no fault.

    A reference is a kind of service and an action (``sql:kill``), a disaster's code (``#A1``), or a fault's name.
    """
    if reference.startswith("#"):
        return next((name for name, fault in faults.items() if reference[1:] in fault.codes), "")
    kind, colon, action = reference.partition(":")
    if not colon:
        return reference
    component = _find_vip_component(design) if kind == "vip" else default_component(design, kind)
    return member_fault_name(design, component, action) if component else ""


def default_component(design: Design, kind: str) -> str:
    """Return the component that a drill's clients use for a kind of service, or ""."""
    components = (member.component for member in members_offering(design, kind))
    return next((component for component in components if not is_additional_layer(design, component)), "")


def _find_vip_component(design: Design) -> str:
    """Return the component that moves the floating address.

    That component is recognised by two properties. It needs the load balancer (a service of the kind ``entry``) on
    its own host, and it is ``vital``, meaning that customers depend on it. The second property excludes the component
    that orders certificates, which also needs the local load balancer.
    """
    local_entry_bindings = (
        binding for binding in design.bindings if binding.offer.kind == "entry" and binding.need.scope == "here"
    )
    components = (binding.client.component for binding in local_entry_bindings)
    return next((component for component in components if design.components[component].vital), "")


def _single_fault_scenario(fault: Fault) -> Scenario:
    planned_fault = PlannedFault(fault.name, fault.target)
    title = fault.title.format(hosts=describe_target(fault.target))
    return Scenario(fault.name, title, (planned_fault,), fault.codes, fault.promise, is_in_fast_suite=fault.fast)


def describe_target(target: str) -> str:
    """Format a target for use in a sentence."""
    return " and ".join(map(_describe_single_target, target.split("+")))


def _describe_single_target(target: str) -> str:
    component, _, role = target.rpartition(":")
    if role == "everyone":
        return "all hosts"
    return f"the {role.replace('_', ' ')}" + (f" of {component}" if component else "")


def unsupported_faults(design: Design) -> tuple[Unsupported, ...]:
    """Return the known disasters that no drill of a design simulates, each with the reason."""
    covered_codes = {code for scenario in scenarios(design) for code in scenario.codes}
    return tuple(disaster for disaster in _UNSUPPORTED if not covered_codes.intersection(disaster.codes))


# Known disasters that some designs have no drill for: code, description, reason.
_UNSUPPORTED = tuple(
    Unsupported(code, title, (code,), reason)
    for code, title, reason in (
        ("D5", "the disk answers a sync with an error", _NO_IO_ERRORS),
        ("E7", "a clock jumps", _NO_CLOCK),
        ("F4", "a table is dropped", NEEDS_RESTORE),
        ("G1", "the backup storage is unreachable", NEEDS_BACKUPS),
        ("G2", "a backup is damaged", NEEDS_BACKUPS),
        ("G3", "a restore is needed", NEEDS_RESTORE),
        ("G4", "the password of the backups is wrong", NEEDS_BACKUPS),
        ("G5", "the log server is down", NEEDS_LOGS),
    )
)
