"""Copy the cluster's sealed state into the backup repositories, so that it survives the loss of all servers.

The state in a repository may hold the only copy of its backup key, so only a cluster with that key may replace it.
The backup key identifies a vault because it is never rotated. The recovery key cannot, and no server has it.
"""

import os
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from holdfast.host import commands, records
from holdfast.host.errors import HostError
from holdfast.model.backup_schedule import DAY_S

from .engine import OWN, PGBACKREST, QUERY_TIMEOUT_S, SPOOL, checked_stdout, extract_error, read_config, repositories

STATE = Path("/var/lib/holdfast/state")
# An `UploadResult` for each repository, by number.
SENT = SPOOL / "state.json"
# In a repository: the state's folder, beside `archive` and `backup`, and a file that only the owner's key decrypts.
REMOTE_FOLDER, OWNER_FILE = "state", "state.owner"
# The owner file starts like pgBackRest's info files. One wrong key in 256 decrypts without an error, into noise.
HEADER = "[backrest]\n"
# pgBackRest's exit code for a file that it cannot decrypt.
CRYPTO_ERROR = 95


@dataclass(frozen=True, slots=True)
class UploadResult:
    """The outcome of an upload: the stored ``version``, the error (``why``), or ``foreign`` for another vault's."""

    version: int = 0
    why: str = ""
    foreign: bool = False


class WrongKeyError(HostError):
    """The backup key does not decrypt a file."""


def upload_state() -> None:
    """Update the state in every repository that this host serves, and record the outcomes."""
    if not (STATE / "current").exists():
        return
    uploaded, before = (
        UploadResult((STATE / "current").stat().st_mtime_ns),
        records.read_or(dict[int, UploadResult], SENT, {}),
    )
    # A file vanishes if an operator is changing the state right now. The next upkeep copies the new state.
    with suppress(FileNotFoundError):
        after = {
            number: uploaded if before.get(number) == uploaded else upload(number, uploaded)
            for number in repositories(OWN)
        }
        if after != before:
            records.write(SENT, after)


def upload(number: int, uploaded: UploadResult) -> UploadResult:
    """Copy the state unless the repository belongs to another vault; return ``uploaded`` on success."""
    try:
        if not claim_repository(number):
            return UploadResult(foreign=True)
        sync_state_files(number)
    except HostError as error:
        return UploadResult(why=str(error))
    return uploaded


def claim_repository(number: int) -> bool:
    """Return whether this vault owns a repository, claiming it if it has no foreign backups. Raises HostError."""
    if OWNER_FILE in list_entries(number):
        return can_decrypt(number, OWNER_FILE)
    for folder in (f"backup/{stanza}" for stanza in list_entries(number, "backup")):
        infos = list_entries(number, folder) & {"backup.info", "backup.info.copy"}
        if infos and not any(can_decrypt(number, f"{folder}/{name}") for name in infos):
            return False
    run_repo_command(number, "repo-put", OWNER_FILE, content=HEADER.encode())
    return True


def can_decrypt(number: int, path: str) -> bool:
    """Return whether the backup key decrypts a file. Raises HostError if that cannot be determined."""
    try:
        return run_repo_command(number, "repo-get", path).startswith(HEADER)
    except WrongKeyError:
        return False


def sync_state_files(number: int) -> None:
    """Upload the state files that a repository lacks, and remove the obsolete ones. Raises HostError."""
    # Files that are still being written are hidden.
    local_names, remote_names = {path.name for path in STATE.glob("[!.]*")}, list_entries(number, REMOTE_FOLDER)
    # `current` refers to the other files, so it goes last: an interrupted upload leaves the previous state valid.
    for name in (*(local_names - remote_names - {"current"}), "current"):
        # Sealed files are not encrypted again. A release may be large, so pgBackRest's I/O timeout ends a stall.
        run_repo_command(
            number,
            "--raw",
            "repo-put",
            f"{REMOTE_FOLDER}/{name}",
            content=(STATE / name).read_bytes(),
            timeout_s=DAY_S,
        )
    for name in remote_names - local_names:
        run_repo_command(number, "repo-rm", f"{REMOTE_FOLDER}/{name}")


def list_entries(number: int, *folder: str) -> set[str]:
    """Return the names in a repository or in one of its folders. A missing folder is empty. Raises HostError."""
    return set(run_repo_command(number, "repo-ls", *folder).splitlines())


def run_repo_command(number: int, *arguments: str, content: bytes = b"", timeout_s: float = QUERY_TIMEOUT_S) -> str:
    """Run one of pgBackRest's `repo-*` commands and return its stdout. Raises HostError."""
    argv = (PGBACKREST, f"--config={OWN}", f"--repo={number}", "--log-level-stderr=error", *arguments)
    # pgBackRest looks up the key automatically only for its own files.
    env = os.environ | {"PGBACKREST_CIPHER_PASS": read_config(OWN)["global"][f"repo{number}-cipher-pass"]}
    result = commands.run(argv, timeout_s, feed=content, env=env)
    if result.exit_code == CRYPTO_ERROR:
        raise WrongKeyError(extract_error(result.stderr) or result.failure)
    return checked_stdout(result)
