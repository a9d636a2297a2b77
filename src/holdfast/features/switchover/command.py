"""The ``switchover`` command: a planned change of leader."""

from typing import Annotated

import typer

from holdfast.cli.options import FileOption, TimeoutOption, YesOption
from holdfast.core.apply import gate
from holdfast.core.opening import CLUSTER_FILE, open_cluster
from holdfast.features.switchover.steps import switch_over


def switchover(
    to: Annotated[str, typer.Option("--to", help="The new leader; by default any healthy host.")] = "",
    layer: Annotated[str, typer.Option("--layer", help="The layer whose leader moves.")] = "database",
    file: FileOption = CLUSTER_FILE,
    yes: YesOption = False,
    timeout_s: TimeoutOption = gate.RESTART_TIMEOUT_S,
) -> None:
    """Move the leader to another host (a planned switchover)."""
    switch_over(open_cluster(file, timeout_s), layer, to, yes)
