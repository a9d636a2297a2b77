"""The ``app restart`` command: a rolling restart of one layer."""

from typing import Annotated

import typer

from holdfast.cli.options import FileOption, TimeoutOption, WithoutOption, YesOption
from holdfast.cli.terminal import say
from holdfast.common.errors import UsageError
from holdfast.core.apply import gate
from holdfast.core.apply.steps import show_and_perform
from holdfast.core.opening import CLUSTER_FILE, open_cluster
from holdfast.core.operation import Operation, Restart


def app_restart(
    layer: Annotated[
        str, typer.Option("--app", "--layer", help="The application, or any other layer, such as cache.")
    ] = "app",
    file: FileOption = CLUSTER_FILE,
    yes: YesOption = False,
    timeout_s: TimeoutOption = gate.RESTART_TIMEOUT_S,
    without: WithoutOption = None,
) -> None:
    """Restart an application or another layer. Each member must be healthy again before the next one restarts."""
    cluster = open_cluster(file, timeout_s, without)
    component = cluster.design.member_name_for(layer)
    if not component:
        raise UsageError(f"{file} has no layer {layer}; it has {', '.join(cluster.design.spec.layers)}")
    show_and_perform(cluster, Operation(f"restart {layer}", (Restart(component),)), yes)
    say("restarted. Next: holdfast status")
