"""The ``app export`` command: download a site's database dump and files in portable formats."""

from pathlib import Path
from typing import Annotated

import typer

from holdfast.cli.options import AppOption, FileOption
from holdfast.core.opening import CLUSTER_FILE, open_cluster
from holdfast.features.app_export.steps import export_application


def app_export(
    folder: Annotated[Path, typer.Argument(help="A new folder for the dump and the files.")],
    app: AppOption = "",
    file: FileOption = CLUSTER_FILE,
) -> None:
    """Download an application's database as plain SQL and its files as a tar archive, without stopping it.

    Both can be loaded by other systems and by `holdfast app import`. The folder appears only when both are complete.
    """
    export_application(open_cluster(file), app, folder)
