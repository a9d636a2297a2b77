"""Collect the status of file backups."""

from pathlib import Path

from holdfast.host.collectors import Data, read_host_state


def collect(folder: str, state_folder: str) -> Data:
    """Return the JSON files in ``folder``, and other facts about this host's backups, under these keys:

    - "note": the `BackupProgress` of `progress.py`, under its stored keys.
    - "checks": the last verification of each repository.
    - "sent": the last upload of the cluster's state to each off-site storage; see `Upload` in `cluster_state.py`.
    - "damaged": the number of damaged files that were moved out of the local repositories.
    - "changed": when the cluster's state in ``state_folder`` last changed (Unix time); 0 if there is no state.

    Raises OSError if ``folder`` is missing.
    """
    Path(folder).stat()
    documents = {"note": f"{folder}/note.json", "checks": f"{folder}/checks.json", "sent": f"{folder}/state.json"}
    damaged_count = sum(path.is_file() for path in Path(folder, "damaged").rglob("*"))
    changed_at = int(Path(state_folder).stat().st_mtime) if Path(state_folder, "current").exists() else 0
    return read_host_state(documents=documents) | {"damaged": damaged_count, "changed": changed_at}
