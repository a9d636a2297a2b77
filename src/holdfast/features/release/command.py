"""The ``release`` commands: deploy an application, list its releases, or roll it back."""

from typing import Annotated

import typer

from holdfast.cli.options import (
    AppOption,
    FileOption,
    Format,
    OutputOption,
    TimeoutOption,
    WithoutOption,
    YesOption,
    emit,
)
from holdfast.core.apply import gate
from holdfast.core.opening import CLUSTER_FILE, open_cluster
from holdfast.features.release.listing import list_releases, release_lines
from holdfast.features.release.steps import release_source, roll_back_release, select_source


def release(
    app: AppOption = "",
    file: FileOption = CLUSTER_FILE,
    yes: YesOption = False,
    timeout_s: TimeoutOption = gate.RESTART_TIMEOUT_S,
    rebuild: Annotated[
        bool, typer.Option("--rebuild", help="Fetch the image or its base again, and build without cached layers.")
    ] = False,
) -> None:
    """Deploy the application's source directory. Each host must be healthy before the next one is changed.

    If the new release fails or does not become healthy, the previous release is restored automatically.
    """
    release_source(file, app, yes, timeout_s, rebuild)


def release_list(app: AppOption = "", file: FileOption = CLUSTER_FILE, output: OutputOption = Format.TEXT) -> None:
    """List an application's releases and rollbacks, oldest first. You can roll back to those that are kept."""
    cluster = open_cluster(file)
    layer = select_source(file, cluster.design.spec, app).name
    rows = list_releases(cluster, layer)
    emit(output, {"application": layer, "releases": rows}, release_lines(rows))


def release_rollback(
    target: Annotated[
        str, typer.Argument(help="A release or its git commit, from `release list`.", show_default=False)
    ] = "",
    app: AppOption = "",
    file: FileOption = CLUSTER_FILE,
    yes: YesOption = False,
    timeout_s: TimeoutOption = gate.RESTART_TIMEOUT_S,
    without: WithoutOption = None,
) -> None:
    """Roll back to the previous release, or to any that is kept. The database's schema stays as it is."""
    roll_back_release(file, app, target, yes, timeout_s, without)
