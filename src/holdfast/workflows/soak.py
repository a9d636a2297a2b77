"""Plan a soak test, and run it on a lab copy."""

import time
from collections.abc import Sequence
from pathlib import Path

from holdfast.lab.computer import require_lab
from holdfast.model.errors import UsageError
from holdfast.runner.vault import make_private_folder
from holdfast.soak.errors import SoakError
from holdfast.soak.operator import Operator
from holdfast.soak.plan import Kind, plan_steps, unsupported_reason
from holdfast.soak.record import read_record
from holdfast.soak.run import run_soak
from holdfast.views.terminal import confirm, on_interrupt, say, show
from holdfast.workflows.clusters import is_lab_copy, open_design
from holdfast.workflows.lab import lab_of

_CLEANUP_HINT = "the lab is left as it is; holdfast lab down removes it"


def soak_lab_copy(file: Path, count: int, only: Sequence[Kind], seed: int, yes: bool) -> None:
    """Run ``count`` steps, of the kinds in ``only`` or of all, after confirmation. Raises UsageError, SoakError."""
    spec = open_design(file).spec
    if not is_lab_copy(file):
        raise UsageError(f"{file} is no lab copy, and a soak test destroys servers: run holdfast lab copy FOLDER")
    obstacles = {kind: unsupported_reason(kind, spec) for kind in only or Kind}
    for kind in filter(obstacles.get, obstacles):
        if only:
            raise UsageError(f"--only {kind}: {obstacles[kind]}")
        say(f"without {kind}: {obstacles[kind]}")
    steps = plan_steps(
        seed, [kind for kind, reason in obstacles.items() if not reason], count, read_record().steps_before(seed)
    )
    show("\n".join((f"seed {seed}", *map(str, steps))))
    require_lab()
    confirm("This edits the copy's file, replaces its machines and rewinds its databases. Go on?", yes)
    folder = file.resolve().parent / time.strftime(f"soak-{seed}-%Y%m%d-%H%M%S")
    make_private_folder(folder)
    operator = Operator(file.resolve(), folder / "commands.log", lambda: lab_of(file, open_design(file)))
    say(f"setting the cluster up; every command and its output goes to {operator.log}")
    try:
        with on_interrupt(_CLEANUP_HINT):
            run_soak(operator, steps, show)
    except SoakError as error:
        raise type(error)(f"{error}\nthat was seed {seed}; {_CLEANUP_HINT}") from None
    say(f"seed {seed} has passed. Next: holdfast lab down")
