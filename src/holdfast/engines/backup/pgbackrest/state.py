"""Describe how to fetch the cluster's state from off-site storage when no server is left.

The *state* is Holdfast's own data about a cluster: its passwords and keys, its releases and its history.
"""

from holdfast.config.options.storage import OffsiteStorage, Repository, offsite_folder_of, repositories
from holdfast.config.spec import Layer, Spec
from holdfast.core.contract.hooks.backups import STATE_FETCH_FOLDER, StateCopy
from holdfast.core.contract.templates import render
from holdfast.engines.backup.pgbackrest.spec import can_store_state, wal_database_hosts
from holdfast.engines.backup.pgbackrest.storage import storage_settings

GLOBAL_SETTINGS = (
    "[global]",
    "log-level-file=off",
    "log-level-console=off",
    "log-level-stderr=error",
    "io-timeout=5",
)


def state_copies(spec: Spec, layer: Layer) -> tuple[StateCopy, ...]:
    """Return the off-site copies of the state. There are none unless the cluster has a database with WAL."""
    has_copies = layer.hosts and wal_database_hosts(spec) and can_store_state(spec)
    all_repositories = repositories(spec, layer) if has_copies else ()
    return tuple(
        _build_state_copy(spec, repository, repository.offsite)
        for repository in all_repositories
        if repository.offsite
    )


def _build_state_copy(spec: Spec, repository: Repository, offsite: OffsiteStorage) -> StateCopy:
    config = f"{STATE_FETCH_FOLDER}/pgbackrest.conf"
    script = f"{STATE_FETCH_FOLDER}/fetch"
    target = f"{STATE_FETCH_FOLDER}/state"
    options = storage_settings(offsite, offsite_folder_of(spec), repository.secret_prefix, f"{STATE_FETCH_FOLDER}/")
    config_lines = (*GLOBAL_SETTINGS, *(f"repo1-{name}={setting}" for name, setting in options.items()))
    files = {
        config: "\n".join(config_lines) + "\n",
        script: render(__package__, "state.sh.j2", config=config, folder=STATE_FETCH_FOLDER, target=target),
        **repository.credential_files(f"{STATE_FETCH_FOLDER}/"),
    }
    return StateCopy(offsite.location, "pgbackrest", files, ("sh", script), target)
