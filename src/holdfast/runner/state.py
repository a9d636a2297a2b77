"""The cluster's state (vault, releases, history) on its servers, so that another computer can go on.

It is sealed there: only the recovery key opens it. Each change of the cluster brings it up to date on every server.
"""

import base64
import io
import json
import os
import secrets
import tarfile
from collections.abc import Awaitable, Callable, Iterable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import asdict, dataclass
from datetime import UTC, datetime
from functools import cache, partial
from hashlib import sha256
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM

from holdfast.model.backup import StateCopy
from holdfast.model.parts import put_values
from holdfast.runner import agent
from holdfast.runner.fleet import Fleet, each_host
from holdfast.runner.onhost.archives import extract_here
from holdfast.runner.releases import packed
from holdfast.runner.runs import DETAIL_FILES, SUMMARY_FILES, operator
from holdfast.runner.site import RunError
from holdfast.runner.vault import private_folder
from holdfast.wire.base import Wire

KEY_VARIABLE = "HOLDFAST_RECOVERY_KEY"
STAMP = "state.json"
LAYOUT = "layout.json"
# The one file that names all others.
CURRENT = "current"
RELEASES = "releases"
# So many of the last runs come along with their plans and journals.
RUNS = 200
_NONCE_BYTES = 12
_TOP = ("vault.json", "known_hosts.json", "ca.crt", LAYOUT, STAMP)


class NoStateError(RunError):
    """No server keeps a state of the cluster."""


class WrongKeyError(RunError):
    """A recovery key does not open the state."""


@dataclass(frozen=True, slots=True)
class Stamp:
    """Which state it is: ``number`` rises with each change, ``id`` tells two of one number apart; whose, and why."""

    number: int = 0
    id: str = ""
    at: str = ""
    by: str = ""
    command: str = ""

    def follows(self, other: "Stamp") -> bool:
        """Whether this one was made by somebody who did not have the other one, or after it."""
        return self.number > other.number or (self.number == other.number and self.id != other.id)


def read_stamp(folder: Path) -> Stamp:
    """Return the stamp of what an operator's ``.holdfast`` folder has."""
    try:
        return Stamp(**json.loads((folder / STAMP).read_text()))
    except FileNotFoundError:
        return Stamp()


def refuse_stale(stamps: Iterable[Mapping[str, Any]], folder: Path) -> None:
    """Raise RunError when the stamps of servers tell of a change that an operator's folder does not know."""
    there = max((Stamp(**each) for each in stamps), key=lambda stamp: stamp.number, default=Stamp())
    if there.follows(read_stamp(folder)):
        raise RunError(
            f"{there.by} changed the cluster at {there.at} (holdfast {there.command}), and this folder does not "
            "know of it: holdfast join brings it up to date"
        )


async def listings(fleet: Fleet) -> dict[str, agent.Data]:
    """Return the ``stamp`` of the state and the ``names`` of its files, for each host that answers and keeps one."""
    answers, _ = await each_host(fleet, lambda _host, wire: agent.ask(wire, "state", {"wanted": ""}))
    return {host: answer for host, answer in answers.items() if answer["stamp"]}


async def keep(fleet: Fleet, folder: Path, key: str, command: str) -> dict[str, str]:
    """Bring the state that the servers keep up to date; return the hosts where that failed, with the reason."""
    now = f"{datetime.now(UTC):%Y-%m-%d %H:%M:%S} UTC"
    stamp = Stamp(read_stamp(folder).number + 1, secrets.token_hex(4), now, operator(), command)
    (folder / STAMP).write_text(json.dumps(asdict(stamp)) + "\n")
    releases = {path.name + _suffix(key): path for path in (folder / RELEASES).glob("*.tar.gz")}
    request = {"names": [CURRENT, *releases], "stamp": asdict(stamp)}
    small = {CURRENT: base64.b64encode(seal(key, packed(_small_files(folder)))).decode()}

    @cache
    def sealed(name: str) -> bytes:
        return seal(key, releases[name].read_bytes())

    async def one(_host: str, wire: Wire) -> None:
        missing = (await agent.ask(wire, "state", request | {"files": small}))["missing"]
        for name in missing:
            large = {"large": name, "size_bytes": len(sealed(name))}
            await agent.ask(wire, "state", large, agent.once(sealed(name)))
        if missing:
            await agent.ask(wire, "state", request | {"files": {}})

    return (await each_host(fleet, one))[1]


def _small_files(folder: Path) -> Iterator[tuple[str, Path, int]]:
    """Yield all that an operator needs but the contents of releases, as `packed` wants it."""
    runs = sorted((folder / "runs").glob("*"))
    journals = [run / name for run in runs for name in SUMMARY_FILES]
    journals += [run / name for run in runs[-RUNS:] for name in DETAIL_FILES]
    for path in (*(folder / name for name in _TOP), *sorted(folder.glob("release*")), *journals):
        if path.is_file():
            yield str(path.relative_to(folder)), path, 0o600


async def pull(fleet: Fleet, key: str, folder: Path) -> Stamp:
    """Put the newest state that any server keeps into an operator's folder.

    Raises NoStateError when there is none, RunError when the key does not open it, or the folder has a newer one.
    """
    wire, listing = await _newest(fleet)
    return await _open(partial(_read, wire), listing["names"], key, folder)


async def pull_runs(fleet: Fleet, key: str, folder: Path) -> None:
    """Add the runs of other operators to a folder, which stays stale in all else. Raises RunError."""
    if not fleet.wires:
        raise RunError("no host answered")
    wire, listing = await _newest(fleet)
    if not Stamp(**listing["stamp"]).follows(read_stamp(folder)):
        return
    try:
        current = unseal(key, await _read(wire, CURRENT))
    except WrongKeyError:
        raise RunError("the cluster has a new recovery key: holdfast join asks for it") from None
    with _unpacked(current, folder) as fresh:
        _move(fresh.glob("runs/*/*"), fresh, folder)


async def _newest(fleet: Fleet) -> tuple[Wire, agent.Data]:
    found = await listings(fleet)
    if not found:
        raise NoStateError("no server keeps a state: the cluster was never applied, or by an older version only")
    host = max(found, key=lambda each: found[each]["stamp"]["number"])
    return fleet.wires[host], found[host]


async def _read(wire: Wire, name: str) -> bytes:
    return base64.b64decode((await agent.ask(wire, "state", {"wanted": name}))["data"])


async def recall(wire: Wire, copies: Iterable[StateCopy], values: dict[str, str], key: str, folder: Path) -> Stamp:
    """Have a server get the newest state that is kept outside of the cluster, and put it into an operator's folder.

    ``values``: those that the copies name. Raises RunError with the reason of each when none can be had, when the key
    does not open it, or the folder has a newer one.
    """
    found, reasons = [], []
    for copy in copies:
        files = {path: put_values(text, values) for path, text in copy.files.items()}
        request = {"package": copy.package, "files": files, "argv": list(copy.argv), "target": copy.target}
        try:
            there = await agent.ask(wire, "storage", request)
        except agent.AskError as error:
            reasons.append(f"{copy.place}: {error}")
            continue
        if CURRENT in there:
            found.append({name: base64.b64decode(data) for name, data in there.items()})
        else:
            reasons.append(f"{copy.place} has no state of this cluster")
    if not found:
        raise RunError("\n".join(("no server keeps a state, and no storage gives one:", *reasons)))
    return await _open_copy(max(found, key=lambda files: _stamp_in(key, files[CURRENT]).number), key, folder)


def _stamp_in(key: str, current: bytes) -> Stamp:
    with tarfile.open(fileobj=io.BytesIO(unseal(key, current))) as tar:
        return Stamp(**json.load(tar.extractfile(STAMP) or io.BytesIO(b"{}")))


async def take(copy: Path, key: str, folder: Path) -> Stamp:
    """Put the state that a folder has into an operator's: one that backups kept when no server is left.

    Raises RunError when it has none, when the key does not open it, or the operator's folder has a newer one.
    """
    if CURRENT not in _names(copy):
        raise RunError(f"{copy} has no file {CURRENT}: it is no copy of a cluster's state")
    return await _open_copy({name: (copy / name).read_bytes() for name in _names(copy)}, key, folder)


async def _open_copy(files: Mapping[str, bytes], key: str, folder: Path) -> Stamp:
    async def read(name: str) -> bytes:
        return files[name]

    # All servers are new ones: the host keys of those before would keep everybody out.
    return await _open(read, files, key, folder, without=("known_hosts.json", LAYOUT))


async def _open(
    read: Callable[[str], Awaitable[bytes]],
    names: Iterable[str],
    key: str,
    folder: Path,
    without: tuple[str, ...] = (),
) -> Stamp:
    """Put a state into an operator's folder, but for some files. Raises RunError when the folder's is newer."""
    with _unpacked(unseal(key, await read(CURRENT)), folder) as fresh:
        stamp = read_stamp(fresh)
        if read_stamp(folder).number > stamp.number:
            raise RunError(f"{folder} is newer than the state of {stamp.at} that is kept: nothing was changed")
        (fresh / RELEASES).mkdir()
        kept = {name.removesuffix(_suffix(key)): name for name in sorted(names)}
        for release in sorted(kept.keys() - _names(folder / RELEASES)):
            if release.endswith(".tar.gz"):
                (fresh / RELEASES / release).write_bytes(unseal(key, await read(kept[release])))
        # The stamp last: a folder that got only a part must still count as stale.
        files = (each for each in fresh.rglob("*") if each.is_file() and each.name not in without)
        _move(sorted(files, key=lambda each: each.name == STAMP), fresh, folder)
    return stamp


@contextmanager
def _unpacked(current: bytes, folder: Path) -> Iterator[Path]:
    """Yield the small files of a state beside their place: what ends half-way must not leave half a vault."""
    private_folder(folder)
    with TemporaryDirectory(dir=folder) as beside, tarfile.open(fileobj=io.BytesIO(current)) as tar:
        extract_here(tar, Path(beside))
        yield Path(beside)


def _move(files: Iterable[Path], source: Path, target: Path) -> None:
    for path in tuple(files):
        place = target / path.relative_to(source)
        private_folder(place.parent)
        path.chmod(0o600)
        path.replace(place)


def _names(folder: Path) -> set[str]:
    return {path.name for path in folder.iterdir()} if folder.is_dir() else set()


def seal(key: str, data: bytes) -> bytes:
    """Encrypt data so that only a recovery key opens it, and nobody can change it unnoticed (AES-256-GCM)."""
    nonce = os.urandom(_NONCE_BYTES)
    return nonce + AESGCM(_cipher_key(key)).encrypt(nonce, data, None)


def unseal(key: str, data: bytes) -> bytes:
    """Return what was sealed. Raises WrongKeyError for another key, and for data that was changed."""
    try:
        return AESGCM(_cipher_key(key)).decrypt(data[:_NONCE_BYTES], data[_NONCE_BYTES:], None)
    except InvalidTag:
        raise WrongKeyError("that is not this cluster's recovery key: it is mistyped, or it was replaced") from None


def _suffix(key: str) -> str:
    """Return how the names of sealed releases end. Copies go by names: a new key must make them all anew."""
    return "." + sha256(f"holdfast names {plain_key(key)}".encode()).hexdigest()[:8]


def _cipher_key(key: str) -> bytes:
    # It is random and long enough as it is (see `Vault.recovery_key`): nothing to slow down a guess is needed.
    return sha256(f"holdfast state {plain_key(key)}".encode()).digest()


def plain_key(key: str) -> str:
    """Return a recovery key without what people add or mistake when they type it (Crockford's base32)."""
    return key.upper().translate(str.maketrans("OIL", "011", "- \t\r\n"))
