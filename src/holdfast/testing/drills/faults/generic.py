"""Faults that apply to any software: killing or suspending a systemd unit, and breaking a machine or its network.

A *component* is one program that Holdfast installs, such as a database. A *member* is one component on one host.
"""

from collections.abc import Callable, Iterable

from holdfast.core.contract.hooks.faults import Fault, Injection
from holdfast.core.contract.member import Member
from holdfast.core.contract.parts import File, Unit
from holdfast.core.design.design import Design
from holdfast.engines.fault_injections import hang_unit, keep_down, kill_unit, on_each_host, restart_unit
from holdfast.testing.drills.faults.machines import SERVICE_PROMISE, machine_faults
from holdfast.testing.drills.faults.partitions import partial_partition_faults
from holdfast.testing.drills.faults.targets import members_offering, qualify_target

# Maps a kind of service to the target that selects the host for its faults. The module `targets` explains the values.
_TARGET_OF_KIND = {
    "sql": "leader",
    "dcs": "dcs_leader",
    "cache": "cache_primary",
    "cache-shard": "cache_shard",
    "http": "app",
    "entry": "vip_holder",
}
_CACHE_PROMISE = (
    "clients are served within the promised time; the cache may lose its latest writes, but nothing else is lost"
)


def generic_faults(design: Design) -> tuple[Fault, ...]:
    """Return the faults of every member's units and of every machine."""
    return (*_member_faults(design), *machine_faults(), *partial_partition_faults(design))


def _member_faults(design: Design) -> Iterable[Fault]:
    for name in design.components:
        units = _service_units(design, name)
        for unit, hosts in units.items():
            prefix, target = _fault_prefix(name, unit, units), _default_target(design, name)
            yield from (_unit_fault(prefix, action, unit, hosts, target) for action in _ACTIONS)


def member_fault_name(design: Design, component: str, action: str) -> str:
    """Return the name of the fault that applies an action (``kill``, ``hang``, …) to the main unit of a component."""
    units = _service_units(design, component)
    main_unit = next(iter(units), "")
    return f"{_fault_prefix(component, main_unit, units)}-{action}"


def _service_units(design: Design, component: str) -> dict[str, frozenset[str]]:
    """Return the long-running systemd units of a component, the main one first, with the hosts of each."""
    hosts_by_unit: dict[str, frozenset[str]] = {}
    # Start with the member that has the most parts (files, units and so on), because that member has the main unit.
    # A smaller member, such as an arbitrator that only votes in elections, may lack it.
    for member in sorted(design.members_of(component), key=lambda candidate: -len(design.parts[candidate])):
        for part in design.parts[member]:
            if isinstance(part, Unit) and part.running and _is_long_running(design, member, part.name):
                hosts_by_unit[part.name] = hosts_by_unit.get(part.name, frozenset()) | {member.host}
    return hosts_by_unit


def _is_long_running(design: Design, member: Member, unit: str) -> bool:
    path = f"/etc/systemd/system/{unit}"
    return unit.endswith(".service") and not any(
        isinstance(part, File) and part.path == path and "Type=oneshot" in part.content
        for part in design.parts[member]
    )


def _fault_prefix(component: str, unit: str, units: Iterable[str]) -> str:
    """Return the prefix for the names of a unit's faults. ``units`` are all units of the component.

    The prefix is the component's name. If the component has several units, the unit's name is appended.
    """
    stem = unit.removesuffix(".service")
    # Units named *-site or *-guard appear only when the cluster gets a second site or host. They are not counted, so
    # that adding a site or a host does not rename the existing faults.
    counted_units = [name for name in units if not name.endswith(("-site.service", "-guard.service"))]
    if not counted_units or counted_units == [unit] or stem == component:
        return component
    return stem if stem.startswith(f"{component}-") else f"{component}-{stem}"


def _default_target(design: Design, component: str) -> str:
    """Return the target that selects the host for a component's faults.

    The target depends on the service that the component offers, or else on a service that it uses on its own host.
    """
    for kind, target in _TARGET_OF_KIND.items():
        if any(member.component == component for member in members_offering(design, kind)):
            return qualify_target(target, design, component)
    if design.components[component].system:
        # A system component runs on every host. The target "other" is the host with the fewest leading roles.
        return "other"
    for binding in design.bindings:
        if binding.client.component == component and binding.need.scope == "here":
            return _TARGET_OF_KIND.get(binding.offer.kind, "app")
    return "app"


# For each action on a unit: the function that builds the injection, the fault's title, and its diagnosis (what an
# operator should conclude). The texts are formatted twice: first with the unit, and later with the hosts.
_ACTIONS: dict[str, tuple[Callable[[str, str], Injection], str, str]] = {
    "kill": (
        kill_unit,
        "kill {unit} on {{hosts}} with all its processes",
        "{unit} on {{hosts}} was killed by signal 9; systemd started it again",
    ),
    "hang": (
        hang_unit,
        "suspend {unit} on {{hosts}} (SIGSTOP)",
        "{unit} on {{hosts}} does not respond: its processes are stopped",
    ),
    "restart": (restart_unit, "restart {unit} on {{hosts}}", "{unit} on {{hosts}} was restarted by an operator"),
    "down": (
        keep_down,
        "kill {unit} on {{hosts}} and keep it from starting",
        "{unit} on {{hosts}} does not run and is not started again",
    ),
}


def _unit_fault(prefix: str, action: str, unit: str, hosts: frozenset[str], target: str) -> Fault:
    make_injection, title, diagnosis = _ACTIONS[action]
    promise = _CACHE_PROMISE if target == "cache_primary" else SERVICE_PROMISE
    injections = on_each_host(hosts, lambda host: make_injection(host, unit))
    return Fault(
        f"{prefix}-{action}", title.format(unit=unit), target, promise, diagnosis.format(unit=unit), injections
    )
