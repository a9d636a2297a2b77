"""Collect the state of file backups."""

from pathlib import Path

from holdfast.host.collectors import Data, read_host_state


def collect(folder: str, state_folder: str) -> Data:
    """Return the state files in ``folder``, its number of ``damaged`` files, and when ``state_folder`` ``changed``.

    Raises OSError if ``folder`` is missing.
    """
    Path(folder).stat()
    documents = {"note": f"{folder}/note.json", "checks": f"{folder}/checks.json", "sent": f"{folder}/state.json"}
    damaged_count = sum(path.is_file() for path in Path(folder, "damaged").rglob("*"))
    changed_at = int(Path(state_folder).stat().st_mtime) if Path(state_folder, "current").exists() else 0
    return read_host_state(documents=documents) | {"damaged": damaged_count, "changed": changed_at}
