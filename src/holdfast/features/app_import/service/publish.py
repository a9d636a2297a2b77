"""The last step of a file import: move the received files into the application's folder.

Usage: publish INCOMING, with the application's folder as the current folder.

Standard input is JSON: ``sent`` maps the path of each file in the folder INCOMING to its destination in the current
folder, and ``unwanted`` lists the entries of the current folder that are deleted afterwards. For a volume,
``attributes`` maps each path to a pair: its mode, and its target if it is a symlink.

For a container, this program runs as the container's root.
"""

import json
import os
import shutil
import signal
import stat
import subprocess
import sys
from collections.abc import Collection, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

# Files are moved in parallel, because in a shared folder each change waits for several round trips and disks.
THREADS = 8


def remove(path: Path) -> None:
    """Remove a file, a link or a whole directory, if it exists."""
    if is_directory(path):
        shutil.rmtree(path)
    else:
        path.unlink(missing_ok=True)


def is_directory(path: Path) -> bool:
    """Return whether a path is a directory and not a link to one."""
    return path.is_dir() and not path.is_symlink()


def prune(root: Path, names: Collection[str]) -> None:
    """Remove everything below ``root`` that is neither a file in ``names`` nor a directory above such a file."""
    folders = {name.rpartition("/")[0] for name in names}
    retained = {*names, *folders, *(str(parent) for folder in folders for parent in Path(folder).parents)}
    pending_prefixes = [""]
    while pending_prefixes:
        prefix = pending_prefixes.pop()
        for entry in list(os.scandir(root / prefix)):
            name = prefix + entry.name
            if name not in retained:
                remove(root / name)
            elif entry.is_dir(follow_symlinks=False):
                pending_prefixes.append(f"{name}/")


def find_moves(source: Path, target: Path) -> Iterator[tuple[Path, Path]]:
    """Yield the moves that merge one directory into another. A directory that ``target`` lacks is moved whole."""
    for entry in list(os.scandir(source)):
        destination = target / entry.name
        if entry.is_dir(follow_symlinks=False) and is_directory(destination):
            yield from find_moves(Path(entry), destination)
        else:
            yield Path(entry), destination


def inherit_owner(source: Path, destination: Path) -> None:
    """As root, chown ``source`` recursively to the owner of ``destination``, or of its parent if it is missing."""
    if os.geteuid() == 0:
        owner = (destination if os.path.lexists(destination) else destination.parent).lstat()
        for path in (source, *(source.rglob("*") if is_directory(source) else ())):
            status = path.lstat()
            if (status.st_uid, status.st_gid) != (owner.st_uid, owner.st_gid):
                os.lchown(path, owner.st_uid, owner.st_gid)


def apply_attributes(path: Path, mode: int, target: str) -> None:
    """Create a directory or symlink if it is missing, and set the mode of a file or directory."""
    if stat.S_ISLNK(mode):
        if path.is_symlink() and path.readlink() == Path(target):
            return
        remove(path)
        make_directory(path.parent)
        path.symlink_to(target)
        inherit_owner(path, path.parent)
        return
    if stat.S_ISDIR(mode):
        make_directory(path)
    if stat.S_IMODE(path.stat().st_mode) != stat.S_IMODE(mode):
        path.chmod(stat.S_IMODE(mode))


def make_directory(path: Path) -> None:
    """Create a directory and its parents if they are missing, replacing whatever has their names."""
    if not is_directory(path):
        make_directory(path.parent)
        remove(path)
        path.mkdir()
        inherit_owner(path, path.parent)


def move(source: Path, destination: Path) -> None:
    """Move an entry, replacing whatever has that name."""
    inherit_owner(source, destination)
    try:
        source.replace(destination)
    except (IsADirectoryError, NotADirectoryError):
        remove(destination)
        source.replace(destination)


def flush() -> None:
    """Write the current folder's file system to its disk."""
    subprocess.run(("sync", "--file-system", "."), check=True)


def main(incoming: Path) -> None:
    """Publish the incoming files, then delete the unwanted ones. Nothing changes before all input has arrived."""
    request = json.load(sys.stdin)
    # From here on, finish even if the operator's connection breaks.
    for signal_number in (signal.SIGHUP, signal.SIGTERM):
        signal.signal(signal_number, signal.SIG_IGN)
    incoming.mkdir(exist_ok=True)
    # An earlier, interrupted import may have left other files here.
    prune(incoming, request["sent"])
    flush()
    with ThreadPoolExecutor(THREADS) as pool:
        moves = []
        for source, relative_path in find_moves(incoming, Path()):
            # A directory that is moved whole is not listed in "sent", and keeps its path.
            destination = Path(request["sent"].get(str(relative_path), relative_path))
            moves.append(pool.submit(move, source, destination))
        for future in moves:
            future.result()
        flush()
        list(pool.map(remove, [*incoming.iterdir(), *map(Path, request["unwanted"])]))
    incoming.rmdir()
    for name, (mode, target) in sorted(request["attributes"].items()):
        apply_attributes(Path(name), mode, target)
    if request["attributes"]:
        flush()


if __name__ == "__main__":
    main(Path(sys.argv[1]))
