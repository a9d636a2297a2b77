"""The ``host exec`` command: run a command on servers selected by name, layer or current role."""

import asyncio
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Annotated

import typer

from holdfast.cli.common import CLUSTER_FILE, FileOption, cluster_of, open_design
from holdfast.cli.remote_command import stream_command
from holdfast.cli.terminal import Format, OutputOption, emit, on_interrupt, print_error
from holdfast.design.design import Design
from holdfast.drills.faults.targets import candidate_hosts
from holdfast.model.errors import Exit
from holdfast.runner.cluster import Cluster
from holdfast.wire.base import WireError


@dataclass(frozen=True, slots=True)
class HostResult:
    """The result of a command on one host. If ``exit_code`` is None (unknown), ``why`` gives the reason."""

    host: str
    exit_code: int | None
    output: Sequence[str]
    why: str = ""


def host_exec(
    target: Annotated[
        str, typer.Argument(help="A host, a layer, `all`, or a role such as leader, replica or vip_holder.")
    ],
    command: Annotated[list[str], typer.Argument(help="The command and its arguments, after --.")],
    file: FileOption = CLUSTER_FILE,
    output: OutputOption = Format.TEXT,
) -> None:
    """Run a command as root on one host, on all, or on the hosts that have a role now.

    Each line of its output begins with the name of the host. The exit code is the highest of all hosts'; a host that
    does not answer counts as 3, and the others go on without it. Pipes and variables need a shell: sh -c '…'.
    """
    design = open_design(file)
    cluster = cluster_of(file, design)
    hosts = _static_hosts(design, target) or candidate_hosts(target, design, asyncio.run(cluster.status()))
    with on_interrupt("the command may still be running on some hosts"):
        results = asyncio.run(_run_on_hosts(cluster, hosts, command, live=output is Format.TEXT))
    if output is Format.JSON:
        data = [
            {"host": result.host, "exit_code": result.exit_code, "output": list(result.output)} for result in results
        ]
        emit(output, {"schema_version": 1, "hosts": data}, "")
    for result in results:
        if result.why:
            print_error(result.why)
    raise typer.Exit(max(Exit.DEGRADED if result.exit_code is None else result.exit_code for result in results))


def _static_hosts(design: Design, target: str) -> tuple[str, ...]:
    """Return the hosts for a host name, a layer or ``all``; none for a role, which depends on the status."""
    all_hosts = tuple(host.name for host in design.spec.hosts)
    layers = {name: layer.hosts for name, layer in design.spec.layers.items()}
    return {**layers, "all": all_hosts, **{name: (name,) for name in all_hosts}}.get(target, ())


async def _run_on_hosts(
    cluster: Cluster, hosts: Sequence[str], command: Sequence[str], live: bool
) -> list[HostResult]:
    return await asyncio.gather(*(_run_on_host(cluster, host, command, live) for host in hosts))


async def _run_on_host(cluster: Cluster, host: str, command: Sequence[str], live: bool) -> HostResult:
    """Run a command on one host. With ``live``, print its output as it arrives."""
    output_lines: list[str] = []

    def on_output(lines: Sequence[str]) -> None:
        output_lines.extend(lines)
        for line in lines if live else ():
            typer.echo(f"{host}: {line}")

    try:
        wire = await cluster.connect(host)
        try:
            code = await stream_command(wire, command, on_output)
        finally:
            await wire.close()
    except WireError as error:
        return HostResult(host, None, output_lines, str(error))
    return HostResult(
        host, code, output_lines, "" if code is not None else f"{host}: the command ended without an exit code"
    )
