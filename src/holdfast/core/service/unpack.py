"""Unpack an archive that arrives on standard input.

Releases share *pieces*. A piece is a large file, or a *bundle*: a tar archive of small files (see `pieces.py`). Each
piece is stored once beside the releases, named by its content, and hard-linked into every release that uses it.

An archive's content is untrusted: it comes from a build that ran the install scripts of all its dependencies.
"""

import hashlib
import json
import os
import tarfile
from collections.abc import Mapping
from contextlib import ExitStack
from pathlib import Path
from typing import IO

from holdfast.core.service import manifests
from holdfast.core.service.archives import extract_safely, receive_stdin
from holdfast.core.service.pieces import BUNDLES, PIECE_NAME_PATTERN, PIECES, piece_name
from holdfast.core.service.protocol import Data
from holdfast.core.service.requests import UnpackRequest
from holdfast.core.service.reserve import release_reserve_if_full
from holdfast.host import files
from holdfast.host.errors import HostError
from holdfast.host.ledger import Ledger, read_ledger, write_ledger

_PIECE_INDEX_MAX_BYTES, _BLOCK_BYTES = 16 * 2**20, 2**20


def answer(request: UnpackRequest) -> Data:
    """Perform one of three actions, as the keys of the request select. Raises HostError.

    - With ``pieces``: return the names of those that are absent or damaged, as ``missing``.
    - With ``piece``: store standard input as the piece of that name.
    - Otherwise: unpack standard input into the directory ``path``, and remove the application's old archives.
      ``keep`` is the number of archives to retain.
    """
    path = Path(request["path"])
    pieces_dir = path.parent / PIECES
    if "pieces" in request:
        return {"missing": [name for name in request["pieces"] if not is_intact_piece(pieces_dir / name)]}
    release_reserve_if_full()
    # At first only root has access to the application's folder, because the application's user may not exist yet.
    # A later step of the apply sets the final permissions.
    application_dir = path.parent.parent
    if not files.is_folder(application_dir):
        files.make_folder(application_dir, 0o700, os.geteuid(), os.getegid())
    with receive_stdin(path.parent, request["size_bytes"]) as file:
        if "piece" in request:
            store_piece(pieces_dir / request["piece"], file)
            return {}
        ledger = read_ledger()
        unpack(ledger, request, file)
        write_ledger(ledger)
    for piece in pieces_dir.glob("*"):
        # No release links to this piece any more.
        if piece.stat().st_nlink == 1:
            files.remove(piece)
    return {}


def is_intact_piece(piece: Path) -> bool:
    """Return whether a piece's content and mode match its name.

    A stored piece is hard-linked into releases, so damage to a file of a release also damages the piece.
    """
    return files.is_file(piece) and piece_name(files.digest_of(piece), piece.stat().st_mode) == piece.name


def store_piece(piece: Path, file: IO[bytes]) -> None:
    """Store a piece atomically. Raises HostError if its content does not match its name."""
    digest = hashlib.sha256()
    with tarfile.open(fileobj=file) as archive:
        member = next((entry for entry in archive if entry.isfile()), None)
        data = archive.extractfile(member) if member and PIECE_NAME_PATTERN.fullmatch(piece.name) else None
        if member is None or data is None:
            raise HostError(f"{piece.name} is not a valid piece of a release")
        mode = 0o755 if piece.name.endswith("x") else 0o644
        with files.replacing(piece, mode, os.geteuid(), os.getegid()) as destination:
            while block := data.read(_BLOCK_BYTES):
                digest.update(block)
                destination.write(block)
            if digest.hexdigest() != piece.name.removesuffix("x"):
                raise HostError(f"{piece.name} does not match its checksum: rebuild the release")


def unpack(ledger: Ledger, archive_part: UnpackRequest, file: IO[bytes]) -> None:
    """Unpack an archive beside its destination, then rename it into place. An intact existing copy is kept."""
    path = Path(archive_part["path"])
    pieces_dir = path.parent / PIECES
    with files.temporary_folder(path.parent) as new_dir:
        with tarfile.open(fileobj=file) as archive:
            piece_by_path = read_piece_index(archive)
            extract_with_bundles(archive, new_dir, piece_by_path, pieces_dir, find_predecessor(ledger, path))
        for name, piece in piece_by_path.items():
            files.hard_link(new_dir / name, pieces_dir / piece)
        dependencies_dir = archive_part["beside"]
        for target in manifests.find_missing_links(new_dir, dependencies_dir):
            files.link(new_dir / target.name, str(target))
        files.make_folder(new_dir, 0o755, os.geteuid(), os.getegid())
        # Do not replace a copy that is in use merely because it has no manifest (the list of its files' checksums).
        # The next inspection compares that copy with the new manifest.
        keeps_live_copy = manifests.state_of(path, dependencies_dir="").get("unchecked") and manifests.is_live(path)
        manifests.write_manifest(path, manifests.make_manifest(new_dir))
        # The state is empty if the existing copy matches the manifest.
        must_install = not keeps_live_copy and bool(manifests.state_of(path, dependencies_dir=""))
        if must_install:
            swap_into_place(ledger, archive_part, new_dir)
    other_archives = [archive_path for archive_path in ledger["archives"] if archive_path != archive_part["path"]]
    ledger["archives"] = [*other_archives, archive_part["path"]]
    prune_archives(ledger, path.parent.parent, archive_part["keep"])
    if must_install:
        # This must follow the pruning. Removing a hard link changes a file's ctime, which would invalidate the
        # cached result and make the next check read all files again.
        manifests.mark_intact(path)


def swap_into_place(ledger: Ledger, part: UnpackRequest, new_dir: Path) -> None:
    """Replace an archive's directory with ``new_dir``, first recording a pending restart if the old one is live."""
    path = Path(part["path"])
    if manifests.is_live(path) and part["unit"]:
        ledger["owed"][part["unit"]] = "restart"
        write_ledger(ledger)
    # Flush first, so that the destination is missing only for a moment.
    files.flush(new_dir)
    with files.temporary_folder(path.parent) as old_dir:
        if os.path.lexists(path):
            files.move(path, old_dir / path.name)
        files.move(new_dir, path)


def find_predecessor(ledger: Ledger, path: Path) -> Path | None:
    """Return the newest other release beside ``path``, provided that it arrived in pieces and is undamaged."""
    others = [
        release for release in map(Path, ledger["archives"]) if release.parent == path.parent and release != path
    ]
    if others and files.is_file(others[-1] / PIECES) and manifests.find_damaged_files(others[-1]) == []:
        return others[-1]
    return None


def extract_with_bundles(
    archive: tarfile.TarFile,
    folder: Path,
    piece_by_path: Mapping[str, str],
    pieces_dir: Path,
    previous_release: Path | None = None,
) -> None:
    """Unpack an archive and its bundles into ``folder``. Raises HostError.

    ``piece_by_path`` is the release's index of pieces. Those in the folder `BUNDLES` are bundles, stored in
    ``pieces_dir``. If ``previous_release`` has the same bundle, the files of that bundle are hard-linked from there
    instead of being written again.
    """
    previous_pieces = (
        set(json.loads((previous_release / PIECES).read_bytes()).values()) if previous_release else set()
    )
    with ExitStack() as stack:
        bundles, unpacked_dirs = [], {}
        for name, piece in piece_by_path.items():
            if name.startswith(BUNDLES):
                file = stack.enter_context(files.open_for_reading(pieces_dir / piece))
                bundle = stack.enter_context(tarfile.open(fileobj=file))
                bundles.append(bundle)
                if previous_release and piece in previous_pieces:
                    unpacked_dirs[bundle] = previous_release.resolve()
        # Reach the folder through a descriptor, so that no untrusted link on its path is followed.
        folder_fd = stack.enter_context(files.open_path(folder))
        extract_safely(archive, Path(f"/proc/self/fd/{folder_fd}"), *bundles, unpacked_dirs=unpacked_dirs)


def read_piece_index(archive: tarfile.TarFile) -> dict[str, str]:
    """Return a release's piece names by path. Raises HostError for a path outside the release or an invalid name."""
    index_entry = next((entry for entry in archive.getmembers() if Path(entry.name) == Path(PIECES)), None)
    file = archive.extractfile(index_entry) if index_entry and index_entry.isfile() else None
    piece_by_path: dict[str, str] = json.loads(file.read(_PIECE_INDEX_MAX_BYTES)) if file else {}
    for name, piece in piece_by_path.items():
        if os.path.normpath(name).startswith(("..", "/")) or not PIECE_NAME_PATTERN.fullmatch(piece):
            raise HostError(f"{name!r} ({piece!r}) is not allowed in a release")
    return piece_by_path


def prune_archives(ledger: Ledger, releases_dir: Path, keep_count: int) -> None:
    """Remove all but the newest ``keep_count`` archives in ``releases_dir``.

    An older archive is kept if a link in the ledger points to it, or if another archive has links into it.
    """
    archives = [path for path in ledger["archives"] if Path(path).is_relative_to(releases_dir)]
    # For a link, the ledger stores the text "link to TARGET" in place of a digest. `files.link_mark` makes that text.
    link_marks = {entry["sha256"] for entry in ledger["files"].values()}
    inner_links = [link for path in archives for link in Path(path).glob("*") if link.is_symlink()]
    link_marks |= {files.link_mark(str(link.readlink().parent)) for link in inner_links}
    for path in archives[:-keep_count]:
        if files.link_mark(path) not in link_marks:
            files.remove(Path(path))
            manifests.remove_manifest(Path(path))
            ledger["archives"].remove(path)
