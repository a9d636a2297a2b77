"""The cluster's own state, sealed by its operators, is kept with the backups as well: a fire takes all servers.

The state in a repository may hold the only key of its backups, so only a cluster with that key replaces it. That key
tells vaults apart, as no rotation changes it; the recovery key cannot, and no server has it.
"""

import json
import os
import subprocess
from contextlib import suppress
from pathlib import Path

from holdfast.host.files import replace

from .engine import ANSWER_S, OWN, PGBACKREST, SPOOL, Data, Failed, reason, repositories, settings, written

STATE = Path("/var/lib/holdfast/state")
# By repository: the ``version`` of the state that it has; or ``why`` not, or that it is ``foreign``.
SENT = SPOOL / "state.json"
# Where it is in a repository, beside `archive` and `backup`; and a file that only the key of its vault decrypts.
THERE, OWNER = "state", "state.owner"
# How that file begins, like the engine's own info files. One wrong key in 256 decrypts without an error, into noise.
HEADER = b"[backrest]\n"
# The engine's exit code for what it cannot decrypt.
CRYPTO_ERROR = 95


class WrongKeyError(Failed):
    """The key of the backups does not decrypt a file."""


def keep_state() -> None:
    """Bring the copy in every repository that this host serves up to date, and note what came of it."""
    if not (STATE / "current").exists():
        return
    done, before = {"version": (STATE / "current").stat().st_mtime_ns}, written(SENT)
    # An operator is changing the state just now: the next upkeep copies the new one.
    with suppress(FileNotFoundError):
        notes = {str(each): done if before.get(str(each)) == done else sent(each, done) for each in repositories(OWN)}
        if notes != before:
            replace(SENT, json.dumps(notes).encode(), 0o644)


def sent(number: int, done: Data) -> Data:
    """Copy the state unless the repository is another vault's; return the note, which is ``done`` if all worked."""
    try:
        if not claim(number):
            return {"foreign": True}
        copy(number)
    except Failed as error:
        return {"why": str(error)}
    return done


def claim(number: int) -> bool:
    """Return whether a repository is this vault's; mark it so if it has no backups but ours. Raises Failed."""
    if OWNER in names(number):
        return opens(number, OWNER)
    for folder in (f"backup/{stanza}" for stanza in names(number, "backup")):
        infos = names(number, folder) & {"backup.info", "backup.info.copy"}
        if infos and not any(opens(number, f"{folder}/{name}") for name in infos):
            return False
    command(number, "repo-put", OWNER, content=HEADER)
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
        command(number, "--raw", "repo-put", f"{THERE}/{name}", content=(STATE / name).read_bytes(), timeout_s=None)
    for name in there - here:
        command(number, "repo-rm", f"{THERE}/{name}")


def names(number: int, *folder: str) -> set[str]:
    """Return what is in a repository, or in a folder of it; nothing when there is no such folder. Raises Failed."""
    return set(command(number, "repo-ls", *folder).decode(errors="replace").splitlines())


def command(number: int, *words: str, content: bytes = b"", timeout_s: float | None = ANSWER_S) -> bytes:
    """Run one of the engine's commands for single files, and return what it prints. Raises Failed."""
    argv = (PGBACKREST, f"--config={OWN}", f"--repo={number}", "--log-level-stderr=error", *words)
    # The engine finds the key by itself only for files of its own.
    env = os.environ | {"PGBACKREST_CIPHER_PASS": settings(OWN)["global"][f"repo{number}-cipher-pass"]}
    try:
        done = subprocess.run(argv, input=content, env=env, capture_output=True, timeout=timeout_s)
    except subprocess.TimeoutExpired:
        raise Failed(f"no answer within {timeout_s:g} s") from None
    if done.returncode:
        why = reason(done.stderr.decode(errors="replace")) or f"pgbackrest: exit code {done.returncode}"
        raise WrongKeyError(why) if done.returncode == CRYPTO_ERROR else Failed(why)
    return done.stdout
