"""The release store: archives of the sources that went live, kept beside the cluster file for rollbacks.

The name of a release consists of a digest of its source and, optionally, a digest of its dependencies. Each digest
names an archive in the store. A large source is split into *pieces*: large files, and bundles of small files. Each
piece is an archive of its own, which several releases can share. The source archive then begins with a
*piece index*, which lists its pieces. See `core/service/pieces.py`.
"""

import gzip
import io
import json
import os
import stat
import tarfile
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import asdict, dataclass
from hashlib import file_digest
from pathlib import Path, PurePath
from tempfile import TemporaryDirectory
from typing import Any, BinaryIO

from holdfast.config.sources.recipe import split_release_name
from holdfast.config.sources.release_records import TRIED_KEY, release_file
from holdfast.core.errors import RunError
from holdfast.core.service.archives import extract_safely
from holdfast.core.service.pieces import LARGE_BYTES, PIECE_NAME_PATTERN, PIECES, group_into_bundles, piece_name
from holdfast.host.errors import HostError
from holdfast.host.files import move, naming, remove, replace, temporary_folder, write
from holdfast.state.folder import claim
from holdfast.state.formats import AFTER_1_0_KEY, AFTER_1_1_KEY, AFTER_2_0_KEY
from holdfast.state.vault import FOLDER, make_private_folder

# A file to pack: its name in the archive, its local path and its mode.
TreeFile = tuple[str, Path, int]
Tree = Iterable[TreeFile]
# The number of releases kept per application, both beside the cluster file and on each server.
RELEASES_KEPT = 5
# During a rollback, the layer's previous release history is kept in the file rollback-<layer>.
ROLLBACK_PREFIX = "rollback-"
# A source of at least this size is transferred in pieces, so that later releases send only the changed ones.
_SPLIT_THRESHOLD_BYTES = 32 * 2**20
# Twice as fast as the default level, for archives a few per cent larger.
_GZIP_LEVEL = 4
_SUFFIX = ".tar.gz"
_ROLLOUT_KEY = "rollout"


@dataclass(frozen=True, slots=True)
class SplitTree:
    """A directory that is split into pieces; see `core/service/pieces.py`.

    - ``names``: maps the path of each large file and each bundle to the name of its piece.
    - ``pieces``: maps the name of each piece to its file.
    - ``other_files``: the files that belong to no piece.
    """

    names: Mapping[str, str]
    pieces: Mapping[str, TreeFile]
    other_files: tuple[TreeFile, ...]


@dataclass(frozen=True, slots=True)
class Rollout:
    """A release that has begun, at the Unix time ``since_s``, and is neither finished nor undone."""

    release: str
    since_s: float


@dataclass(frozen=True, slots=True)
class Releases:
    """The release store of one cluster file.

    Each layer has a JSON file with its release history, oldest first, under the key ``line``.
    """

    folder: Path

    @classmethod
    def beside(cls, cluster_file: Path) -> "Releases":
        """Return the store of a cluster file; nothing is read or written yet."""
        return cls(cluster_file.resolve().parent / FOLDER)

    def missing_digests(self, release: str) -> tuple[str, ...]:
        """Return the digests of a release whose contents are not in the store."""
        return tuple(digest for digest in split_release_name(release) if digest and not self._path(digest).exists())

    def stored_digests(self) -> frozenset[str]:
        """Return the digests of all archives in the store."""
        return frozenset(path.name.removesuffix(_SUFFIX) for path in (self.folder / "releases").glob(f"*{_SUFFIX}"))

    def store(self, digest: str, tree: Callable[[], Tree]) -> None:
        """Store a tree under its digest, unless it is stored already. A large tree is split into pieces."""
        if self._path(digest).exists():
            return
        files = tuple(tree())
        with TemporaryDirectory() as temp_dir, self.open_new_archive(digest) as file:
            sizes = (path.lstat().st_size for _, path, _ in files)
            # A tree that contains a piece index (the file named PIECES) has been split already.
            use_pieces = sum(sizes) >= _SPLIT_THRESHOLD_BYTES and all(name != PIECES for name, _, _ in files)
            pack(self._store_pieces(files, Path(temp_dir)) if use_pieces else files, file)

    def _store_pieces(self, files: Tree, folder: Path) -> Tree:
        """Store the new pieces of a tree; return the remaining files, preceded by the piece index."""
        split_source = split_tree(files, folder)
        for piece, file in split_source.pieces.items():
            if not self._path(piece).exists():
                with self.open_new_archive(piece) as destination:
                    pack([file], destination)
        write(folder / PIECES, json.dumps(split_source.names))
        return ((PIECES, folder / PIECES, 0o644), *split_source.other_files)

    @contextmanager
    def open_new_archive(self, digest: str) -> Iterator[BinaryIO]:
        """Yield a file to write an archive into; it is stored under ``digest`` if the block succeeds."""
        claim(self.folder)
        path = self._path(digest)
        make_private_folder(path.parent)
        with temporary_folder(path.parent.resolve()) as folder:
            temp_path = folder / path.name
            temp_path.touch(0o600)
            with naming(path), temp_path.open("wb") as file:
                yield file
            remove(self._checksum_file(digest).resolve())
            move(temp_path, folder.with_name(path.name))
        self.checksum(digest)

    def checksum(self, digest: str) -> str:
        """Return the SHA-256 that an archive had when it was stored.

        It differs from ``digest``, which identifies the inputs of the build and not its result.
        """
        checksum_file = self._checksum_file(digest)
        # The checksum is missing for a new archive, and for one that an earlier version of Holdfast has stored.
        if not checksum_file.exists() or not checksum_file.stat().st_size:
            make_private_folder(checksum_file.parent)
            replace(checksum_file.resolve(), _sha256(self._path(digest)), 0o600)
        return checksum_file.read_text()

    def archive_path(self, digest: str) -> Path:
        """Return the path of an archive. Raises RunError if it is missing or has changed since it was stored."""
        path = self._path(digest)
        if not path.exists():
            raise RunError(f"release {digest[:12]} is not in {self.folder / 'releases'}")
        if _sha256(path) != self.checksum(digest):
            raise RunError(f"{path} has changed since it was stored: remove it, then fetch it with holdfast join")
        return path

    def unpack(self, release: str, folder: Path) -> None:
        """Extract a release's source archive into a folder. Raises RunError if it is not in the store."""
        try:
            with tarfile.open(self._path(split_release_name(release)[0])) as tar:
                extract_safely(tar, folder)
        except HostError as error:
            raise RunError(f"release {release[:12]}: {error}") from None
        except FileNotFoundError:
            raise RunError(f"release {release[:12]} is not in {self.folder / 'releases'}") from None

    def history(self, layer: str) -> tuple[str, ...]:
        """Return the names of a layer's releases that went live, oldest first; the last one is live now."""
        record = _read_record(release_file(self.folder, layer))
        is_provisional = record.get(TRIED_KEY)
        return () if is_provisional else _history_of(record)

    def unfinished_rollout(self, layer: str) -> Rollout | None:
        """Return the rollout that `set_history` has recorded, until `mark_live` is called."""
        fields = _read_record(release_file(self.folder, layer)).get(_ROLLOUT_KEY)
        return Rollout(**fields) if fields else None

    def is_undoing(self, layer: str) -> bool:
        """Return whether an unfinished rollout has left the history, although hosts may still run its release."""
        rollout = self.unfinished_rollout(layer)
        return bool(rollout and rollout.release not in self.history(layer)[-1:])

    def pieces(self, layer: str) -> frozenset[str]:
        """Return the pieces in the store that belong to the releases of a layer."""
        stored = self.stored_digests()
        source_digests = {split_release_name(release)[0] for release in self.history(layer)} & stored
        return frozenset(piece for digest in source_digests for piece in pieces_of(self._path(digest))) & stored

    def select_releases(self, release_by_layer: Mapping[str, str]) -> None:
        """Select a release for each layer in ``release_by_layer``; from now on the design uses these releases.

        Afterwards, unless the mapping is empty, all archives that are in no layer's history are removed. So pass all
        layers in one call: a first call would remove the new archives of the layers that it does not name.
        """
        for layer, selected in release_by_layer.items():
            earlier_releases = [release for release in self.history(layer) if release != selected]
            self.set_history(layer, (*earlier_releases, selected)[-RELEASES_KEPT:])
        if release_by_layer:
            self.prune()

    def set_history(
        self, layer: str, history: tuple[str, ...], is_undo: bool = False, rollout: Rollout | None = None
    ) -> None:
        """Replace a layer's release history. The last entry of ``history`` becomes the live release.

        No archive is removed from the store. A layer's very first release is provisional: it does not count as live
        until `mark_live` is called. ``is_undo`` means that the release has stayed live on some hosts.
        """
        file = release_file(self.folder, layer)
        record: dict[str, Any] = {"digest": history[-1], "line": list(history)}
        if not self.history(layer):
            record[TRIED_KEY] = True
        if rollout := self.unfinished_rollout(layer) if is_undo else rollout:
            record[_ROLLOUT_KEY] = asdict(rollout)
        # An archive's time becomes that of its files on all servers. It must advance in a rollback too.
        former_digests = split_release_name(_read_record(file).get("digest", ""))
        new_digests = {*split_release_name(history[-1])} - {*former_digests}
        for digest in () if is_undo else new_digests & self.stored_digests():
            os.utime(self._path(digest))
        # A new record gets these marks, and an existing one keeps those that it has.
        for key in (AFTER_1_0_KEY, AFTER_1_1_KEY, AFTER_2_0_KEY):
            if not file.exists() or key in _read_record(file):
                record[key] = True
        self._write(file, record)

    def history_before_rollback(self, layer: str) -> tuple[str, ...]:
        """Return a layer's release history, including the releases that an unfinished rollback has removed."""
        history = self.history(layer)
        record = _read_record(self.folder / f"{ROLLBACK_PREFIX}{layer}")
        recorded_history = _history_of(record)
        # Before version 2.0, a rollback always went back by one release.
        return recorded_history if recorded_history[: record.get("length", -1)] == history else history

    def begin_rollback(self, layer: str, new_length: int) -> None:
        """Save the history, so that an interrupted rollback returns to the same release when it is run again."""
        record = {"line": self.history_before_rollback(layer), "length": new_length}
        self._write(self.folder / f"{ROLLBACK_PREFIX}{layer}", record)

    def end_rollback(self, layer: str) -> None:
        """Remove the record that `begin_rollback` has written, if there is one."""
        if (path := self.folder.resolve() / f"{ROLLBACK_PREFIX}{layer}").exists():
            claim(self.folder)
            remove(path)

    def mark_live(self) -> None:
        """Mark provisional releases as live, and end rollouts. Call this once every host runs the selected ones."""
        for path in self._history_files():
            record = _read_record(path)
            if record.keys() & {TRIED_KEY, _ROLLOUT_KEY}:
                self._write(
                    path, {key: value for key, value in record.items() if key not in (TRIED_KEY, _ROLLOUT_KEY)}
                )

    def _history_files(self) -> tuple[Path, ...]:
        return (self.folder / "release", *self.folder.glob("release-*"))

    def _write(self, path: Path, record: dict[str, Any]) -> None:
        claim(self.folder)
        make_private_folder(self.folder)
        replace(path.resolve(), json.dumps(record) + "\n", 0o600)

    def recorded_digests(self) -> set[str]:
        """Return the digests of the releases in all histories, including those of unfinished rollbacks."""
        history_files = (*self._history_files(), *self.folder.glob(f"{ROLLBACK_PREFIX}*"))
        releases = (release for path in history_files for release in _history_of(_read_record(path)))
        return {digest for release in releases for digest in split_release_name(release) if digest}

    def prune(self) -> None:
        """Remove the archives that neither a layer's release history nor an unfinished rollback needs."""
        claim(self.folder)
        needed_digests = self.recorded_digests() & self.stored_digests()
        needed_digests |= {piece for digest in needed_digests for piece in pieces_of(self._path(digest))}
        for unused_digest in self.stored_digests() - needed_digests:
            self._checksum_file(unused_digest).unlink(missing_ok=True)
            self._path(unused_digest).unlink()

    def _checksum_file(self, digest: str) -> Path:
        return self.folder / "checksums" / digest

    def _path(self, digest: str) -> Path:
        return self.folder / "releases" / f"{digest}{_SUFFIX}"


def _read_record(path: Path) -> dict[str, Any]:
    try:
        return dict(json.loads(path.read_text()))
    except FileNotFoundError:
        return {}


def _history_of(record: dict[str, Any]) -> tuple[str, ...]:
    return tuple(record.get("line", ()))


def pieces_of(archive_path: Path) -> frozenset[str]:
    """Return the names of the pieces that a release's archive refers to. Raises RunError for an invalid name."""
    with tarfile.open(archive_path) as tar:
        first_entry = tar.next()
        has_index = first_entry and PurePath(first_entry.name) == PurePath(PIECES)
        file = tar.extractfile(first_entry) if first_entry and has_index else None
        names = frozenset(json.load(file).values()) if file else frozenset()
    # The piece index may come from a build on a server, so check its entries before they become local paths.
    if invalid_name := next((name for name in names if not PIECE_NAME_PATTERN.fullmatch(str(name))), ""):
        raise RunError(f"{archive_path.name} lists an invalid piece {invalid_name!r}: build the release again")
    return names


def is_piece(name: str, archive_path: Path) -> bool:
    """Return whether an archive holds exactly one file, whose name and content both match the piece ``name``."""
    with tarfile.open(archive_path) as tar:
        members = [member for member in tar if not member.isdir()]
        if [(PurePath(member.name), member.isfile()) for member in members] != [(PurePath(name), True)]:
            return False
        content = tar.extractfile(members[0])
        assert isinstance(content, io.BufferedReader)
        content_hash = file_digest(content, "sha256")
    return piece_name(content_hash.hexdigest(), members[0].mode) == name


def split_tree(tree: Tree, folder: Path) -> SplitTree:
    """Split a tree into pieces and remaining files; the bundles are written into ``folder``."""
    remaining_files = {name: (name, path, mode) for name, path, mode in tree}
    sizes = {name: path.stat().st_size for name, path, _ in remaining_files.values() if not path.is_symlink()}
    separate_files = [remaining_files.pop(name) for name, size in sizes.items() if size >= LARGE_BYTES]
    for name, members in group_into_bundles(sizes).items():
        bundle_path = folder / PurePath(name).name
        # The bundle is not compressed here. Most bundles are in the store already, so only their hash is needed.
        with naming(bundle_path), tarfile.open(bundle_path, "w") as tar:
            _add_to_tar([remaining_files.pop(member) for member in members], tar)
        separate_files.append((name, bundle_path, 0o644))
    piece_by_path = {name: piece_name(_sha256(path), mode) for name, path, mode in separate_files}
    pieces = {piece_by_path[name]: (piece_by_path[name], path, mode) for name, path, mode in separate_files}
    return SplitTree(piece_by_path, pieces, tuple(remaining_files.values()))


def _sha256(path: Path) -> str:
    with path.open("rb") as file:
        return file_digest(file, "sha256").hexdigest()


def pack_to_bytes(tree: Tree) -> bytes:
    """Return a reproducible gzipped tar of files, given as (name, path, mode)."""
    buffer = io.BytesIO()
    pack(tree, buffer)
    return buffer.getvalue()


def pack(tree: Tree, file: BinaryIO) -> None:
    """Write a reproducible gzipped tar of files, given as (name, path, mode)."""
    gzip_file = gzip.GzipFile(filename="", fileobj=file, mode="wb", compresslevel=_GZIP_LEVEL, mtime=0)
    with gzip_file, tarfile.open(fileobj=gzip_file, mode="w") as tar:
        # The piece index goes first, so that `pieces_of` need not read the whole archive.
        _add_to_tar(sorted(tree, key=lambda entry: entry[0] != PIECES), tar)


def _add_to_tar(tree: Tree, tar: tarfile.TarFile) -> None:
    for name, path, mode in tree:
        info = tarfile.TarInfo(name)
        info.mode = 0o755 if mode & stat.S_IXUSR else 0o644
        if path.is_symlink():
            info.type, info.linkname = tarfile.SYMTYPE, str(path.readlink())
            tar.addfile(info)
            continue
        with path.open("rb") as data:
            info.size = os.fstat(data.fileno()).st_size
            tar.addfile(info, data)
