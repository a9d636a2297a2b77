"""The ``secret`` commands: manage applications' secrets, rotate the cluster's secrets, print the recovery key."""

import re
import sys
from dataclasses import replace
from getpass import getpass
from pathlib import Path
from typing import Annotated

import typer

from holdfast.cli.options import AppOption, FileOption, Format, OutputOption, TimeoutOption, YesOption, emit
from holdfast.cli.terminal import say, show
from holdfast.common.errors import UsageError
from holdfast.config.spec import Problem, Spec
from holdfast.config.validation.references import find_reference_problems
from holdfast.core.apply import gate
from holdfast.core.contract.parts import operator_secret
from holdfast.core.design.design import make_design
from holdfast.core.errors import RunError
from holdfast.core.opening import CLUSTER_FILE, open_cluster, open_design, resolve_application
from holdfast.features.secrets.steps import rotate_secrets

NameArgument = Annotated[str, typer.Argument(help="The name of the environment variable, in capital letters.")]
APPLY_HINT = "holdfast apply rolls this change out, one server at a time"


def secret_set(name: NameArgument, app: AppOption = "", file: FileOption = CLUSTER_FILE) -> None:
    """Give an application a secret environment variable.

    It prompts for the value, or reads it from standard input. A trailing newline is removed.

    A variable that the cluster provides, such as DATABASE_URL, is refused unless the cluster file gives it up.
    """
    value = getpass(f"{name}: ") if sys.stdin.isatty() else sys.stdin.read()
    if not value.strip() or "\0" in value:
        raise UsageError(f"no value was given for {name}: nothing was changed")
    layer = _store_secret(file, app, name, value.rstrip("\r\n"))
    say(f"{name} is set for {layer}: {APPLY_HINT}")


def secret_remove(name: NameArgument, app: AppOption = "", file: FileOption = CLUSTER_FILE) -> None:
    """Remove a variable that was set with `secret set`."""
    design = open_design(file)
    layer = resolve_application(file, design.spec, app)
    if name not in design.spec.secret_variables.get(layer, ()):
        raise UsageError(f"{layer} has no secret {name}: see holdfast secret list")
    _store_secret(file, app, name, "")
    say(f"{name} is removed from {layer}: {APPLY_HINT}")


def secret_list(file: FileOption = CLUSTER_FILE, output: OutputOption = Format.TEXT) -> None:
    """Print the names of the variables that were set with `secret set`, by application. No value is printed."""
    names_by_layer = open_design(file).spec.secret_variables
    lines = [f"{layer}  {name}" for layer, names in names_by_layer.items() for name in names]
    data = {"secrets": {layer: list(names) for layer, names in names_by_layer.items()}}
    emit(output, data, "\n".join(lines) or "no secrets are set")


def _store_secret(file: Path, app: str, name: str, value: str) -> str:
    """Store a secret in the vault, or remove it if ``value`` is "". Return the layer's name. Raises UsageError."""
    cluster = open_cluster(file)
    layer = resolve_application(file, cluster.design.spec, app)
    if not re.fullmatch("[A-Z_][A-Z0-9_]*", name):
        raise UsageError(
            f"{name!r} is not a valid variable name: use capital letters, digits and _, as in STRIPE_KEY"
        )
    if value:
        _refuse_override(cluster.design.spec, layer, name)
    cluster.vault.set_operator_secret(operator_secret(layer, name).name, value)
    cluster.vault.save()
    return layer


def _refuse_override(spec: Spec, layer: str, name: str) -> None:
    """Raise UsageError if a secret of this name would make the cluster file invalid."""

    def find_problems(*names: str) -> list[Problem]:
        return find_reference_problems(make_design(replace(spec, secret_variables={layer: names})))

    other_problems = [problem.path for problem in find_problems()]
    for problem in find_problems(name):
        if problem.path not in other_problems:
            raise UsageError(f"{problem.message}; nothing was changed\n{problem.hint}")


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
