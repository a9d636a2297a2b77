"""The verb that moves a lead in a planned way."""

import asyncio
from typing import Annotated

import typer

from holdfast.cli.changes import perform
from holdfast.cli.common import CLUSTER_FILE, FileOption, TimeoutOption, cluster_of, open_design, site_in_charge
from holdfast.cli.terminal import YesOption, say, show
from holdfast.design.design import Design
from holdfast.runner import gate
from holdfast.runner.errors import RunError
from holdfast.runner.gate import in_roles
from holdfast.runner.operation import switchover_of
from holdfast.views.changes import step_lines


def switchover(
    to: Annotated[str, typer.Option("--to", help="The new leader; by default any healthy host.")] = "",
    layer: Annotated[str, typer.Option("--layer", help="The layer whose leader moves.")] = "database",
    file: FileOption = CLUSTER_FILE,
    yes: YesOption = False,
    timeout_s: TimeoutOption = gate.RESTART_TIMEOUT_S,
) -> None:
    """Move the leader to another host (a planned switchover)."""
    design = open_design(file)
    component = _leading_engine(design, layer)
    cluster = cluster_of(file, design, timeout_s)
    site = site_in_charge(cluster)
    members = design.at(site).of(component)
    hosts = [member.host for member in members]
    if to and to not in hosts:
        where = site and f"at {site}, which is in charge, "
        raise RunError(f"{where}{component} does not run on {to}; it runs on {', '.join(hosts)}")
    operation = switchover_of(design, component, to, asyncio.run(cluster.observe(members)))
    for step in operation.steps:
        show(step_lines(step))
    if operation.steps:
        perform(cluster, operation, yes)
    now = in_roles(asyncio.run(cluster.observe(members)), design.components[component].leading.roles)
    say(f"{', '.join(member.name for member in now) or 'nobody'} leads now. Next: holdfast status")


def _leading_engine(design: Design, layer: str) -> str:
    engine = design.serving(layer)
    if not engine or design.components[engine].leading.switchover is None:
        able = [name for name in design.spec.layers if design.components[design.serving(name)].leading.switchover]
        raise RunError(f"layer {layer} has no leader that can be switched over; these have: {', '.join(able)}")
    return engine
