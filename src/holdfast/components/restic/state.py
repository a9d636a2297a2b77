"""Off-site copies of the cluster's state, for recovery after the loss of all servers."""

from holdfast.components.restic.storage import storage_settings
from holdfast.model.backup import STATE_FETCH_FOLDER, STATE_FOLDER, StateCopy
from holdfast.model.parts import value_mark
from holdfast.model.spec import Layer, Spec
from holdfast.model.storage import OffsiteStorage, Repository, offsite_folder_of, repositories
from holdfast.model.templates import render

# The name of the state's repository, which lies beside that of the backups.
STATE_REPOSITORY = "sealed"


def state_copies(spec: Spec, layer: Layer) -> tuple[StateCopy, ...]:
    """Return a `StateCopy` for every off-site storage."""
    return tuple(
        _state_copy(spec, repository, repository.offsite)
        for repository in repositories(spec, layer)
        if repository.offsite
    )


def _state_copy(spec: Spec, repository: Repository, offsite_storage: OffsiteStorage) -> StateCopy:
    script, target = f"{STATE_FETCH_FOLDER}/fetch", f"{STATE_FETCH_FOLDER}/state"
    storage = storage_settings(
        offsite_storage, f"{offsite_folder_of(spec)}/{STATE_REPOSITORY}", f"{STATE_FETCH_FOLDER}/"
    )
    files = {
        script: render(__package__, "state.sh.j2", storage=storage, state=STATE_FOLDER, target=target),
        **{
            f"{STATE_FETCH_FOLDER}/{option}": value_mark(f"{repository.secret_prefix}/{option}")
            for option in offsite_storage.files
        },
    }
    return StateCopy(offsite_storage.location, "restic", files, ("sh", script), target)
