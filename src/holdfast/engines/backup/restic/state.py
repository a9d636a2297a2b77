"""Off-site copies of the cluster's state (secrets, releases and history), for recovery if all servers are lost."""

from holdfast.config.options.storage import offsite_folder_of, repositories
from holdfast.config.spec import Layer, Spec
from holdfast.core.contract.hooks.backups import STATE_FETCH_FOLDER, STATE_FOLDER, StateCopy
from holdfast.core.contract.templates import render
from holdfast.engines.backup.restic.storage import storage_settings

# The name of the repository that holds the cluster's state. In a storage, it lies beside the repositories of backups.
STATE_REPOSITORY = "sealed"


def state_copies(spec: Spec, layer: Layer) -> tuple[StateCopy, ...]:
    """Return, for every off-site storage, the files and the command with which a new server fetches the state."""
    script, target = f"{STATE_FETCH_FOLDER}/fetch", f"{STATE_FETCH_FOLDER}/state"
    copies = []
    for repository in repositories(spec, layer):
        if storage := repository.offsite:
            folder = f"{offsite_folder_of(spec)}/{STATE_REPOSITORY}"
            settings = storage_settings(storage, folder, f"{STATE_FETCH_FOLDER}/")
            files = {script: render(__package__, "state.sh.j2", storage=settings, state=STATE_FOLDER, target=target)}
            files |= repository.credential_files(f"{STATE_FETCH_FOLDER}/")
            copies.append(StateCopy(storage.location, "restic", files, ("sh", script), target))
    return tuple(copies)
