"""Fetch a cluster's state (its secrets, releases and history) to this computer."""

import asyncio
import json
import os
import sys
from collections.abc import Iterator
from getpass import getpass
from pathlib import Path

from holdfast.model.errors import UsageError
from holdfast.model.spec import Spec
from holdfast.runner.state import KEY_VARIABLE, WrongKeyError, pull_from_folder
from holdfast.runner.vault import Vault
from holdfast.views.terminal import say
from holdfast.wire.known_keys import KnownKeys
from holdfast.workflows.clusters import address_of, open_cluster

HOST_KEYS_VARIABLE = "HOLDFAST_HOST_KEYS"


def join_cluster(file: Path, backup_folder: Path | None) -> None:
    """Fetch the state from the servers, or from its copy in ``backup_folder``. Raises WrongKeyError."""
    cluster = open_cluster(file)
    _trust_host_keys(file, cluster.design.spec)
    problem = "the recovery key is missing"
    for recovery_key in _candidate_recovery_keys(cluster.vault):
        try:
            state = asyncio.run(
                pull_from_folder(backup_folder, recovery_key, cluster.vault.path.parent)
                if backup_folder
                else cluster.pull_state(recovery_key)
            )
        except WrongKeyError as error:
            problem = str(error)
        else:
            # Store the host keys again. The fetch has overwritten them with the keys in the cluster's state, which
            # lacks those of newly added servers.
            _trust_host_keys(file, cluster.design.spec)
            for warning in state.warnings:
                say(warning)
            say(f"fetched the cluster's state, saved by {state.stamp.by} at {state.stamp.at}. Next: holdfast plan")
            return
    raise WrongKeyError(
        f"{problem}\nset {KEY_VARIABLE} to the output of holdfast secret recovery-key "
        "on the computer that last changed the cluster"
    )


def _trust_host_keys(file: Path, spec: Spec) -> None:
    """Trust the SSH host keys in HOLDFAST_HOST_KEYS, if that is set. Raises UsageError if a key is missing."""
    if not (keys_json := os.environ.get(HOST_KEYS_VARIABLE)):
        return
    try:
        host_keys = dict(json.loads(keys_json))
    except (ValueError, TypeError):
        raise UsageError(f"{HOST_KEYS_VARIABLE} is not the content of a .holdfast/known_hosts.json") from None
    for host_address in (address_of(file, spec, host.name) for host in spec.hosts if not host.host_key):
        if host_address.address not in host_keys:
            raise UsageError(
                f"{HOST_KEYS_VARIABLE} has no key for {host_address}: run holdfast plan on your own "
                "computer, and set the variable to the content of your .holdfast/known_hosts.json again"
            )
        KnownKeys(host_address.known_keys_file).store(host_address.address, host_keys[host_address.address])


def _candidate_recovery_keys(vault: Vault) -> Iterator[str]:
    """Yield the recovery keys to try. The user is prompted only after all other keys have failed."""
    if environment_key := os.environ.get(KEY_VARIABLE):
        yield environment_key
    if not vault.is_new:
        yield vault.recovery_key
    if sys.stdin.isatty():
        yield getpass("the cluster's current recovery key: ")
