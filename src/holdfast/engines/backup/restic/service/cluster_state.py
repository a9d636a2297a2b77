"""Upload the cluster's encrypted state to every off-site storage, so that it survives the loss of all servers.

The state consists of the cluster's passwords, keys, releases and history. It includes the key of the backups, so it
must be readable without that key. It therefore goes into a separate repository without a password. That is safe,
because the state is already encrypted with the operator's recovery key.
"""

import json
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path

from holdfast.common.stored_keys import stored_keys
from holdfast.host import records
from holdfast.host.errors import HostError

from .progress import ROOT, host_lock
from .repository import QUERY_TIMEOUT_S, NoRepositoryError, exists, prepare, restic
from .settings import Repository, read_settings

STATE = Path("/var/lib/holdfast/state")
# An `Upload` for each storage.
UPLOADS_FILE = ROOT / "state.json"


@stored_keys(location="to", error="why", is_foreign="foreign")
@dataclass(frozen=True, slots=True)
class Upload:
    """The last successful upload to a storage.

    - ``version``: the modification time of the state that was uploaded.
    - ``location``: the repository that received it.
    - ``error``: why a later attempt failed, or "".
    - ``is_foreign``: that attempt failed because this cluster's key does not open the storage's backups.
    """

    version: float = 0
    location: str = ""
    error: str = ""
    is_foreign: bool = False


def upload_state() -> None:
    """Upload the state, if it has changed, to every off-site storage that this host maintains. Record the outcome."""
    if not (STATE / "current").exists():
        return
    # Every change of the state renames or removes an entry in `STATE`, so the folder's mtime is the version.
    version, uploads = STATE.stat().st_mtime, records.read_or(dict[str, Upload], UPLOADS_FILE, {})
    for storage in read_settings().file_repositories:
        last_upload, new_upload = uploads.get(storage.label, Upload()), Upload(version, storage.state_location)
        if not storage.state_location or last_upload == new_upload:
            continue
        try:
            # `exists` raises an error if this cluster's key does not open the storage's backups. That error prevents
            # the upload on purpose: the state in that storage may hold the only key to those backups.
            if not exists(storage):
                with host_lock():
                    prepare(storage)
            # A sealed repository is one without a password.
            upload(replace(storage, location=storage.state_location, is_sealed=True))
            uploads[storage.label] = new_upload
        except HostError as error:
            uploads[storage.label] = replace(last_upload, error=str(error), is_foreign="wrong password" in str(error))
        records.write(UPLOADS_FILE, uploads)


def upload(repository: Repository) -> None:
    """Upload the state, and remove all older snapshots. Raises HostError.

    Older snapshots must not remain, because they may be encrypted with a former recovery key that was stolen.
    """
    with suppress(NoRepositoryError):
        # No other host writes here, so every lock is stale.
        restic(repository, "unlock", "--remove-all", timeout_s=QUERY_TIMEOUT_S)
    backup_args = ("backup", "--json", "--quiet", str(STATE))
    try:
        stdout = restic(repository, *backup_args)
    except NoRepositoryError:
        restic(repository, "init")
        stdout = restic(repository, *backup_args)
    new_id = json.loads(stdout.splitlines()[-1])["snapshot_id"]
    snapshots = json.loads(restic(repository, "snapshots", "--json"))
    if old_ids := [snapshot["id"] for snapshot in snapshots if snapshot["id"] != new_id]:
        restic(repository, "forget", "--quiet", "--prune", "--max-unused=0", *old_ids)
