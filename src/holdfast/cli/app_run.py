"""The ``app run`` command: run a command in an application's environment."""

import asyncio
import re
import sys
from collections.abc import Sequence
from typing import Annotated

import typer

from holdfast.cli.common import CLUSTER_FILE, AppOption, FileOption, cluster_of, open_design, resolve_application
from holdfast.cli.remote_command import connect_to_application, stream_command
from holdfast.cli.terminal import strip_control_chars
from holdfast.runner.cluster import Cluster
from holdfast.runner.errors import RunError


def app_run(
    command: Annotated[list[str], typer.Argument(help="The command and its arguments, after --.")],
    app: AppOption = "",
    file: FileOption = CLUSTER_FILE,
) -> None:
    """Run a command with an application's files, environment and user, on one of its hosts.

    Its output and exit code are those of the command.
    """
    design = open_design(file)
    cluster = cluster_of(file, design)
    layer = resolve_application(file, design.spec, app)
    exit_code = asyncio.run(run_as_application(cluster, design.serving(layer), tuple(command)))
    raise typer.Exit(exit_code)


async def run_as_application(cluster: Cluster, component: str, command: tuple[str, ...]) -> int:
    """Run a command on a host of an application; return its exit code. Raises RunError."""
    async with connect_to_application(cluster, component) as (wire, wrap_argv):
        exit_code = await stream_command(wire, wrap_argv(command), print_lines)
    if exit_code is None:
        raise RunError("the command ended without an exit code")
    return exit_code


def print_lines(lines: Sequence[str]) -> None:
    """Print an application's output, without control characters on a terminal: the application may be compromised."""
    for line in lines:
        typer.echo(strip_control_chars(re.sub(r"\x1b\[[\d;]*m", "", line)) if sys.stdout.isatty() else line)
