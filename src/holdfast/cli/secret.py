"""The ``secret`` commands. An application's secrets are stored only in the vault, and are never listed."""

import re
import sys
from getpass import getpass
from pathlib import Path
from typing import Annotated

import typer

from holdfast.cli.common import AppOption, FileOption
from holdfast.cli.terminal import Format, OutputOption, emit
from holdfast.model.errors import UsageError
from holdfast.model.parts import operator_secret
from holdfast.views.terminal import say
from holdfast.workflows.clusters import CLUSTER_FILE, cluster_of, open_design, resolve_application

NameArgument = Annotated[str, typer.Argument(help="The variable, in capital letters.")]
APPLY_HINT = "holdfast apply rolls it out to the servers, one at a time"


def secret_set(name: NameArgument, app: AppOption = "", file: FileOption = CLUSTER_FILE) -> None:
    """Give an application a secret environment variable.

    It prompts for the value, or reads it from standard input. A trailing newline is removed.
    """
    value = getpass(f"{name}: ") if sys.stdin.isatty() else sys.stdin.read()
    if not value.strip() or "\0" in value:
        raise UsageError(f"no value was given for {name}: nothing was changed")
    layer = _store_secret(file, app, name, value.rstrip("\r\n"))
    say(f"{layer} gets {name}: {APPLY_HINT}")


def secret_remove(name: NameArgument, app: AppOption = "", file: FileOption = CLUSTER_FILE) -> None:
    """Remove a variable that was set with `secret set`."""
    design = open_design(file)
    layer = resolve_application(file, design.spec, app)
    if name not in design.spec.secret_variables.get(layer, ()):
        raise UsageError(f"{layer} has no secret {name}: see holdfast secret list")
    _store_secret(file, app, name, "")
    say(f"{layer} loses {name}: {APPLY_HINT}")


def secret_list(file: FileOption = CLUSTER_FILE, output: OutputOption = Format.TEXT) -> None:
    """Print the names of the variables that were given, by application; never a value."""
    names_by_layer = open_design(file).spec.secret_variables
    lines = [f"{layer}  {name}" for layer, names in names_by_layer.items() for name in names]
    data = {"schema_version": 1, "secrets": {layer: list(names) for layer, names in names_by_layer.items()}}
    emit(output, data, "\n".join(lines) or "no secrets are set")


def _store_secret(file: Path, app: str, name: str, value: str) -> str:
    """Store a secret in the vault, or remove it if ``value`` is "". Return the layer's name. Raises UsageError."""
    design = open_design(file)
    layer = resolve_application(file, design.spec, app)
    if not re.fullmatch("[A-Z_][A-Z0-9_]*", name):
        raise UsageError(
            f"{name!r} is not a valid variable name: use capital letters, digits and _, as in STRIPE_KEY"
        )
    vault = cluster_of(file, design).vault
    vault.set_operator_secret(operator_secret(layer, name).name, value)
    vault.save()
    return layer
