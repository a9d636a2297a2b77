"""The ``app import`` command: load an existing site's database and uploaded files."""

from pathlib import Path
from typing import Annotated

import typer

from holdfast.cli.common import AppOption, FileOption, YesOption
from holdfast.model.errors import UsageError
from holdfast.workflows.clusters import CLUSTER_FILE
from holdfast.workflows.importing import import_site


def app_import(
    dump: Annotated[
        Path | None, typer.Argument(help="A dump of the old database, plain or compressed (gz, xz, bz2, zst, zip).")
    ] = None,
    files: Annotated[
        Path | None, typer.Option("--files", help="The old site's uploads: a folder, a tar or a zip archive.")
    ] = None,
    into: Annotated[
        str, typer.Option("--into", help="The application's folder for --files, if it has several.")
    ] = "",
    app: AppOption = "",
    replace: Annotated[bool, typer.Option("--replace", help="Overwrite the existing data, which is lost.")] = False,
    plan: Annotated[
        bool,
        typer.Option("--plan", help="Only print the steps for moving the site in, and load the dump as a trial."),
    ] = False,
    file: FileOption = CLUSTER_FILE,
    yes: YesOption = False,
) -> None:
    """Import an existing site's database and uploads into an application.

    It first reads the whole dump, shows its contents, and asks for confirmation. It counts the rows and files that
    arrive. An application with the option `closed_until_import` is then opened to visitors.
    """
    if not (dump or files or plan):
        raise UsageError(
            "nothing to import. Give a DUMP or --files FOLDER; holdfast app import --plan shows the steps"
        )
    import_site(file, app, dump, files, into, replace=replace, plan=plan, yes=yes)
