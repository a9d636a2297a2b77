"""Fetch the cluster's sealed state from its servers, a backup storage or a folder; `copies.py` has put it there.

Names, numbers and contents that come back are untrusted until `sealing` has verified them.
"""

import io
import tarfile
from collections.abc import Awaitable, Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory

from holdfast.core import agent
from holdfast.core.contract.hooks.backups import StateCopy
from holdfast.core.contract.parts import fill_values
from holdfast.core.errors import RunError
from holdfast.core.fleet import Fleet, run_on_hosts
from holdfast.core.service.archives import extract_safely
from holdfast.core.service.requests import STATE, STORAGE, StateRequest, StorageRequest
from holdfast.host.files import move, write
from holdfast.ssh.connection import Wire, WireError
from holdfast.state import sealing
from holdfast.state.copies import FORMER_LAYOUT, decode_base64, list_server_states, parse_claimed_stamp, read_stamp
from holdfast.state.folder import claim
from holdfast.state.lab_state import HOST_KEYS, LAYOUT, has_changed_real_servers, has_lab
from holdfast.state.releases import Releases
from holdfast.state.sealing import CURRENT, FORMAT, MANIFEST, STAMP, VAULT, CurrentFile, Stamp
from holdfast.state.vault import adopt_vault, make_private_folder, read_values

# These files are not restored after a total loss. All servers are new then, and have other SSH host keys.
_SERVER_SPECIFIC_FILES = (HOST_KEYS, LAYOUT)
# Puts a question to the operator, and raises KnownError unless they agree.
Confirm = Callable[[str], None]


class NoStateError(RunError):
    """No server has a copy of the cluster's state."""


class WrongKeyError(RunError):
    """The recovery key does not decrypt the state."""


@dataclass(frozen=True, slots=True)
class JoinResult:
    """The stamp of the state that was installed in a folder, and warnings about its copies."""

    stamp: Stamp
    warnings: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class _SealedCopy:
    """One copy of the sealed state, found on a server, in a backup storage or in a local folder.

    - ``current``: the decrypted file ``current``; None if the key does not decrypt it.
    - ``claimed_stamp``: the unverified stamp from a server's ledger.
    """

    location: str
    names: frozenset[str]
    read: Callable[[str], Awaitable[bytes]]
    current: CurrentFile | None
    claimed_stamp: Stamp


async def pull(fleet: Fleet, key: str, folder: Path, confirm: Confirm) -> JoinResult:
    """Install the newest state from the servers in an operator's folder.

    Raises NoStateError if all servers report that they have none. Raises RunError if the key does not decrypt the
    state, or the folder has a newer one.
    """
    return await _install_newest(await _fetch_server_copies(fleet, key), key, folder, confirm)


async def pull_runs(fleet: Fleet, key: str, folder: Path) -> None:
    """Add other operators' runs to a folder, without updating the rest of its state. Raises RunError."""
    if not fleet.wires:
        raise RunError("no host answered")
    local_stamp, host_listings = read_stamp(folder), await list_server_states(fleet)
    if host_listings and not any(
        parse_claimed_stamp(listing["stamp"]).has_changes_beyond(local_stamp) for listing in host_listings.values()
    ):
        return
    try:
        current = _select_newest(await _fetch_server_copies(fleet, key))
    except WrongKeyError:
        raise RunError("the cluster has a new recovery key: holdfast join asks for it") from None
    if current.stamp.has_changes_beyond(local_stamp):
        with _unpack_temporarily(current.archive, folder) as temp_dir:
            _move(temp_dir.glob("runs/*/*"), temp_dir, folder)


async def _fetch_server_copies(fleet: Fleet, key: str) -> list[_SealedCopy]:
    """Return the hosts' copies. Raises RunError if none is found (NoStateError if every host has answered)."""

    async def fetch_copy(host: str, wire: Wire) -> _SealedCopy | None:
        answer = await agent.ask(wire, STATE, StateRequest(file_to_read=CURRENT))
        if not answer["data"]:
            return None
        sealed = decode_base64(answer["data"])
        return _SealedCopy(
            host,
            frozenset(map(str, answer["names"])),
            partial(_read_sealed_file, wire),
            sealing.open_current(key, sealed),
            parse_claimed_stamp(answer["stamp"]),
        )

    answers, failures = await run_on_hosts(fleet, fetch_copy)
    if copies := [copy for copy in answers.values() if copy]:
        return copies
    # Raise NoStateError only if every server has confirmed that it has no state, because the caller then falls back
    # on `pull_from_storage`, which hands the storage's credentials to a server.
    if host_errors := {**fleet.unreachable, **failures}:
        reasons = "\n".join(host_errors.values())
        raise RunError(f"no reachable server has the cluster's state; these could not be asked:\n{reasons}")
    raise NoStateError("no server has the cluster's state: the cluster file was never applied to these servers")


async def _read_sealed_file(wire: Wire, name: str) -> bytes:
    return decode_base64((await agent.ask(wire, STATE, StateRequest(file_to_read=name)))["data"])


async def pull_from_storage(
    wire: Wire, copies: Iterable[StateCopy], values: dict[str, str], key: str, folder: Path, confirm: Confirm
) -> JoinResult:
    """Fetch the newest off-site state through a server, and install it in an operator's folder.

    ``values`` fills the placeholders in ``copies``. Raises RunError if no copy is available (with the reason for
    each one), if the key does not decrypt the state, or if the folder has a newer one.
    """
    fetched_copies, reasons = [], []
    for state_copy in copies:
        files = {path: fill_values(text, values) for path, text in state_copy.files.items()}
        request = StorageRequest(
            package=state_copy.package, files=files, argv=state_copy.argv, target=state_copy.target
        )
        try:
            stored_files = await agent.ask(wire, STORAGE, request)
        except agent.HelperError as error:
            reasons.append(f"{state_copy.location}: {error}")
            continue
        if CURRENT in stored_files:
            sealed_files = {name: decode_base64(data) for name, data in stored_files.items()}
            fetched_copies.append(_make_copy(state_copy.location, sealed_files, key))
        else:
            reasons.append(f"{state_copy.location} has no state of this cluster")
    if not fetched_copies:
        raise RunError("\n".join(("no server has the cluster's state, and no backup storage returned it:", *reasons)))
    return await _install_newest(fetched_copies, key, folder, confirm, _SERVER_SPECIFIC_FILES)


async def pull_from_folder(source_folder: Path, key: str, folder: Path, confirm: Confirm) -> JoinResult:
    """Install the state from ``source_folder``, such as a folder restored from backups after all servers were lost.

    Raises RunError if ``source_folder`` has no state, the key does not decrypt it, or the operator's folder has a
    newer one.
    """
    if not (source_folder / CURRENT).is_file():
        raise RunError(f"{source_folder} has no file {CURRENT}: it is not a copy of a cluster's state")
    files = {path.name: path.read_bytes() for path in source_folder.iterdir() if path.is_file()}
    copy = _make_copy(str(source_folder), files, key)
    return await _install_newest([copy], key, folder, confirm, _SERVER_SPECIFIC_FILES)


def _make_copy(location: str, files: Mapping[str, bytes], key: str) -> _SealedCopy:
    async def read(name: str) -> bytes:
        return files[name]

    current = sealing.open_current(key, files[CURRENT])
    return _SealedCopy(location, frozenset(files), read, current, Stamp())


def _select_newest(copies: Sequence[_SealedCopy]) -> CurrentFile:
    """Return the state with the highest sealed stamp. Raises WrongKeyError."""
    decrypted_states = [copy.current for copy in copies if copy.current]
    newest = max(decrypted_states, key=lambda current: (current.stamp.number, current.stamp.at), default=None)
    # An outdated recovery key still decrypts the copies on servers that missed its replacement. So accept the key
    # only if the copies that it decrypts outnumber the undecryptable copies that claim to be newer.
    claimed_stamps = [copy.claimed_stamp for copy in copies if not copy.current]
    if newest and sum(stamp.has_changes_beyond(newest.stamp) for stamp in claimed_stamps) < len(decrypted_states):
        return newest
    raise WrongKeyError("that is not this cluster's recovery key: it is mistyped, or it was replaced")


def _list_copy_warnings(copies: Sequence[_SealedCopy], stamp: Stamp) -> Iterator[str]:
    for copy in copies:
        if not copy.current:
            reason = "that copy was altered, or encrypted with another key"
            yield f"this recovery key does not open the state on {copy.location}: {reason}"
        elif copy.claimed_stamp.number > stamp.number:
            yield f"{copy.location} claims a newer state than it has: check that server for a compromise"


async def _install_newest(
    copies: Sequence[_SealedCopy], key: str, folder: Path, confirm: Confirm, excluded: tuple[str, ...] = ()
) -> JoinResult:
    """Install the newest state in a folder, except the ``excluded`` files. Raises RunError if the folder is newer."""
    current = _select_newest(copies)
    claim(folder)
    if read_stamp(folder).number > current.stamp.number:
        raise RunError(f"{folder} is newer than the stored state of {current.stamp.at}: nothing was changed")
    with _unpack_temporarily(current.archive, folder) as temp_dir:
        # Read the vault now, because a newer format must be refused before anything changes.
        vault_values = read_values(temp_dir / VAULT, owner="the sealed state")
        recorded_digests = Releases(temp_dir).recorded_digests()
        _refuse_other_origin(has_changed_real_servers(temp_dir), folder)
    releases, warnings = Releases(folder), list(_list_copy_warnings(copies, current.stamp))
    if current.manifest is None:
        holders = [copy for copy in copies if copy.current == current]
        fetchers = _find_unbound_releases(holders, key, recorded_digests, releases, confirm)
    else:
        local_digests = releases.stored_digests()
        fetchers = {
            digest: partial(_fetch_verified_release, copies, key, checksum)
            for digest, checksum in current.manifest.items()
            if digest not in local_digests or releases.checksum(digest) != checksum
        }
    for digest, fetch in sorted(fetchers.items()):
        if archive := await fetch():
            with releases.open_new_archive(digest) as file:
                file.write(archive)
        else:
            # After a total loss, a missing release must not block recovery of the vault: releases can be rebuilt.
            warnings.append(f"release {digest[:12]} was left out: no copy of it can be trusted")
    with _unpack_temporarily(current.archive, folder) as temp_dir:
        if LAYOUT in excluded and (temp_dir / LAYOUT).is_file():
            write(temp_dir / FORMER_LAYOUT, (temp_dir / LAYOUT).read_bytes())
        for name in adopt_vault(folder, vault_values):
            _, layer, variable = name.split("/")
            warnings.append(f"kept this folder's change of {variable.upper()} for {layer}, which is not applied yet")
        # Move the stamp last, so that a partly updated folder still counts as stale.
        skipped_names = (FORMAT, MANIFEST, VAULT, *excluded)
        files = (path for path in temp_dir.rglob("*") if path.is_file() and path.name not in skipped_names)
        _move(sorted(files, key=lambda path: path.name == STAMP), temp_dir, folder)
    return JoinResult(current.stamp, tuple(warnings))


def _refuse_other_origin(is_real: bool, folder: Path) -> None:
    """Raise RunError if the state is from real servers and the folder belongs to a lab, or the other way round."""
    if is_real and has_lab(folder):
        raise RunError(f"that is the state of real servers, and {folder} belongs to a lab: use another folder")
    if not is_real and has_changed_real_servers(folder):
        raise RunError(f"that is the state of a lab, and {folder} belongs to real servers: nothing was changed")


async def _fetch_verified_release(copies: Sequence[_SealedCopy], key: str, checksum: str) -> bytes | None:
    """Fetch the archive with this SHA-256. If no copy has it, return None, or raise RunError after a read error."""
    name, reasons = sealing.sealed_name(key, checksum), []
    for copy in (candidate for candidate in copies if name in candidate.names):
        try:
            if archive := sealing.open_release(key, checksum, await copy.read(name)):
                return archive
        except (agent.HelperError, WireError) as error:
            reasons.append(f"{copy.location}: {error}")
    if reasons:
        raise RunError("\n".join(("a release could not be read from any server; run the command again:", *reasons)))
    return None


def _find_unbound_releases(
    holders: Sequence[_SealedCopy], key: str, recorded_digests: set[str], releases: Releases, confirm: Confirm
) -> dict[str, Callable[[], Awaitable[bytes | None]]]:
    """Map the digest of each unbound release that the folder lacks to a function that fetches it.

    ``holders`` are the copies of the newest state. Raises KnownError unless the operator trusts them.
    """
    names = sealing.unbound_names(key, (name for copy in holders for name in copy.names))
    missing_digests = (names.keys() | recorded_digests) - releases.stored_digests()
    if missing_digests:
        locations = ", ".join(copy.location for copy in holders)
        confirm(
            "A version of Holdfast before 1.0 sealed this state. Its secrets are verified, but its releases could "
            f"have been swapped for each other, or for older ones. Trust the releases on {locations}?"
        )
    return {digest: partial(_fetch_majority_release, holders, key, names.get(digest)) for digest in missing_digests}


async def _fetch_majority_release(holders: Sequence[_SealedCopy], key: str, name: str | None) -> bytes | None:
    """Return the unbound release that most copies have under ``name``; None if there is no such majority."""
    sealed_files = [await copy.read(name) for copy in holders if name in copy.names]
    archives = [sealing.open_unbound_release(key, sealed) for sealed in sealed_files]
    return next((archive for archive in archives if 2 * archives.count(archive) > len(holders)), None)


@contextmanager
def _unpack_temporarily(archive: bytes, folder: Path) -> Iterator[Path]:
    """Unpack a state's small files into a temporary subfolder, so that an interruption leaves no partial vault."""
    make_private_folder(folder)
    with TemporaryDirectory(dir=folder) as temp_dir, tarfile.open(fileobj=io.BytesIO(archive)) as tar:
        extract_safely(tar, Path(temp_dir))
        yield Path(temp_dir)


def _move(files: Iterable[Path], source: Path, target: Path) -> None:
    for path in tuple(files):
        destination = target / path.relative_to(source)
        make_private_folder(destination.parent)
        path.chmod(0o600)
        move(path.resolve(), destination.parent.resolve() / destination.name)
