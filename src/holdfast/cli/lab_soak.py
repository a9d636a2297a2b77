"""The ``lab soak`` command. Version 1.0 had a soak test built in; this command only says how to run it now."""

from typing import Annotated

import typer

from holdfast.cli.common import FileOption
from holdfast.cli.terminal import YesOption
from holdfast.model.errors import UsageError
from holdfast.workflows.clusters import CLUSTER_FILE


def lab_soak(
    _steps: Annotated[str, typer.Option("--steps", help="Ignored.", hidden=True)] = "",
    _only: Annotated[str, typer.Option("--only", help="Ignored.", hidden=True)] = "",
    _seed: Annotated[str, typer.Option("--seed", help="Ignored.", hidden=True)] = "",
    file: FileOption = CLUSTER_FILE,
    yes: YesOption = False,
) -> None:
    """The soak test is now a script in Holdfast's repository; this command only says how to run it."""
    raise UsageError(
        "the soak test is now a script for developers, with the same options. In a clone of Holdfast's repository, "
        f"run: sudo .venv/bin/python -m scripts.soak --file {file.resolve()} (see docs/how-to/soak.md)"
    )
