"""The cluster's own state, sealed by its operators, is kept with the backups as well: a fire takes all servers."""

import subprocess
from pathlib import Path

from .engine import OWN, PGBACKREST, SPOOL, repositories

STATE = Path("/var/lib/holdfast/state")
# Where it is in a repository, beside `archive` and `backup`.
THERE = "state"


def keep_state() -> None:
    """Bring the copy in every repository that this host serves up to date."""
    if not (STATE / "current").exists():
        return
    version = str((STATE / "current").stat().st_mtime_ns)
    for number in repositories(OWN):
        note = SPOOL / f"state-{number}"
        if (note.read_text() if note.exists() else "") != version and copied(number):
            note.write_text(version)


def copied(number: int) -> bool:
    """Copy what a repository does not have, remove what is no longer in use; return whether all of it worked."""
    files = {path.name: path for path in STATE.iterdir()}
    there = set(command(number, "repo-ls", THERE).stdout.decode().split())
    # What names the others comes last: a copy that was cut off is still the one before.
    fresh = [name for name in files if name not in there and name != "current"]
    if any(command(number, "repo-put", f"{THERE}/{name}", files[name]).returncode for name in (*fresh, "current")):
        return False
    for name in there - set(files):
        command(number, "repo-rm", f"{THERE}/{name}")
    return True


def command(number: int, verb: str, path: str, content: Path | None = None) -> subprocess.CompletedProcess[bytes]:
    """Run one of the engine's commands for single files. ``--raw``: what is sealed is not encrypted again."""
    raw = ("--raw",) if content else ()
    argv = (PGBACKREST, f"--config={OWN}", f"--repo={number}", *raw, verb, path)
    with (content or Path("/dev/null")).open("rb") as file:
        return subprocess.run(argv, stdin=file, capture_output=True)
