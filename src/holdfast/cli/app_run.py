"""The ``app run`` command: run a command in an application's environment."""

import asyncio
from typing import Annotated

import typer

from holdfast.cli.common import AppOption, FileOption
from holdfast.workflows.clusters import CLUSTER_FILE, open_cluster, resolve_application
from holdfast.workflows.remote_command import run_as_application


def app_run(
    command: Annotated[list[str], typer.Argument(help="The command and its arguments, after --.")],
    app: AppOption = "",
    file: FileOption = CLUSTER_FILE,
) -> None:
    """Run a command with an application's files, environment and user, on one of its hosts.

    Holdfast prints the command's output, and exits with the command's exit code.
    """
    cluster = open_cluster(file)
    component = cluster.design.member_name_for(resolve_application(file, cluster.design.spec, app))
    raise typer.Exit(asyncio.run(run_as_application(cluster, component, tuple(command))))
