"""The ``app purge`` command: withdraw files and pages from the edge's caches."""

import asyncio
from typing import Annotated

import typer

from holdfast.cli.options import AppOption, FileOption
from holdfast.cli.terminal import say
from holdfast.core.opening import CLUSTER_FILE, open_cluster, resolve_application
from holdfast.features.purge.steps import purge


def app_purge(
    paths: Annotated[
        list[str] | None, typer.Argument(help="Paths or URLs; a final * matches any rest. Without any, everything.")
    ] = None,
    app: AppOption = "",
    file: FileOption = CLUSTER_FILE,
) -> None:
    """Withdraw an application's cached files and pages from all edge hosts, whatever their query.

    Remove the file from the application first, or it is cached again. Browsers keep their own copies.
    """
    cluster = open_cluster(file)
    layer = resolve_application(file, cluster.design.spec, app)
    count = asyncio.run(purge(cluster, layer, paths or ()))
    say(f"{layer}: cached copies withdrawn: {count}" if count else f"{layer}: no edge host had such a copy")
