"""The ``show topology`` command: draw a cluster."""

import asyncio
from pathlib import Path
from typing import Annotated

import typer

from holdfast.cli.common import FileOption
from holdfast.cli.terminal import Format, OutputOption, emit
from holdfast.design.design import to_json_data
from holdfast.model.errors import UsageError
from holdfast.views.svg import topology_svg
from holdfast.views.terminal import say
from holdfast.views.topology import topology_text
from holdfast.workflows.clusters import CLUSTER_FILE, cluster_of, open_design

STDOUT = Path("-")


def show_topology(
    file: FileOption = CLUSTER_FILE,
    output: OutputOption = Format.TEXT,
    svg: Annotated[Path | None, typer.Option("--svg", help="Write a picture to this file; - is stdout.")] = None,
    live: Annotated[bool, typer.Option("--live", help="Colour the picture by the present state.")] = False,
) -> None:
    """Draw hosts, members and who talks to whom."""
    if live and svg is None:
        raise UsageError("--live colours a picture: add --svg FILE (holdfast status shows the state as text)")
    design = open_design(file)
    if svg is not None:
        status = asyncio.run(cluster_of(file, design).status()) if live else None
        svg_text = topology_svg(design, status)
        if svg == STDOUT:
            typer.echo(svg_text)
            return
        svg.write_text(svg_text)
        say(f"drawn: {svg}")
        return
    data = {
        "schema_version": 1,
        "cluster": design.spec.name,
        "digest": design.digest,
        "hosts": [to_json_data(host) for host in design.spec.hosts],
        "members": [member.name for member in design.members],
        "flows": [to_json_data(flow) for flow in design.flows],
        "stages": [list(stage) for stage in design.stages],
    }
    emit(output, data, topology_text(design))
