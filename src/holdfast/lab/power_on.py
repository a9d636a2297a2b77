"""Power given back to machines as a command of its own, for faults: `python -m holdfast.lab.power_on PLAN HOST...`.

PLAN is what `plan_text` returns. A dead man's switch needs no cluster file for it; a machine that was removed
meanwhile needs no power.
"""

from collections.abc import Sequence

from holdfast.lab import machine
from holdfast.lab.computer import run_main
from holdfast.lab.lab import Lab
from holdfast.lab.plan import plan_of


def main(arguments: Sequence[str]) -> None:
    """Give the power back and wait until the machines answer SSH. Raises LabError."""
    text, *hosts = arguments
    plan = plan_of(text)
    if made := [host for host in hosts if host in machine.names(plan.name)]:
        Lab(plan, lambda said: None).power_on(*made)


if __name__ == "__main__":
    run_main(main)
