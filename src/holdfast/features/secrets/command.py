"""The ``secret`` commands: manage applications' secrets, rotate the cluster's secrets, print the recovery key."""

import re
import sys
from contextlib import nullcontext
from getpass import getpass
from pathlib import Path
from typing import Annotated

import typer

from holdfast.cli.options import AppOption, FileOption, Format, OutputOption, TimeoutOption, YesOption, emit
from holdfast.cli.terminal import say, show
from holdfast.common.errors import UsageError
from holdfast.config.env_file import NAME_HINT, check_value, parse_env_file
from holdfast.config.fields import VARIABLE
from holdfast.config.load import STDIN
from holdfast.config.sources.project_folder import MAX_FILE_BYTES
from holdfast.core.apply import gate
from holdfast.core.errors import RunError
from holdfast.core.opening import CLUSTER_FILE, open_cluster, open_design, resolve_application
from holdfast.features.secrets.steps import rotate_secrets
from holdfast.features.secrets.variables import change_variables, find_override, select_imported

NameArgument = Annotated[str, typer.Argument(help="The name of the environment variable.")]
ApplyOption = Annotated[bool, typer.Option("--apply", help="Roll the change out now, as holdfast apply does.")]


def secret_set(
    name: NameArgument,
    app: AppOption = "",
    empty: Annotated[bool, typer.Option("--empty", help="Set the variable to an empty value.")] = False,
    apply: ApplyOption = False,
    yes: YesOption = False,
    file: FileOption = CLUSTER_FILE,
) -> None:
    """Give an application a secret environment variable.

    It prompts for the value, or reads it from standard input. A trailing newline is removed.

    A variable that the cluster provides, such as DATABASE_URL, is refused unless the cluster file gives it up.
    """
    if "=" in name:
        raise UsageError("a value would stay in your shell's history: give only the name, or use secret import")
    if not re.fullmatch(VARIABLE, name):
        raise UsageError(f"{name!r} is not a valid variable name: {NAME_HINT}")
    design = open_design(file)
    layer = resolve_application(file, design.spec, app)
    if problem := find_override(design, layer, name):
        raise UsageError(f"{problem.message}; nothing was changed\n{problem.hint}")
    change_variables(file, design, layer, {name: "" if empty else _read_value(name)}, apply, yes)


def _read_value(name: str) -> str:
    # A file from Windows may begin with a byte-order mark.
    value = getpass(f"{name}: ") if sys.stdin.isatty() else sys.stdin.read().removeprefix("\ufeff")
    # A password manager that fails prints nothing.
    if not value.strip():
        raise UsageError(f"no value was given for {name}: nothing was changed. For an empty value, add --empty")
    try:
        return check_value(value.rstrip("\r\n"))
    except UnicodeError:
        raise
    except ValueError as error:
        raise UsageError(f"{name}: {'; '.join(error.args)}") from None


def secret_import(
    env_file: Annotated[
        Path, typer.Argument(help="Lines NAME=VALUE or a JSON object; - for standard input.")
    ] = STDIN,
    app: AppOption = "",
    apply: ApplyOption = False,
    yes: YesOption = False,
    file: FileOption = CLUSTER_FILE,
) -> None:
    """Set all variables of a .env or JSON file as secrets. Other secrets stay. A file with an error changes nothing.

    Variables that the cluster provides, such as DATABASE_URL, are left out. So are those under `environment`.
    """
    design = open_design(file)
    layer = resolve_application(file, design.spec, app)
    place = "standard input" if env_file == STDIN else str(env_file)
    if env_file == STDIN and sys.stdin.isatty():
        say("paste lines of NAME=VALUE, then press Ctrl-D")
    # It may be a pipe, as in <(command).
    with nullcontext(sys.stdin.buffer) if env_file == STDIN else env_file.open("rb") as stream:
        content = stream.read(MAX_FILE_BYTES + 1)
    if len(content) > MAX_FILE_BYTES:
        raise UsageError(f"{place} has more than {MAX_FILE_BYTES} bytes: is it a .env file?")
    if not (values := select_imported(design, layer, parse_env_file(place, content))):
        raise UsageError(f"{place} has no variable to set: nothing was changed")
    change_variables(file, design, layer, values, apply, yes)


def secret_remove(
    name: NameArgument,
    app: AppOption = "",
    apply: ApplyOption = False,
    yes: YesOption = False,
    file: FileOption = CLUSTER_FILE,
) -> None:
    """Remove a variable that was set with `secret set`."""
    design = open_design(file)
    layer = resolve_application(file, design.spec, app)
    if name not in design.spec.secret_variables.get(layer, ()):
        raise UsageError(f"{layer} has no secret {name}: see holdfast secret list")
    change_variables(file, design, layer, {name: None}, apply, yes)


def secret_list(file: FileOption = CLUSTER_FILE, output: OutputOption = Format.TEXT) -> None:
    """Print the names of the variables that were set with `secret set`, by application. No value is printed."""
    names_by_layer = open_design(file).spec.secret_variables
    lines = [f"{layer}  {name}" for layer, names in names_by_layer.items() for name in names]
    data = {"secrets": {layer: list(names) for layer, names in names_by_layer.items()}}
    emit(output, data, "\n".join(lines) or "no secrets are set")


def secret_rotate(
    keep_recovery_key: Annotated[
        bool, typer.Option("--keep-recovery-key", help="Keep the recovery key. Never use this after a theft.")
    ] = False,
    file: FileOption = CLUSTER_FILE,
    yes: YesOption = False,
    timeout_s: TimeoutOption = gate.TIMEOUT_S,
) -> None:
    """Replace the generated passwords, all certificates, their CAs and the recovery key in a running cluster.

    Every host must answer. After an interruption, run the command again from any computer. It lists the secrets that
    it cannot replace. If a laptop was stolen, first remove its key from `ssh.operators` and apply.
    """
    rotate_secrets(file, keep_recovery_key, yes, timeout_s)


def secret_recovery_key(file: FileOption = CLUSTER_FILE) -> None:
    """Print the recovery key. Write it on paper: you need it to manage the cluster from another computer."""
    vault = open_cluster(file).vault
    if vault.is_new:
        raise RunError(f"{vault.path} does not exist: the first apply creates the key")
    show(vault.recovery_key)
    if vault.has_unsaved_changes:
        # The vault had no recovery key, so one was generated just now.
        vault.save()
        say("the servers' state is not encrypted with this key yet: run holdfast apply")
