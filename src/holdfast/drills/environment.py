"""Where drills are run: the cluster, the ways to it, and what lies under its machines."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from pathlib import Path

from holdfast.design.design import Design
from holdfast.drills.maintenance import Maintenance
from holdfast.drills.scenario import Scenario
from holdfast.model.fault import Fault, Hypervisor
from holdfast.runner.fleet import Connect


@dataclass(frozen=True, slots=True)
class Environment:
    """The cluster and what it takes to break it. ``hypervisor``: what runs its machines, None when that is not ours.

    ``connect`` opens a wire to a place. ``values``: the vault's, ``hidden``: secret → name for journals.
    ``maintenance``: what an operator can do meanwhile, by name. ``say``: a sentence that stays; ``live``: one that
    the next replaces. ``stop_s``: the stop condition; when no order and no SQL write was acknowledged for so long,
    the faults are healed at once.
    """

    design: Design
    faults: Mapping[str, Fault]
    connect: Connect
    hypervisor: Hypervisor | None
    values: Mapping[str, str]
    hidden: Mapping[str, str]
    ca: Path
    say: Callable[[str], None]
    live: Callable[[str], None]
    maintenance: Mapping[str, Maintenance] = field(default_factory=dict)
    stop_s: float = 120.0


def obstacle(scenario: Scenario, environment: Environment) -> str:
    """Return why a scenario cannot be run here, "" when it can."""
    for planned in scenario.faults:
        fault = environment.faults[planned.fault]
        if fault.needs and environment.hypervisor is None:
            return f"{fault.name} needs control of the hypervisor ({', '.join(fault.needs)}): only a lab has it"
        for need in fault.needs:
            if environment.hypervisor and (why := environment.hypervisor.lacks(need)):
                return why
    if scenario.during and scenario.during not in environment.maintenance:
        return f"nothing here can do a {scenario.during} meanwhile"
    return ""
