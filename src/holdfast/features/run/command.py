"""The commands ``app run`` and ``host exec``: run a command in an application's environment, or on servers."""

import asyncio
from typing import Annotated

import typer

from holdfast.cli.options import AppOption, FileOption, Format, OutputOption, emit
from holdfast.cli.terminal import on_interrupt, print_error
from holdfast.common.errors import Exit
from holdfast.core.opening import CLUSTER_FILE, cluster_of, open_cluster, open_design, resolve_application
from holdfast.features.run.steps import find_named_hosts, run_as_application, run_on_each_host
from holdfast.testing.drills.faults.targets import candidate_hosts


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
