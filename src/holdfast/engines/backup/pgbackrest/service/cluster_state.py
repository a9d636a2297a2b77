"""Copy the cluster's encrypted state into the backup repositories, so that it survives the loss of all servers.

The state includes the backup key, and a repository may hold the last copy of that key. So a cluster may replace the
state in a repository only if it *owns* the repository, that is, if it has the same backup key. Ownership is based on
the backup key because that key is never rotated. The recovery key would not do: it can change, and no server has it.
"""

import os
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from holdfast.common.stored_keys import stored_keys
from holdfast.engines.backup.schedule import DAY_S
from holdfast.host import commands, records
from holdfast.host.errors import HostError

from .engine import (
    QUERY_TIMEOUT_S,
    REPOSITORY_CONFIG,
    SPOOL,
    base_argv,
    checked_stdout,
    extract_error,
    has_repo_put,
    read_config,
    read_repo_numbers,
)

STATE = Path("/var/lib/holdfast/state")
# An `UploadResult` for each repository, by number.
UPLOAD_RESULTS_FILE = SPOOL / "state.json"
# Paths inside a repository: the folder of the state, and a file that only the owner's backup key can decrypt.
REMOTE_FOLDER, OWNER_FILE = "state", "state.owner"
# The owner file starts with the same header as pgBackRest's info files. The header must be checked, because with a
# wrong key, decryption produces garbage instead of an error in about 1 of 256 cases.
HEADER = "[backrest]\n"
# pgBackRest's exit code for a file that it cannot decrypt.
CRYPTO_ERROR = 95


@stored_keys(error="why", is_foreign="foreign")
@dataclass(frozen=True, slots=True)
class UploadResult:
    """The outcome of uploading the state to one repository.

    - ``version``: the modification time (ns) of the state that was uploaded; 0 if the upload did not happen.
    - ``error``: why the upload failed, or "".
    - ``is_foreign``: whether the repository belongs to a cluster with another backup key.
    """

    version: int = 0
    error: str = ""
    is_foreign: bool = False


class WrongKeyError(HostError):
    """The backup key does not decrypt a file."""


def upload_state() -> None:
    """Update the state in every repository that this host serves, and record the outcomes."""
    # If pgBackRest lacks the command repo-put, the file backups store the state (`can_store_state` in `spec.py`).
    if not (STATE / "current").exists() or not has_repo_put():
        return
    success = UploadResult((STATE / "current").stat().st_mtime_ns)
    previous_results = records.read_or(dict[int, UploadResult], UPLOAD_RESULTS_FILE, {})
    # A file vanishes if an operator is changing the state right now. The next run copies the new state.
    with suppress(FileNotFoundError):
        results = {
            repo_number: success if previous_results.get(repo_number) == success else upload(repo_number, success)
            for repo_number in read_repo_numbers(REPOSITORY_CONFIG)
        }
        if results != previous_results:
            records.write(UPLOAD_RESULTS_FILE, results)


def upload(repo_number: int, success: UploadResult) -> UploadResult:
    """Copy the state unless the repository belongs to another cluster. Returns ``success`` if it was copied."""
    try:
        if not claim_repository(repo_number):
            return UploadResult(is_foreign=True)
        sync_state_files(repo_number)
    except HostError as error:
        return UploadResult(error=str(error))
    return success


def claim_repository(repo_number: int) -> bool:
    """Claim a repository if it has no owner, and return whether this cluster owns it. Raises HostError.

    A repository is not claimed if its backups were made with another key.
    """
    if OWNER_FILE in list_entries(repo_number):
        return can_decrypt(repo_number, OWNER_FILE)
    for folder in (f"backup/{stanza}" for stanza in list_entries(repo_number, "backup")):
        info_files = list_entries(repo_number, folder) & {"backup.info", "backup.info.copy"}
        if info_files and not any(can_decrypt(repo_number, f"{folder}/{name}") for name in info_files):
            return False
    run_repo_command(repo_number, "repo-put", OWNER_FILE, content=HEADER.encode())
    return True


def can_decrypt(repo_number: int, path: str) -> bool:
    """Return whether the backup key decrypts a file. Raises HostError if that cannot be determined."""
    try:
        return run_repo_command(repo_number, "repo-get", path).startswith(HEADER)
    except WrongKeyError:
        return False


def sync_state_files(repo_number: int) -> None:
    """Upload the state files that a repository lacks, and remove the obsolete ones. Raises HostError."""
    # The name of a file that is still being written begins with a dot.
    local_names, remote_names = {path.name for path in STATE.glob("[!.]*")}, list_entries(repo_number, REMOTE_FOLDER)
    # `current` refers to the other files, so upload it last: an interrupted upload leaves the previous state valid.
    for name in (*(local_names - remote_names - {"current"}), "current"):
        # --raw: the files are already encrypted. The timeout is long, because the state includes the applications'
        # releases, which may be large. pgBackRest's own I/O timeout ends an upload that stalls.
        arguments = ("--raw", "repo-put", f"{REMOTE_FOLDER}/{name}")
        run_repo_command(repo_number, *arguments, content=(STATE / name).read_bytes(), timeout_s=DAY_S)
    for name in remote_names - local_names:
        run_repo_command(repo_number, "repo-rm", f"{REMOTE_FOLDER}/{name}")


def list_entries(repo_number: int, *folder: str) -> set[str]:
    """Return the names in a repository or in one of its folders. A missing folder is empty. Raises HostError."""
    return set(run_repo_command(repo_number, "repo-ls", *folder).splitlines())


def run_repo_command(
    repo_number: int, *arguments: str, content: bytes = b"", timeout_s: float = QUERY_TIMEOUT_S
) -> str:
    """Run one of pgBackRest's `repo-*` commands and return its stdout. Raises HostError."""
    options = (f"--repo={repo_number}", "--log-level-stderr=error")
    # pgBackRest looks up the key automatically only for its own files.
    backup_key = read_config(REPOSITORY_CONFIG)["global"][f"repo{repo_number}-cipher-pass"]
    env = os.environ | {"PGBACKREST_CIPHER_PASS": backup_key}
    argv = (*base_argv(REPOSITORY_CONFIG), *options, *arguments)
    result = commands.run(argv, timeout_s, stdin_data=content, env=env)
    if result.exit_code == CRYPTO_ERROR:
        raise WrongKeyError(extract_error(result.stderr) or result.failure)
    return checked_stdout(result)
