"""Change the vault's file without losing what another command has written to it."""

import json
from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path

from holdfast.design.formats import FORMAT_KEY, STATE_FORMAT, refuse_newer_format
from holdfast.host import files
from holdfast.model.errors import KnownError
from holdfast.runner.folder import UNSENT_FILE, VAULT_FILE, FolderChangedError, claim, is_mergeable, vault_lock

Values = Mapping[str, str]


class VaultError(KnownError):
    """The vault cannot be read or does not belong to this cluster; the message gives the remedy."""


def read_values(path: Path, owner: str = "the state folder") -> dict[str, str]:
    """Return the values in a vault's file; none if there is no such file. Raises VaultError, NewerFormatError."""
    try:
        values = dict(json.loads(path.read_text()))
    except FileNotFoundError:
        return {}
    except (OSError, ValueError, TypeError) as error:
        raise VaultError(f"{path} cannot be read: {error}") from error
    refuse_newer_format(owner, values.get(FORMAT_KEY), STATE_FORMAT)
    return values


@contextmanager
def merging_changes(path: Path, before: Values, after: Values) -> Iterator[Values]:
    """Make the changes from ``before`` to ``after`` in a vault's file, and yield its values while it is locked.

    Raises FolderChangedError if another command has changed one of the same values, and LockedError.
    """
    folder = path.parent
    names = {name for name in {*before, *after} if before.get(name) != after.get(name)}
    if not all(map(is_mergeable, names)):
        claim(folder)
    with vault_lock(folder):
        stored = read_values(path)
        if any(stored.get(name) not in (before.get(name), after.get(name)) for name in names):
            raise FolderChangedError(folder)
        _write_unsent(folder, _read_unsent(folder).union(filter(is_mergeable, names)))
        yield _write_with(path, stored, names, after)


def mark_sent(folder: Path, sent: Values) -> None:
    """Record that a server has received the vault with the values ``sent``."""
    with vault_lock(folder):
        stored = read_values(folder / VAULT_FILE)
        _write_unsent(folder, {name for name in _read_unsent(folder) if stored.get(name) != sent.get(name)})


def adopt_vault(folder: Path, fetched: Values) -> list[str]:
    """Replace a folder's vault with the servers', except for secrets that they lack yet. Return those names."""
    with vault_lock(folder):
        stored = read_values(folder / VAULT_FILE)
        names = {name for name in _read_unsent(folder) if stored.get(name) != fetched.get(name)}
        _write_with(folder / VAULT_FILE, fetched, names, stored)
        _write_unsent(folder, names)
    return sorted(names)


def _write_with(path: Path, base: Values, names: set[str], source: Values) -> Values:
    """Write and return ``base``, with the ``names`` taken from ``source``. Those that it lacks are removed."""
    values = {name: text for name, text in base.items() if name not in names}
    values |= {name: text for name, text in source.items() if name in names}
    files.replace(path.resolve(), json.dumps(values, indent=1, sort_keys=True), 0o600)
    return values


def _read_unsent(folder: Path) -> set[str]:
    path = folder / UNSENT_FILE
    return set(path.read_text().split()) if path.exists() else set()


def _write_unsent(folder: Path, names: Iterable[str]) -> None:
    path = folder.resolve() / UNSENT_FILE
    if text := "".join(f"{name}\n" for name in sorted(names)):
        files.replace(path, text, 0o600)
    else:
        files.remove(path)
