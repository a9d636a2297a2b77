"""The cluster's state (vault, releases, history) on its servers, so that another computer can go on.

It is sealed there: only the recovery key opens it. Each change of the cluster brings it up to date on every server.
What comes back is a stranger's until `sealing` has opened it: names, numbers and contents alike.
"""

import base64
import io
import json
import secrets
import tarfile
from collections.abc import Awaitable, Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import asdict, dataclass
from datetime import UTC, datetime
from functools import cache, partial
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

from holdfast.design.design import Design
from holdfast.host.files import move, replace
from holdfast.model.backup import STATE, StateCopy
from holdfast.model.parts import Directory, put_values
from holdfast.runner import agent, sealing
from holdfast.runner.errors import RunError
from holdfast.runner.fleet import Fleet, each_host
from holdfast.runner.lab_state import HOST_KEYS, LAYOUT, has_changed_real_servers, has_lab
from holdfast.runner.onhost.archives import extract_here
from holdfast.runner.releases import ROLLBACK, Releases, packed
from holdfast.runner.runs import DETAIL_FILES, SUMMARY_FILES, operator
from holdfast.runner.sealing import CURRENT, MANIFEST, STAMP, VAULT, Current, Stamp
from holdfast.runner.vault import private_folder
from holdfast.wire.base import Wire, WireError, once

KEY_VARIABLE = "HOLDFAST_RECOVERY_KEY"
# The last layout of servers that are all gone. It tells which site numbers have off-site folders.
FORMER_LAYOUT = "former-layout.json"
# So many of the last runs come along with their plans and journals.
RUNS = 200
_TOP = (VAULT, HOST_KEYS, "ca.crt", LAYOUT, FORMER_LAYOUT, STAMP)
# All servers are new ones after a fire: the host keys of those before would keep everybody out.
_OF_LOST_SERVERS = (HOST_KEYS, LAYOUT)


class NoStateError(RunError):
    """No server keeps a state of the cluster."""


class WrongKeyError(RunError):
    """A recovery key does not open the state."""


@dataclass(frozen=True, slots=True)
class Joined:
    """Which state a folder has got, and what was wrong with the copies of it."""

    stamp: Stamp
    warnings: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class _Copy:
    """The sealed files of a server, a storage or a folder.

    ``current``: None when the key does not open it. ``claimed``: what a server's ledger says, which proves nothing.
    """

    place: str
    names: frozenset[str]
    read: Callable[[str], Awaitable[bytes]]
    current: Current | None
    claimed: Stamp


def read_stamp(folder: Path) -> Stamp:
    """Return the stamp of what an operator's ``.holdfast`` folder has."""
    try:
        return Stamp(**json.loads((folder / STAMP).read_text()))
    except FileNotFoundError:
        return Stamp()


def _claimed(said: Mapping[str, Any]) -> Stamp:
    """Return the stamp in a server's ledger: fit to be compared and printed, whatever stands there."""
    number = said.get("number")
    words = ("".join(filter(str.isprintable, str(said.get(name, "")))) for name in ("id", "at", "by", "command"))
    return Stamp(number if isinstance(number, int) else 0, *words)


def refuse_stale(stamps: Iterable[Mapping[str, Any]], folder: Path) -> None:
    """Raise RunError when the stamps of servers tell of a change that an operator's folder does not know."""
    there = max(map(_claimed, stamps), key=lambda stamp: stamp.number, default=Stamp())
    if there.follows(read_stamp(folder)):
        raise RunError(
            f"{there.by} changed the cluster at {there.at} (holdfast {there.command}), and this folder does not "
            "know of it: holdfast join brings it up to date"
        )


async def listings(fleet: Fleet) -> dict[str, agent.Data]:
    """Return the ``stamp`` of the state and the ``names`` of its files, for each host that answers and keeps one."""
    answers, _ = await each_host(fleet, lambda _host, wire: agent.ask(wire, "state", {"wanted": ""}))
    return {host: answer for host, answer in answers.items() if answer["stamp"]}


async def keep(design: Design, fleet: Fleet, folder: Path, key: str, command: str, interim: bool) -> dict[str, str]:
    """Bring the state that the servers keep up to date; return the hosts where that failed, with the reason.

    ``interim``: the command has not succeeded yet. Raises RunError for a release that is damaged in the folder.
    """
    now = f"{datetime.now(UTC):%Y-%m-%d %H:%M:%S} UTC"
    stamp = Stamp(read_stamp(folder).number + 1, secrets.token_hex(4), now, operator(), command)
    replace(folder.resolve() / STAMP, json.dumps(asdict(stamp)) + "\n", 0o600)
    releases = Releases(folder)
    manifest = {digest: releases.checksum(digest) for digest in sorted(releases.there())}
    digests = {sealing.sealed_name(key, checksum): digest for digest, checksum in manifest.items()}
    small = {CURRENT: base64.b64encode(sealing.seal(key, CURRENT, _packed(folder, manifest, interim))).decode()}
    request = {"names": [CURRENT, *digests], "stamp": asdict(stamp) | {"interim": interim}, "files": small}

    @cache
    def sealed(name: str) -> bytes:
        return sealing.seal(key, name, releases.packed(digests[name]).read_bytes())

    async def one(host: str, wire: Wire) -> None:
        missing = (await agent.ask(wire, "state", request | {"private": _is_private(design, host)}))["missing"]
        for name in (each for each in digests if each in missing):
            large = {"large": name, "size_bytes": len(sealed(name))}
            await agent.ask(wire, "state", large, once(sealed(name)))
        if missing:
            await agent.ask(wire, "state", request)

    return (await each_host(fleet, one))[1]


def _is_private(design: Design, host: str) -> bool:
    """Return whether only root reads the state on a host. A member that backs it up opens it to its own user."""
    parts = (part for member in design.on(host) for part in design.parts[member])
    return not any(isinstance(part, Directory) and part.path == STATE for part in parts)


def _packed(folder: Path, manifest: Mapping[str, str], interim: bool) -> bytes:
    with TemporaryDirectory() as name:
        Path(name, MANIFEST).write_text(json.dumps(manifest))
        return packed(((MANIFEST, Path(name, MANIFEST), 0o600), *_small_files(folder, interim)))


def _small_files(folder: Path, interim: bool) -> Iterator[tuple[str, Path, int]]:
    """Yield all that an operator needs but the contents of releases, as `packed` wants it."""
    runs = sorted((folder / "runs").glob("*"))
    journals = [run / name for run in runs for name in SUMMARY_FILES]
    journals += [run / name for run in runs[-RUNS:] for name in DETAIL_FILES]
    rollbacks = sorted(folder.glob(f"{ROLLBACK}*")) if interim else []
    for path in (*(folder / name for name in _TOP), *sorted(folder.glob("release*")), *rollbacks, *journals):
        if path.is_file():
            yield str(path.relative_to(folder)), path, 0o600


async def pull(fleet: Fleet, key: str, folder: Path) -> Joined:
    """Put the newest state that any server keeps into an operator's folder.

    Raises NoStateError when all say that they have none, RunError when the key does not open it, or the folder has a
    newer one.
    """
    return await _open(await _on_servers(fleet, key), key, folder)


async def pull_runs(fleet: Fleet, key: str, folder: Path) -> None:
    """Add the runs of other operators to a folder, which stays stale in all else. Raises RunError."""
    if not fleet.wires:
        raise RunError("no host answered")
    own, found = read_stamp(folder), await listings(fleet)
    if found and not any(_claimed(each["stamp"]).follows(own) for each in found.values()):
        return
    try:
        current = _newest(await _on_servers(fleet, key))
    except WrongKeyError:
        raise RunError("the cluster has a new recovery key: holdfast join asks for it") from None
    if current.stamp.follows(own):
        with _unpacked(current.archive, folder) as fresh:
            _move(fresh.glob("runs/*/*"), fresh, folder)


async def _on_servers(fleet: Fleet, key: str) -> list[_Copy]:
    """Return the copies that hosts keep. Without any, raises NoStateError if all have answered, else RunError."""

    async def one(host: str, wire: Wire) -> _Copy | None:
        answer = await agent.ask(wire, "state", {"wanted": CURRENT})
        if not answer["data"]:
            return None
        current = sealing.open_current(key, _decoded(answer["data"]))
        names = frozenset(map(str, answer["names"]))
        return _Copy(host, names, partial(_read, wire), current, _claimed(answer["stamp"]))

    answers, failures = await each_host(fleet, one)
    if copies := [copy for copy in answers.values() if copy]:
        return copies
    # `pull_from_storage` gives a server the storage's credentials: one server's word is not enough for that.
    if silent := {**fleet.unreachable, **failures}:
        raise RunError("\n".join(("no reachable server has the cluster's state, but these may:", *silent.values())))
    raise NoStateError("no server has the cluster's state: it was never applied, or only by an older version")


async def _read(wire: Wire, name: str) -> bytes:
    return _decoded((await agent.ask(wire, "state", {"wanted": name}))["data"])


def _decoded(data: object) -> bytes:
    """Return what a server sent in base64; nothing for anything else."""
    try:
        return base64.b64decode(str(data))
    except ValueError:
        return b""


async def pull_from_storage(
    wire: Wire, copies: Iterable[StateCopy], values: dict[str, str], key: str, folder: Path
) -> Joined:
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
            found.append(_copy_of(copy.place, {name: _decoded(data) for name, data in there.items()}, key))
        else:
            reasons.append(f"{copy.place} has no state of this cluster")
    if not found:
        raise RunError("\n".join(("no server has the cluster's state, and no backup storage returns it:", *reasons)))
    return await _open(found, key, folder, _OF_LOST_SERVERS)


async def pull_from_folder(copy: Path, key: str, folder: Path) -> Joined:
    """Put the state that a folder has into an operator's: one that backups kept when no server is left.

    Raises RunError when it has none, when the key does not open it, or the operator's folder has a newer one.
    """
    if not (copy / CURRENT).is_file():
        raise RunError(f"{copy} has no file {CURRENT}: it is not a copy of a cluster's state")
    files = {path.name: path.read_bytes() for path in copy.iterdir() if path.is_file()}
    return await _open([_copy_of(str(copy), files, key)], key, folder, _OF_LOST_SERVERS)


def _copy_of(place: str, files: Mapping[str, bytes], key: str) -> _Copy:
    async def read(name: str) -> bytes:
        return files[name]

    return _Copy(place, frozenset(files), read, sealing.open_current(key, files[CURRENT]), Stamp())


def _newest(copies: Sequence[_Copy]) -> Current:
    """Return the state with the highest sealed stamp. Raises WrongKeyError."""
    opened = [copy.current for copy in copies if copy.current]
    newest = max(opened, key=lambda current: (current.stamp.number, current.stamp.at), default=None)
    # A server that missed a rotation still has what the former key opens. A minority cannot keep operators out.
    if newest and sum(not copy.current and copy.claimed.follows(newest.stamp) for copy in copies) < len(opened):
        return newest
    raise WrongKeyError("that is not this cluster's recovery key: it is mistyped, or it was replaced")


def _doubts(copies: Sequence[_Copy], stamp: Stamp) -> Iterator[str]:
    for copy in copies:
        if not copy.current:
            yield f"this recovery key does not open the state on {copy.place}: it has another key, or was changed"
        elif copy.claimed.number > stamp.number:
            yield f"{copy.place} claims a newer state than it has: check that server for a compromise"


async def _open(copies: Sequence[_Copy], key: str, folder: Path, without: tuple[str, ...] = ()) -> Joined:
    """Put the newest state into a folder, but for some files. Raises RunError when the folder's is newer."""
    current = _newest(copies)
    if read_stamp(folder).number > current.stamp.number:
        raise RunError(f"{folder} is newer than the state of {current.stamp.at} that is kept: nothing was changed")
    _refuse_other_origin(current, folder)
    releases, warnings = Releases(folder), list(_doubts(copies, current.stamp))
    for digest, fetch in sorted(_lacking(copies, current, key, releases).items()):
        if archive := await fetch():
            with releases.receiving(digest) as file:
                file.write(archive)
        else:
            # After a fire the vault must not be lost for want of a release, which can be made again.
            warnings.append(f"release {digest[:12]} was left out: no copy of it can be trusted")
    with _unpacked(current.archive, folder) as fresh:
        if LAYOUT in without and (fresh / LAYOUT).is_file():
            (fresh / FORMER_LAYOUT).write_bytes((fresh / LAYOUT).read_bytes())
        # The stamp last: a folder that got only a part must still count as stale.
        files = (each for each in fresh.rglob("*") if each.is_file() and each.name not in (MANIFEST, *without))
        _move(sorted(files, key=lambda each: each.name == STAMP), fresh, folder)
    return Joined(current.stamp, tuple(warnings))


def _refuse_other_origin(current: Current, folder: Path) -> None:
    """Raise RunError if the state of real servers would enter a lab's folder, or a lab's state would replace it."""
    with _unpacked(current.archive, folder) as fresh:
        is_real = has_changed_real_servers(fresh)
    if is_real and has_lab(folder):
        raise RunError(f"that is the state of real servers, and {folder} belongs to a lab: join in another folder")
    if not is_real and has_changed_real_servers(folder):
        raise RunError(f"that is the state of a lab, and {folder} belongs to real servers: nothing was changed")


def _lacking(
    copies: Sequence[_Copy], current: Current, key: str, releases: Releases
) -> dict[str, Callable[[], Awaitable[bytes | None]]]:
    """Return the digests of a state's releases that a store lacks, each with what fetches its archive."""
    there = releases.there()
    if current.manifest is None:
        holders = [copy for copy in copies if copy.current == current]
        names = sealing.unbound_names(key, (name for copy in holders for name in copy.names))
        return {digest: partial(_agreed, holders, key, name) for digest, name in names.items() if digest not in there}
    return {
        digest: partial(_verified, copies, key, checksum)
        for digest, checksum in current.manifest.items()
        if digest not in there or releases.checksum(digest) != checksum
    }


async def _verified(copies: Sequence[_Copy], key: str, checksum: str) -> bytes | None:
    """Return the archive with this SHA-256 from any copy. Raises RunError when one that may have it fails."""
    name, reasons = sealing.sealed_name(key, checksum), []
    for copy in (each for each in copies if name in each.names):
        try:
            if archive := sealing.open_release(key, checksum, await copy.read(name)):
                return archive
        except (agent.AskError, WireError) as error:
            reasons.append(f"{copy.place}: {error}")
    if reasons:
        raise RunError("\n".join(("no server delivered a release; run this again:", *reasons)))
    return None


async def _agreed(holders: Sequence[_Copy], key: str, name: str) -> bytes | None:
    """Return the unbound release that most copies have under a name: nothing else tells that it is the right one."""
    given = [sealing.open_unbound_release(key, await copy.read(name)) for copy in holders if name in copy.names]
    return next((archive for archive in given if 2 * given.count(archive) > len(holders)), None)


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
        move(path.resolve(), place.parent.resolve() / place.name)
