"""The ``check servers`` command, which examines new servers. Plan and apply run the same checks."""

import asyncio

import typer

from holdfast.cli.options import FileOption, Format, OutputOption, WithoutOption, emit
from holdfast.common.errors import Exit
from holdfast.core.opening import CLUSTER_FILE, open_cluster
from holdfast.core.preflight.output import preflight_lines
from holdfast.core.preflight.steps import examine_servers


def check_servers(
    file: FileOption = CLUSTER_FILE, output: OutputOption = Format.TEXT, without: WithoutOption = None
) -> None:
    """Check that new servers and their network are fit for the cluster. It changes nothing.

    holdfast plan and holdfast apply run the same checks on hosts that are not set up yet. The mail server is
    tried from the other hosts too. The exit code is 7 if a server is refused; warnings do not affect it.
    """
    result = asyncio.run(examine_servers(open_cluster(file, without=without)))
    emit(output, result.as_json(), preflight_lines(result))
    raise typer.Exit(Exit.UNFIT if result.blocks_apply else Exit.OK)
