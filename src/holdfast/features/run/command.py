"""The commands that run a program in an application's environment, or on servers."""

import asyncio
from pathlib import Path
from typing import Annotated

import typer

from holdfast.cli.options import AppOption, FileOption, Format, OutputOption, emit
from holdfast.cli.terminal import on_interrupt, print_error
from holdfast.common.errors import Exit
from holdfast.core.cluster import Cluster
from holdfast.core.opening import CLUSTER_FILE, cluster_of, open_cluster, open_design, resolve_application
from holdfast.features.run.clients import open_client
from holdfast.features.run.session import program_name, run_in_application
from holdfast.features.run.steps import find_named_hosts, run_on_each_host
from holdfast.testing.drills.faults.targets import candidate_hosts

_SHELL = ("sh", "-c", "command -v bash > /dev/null && exec bash; exec sh")


def app_run(
    command: Annotated[list[str], typer.Argument(help="The command and its arguments, after --.")],
    app: AppOption = "",
    file: FileOption = CLUSTER_FILE,
) -> None:
    """Run a command with an application's files, environment and user, on one of its hosts.

    It gets your standard input, or a terminal if you are at one. Holdfast exits with the command's exit code. The
    command is stopped if the connection breaks.
    """
    cluster, component, suffix = _open_application(file, app)
    raise typer.Exit(run_in_application(cluster, component, command, f"app run{suffix} {program_name(command)}"))


def app_shell(app: AppOption = "", file: FileOption = CLUSTER_FILE) -> None:
    """Open a shell with an application's files, environment and user, as `app run` does for a command."""
    cluster, component, suffix = _open_application(file, app)
    raise typer.Exit(run_in_application(cluster, component, _SHELL, f"app shell{suffix}"))


def app_db(
    arguments: Annotated[list[str] | None, typer.Argument(help="Arguments for the client, after --.")] = None,
    cache: Annotated[str, typer.Option("--cache", help="Open the cache layer of this name instead.")] = "",
    app: AppOption = "",
    file: FileOption = CLUSTER_FILE,
) -> None:
    """Open psql or mariadb on the application's database, at the current leader and with the application's login.

    The client runs on a server. It reads a script from standard input, and stops at the first error.
    """
    cluster, component, suffix = _open_application(file, app)
    label = f"app db{suffix}" + (f" --cache {cache}" if cache else "")
    raise typer.Exit(open_client(cluster, component, cache or "database", arguments or (), label))


def _open_application(file: Path, app: str) -> tuple[Cluster, str, str]:
    """Return the cluster, the application's component, and the option that names the application in the history."""
    cluster = open_cluster(file)
    layer = resolve_application(file, cluster.design.spec, app)
    return cluster, cluster.design.member_name_for(layer), f" --app {app}" if app else ""


def host_exec(
    target: Annotated[
        str, typer.Argument(help="A host, a layer, `all`, or a role such as leader, replica or vip_holder.")
    ],
    command: Annotated[list[str], typer.Argument(help="The command and its arguments, after --.")],
    file: FileOption = CLUSTER_FILE,
    output: OutputOption = Format.TEXT,
) -> None:
    """Run a command as root on one host, on all hosts, or on the hosts that currently have a given role.

    Each line of its output begins with the name of the host. The exit code is the highest one of any host. A host
    that does not answer counts as exit code 3, and the command still runs on the other hosts. Pipes and variables
    need a shell: sh -c '…'.
    """
    design = open_design(file)
    cluster = cluster_of(file, design)
    hosts = find_named_hosts(design, target) or candidate_hosts(target, design, asyncio.run(cluster.status()))
    with on_interrupt("the command may still be running on some hosts"):
        results = asyncio.run(run_on_each_host(cluster, hosts, command, print_live=output is Format.TEXT))
    if output is Format.JSON:
        data = [
            {"host": result.host, "exit_code": result.exit_code, "output": list(result.output)} for result in results
        ]
        emit(output, {"hosts": data}, "")
    for result in results:
        if result.error:
            print_error(result.error)
    raise typer.Exit(max(Exit.DEGRADED if result.exit_code is None else result.exit_code for result in results))
