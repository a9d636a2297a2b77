"""The raw data collected during a drill."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from holdfast.testing.drills.clients.loads import Loads
from holdfast.testing.drills.maintenance import MaintenanceResult
from holdfast.testing.drills.monitoring.monitor import Observations
from holdfast.testing.drills.record import InjectedFault
from holdfast.testing.drills.scenario import Scenario
from holdfast.testing.load.crowd import Crowd


@dataclass(frozen=True, slots=True)
class DrillRun:
    """The raw data of a drill, from which its verdict is derived. Times are on the drill's clock.

    - ``fault_s``, ``healed_s``: when the faults began, and when the last one was undone.
    - ``diagnoses``: for each fault, a sentence that says what an operator should have concluded.
    - ``recovery_s``: the time from ``healed_s`` to recovery, or None if the cluster did not recover.
    - ``stop_reason``: why the drill was stopped early, or "".
    - ``read_errors``: the error for each server or client whose data could not be read back at the end.
    - ``site_lost_s``: when the failover to the other site began, or None if no site was abandoned.
    - ``crowds``: the steps in which a crowd grew, and last the crowd that was held.
    """

    scenario: Scenario
    seed: int
    length_s: float
    fault_s: float
    healed_s: float
    faults: tuple[InjectedFault, ...]
    diagnoses: tuple[str, ...]
    recovery_s: float | None
    stop_reason: str
    maintenance: MaintenanceResult
    read_errors: Mapping[str, str]
    loads: Loads
    observations: Observations
    site_lost_s: float | None
    crowds: Sequence[Crowd] = ()
