"""Power machines on again during a drill (a fault test): `python -m holdfast.testing.lab.power_on PLAN HOST...`.

PLAN is the output of `serialize_plan`, so the command needs no cluster file. This matters if the drill is killed,
because a timer then runs the command to undo the fault. Machines that have been removed in the meantime are skipped.
"""

from collections.abc import Sequence

from holdfast.host import records
from holdfast.testing.lab import machine
from holdfast.testing.lab.computer import run_main
from holdfast.testing.lab.lab import Lab
from holdfast.testing.lab.plan import LabPlan


def main(arguments: Sequence[str]) -> None:
    """Power the machines on and wait until they answer SSH. Raises LabError."""
    plan_json, *hosts = arguments
    plan = records.parse(LabPlan, plan_json)
    if existing_hosts := [host for host in hosts if host in machine.machine_names(plan.name)]:
        Lab(plan, say=lambda message: None).power_on(*existing_hosts)


if __name__ == "__main__":
    run_main(main)
