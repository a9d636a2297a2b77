"""Collect the status of file backups."""

from pathlib import Path

from holdfast.host.collectors import Data, read_host_state


def collect(folder: str, state_folder: str) -> Data:
    """Return the status of this host's backups, which is read from the files in ``folder``. The keys are:

    - "note": the state of this host's backups and restores; see `BackupProgress` in `progress.py`.
    - "checks": the last verification of each repository.
    - "sent": the last upload of the cluster's state to each off-site storage; see `Upload` in `cluster_state.py`.
    - "damaged": the number of damaged files that were moved out of the local repositories.
    - "changed": when the cluster's state in ``state_folder`` last changed (Unix time); 0 if there is no state.

    Raises OSError if ``folder`` is missing.
    """
    # Called only to raise the error for a missing folder.
    Path(folder).stat()
    documents = {"note": f"{folder}/note.json", "checks": f"{folder}/checks.json", "sent": f"{folder}/state.json"}
    damaged_count = sum(path.is_file() for path in Path(folder, "damaged").rglob("*"))
    changed_at = int(Path(state_folder).stat().st_mtime) if Path(state_folder, "current").exists() else 0
    return read_host_state(documents=documents) | {"damaged": damaged_count, "changed": changed_at}
