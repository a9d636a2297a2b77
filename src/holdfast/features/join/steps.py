"""Fetch a cluster's state (its secrets, releases and history) to this computer."""

import asyncio
import json
import os
import sys
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from functools import partial
from getpass import getpass
from pathlib import Path

from holdfast.cli.terminal import confirm, say
from holdfast.common.errors import UsageError
from holdfast.common.event import Event
from holdfast.core.cluster import Cluster
from holdfast.core.errors import RunError
from holdfast.core.opening import address_of, open_cluster
from holdfast.ssh.client import fetch_host_key
from holdfast.ssh.connection import Address, WireError
from holdfast.ssh.known_keys import KnownKeys
from holdfast.state.copies import KEY_VARIABLE
from holdfast.state.fetching import (
    Confirm,
    JoinResult,
    NoStateError,
    WrongKeyError,
    pull,
    pull_from_folder,
    pull_from_storage,
)
from holdfast.state.lab_state import HOST_KEYS
from holdfast.state.vault import Vault

HOST_KEYS_VARIABLE = "HOLDFAST_HOST_KEYS"


def join_cluster(file: Path, backup_folder: Path | None, fingerprints: Sequence[str] = (), yes: bool = False) -> None:
    """Fetch the state from the servers, or from its copy in ``backup_folder``. Raises WrongKeyError.

    ``fingerprints`` identify the SSH host keys of new machines. ``yes`` trusts releases that cannot be verified.
    """
    cluster = open_cluster(file)
    addresses = [address_of(file, cluster.design.spec, host.name) for host in cluster.design.spec.hosts]
    given_keys = _read_keys_variable(addresses) | asyncio.run(_find_host_keys(addresses, fingerprints))
    _store_host_keys(cluster, given_keys)
    ask = partial(confirm, yes=yes)
    problem = "the recovery key is missing"
    for recovery_key in _candidate_recovery_keys(cluster.vault):
        try:
            state = asyncio.run(
                pull_from_folder(backup_folder, recovery_key, cluster.vault.path.parent, ask)
                if backup_folder
                else _pull_state(cluster, recovery_key, given_keys, ask)
            )
        except WrongKeyError as error:
            problem = str(error)
        else:
            # Store the host keys again. The fetch has overwritten them with the keys in the cluster's state, which
            # lacks those of newly added servers.
            _store_host_keys(cluster, given_keys)
            for warning in state.warnings:
                say(warning)
            say(f"fetched the cluster's state, saved by {state.stamp.by} at {state.stamp.at}. Next: holdfast plan")
            return
    raise WrongKeyError(
        f"{problem}\nset {KEY_VARIABLE} to the output of holdfast secret recovery-key "
        "on the computer that last changed the cluster"
    )


async def _pull_state(cluster: Cluster, key: str, given_keys: Mapping[str, str], ask: Confirm) -> JoinResult:
    """Fetch the newest state from the servers, or else from off-site storage. Raises RunError."""
    copies, folder = cluster.design.state_copies(), cluster.vault.path.parent
    async with cluster.require_fleet() as fleet:
        try:
            return await pull(fleet, key, folder, ask)
        except NoStateError:
            if not copies:
                raise
        host, wire = next(iter(fleet.wires.items()))
        _require_verified_host(address_of(cluster.file, cluster.design.spec, host), given_keys)
        storage_names = " and ".join(dict.fromkeys(state_copy.location for state_copy in copies))
        cluster.on_event(Event(f"no server has the cluster's state: {host} is fetching it from {storage_names}"))
        return await pull_from_storage(wire, copies, cluster.vault.read_user_files(cluster.design), key, folder, ask)


def _require_verified_host(address: Address, given_keys: Mapping[str, str]) -> None:
    """Raise RunError if a host is trusted only because its key was the first one seen at its address."""
    shown_key = KnownKeys(address.known_keys_file).get(address.address)
    if address.in_lab or address.host_key or shown_key in (address.recorded_key, given_keys.get(address.address)):
        return
    raise RunError(
        f"no server has the cluster's state. {address} could fetch it from the backups, but gets the storage's "
        "credentials only once its SSH host key is verified. Run ssh-keygen -lf /etc/ssh/ssh_host_ed25519_key.pub "
        "on each server's own console, then holdfast join with one --host-key SHA256:… for each"
    )


async def _find_host_keys(addresses: Iterable[Address], fingerprints: Sequence[str]) -> dict[str, str]:
    """Return the host keys that have these fingerprints, by address. Raises RunError if no host shows one."""
    shown_keys = {}
    for address in addresses if fingerprints else ():
        with suppress(WireError):
            shown_keys[address.address] = await fetch_host_key(address)
    if unknown := set(fingerprints) - {key.fingerprint for key in shown_keys.values()}:
        raise RunError(f"no host that answers shows the SSH host key {min(unknown)}; nothing was changed")
    return {address: key.line for address, key in shown_keys.items() if key.fingerprint in fingerprints}


def _read_keys_variable(addresses: Iterable[Address]) -> dict[str, str]:
    """Return the SSH host keys in HOLDFAST_HOST_KEYS, if that is set. Raises UsageError if a key is missing."""
    if not (keys_json := os.environ.get(HOST_KEYS_VARIABLE)):
        return {}
    try:
        host_keys = dict(json.loads(keys_json))
    except (ValueError, TypeError):
        raise UsageError(f"{HOST_KEYS_VARIABLE} is not the content of a .holdfast/known_hosts.json") from None
    unpinned = [address for address in addresses if not address.host_key]
    for address in unpinned:
        if address.address not in host_keys and not address.recorded_key:
            raise UsageError(
                f"{HOST_KEYS_VARIABLE} has no key for {address}: run holdfast plan on your own "
                "computer, and set the variable to the content of your .holdfast/known_hosts.json again"
            )
    return {address.address: host_keys[address.address] for address in unpinned if address.address in host_keys}


def _store_host_keys(cluster: Cluster, keys: Mapping[str, str]) -> None:
    for address, key in keys.items():
        KnownKeys(cluster.vault.path.with_name(HOST_KEYS)).store(address, key)


def _candidate_recovery_keys(vault: Vault) -> Iterator[str]:
    """Yield the recovery keys to try. The user is prompted only after all other keys have failed."""
    if environment_key := os.environ.get(KEY_VARIABLE):
        yield environment_key
    if not vault.is_new:
        yield vault.recovery_key
    if sys.stdin.isatty():
        yield getpass("the cluster's current recovery key: ")
