"""The ``show config`` command: write every configuration file in plain form."""

from pathlib import Path
from typing import Annotated

import typer

from holdfast.cli.common import FileOption
from holdfast.design.render import render_design
from holdfast.runner.errors import RunError
from holdfast.views.terminal import say
from holdfast.workflows.clusters import CLUSTER_FILE, open_design


def show_config(
    folder: Annotated[Path, typer.Argument(help="A new or empty folder.")], file: FileOption = CLUSTER_FILE
) -> None:
    """Write every config file of the design in plain form into a new or empty folder."""
    if folder.exists() and (not folder.is_dir() or any(folder.iterdir())):
        raise RunError(f"{folder} is not an empty folder: name an empty or a new one")
    files = render_design(open_design(file))
    for name, text in files.items():
        path = folder / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)
    say(f"{len(files)} files in {folder}; secrets and certificates appear as @@names@@")
