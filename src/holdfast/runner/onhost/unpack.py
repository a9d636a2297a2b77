"""Unpacking an archive that comes over standard input.

Releases share their large files, the pieces: each is kept once beside them, named by its content, and found in each
release by a hard link.

What is in an archive is a stranger's: a build made it, with the install scripts of all that it got.
"""

import hashlib
import json
import os
import tarfile
from collections.abc import Mapping
from contextlib import ExitStack
from pathlib import Path
from typing import IO

from holdfast.host.errors import Failed
from holdfast.host.files import (
    digest_of,
    flush,
    hard_link,
    is_file,
    is_folder,
    link,
    link_mark,
    make_folder,
    move,
    reading,
    remove,
    replacing,
    scratch,
)
from holdfast.host.ledger import Ledger, read_ledger, write_ledger
from holdfast.runner.onhost import manifests
from holdfast.runner.onhost.archives import extract, received
from holdfast.runner.onhost.pieces import BUNDLES, PIECE, PIECES, piece_name
from holdfast.runner.onhost.protocol import Data
from holdfast.runner.onhost.reserve import make_room

_NAMES_MAX_BYTES, _BLOCK_BYTES = 16 * 2**20, 2**20


def answer(request: Data) -> Data:
    """Unpack an archive of ``size_bytes`` into the directory ``path``, or one with a single ``piece`` beside it.

    ``keep``: how many archives of this application stay. Or say which of the ``pieces`` are ``missing``, or damaged.
    Raises Failed.
    """
    path = Path(request["path"])
    pieces = path.parent / PIECES
    if "pieces" in request:
        return {"missing": [name for name in request["pieces"] if not is_sound(pieces / name)]}
    make_room()
    # The home of all releases: who may read it besides root is said by the design, when its user is there.
    if not is_folder(path.parent.parent):
        make_folder(path.parent.parent, 0o700, os.geteuid(), os.getegid())
    with received(path.parent, request["size_bytes"]) as file:
        if "piece" in request:
            put(pieces / request["piece"], file)
            return {}
        ledger = read_ledger()
        unpack(ledger, request, file)
        write_ledger(ledger)
    for piece in pieces.glob("*"):
        # No release has it any more.
        if piece.stat().st_nlink == 1:
            remove(piece)
    return {}


def is_sound(piece: Path) -> bool:
    """Return whether a piece is what its name says: what damages a release damages the pieces that it shares."""
    return is_file(piece) and piece_name(digest_of(piece), piece.stat().st_mode) == piece.name


def put(piece: Path, file: IO[bytes]) -> None:
    """Put a piece in place, whole or not at all. Raises Failed for one that is not what its name says."""
    whole = hashlib.sha256()
    with tarfile.open(fileobj=file) as archive:
        member = next((each for each in archive if each.isfile()), None)
        data = archive.extractfile(member) if member and PIECE.fullmatch(piece.name) else None
        if member is None or data is None:
            raise Failed(f"{piece.name} is no piece of a release")
        with replacing(piece, 0o755 if piece.name.endswith("x") else 0o644, os.geteuid(), os.getegid()) as fresh:
            while block := data.read(_BLOCK_BYTES):
                whole.update(block)
                fresh.write(block)
            if whole.hexdigest() != piece.name.removesuffix("x"):
                raise Failed(f"{piece.name} has another content than its name says: rebuild the release")


def unpack(ledger: Ledger, part: Data, file: IO[bytes]) -> None:
    """Unpack an archive beside its place, then rename: it is there whole or not at all. A sound one there stays."""
    path = Path(part["path"])
    pieces = path.parent / PIECES
    with scratch(path.parent) as fresh:
        with tarfile.open(fileobj=file) as archive:
            names = pieces_in(archive)
            extract_with_bundles(archive, fresh, names, pieces, predecessor(ledger, path))
        for name, piece in names.items():
            hard_link(fresh / name, pieces / piece)
        for each in manifests.lacking_links(fresh, part["beside"]):
            link(fresh / each.name, str(each))
        make_folder(fresh, 0o755, os.geteuid(), os.getegid())
        # Nobody knew whether it is damaged, so nobody has taken its host out of use. The next look will know.
        spared = manifests.state_of(path, "").get("unchecked") and manifests.is_live(path)
        manifests.keep(path, manifests.manifest_of(fresh))
        if is_new := not spared and bool(manifests.state_of(path, "")):
            put_in_place(ledger, part, fresh)
    ledger["archives"] = [*(each for each in ledger["archives"] if each != part["path"]), part["path"]]
    prune_archives(ledger, path.parent.parent, part["keep"])
    if is_new:
        # Last: a file that gets or loses a name elsewhere looks changed.
        manifests.note_sound(path)


def put_in_place(ledger: Ledger, part: Data, fresh: Path) -> None:
    """Let a directory take the place of an archive; who runs from there is owed a restart before."""
    path = Path(part["path"])
    if manifests.is_live(path) and part["unit"]:
        ledger["owed"][part["unit"]] = "restart"
        write_ledger(ledger)
    # Now, so that the place is empty for a moment only.
    flush(fresh)
    with scratch(path.parent) as aside:
        if os.path.lexists(path):
            move(path, aside / path.name)
        move(fresh, path)


def predecessor(ledger: Ledger, path: Path) -> Path | None:
    """Return the newest other release beside one, if it came in pieces and is as it came."""
    others = [each for each in map(Path, ledger["archives"]) if each.parent == path.parent and each != path]
    return next((each for each in others[-1:] if is_file(each / PIECES) and manifests.damaged(each) == []), None)


def extract_with_bundles(
    archive: tarfile.TarFile, folder: Path, names: Mapping[str, str], pieces: Path, former: Path | None = None
) -> None:
    """Unpack an archive, and the bundles among ``names``, which lie in the directory ``pieces``. Raises Failed.

    The files of a bundle that the release ``former`` has too are not written again: they get a second name.
    """
    known = set(json.loads((former / PIECES).read_bytes()).values()) if former else set()
    with ExitStack() as stack:
        bundles = {
            stack.enter_context(tarfile.open(fileobj=stack.enter_context(reading(pieces / piece)))): piece
            for name, piece in names.items()
            if name.startswith(BUNDLES)
        }
        unpacked = {bundle: former.resolve() for bundle, piece in bundles.items() if former and piece in known}
        extract(archive, folder, *bundles, unpacked=unpacked)


def pieces_in(archive: tarfile.TarFile) -> dict[str, str]:
    """Return the large files of a release, each with its content. Raises Failed for a place that is not in it."""
    found = next((each for each in archive.getmembers() if Path(each.name) == Path(PIECES)), None)
    file = archive.extractfile(found) if found and found.isfile() else None
    names: dict[str, str] = json.loads(file.read(_NAMES_MAX_BYTES)) if file else {}
    for name, piece in names.items():
        if os.path.normpath(name).startswith(("..", "/")) or not PIECE.fullmatch(piece):
            raise Failed(f"{name!r} ({piece!r}) does not belong into a release")
    return names


def prune_archives(ledger: Ledger, home: Path, keep: int) -> None:
    """Remove all but the newest ``keep`` archives in ``home``; none that is linked to, or that a newer one needs."""
    own = [path for path in ledger["archives"] if Path(path).is_relative_to(home)]
    linked = {entry["sha256"] for entry in ledger["files"].values()}
    inner = [link for path in own for link in Path(path).glob("*") if link.is_symlink()]
    linked |= {link_mark(str(link.readlink().parent)) for link in inner}
    for path in own[:-keep]:
        if link_mark(path) not in linked:
            remove(Path(path))
            manifests.forget(Path(path))
            ledger["archives"].remove(path)
