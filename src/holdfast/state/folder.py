"""Keep the commands that run in one state folder (``.holdfast``) from undoing each other's changes.

A command reads the folder when it starts, and may then wait at a prompt for hours. So before its first write it
*claims* the folder: it takes a lock, checks that the state is still the one that it read, and keeps the lock until it
ends. The functions that write the state call `claim` themselves, so a new command has nothing to remember.

The secrets of ``holdfast secret set`` are exempt, because they can be merged: see `Vault.save`.
"""

import fcntl
import getpass
import json
import os
import socket
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from contextvars import ContextVar
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path

from holdfast.cli.aliases import respell_command
from holdfast.common.errors import KnownError
from holdfast.core.contract.parts import OPERATOR_SECRET_PREFIX
from holdfast.core.errors import LockedError
from holdfast.host import files
from holdfast.host.files import naming
from holdfast.state.origin import IGNORE_FILE, IGNORE_TEXT, refuse_planted_state

VAULT_FILE = "vault.json"
# The names of the secrets that were set or removed in this folder, and are not yet in the servers' copies.
UNSENT_FILE = "unsent-secrets"
# Every other file at the top of the folder counts as state, apart from locks and hidden files.
_MERGED_FILES = (UNSENT_FILE, "known_hosts.json")


class FolderChangedError(KnownError):
    """Another command has changed the state that this command had read."""

    def __init__(self, folder: Path) -> None:
        super().__init__(
            f"another command has changed {folder} since this one began, and going on would undo that: "
            "run this command again"
        )


@dataclass(slots=True)
class _Command:
    """The running command. ``state_at_start`` is None once it has claimed the folder."""

    name: str
    folder: Path
    state_at_start: dict[str, object] | None
    locks: ExitStack


_command: ContextVar[_Command | None] = ContextVar("command", default=None)


@contextmanager
def command_in(folder: Path, name: str) -> Iterator[None]:
    """Run a command in a state folder. Enter this before the command reads anything. Raises KnownError."""
    admit(folder)
    keep_out_of_git(folder)
    with ExitStack() as locks:
        token = _command.set(_Command(name, folder.resolve(), _read_state(folder), locks))
        try:
            yield
        finally:
            _command.reset(token)
            keep_out_of_git(folder)


def admit(folder: Path) -> None:
    """Raise KnownError if a state folder may have come with the project. A command asks only once for its own."""
    command = _command.get()
    if command is None or command.folder != folder.resolve():
        refuse_planted_state(folder)


def claim(folder: Path) -> None:
    """Reserve a state folder for the rest of the running command. Raises LockedError, FolderChangedError."""
    command = _command.get()
    if command is None or command.folder != folder.resolve() or command.state_at_start is None:
        return
    with ExitStack() as lock:
        lock.enter_context(named_lock(folder / "changing.lock", command.name))
        if _read_state(folder) != command.state_at_start:
            raise FolderChangedError(folder)
        command.locks.push(lock.pop_all())
    command.state_at_start = None


def is_mergeable(name: str) -> bool:
    """Return whether a value in the vault was set by an operator, so that nothing else there depends on it."""
    return name.startswith(f"{OPERATOR_SECRET_PREFIX}/")


def _read_state(folder: Path) -> dict[str, object]:
    state: dict[str, object] = {}
    for path in folder.glob("[!.]*"):
        # A file that cannot be read is reported by the command that needs it.
        with suppress(OSError, ValueError):
            if path.name == VAULT_FILE:
                values = json.loads(path.read_text())
                state |= {name: values[name] for name in values if not is_mergeable(name)}
            elif path.is_file() and path.suffix != ".lock" and path.name not in _MERGED_FILES:
                state[path.name] = path.read_bytes()
    return state


@contextmanager
def vault_lock(folder: Path) -> Iterator[None]:
    """Lock the vault between reading and replacing it. That is brief, so this waits for another holder."""
    _create(folder)
    with open(folder / "vault.lock", "a", opener=_open_private) as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        yield


@contextmanager
def named_lock(path: Path, command: str, hint: str = "") -> Iterator[None]:
    """Hold a lock file in a state folder. Raises LockedError, which names the holder and ends with ``hint``."""
    _create(path.parent)
    with naming(path), open(path, "a+", opener=_open_private) as file:
        try:
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError as error:
            file.seek(0)
            raise LockedError(describe_owner(file.read()) + hint) from error
        file.truncate(0)
        file.write(json.dumps(owner_record(command)))
        file.flush()
        try:
            yield
        finally:
            file.truncate(0)


def _open_private(path: str, flags: int) -> int:
    return os.open(path, flags | os.O_NOFOLLOW, 0o600)


def _create(folder: Path) -> None:
    if not folder.exists():
        files.make_folder(folder.resolve(), 0o700)
    keep_out_of_git(folder)


def keep_out_of_git(folder: Path) -> None:
    """Make git ignore a state folder, if it exists. The rule is inside, so no file of the project changes."""
    path = folder / IGNORE_FILE
    # Commands that only read must also work in a folder that they cannot write to.
    with suppress(OSError):
        if folder.is_dir() and not (path.is_file() and path.read_bytes() == IGNORE_TEXT.encode()):
            files.replace(folder.resolve() / IGNORE_FILE, IGNORE_TEXT, 0o600)


def owner_record(command: str) -> dict[str, str]:
    """Return what a lock records about its holder."""
    since = datetime.now(UTC).isoformat(timespec="seconds")
    return {"user": getpass.getuser(), "machine": socket.gethostname(), "command": command, "since": since}


def describe_owner(owner: str) -> str:
    """Explain who holds a lock. ``owner`` is JSON that describes a patch run, a task or an operator."""
    try:
        record = json.loads(owner)
        if "patching" in record:
            return "locked: this host is being patched; run holdfast host patch to follow its progress"
        operator = f"{record['user']} on {record['machine']}"
        activity = f"'holdfast {respell_command(record['command'])}' since {record['since']}"
        if task := record.get("what"):
            advice = "run the same command to follow the step, or run systemctl stop holdfast-task on that host"
            return f"locked: {operator} began {activity}, and its last step is still running ({task}): {advice}"
        return f"locked: {operator} has been running {activity}"
    except (ValueError, KeyError):
        return "locked by another operator"
