"""Copy the cluster's sealed state into the backup repositories, so that it survives the loss of all servers.

The state in a repository may hold the only copy of its backup key, so only a cluster with that key may replace it.
The backup key identifies a vault because it is never rotated. The recovery key cannot, and no server has it.
"""

import os
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from holdfast.host import commands, records
from holdfast.host.errors import Failed
from holdfast.model.backup_schedule import DAY_S

from .engine import OWN, PGBACKREST, QUERY_TIMEOUT_S, SPOOL, checked, reason, repositories, settings

STATE = Path("/var/lib/holdfast/state")
# An `Upload` for each repository, by number.
SENT = SPOOL / "state.json"
# In a repository: the state's folder, beside `archive` and `backup`, and a file that only the owner's key decrypts.
THERE, OWNER = "state", "state.owner"
# The owner file starts like pgBackRest's info files. One wrong key in 256 decrypts without an error, into noise.
HEADER = "[backrest]\n"
# pgBackRest's exit code for a file that it cannot decrypt.
CRYPTO_ERROR = 95


@dataclass(frozen=True, slots=True)
class Upload:
    """The outcome of an upload: the stored ``version``, the error (``why``), or ``foreign`` for another vault's."""

    version: int = 0
    why: str = ""
    foreign: bool = False


class WrongKeyError(Failed):
    """The backup key does not decrypt a file."""


def upload_state() -> None:
    """Update the state in every repository that this host serves, and record the outcomes."""
    if not (STATE / "current").exists():
        return
    uploaded, before = Upload((STATE / "current").stat().st_mtime_ns), records.read_or(dict[int, Upload], SENT, {})
    # A file vanishes if an operator is changing the state right now. The next upkeep copies the new state.
    with suppress(FileNotFoundError):
        after = {
            number: uploaded if before.get(number) == uploaded else upload(number, uploaded)
            for number in repositories(OWN)
        }
        if after != before:
            records.write(SENT, after)


def upload(number: int, uploaded: Upload) -> Upload:
    """Copy the state unless the repository belongs to another vault; return ``uploaded`` on success."""
    try:
        if not claim(number):
            return Upload(foreign=True)
        copy(number)
    except Failed as error:
        return Upload(why=str(error))
    return uploaded


def claim(number: int) -> bool:
    """Return whether this vault owns a repository, claiming it if it has no foreign backups. Raises Failed."""
    if OWNER in names(number):
        return opens(number, OWNER)
    for folder in (f"backup/{stanza}" for stanza in names(number, "backup")):
        infos = names(number, folder) & {"backup.info", "backup.info.copy"}
        if infos and not any(opens(number, f"{folder}/{name}") for name in infos):
            return False
    command(number, "repo-put", OWNER, content=HEADER.encode())
    return True


def opens(number: int, path: str) -> bool:
    """Return whether the backup key decrypts a file. Raises Failed if that cannot be determined."""
    try:
        return command(number, "repo-get", path).startswith(HEADER)
    except WrongKeyError:
        return False


def copy(number: int) -> None:
    """Upload the state files that a repository lacks, and remove the obsolete ones. Raises Failed."""
    # Files that are still being written are hidden.
    local_names, remote_names = {path.name for path in STATE.glob("[!.]*")}, names(number, THERE)
    # `current` refers to the other files, so it goes last: an interrupted upload leaves the previous state valid.
    for name in (*(local_names - remote_names - {"current"}), "current"):
        # Sealed files are not encrypted again. A release may be large, so pgBackRest's I/O timeout ends a stall.
        command(number, "--raw", "repo-put", f"{THERE}/{name}", content=(STATE / name).read_bytes(), timeout_s=DAY_S)
    for name in remote_names - local_names:
        command(number, "repo-rm", f"{THERE}/{name}")


def names(number: int, *folder: str) -> set[str]:
    """Return the names in a repository or in one of its folders. A missing folder is empty. Raises Failed."""
    return set(command(number, "repo-ls", *folder).splitlines())


def command(number: int, *arguments: str, content: bytes = b"", timeout_s: float = QUERY_TIMEOUT_S) -> str:
    """Run one of pgBackRest's `repo-*` commands and return its stdout. Raises Failed."""
    argv = (PGBACKREST, f"--config={OWN}", f"--repo={number}", "--log-level-stderr=error", *arguments)
    # pgBackRest looks up the key automatically only for its own files.
    env = os.environ | {"PGBACKREST_CIPHER_PASS": settings(OWN)["global"][f"repo{number}-cipher-pass"]}
    result = commands.run(argv, timeout_s, feed=content, env=env)
    if result.exit_code == CRYPTO_ERROR:
        raise WrongKeyError(reason(result.stderr) or result.failure)
    return checked(result)
