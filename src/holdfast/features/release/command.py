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
from holdfast.common.errors import UsageError
from holdfast.core.apply import gate
from holdfast.core.opening import CLUSTER_FILE, open_cluster
from holdfast.features.release.listing import list_releases, release_lines
from holdfast.features.release.steps import release_source, roll_back_release, select_source
from holdfast.features.staging.rehearsal import rehearse_release


def release(
    app: AppOption = "",
    file: FileOption = CLUSTER_FILE,
    yes: YesOption = False,
    timeout_s: TimeoutOption = gate.RESTART_TIMEOUT_S,
    rebuild: Annotated[
        bool, typer.Option("--rebuild", help="Fetch the image or its base again, and build without cached layers.")
    ] = False,
    skip_judgement: Annotated[
        bool, typer.Option("--skip-judgement", help="Do not compare the new release's requests with the old one's.")
    ] = False,
    rehearse: Annotated[
        bool, typer.Option("--rehearse", help="Only try the release and its migration on a copy from the backups.")
    ] = False,
) -> None:
    """Deploy the application's source directory. Each host must be healthy before the next one is changed.

    If the new release does not become healthy, or serves real requests worse on its first host, the previous release
    is restored automatically.
    """
    if not rehearse:
        release_source(file, app, yes, timeout_s, rebuild, skip_judgement)
    elif rebuild or skip_judgement:
        raise UsageError("--rehearse goes with neither --rebuild nor --skip-judgement")
    else:
        rehearse_release(file, app, yes)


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
