"""The environment of a drill: the cluster, the connections to it, and the hypervisor of its machines."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from pathlib import Path

from holdfast.core.contract.hooks.faults import Fault, Hypervisor
from holdfast.core.design.design import Design
from holdfast.core.fleet import Connect
from holdfast.testing.drills.maintenance import Maintenance
from holdfast.testing.drills.scenario import Scenario


@dataclass(frozen=True, slots=True)
class Environment:
    """A cluster and the means to inject faults into it.

    - ``faults``: the faults that can be injected, by name.
    - ``connect``: opens a connection to a host.
    - ``hypervisor``: None unless Holdfast controls the machines, as it does in a lab (a local test cluster).
    - ``secrets``: the vault's secrets, by name.
    - ``secret_names``: maps each secret's value to the name that replaces it in saved logs.
    - ``ca``: the CA's certificate file.
    - ``say``: prints a line that stays on the screen.
    - ``show_status``: shows a status line, which the next call replaces.
    - ``maintenance``: the operations, such as a switchover, that can run during a drill, by name.
    - ``max_outage_s``: all faults are undone immediately if no write has been acknowledged for this long.
    """

    design: Design
    faults: Mapping[str, Fault]
    connect: Connect
    hypervisor: Hypervisor | None
    secrets: Mapping[str, str]
    secret_names: Mapping[str, str]
    ca: Path
    say: Callable[[str], None]
    show_status: Callable[[str], None]
    maintenance: Mapping[str, Maintenance] = field(default_factory=dict)
    max_outage_s: float = 120.0


def find_obstacle(scenario: Scenario, environment: Environment) -> str:
    """Return the reason why a scenario cannot run in this environment, or "" if it can."""
    for planned_fault in scenario.faults:
        fault = environment.faults[planned_fault.fault]
        if fault.needs and environment.hypervisor is None:
            return f"{fault.name} needs control of the hypervisor ({', '.join(fault.needs)}): only a lab has it"
        for capability in fault.needs:
            if environment.hypervisor and (reason := environment.hypervisor.unavailable_reason(capability)):
                return reason
    if scenario.maintenance and scenario.maintenance not in environment.maintenance:
        return f"this environment cannot run a {scenario.maintenance} during a drill"
    return ""
