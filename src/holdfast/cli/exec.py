"""The verb that runs a command on servers, found by what they are at this moment."""

import asyncio
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Annotated

import typer

from holdfast.cli.common import CLUSTER_FILE, FileOption, cluster_of, open_design
from holdfast.cli.remote_command import follow
from holdfast.cli.terminal import Format, OutputOption, complain, emit, under_way
from holdfast.design.design import Design
from holdfast.drills.faults.targets import every_host
from holdfast.model.errors import Exit
from holdfast.runner.cluster import Cluster
from holdfast.wire.base import WireError


@dataclass(frozen=True, slots=True)
class Done:
    """What a command did on one host; ``exit_code`` is None when it cannot be told, and ``why`` says why."""

    host: str
    exit_code: int | None
    output: Sequence[str]
    why: str = ""


def exec(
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
    hosts = _fixed(design, target) or every_host(target, design, asyncio.run(cluster.status()))
    with under_way("the command may still be running on some hosts"):
        done = asyncio.run(_on_all(cluster, hosts, command, live=output is Format.TEXT))
    if output is Format.JSON:
        data = [{"host": each.host, "exit_code": each.exit_code, "output": list(each.output)} for each in done]
        emit(output, {"schema_version": 1, "hosts": data}, "")
    for each in done:
        if each.why:
            complain(each.why)
    raise typer.Exit(max(Exit.DEGRADED if each.exit_code is None else each.exit_code for each in done))


def _fixed(design: Design, target: str) -> tuple[str, ...]:
    """Return the hosts of a word that means the same in any state of the cluster; none for a role."""
    every = tuple(host.name for host in design.spec.hosts)
    layers = {name: layer.hosts for name, layer in design.spec.layers.items()}
    return {**layers, "all": every, **{name: (name,) for name in every}}.get(target, ())


async def _on_all(cluster: Cluster, hosts: Sequence[str], command: Sequence[str], live: bool) -> list[Done]:
    return await asyncio.gather(*(_on_one(cluster, host, command, live) for host in hosts))


async def _on_one(cluster: Cluster, host: str, command: Sequence[str], live: bool) -> Done:
    """Run a command on one host; ``live``: print its output as it comes."""
    heard: list[str] = []

    def hear(lines: Sequence[str]) -> None:
        heard.extend(lines)
        for line in lines if live else ():
            typer.echo(f"{host}: {line}")

    try:
        wire = await cluster.connect(host)
        try:
            code = await follow(wire, command, hear)
        finally:
            await wire.close()
    except WireError as error:
        return Done(host, None, heard, str(error))
    return Done(host, code, heard, "" if code is not None else f"{host}: the command ended without an exit code")
