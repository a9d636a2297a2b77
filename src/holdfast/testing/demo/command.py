"""The ``lab demo`` command: show a failover on a lab cluster."""

import os
import shlex
import sys
from pathlib import Path

import typer

from holdfast.cli.options import FileOption, Format, OutputOption, TimeoutOption, emit
from holdfast.cli.terminal import say
from holdfast.common.errors import Exit
from holdfast.core.apply import gate
from holdfast.core.design.design import Design
from holdfast.core.opening import CLUSTER_FILE, authority_file, open_design
from holdfast.testing.demo.output import describe_demo
from holdfast.testing.demo.steps import run_demo, write_example
from holdfast.testing.lab.computer import require_lab


def lab_demo(
    file: FileOption = CLUSTER_FILE,
    output: OutputOption = Format.TEXT,
    timeout_s: TimeoutOption = gate.TIMEOUT_S,
) -> None:
    """Set up the cluster in a lab, cut the leader's power while clients place orders, and count lost orders.

    In an empty folder it first writes the example: a cluster file and a small shop.
    """
    if file.name == CLUSTER_FILE.name and file.parent.is_dir() and not any(file.parent.iterdir()):
        require_lab()
        write_example(file.parent)
    design = open_design(file)
    result = run_demo(file, design, timeout_s)
    emit(output, result.as_json(), "\n" + "\n".join(describe_demo(result)) + "\n")
    for line in _suggest_next_steps(file, design):
        say(line)
    if result.promises_kept is None:
        raise typer.Exit(Exit.UNKNOWN)
    raise typer.Exit(Exit.OK if result.promises_kept else Exit.UNSAFE)


def _suggest_next_steps(file: Path, design: Design) -> tuple[str, ...]:
    file_option = "" if file == CLUSTER_FILE else f" -f {shlex.quote(str(file))}"
    # sudo searches only the system's folders for a program, so a holdfast installed elsewhere needs its full path.
    is_installed = sys.argv[0] in ("/usr/bin/holdfast", "/usr/local/bin/holdfast")
    program = "holdfast" if is_installed else shlex.quote(sys.argv[0])
    root_program = f"sudo {program}" if "SUDO_UID" in os.environ else program
    suggestions = {
        f"{program} status{file_option} --watch": "the whole cluster on one page",
        f"{program} drill list{file_option}": "the disasters that drills can simulate",
        f"{root_program} drill prove{file_option}": "run a dozen drills, and write a report",
        f"{program} switchover{file_option}": "move the database leader in a planned way",
        f"{root_program} lab power off NAME{file_option}": "cut a machine's power; lab power on restores it",
        f"{program} show topology{file_option} --svg FILE": "a picture of the cluster",
        f"{root_program} lab down{file_option}": "remove the machines",
    }
    width = max(map(len, suggestions))
    return (
        f"Everything is left running. The shop: https://{design.spec.edge.vip}/",
        f"  (its certificate is signed by this cluster's own CA: {authority_file(file)})",
        "Next:",
        *(f"  {command:<{width}}   {purpose}" for command, purpose in suggestions.items()),
    )
