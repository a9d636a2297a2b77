"""``python -m scripts.soak``: put a lab copy through years of operations and faults."""

import sys
import time
from typing import Annotated

import typer

from holdfast.cli.options import FileOption, SeedOption, YesOption
from holdfast.cli.ownership import files_owned_by_user
from holdfast.cli.terminal import confirm, on_interrupt, print_error, say, show
from holdfast.common.errors import KnownError, UsageError
from holdfast.core.opening import CLUSTER_FILE, is_lab_copy, open_design
from holdfast.state.vault import make_private_folder
from holdfast.testing.drills.steps import choose_seed
from holdfast.testing.lab.computer import require_lab
from holdfast.testing.lab.steps import lab_of
from scripts.soak.errors import SoakError
from scripts.soak.operator import Operator
from scripts.soak.plan import Kind, plan_steps, unsupported_reason
from scripts.soak.record import read_record
from scripts.soak.run import run_soak

_CLEANUP_HINT = "the lab is left as it is; holdfast lab down removes it"


def soak(
    count: Annotated[int, typer.Option("--steps", min=1, help="How many steps.")] = 20,
    only: Annotated[
        list[Kind] | None, typer.Option("--only", metavar="STEP", help="Only this kind of step. May be repeated.")
    ] = None,
    seed: SeedOption = None,
    ignore_record: Annotated[
        bool, typer.Option("--ignore-record", help="Do not prefer sequences of steps that no recorded run had.")
    ] = False,
    file: FileOption = CLUSTER_FILE,
    yes: YesOption = False,
) -> None:
    """Put a lab copy through operations and faults in random order, while clients order and upload.

    After each step nothing may be lost, the cluster must become healthy by itself, and the plan must be empty.
    """
    spec, seed = open_design(file).spec, choose_seed(seed)
    if not is_lab_copy(file):
        raise UsageError(f"{file} is no lab copy, and a soak test destroys servers: run holdfast lab copy FOLDER")
    obstacles = {kind: unsupported_reason(kind, spec) for kind in only or Kind}
    for kind in filter(obstacles.get, obstacles):
        if only:
            raise UsageError(f"--only {kind}: {obstacles[kind]}")
        say(f"without {kind}: {obstacles[kind]}")
    covered_pairs = set() if ignore_record else read_record().steps_before(seed)
    steps = plan_steps(seed, [kind for kind, reason in obstacles.items() if not reason], count, covered_pairs)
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


def main() -> None:
    """Run the soak test. Exit codes are those of Holdfast's commands."""
    app = typer.Typer(add_completion=False, pretty_exceptions_enable=False)
    app.command()(soak)
    try:
        with files_owned_by_user():
            app()
    except KnownError as error:
        print_error(str(error))
        sys.exit(error.exit)


if __name__ == "__main__":
    main()
