"""publish INCOMING: the last step of a file import. It runs in the application's folder, and moves files into it.

Standard input is JSON: ``sent`` maps the path of each file in the folder INCOMING to its destination in the current
folder, and ``unwanted`` request the entries of the current folder that are deleted afterwards.
"""

import json
import os
import shutil
import signal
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


def move(source: Path, destination: Path) -> None:
    """Move an entry, replacing whatever has that name."""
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
        moves = [
            pool.submit(move, source, Path(request["sent"].get(str(path), path)))
            for source, path in find_moves(incoming, Path())
        ]
        for future in moves:
            future.result()
        flush()
        list(pool.map(remove, [*incoming.iterdir(), *map(Path, request["unwanted"])]))
    incoming.rmdir()


if __name__ == "__main__":
    main(Path(sys.argv[1]))
