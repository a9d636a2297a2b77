"""Off-site copies of the cluster's state, for recovery after the loss of all servers."""

from holdfast.components.restic.storage import storage_settings
from holdfast.model.backup import FETCHED_IN, STATE, StateCopy
from holdfast.model.parts import value
from holdfast.model.spec import Layer, Spec
from holdfast.model.storage import OffsiteStorage, Repository, folder_of, repositories
from holdfast.model.templates import render

# The name of the state's repository, which lies beside that of the backups.
SEALED = "sealed"


def state_copies(spec: Spec, layer: Layer) -> tuple[StateCopy, ...]:
    """Return a `StateCopy` for every off-site storage."""
    return tuple(
        _state_copy(spec, repository, repository.elsewhere)
        for repository in repositories(spec, layer)
        if repository.elsewhere
    )


def _state_copy(spec: Spec, repository: Repository, elsewhere: OffsiteStorage) -> StateCopy:
    script, target = f"{FETCHED_IN}/fetch", f"{FETCHED_IN}/state"
    storage = storage_settings(elsewhere, f"{folder_of(spec)}/{SEALED}", f"{FETCHED_IN}/")
    files = {
        script: render(__package__, "state.sh.j2", storage=storage, state=STATE, target=target),
        **{f"{FETCHED_IN}/{option}": value(f"{repository.secrets}/{option}") for option in elsewhere.files},
    }
    return StateCopy(elsewhere.place, "restic", files, ("sh", script), target)
