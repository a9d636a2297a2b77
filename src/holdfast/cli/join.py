"""The verb by which another computer takes up work on a cluster."""

import asyncio
import os
import sys
from collections.abc import Iterator
from getpass import getpass
from pathlib import Path
from typing import Annotated

import typer

from holdfast.cli.common import CLUSTER_FILE, FileOption, cluster_of, open_design
from holdfast.cli.terminal import say
from holdfast.runner.state import KEY_VARIABLE, WrongKeyError, take
from holdfast.runner.vault import Vault


def join(
    copy: Annotated[
        Path | None, typer.Option("--from", help="A backup's state folder, for when no server is left.")
    ] = None,
    file: FileOption = CLUSTER_FILE,
) -> None:
    """Get the cluster's secrets, releases and history from its servers into this folder.

    Run it on a new computer, in a CI job, and after a colleague has changed the cluster. It needs SSH access and the
    recovery key, which it takes from HOLDFAST_RECOVERY_KEY or from this folder, or else asks for. If all servers are
    new, they fetch the state from the storage of the backups.
    """
    cluster = cluster_of(file, open_design(file))
    problem = "the recovery key is missing"
    for key in _keys(cluster.vault):
        try:
            found = asyncio.run(take(copy, key, cluster.vault.path.parent) if copy else cluster.pull_state(key))
        except WrongKeyError as error:
            problem = str(error)
        else:
            for warning in found.warnings:
                say(warning)
            say(f"this folder knows the cluster as {found.stamp.by} left it at {found.stamp.at}. Next: holdfast plan")
            return
    raise WrongKeyError(f"{problem}\nset {KEY_VARIABLE} to what holdfast state key prints for the last operator")


def _keys(vault: Vault) -> Iterator[str]:
    """Yield the recovery keys to try; a person is asked only when no other one fits."""
    if given := os.environ.get(KEY_VARIABLE):
        yield given
    if not vault.is_new:
        yield vault.recovery_key
    if sys.stdin.isatty():
        yield getpass("the cluster's present recovery key: ")
