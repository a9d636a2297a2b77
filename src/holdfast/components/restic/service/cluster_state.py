"""The cluster's own state, sealed by its operators, goes to every storage elsewhere: a fire takes all servers.

It holds the key of the backups, so it has a repository of its own beside theirs, without a password.
"""

import json
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path

from holdfast.host import records
from holdfast.host.errors import Failed

from .progress import ROOT, exclusive
from .repository import QUERY_TIMEOUT_S, NoRepositoryError, exists, prepare, restic
from .settings import Repository, settings

STATE = Path("/var/lib/holdfast/state")
# An `Upload` for each storage.
SENT = ROOT / "state.json"


@dataclass(frozen=True, slots=True)
class Upload:
    """The ``version`` that was last uploaded ``to`` a repository; ``why`` no newer one; whether it is ``foreign``."""

    version: float = 0
    to: str = ""
    why: str = ""
    foreign: bool = False


def upload_state() -> None:
    """Bring the copy up to date in every storage that this host keeps, and record the outcome."""
    if not (STATE / "current").exists():
        return
    # Whatever changes in the folder is renamed into it, or removed.
    version, uploads = STATE.stat().st_mtime, records.read_or(dict[str, Upload], SENT, {})
    for storage in settings().places:
        last, done = uploads.get(storage.place, Upload()), Upload(version, storage.state)
        if not storage.state or last == done:
            continue
        try:
            # Fails unless our key opens the backups: the state there may have the only key that does.
            if not exists(storage):
                with exclusive():
                    prepare(storage)
            upload(replace(storage, repository=storage.state, sealed=True))
            uploads[storage.place] = done
        except Failed as error:
            uploads[storage.place] = replace(last, why=str(error), foreign="wrong password" in str(error))
        records.write(SENT, uploads)


def upload(repository: Repository) -> None:
    """Put the state into a repository, and then remove all others: a stolen recovery key may open them.

    Raises Failed.
    """
    with suppress(NoRepositoryError):
        # No other host writes here, so every lock is a dead one's.
        restic(repository, "unlock", "--remove-all", timeout_s=QUERY_TIMEOUT_S)
    backup = ("backup", "--json", "--quiet", str(STATE))
    try:
        said = restic(repository, *backup)
    except NoRepositoryError:
        restic(repository, "init")
        said = restic(repository, *backup)
    new = json.loads(said.splitlines()[-1])["snapshot_id"]
    every = json.loads(restic(repository, "snapshots", "--json"))
    if old := [each["id"] for each in every if each["id"] != new]:
        restic(repository, "forget", "--quiet", "--prune", "--max-unused=0", *old)
