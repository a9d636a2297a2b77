"""The ``status`` command: show the state of every member."""

import asyncio
import time
from typing import Annotated, NoReturn

import typer
from rich.live import Live

from holdfast.cli.options import FileOption, Format, OutputOption, WithoutOption, emit
from holdfast.cli.terminal import stdout_console
from holdfast.common.errors import Exit
from holdfast.core.cluster import Cluster
from holdfast.core.opening import CLUSTER_FILE, open_cluster
from holdfast.core.status import judgement
from holdfast.core.status.output import StatusView
from holdfast.core.status.traffic import fetch_status_with_traffic

WATCH_PAUSE_S = 1.0
HEALTH_EXIT_CODES = {
    judgement.HEALTHY: Exit.OK,
    judgement.DEGRADED: Exit.DEGRADED,
    judgement.DOWN: Exit.DEGRADED,
    judgement.UNSAFE: Exit.UNSAFE,
    judgement.UNKNOWN: Exit.UNKNOWN,
}


def status(
    file: FileOption = CLUSTER_FILE,
    output: OutputOption = Format.TEXT,
    watch: Annotated[bool, typer.Option("--watch", "-w", help="Refresh until Ctrl-C.")] = False,
    without: WithoutOption = None,
) -> None:
    """Show the state of applications and members. Exit code 0 healthy, 3 degraded or down, 4 unsafe, 5 unknown."""
    cluster = open_cluster(file, without=without)
    if watch:
        _watch(cluster, output)
    snapshot = asyncio.run(fetch_status_with_traffic(cluster))
    emit(output, snapshot.as_json(), StatusView(snapshot))
    raise typer.Exit(HEALTH_EXIT_CODES[snapshot.health])


def _watch(cluster: Cluster, output: Format) -> NoReturn:
    """Refresh the status until Ctrl-C: in place on a terminal, otherwise by printing it repeatedly."""
    if output is Format.JSON or not stdout_console.is_terminal:
        while True:
            snapshot = asyncio.run(fetch_status_with_traffic(cluster))
            emit(output, snapshot.as_json(), StatusView(snapshot))
            time.sleep(WATCH_PAUSE_S)
    with Live(console=stdout_console, auto_refresh=False, screen=True) as live:
        while True:
            live.update(StatusView(asyncio.run(fetch_status_with_traffic(cluster))), refresh=True)
            time.sleep(WATCH_PAUSE_S)
