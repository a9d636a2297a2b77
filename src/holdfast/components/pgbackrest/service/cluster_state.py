"""The cluster's own state, sealed by its operators, is kept with the backups as well: a fire takes all servers.

The state in a repository may hold the only key of its backups, so only a cluster with that key replaces it. That key
tells vaults apart, as no rotation changes it; the recovery key cannot, and no server has it.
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
# Where it is in a repository, beside `archive` and `backup`; and a file that only the key of its vault decrypts.
THERE, OWNER = "state", "state.owner"
# How that file begins, like the engine's own info files. One wrong key in 256 decrypts without an error, into noise.
HEADER = "[backrest]\n"
# The engine's exit code for what it cannot decrypt.
CRYPTO_ERROR = 95


@dataclass(frozen=True, slots=True)
class Upload:
    """The ``version`` of the state that a repository has; or ``why`` it has not, or that it is another vault's."""

    version: int = 0
    why: str = ""
    foreign: bool = False


class WrongKeyError(Failed):
    """The key of the backups does not decrypt a file."""


def upload_state() -> None:
    """Bring the copy in every repository that this host serves up to date, and record the outcome."""
    if not (STATE / "current").exists():
        return
    done, before = Upload((STATE / "current").stat().st_mtime_ns), records.read_or(dict[int, Upload], SENT, {})
    # An operator is changing the state just now: the next upkeep copies the new one.
    with suppress(FileNotFoundError):
        after = {each: done if before.get(each) == done else upload(each, done) for each in repositories(OWN)}
        if after != before:
            records.write(SENT, after)


def upload(number: int, done: Upload) -> Upload:
    """Copy the state unless the repository is another vault's; return ``done`` if that worked."""
    try:
        if not claim(number):
            return Upload(foreign=True)
        copy(number)
    except Failed as error:
        return Upload(why=str(error))
    return done


def claim(number: int) -> bool:
    """Return whether a repository is this vault's; mark it so if it has no backups but ours. Raises Failed."""
    if OWNER in names(number):
        return opens(number, OWNER)
    for folder in (f"backup/{stanza}" for stanza in names(number, "backup")):
        infos = names(number, folder) & {"backup.info", "backup.info.copy"}
        if infos and not any(opens(number, f"{folder}/{name}") for name in infos):
            return False
    command(number, "repo-put", OWNER, content=HEADER.encode())
    return True


def opens(number: int, path: str) -> bool:
    """Tell whether the key of the backups decrypts a file. Raises Failed when that is not known."""
    try:
        return command(number, "repo-get", path).startswith(HEADER)
    except WrongKeyError:
        return False


def copy(number: int) -> None:
    """Copy what a repository does not have, and remove what is no longer in use. Raises Failed."""
    # Files that are still being written are hidden.
    here, there = {path.name for path in STATE.glob("[!.]*")}, names(number, THERE)
    # What names the others comes last: a copy that was cut off is still the one before.
    for name in (*(here - there - {"current"}), "current"):
        # What is sealed is not encrypted again. A release may be large: the engine's own I/O timeout ends a stall.
        command(number, "--raw", "repo-put", f"{THERE}/{name}", content=(STATE / name).read_bytes(), timeout_s=DAY_S)
    for name in there - here:
        command(number, "repo-rm", f"{THERE}/{name}")


def names(number: int, *folder: str) -> set[str]:
    """Return what is in a repository, or in a folder of it; nothing when there is no such folder. Raises Failed."""
    return set(command(number, "repo-ls", *folder).splitlines())


def command(number: int, *words: str, content: bytes = b"", timeout_s: float = QUERY_TIMEOUT_S) -> str:
    """Run one of the engine's commands for single files, and return what it prints. Raises Failed."""
    argv = (PGBACKREST, f"--config={OWN}", f"--repo={number}", "--log-level-stderr=error", *words)
    # The engine finds the key by itself only for files of its own.
    env = os.environ | {"PGBACKREST_CIPHER_PASS": settings(OWN)["global"][f"repo{number}-cipher-pass"]}
    result = commands.run(argv, timeout_s, feed=content, env=env)
    if result.exit_code == CRYPTO_ERROR:
        raise WrongKeyError(reason(result.stderr) or result.failure)
    return checked(result)
