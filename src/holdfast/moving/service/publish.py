"""The last step of a file import: publish INCOMING, in the application's folder.

Standard input is JSON: ``wanted``, the paths of all files of the import, and ``sent``, those that are in the folder
INCOMING. Afterwards the current folder has the wanted files and no others. Prints their number and bytes.
"""

import json
import os
import shutil
import signal
import subprocess
import sys
from collections.abc import Collection
from pathlib import Path

# At the top of the folder, names with these prefixes belong to Holdfast.
OWN_PREFIXES = (".import-", ".released")


def remove(path: Path) -> None:
    """Remove a file, a link or a whole directory, if it exists."""
    if is_directory(path):
        shutil.rmtree(path)
    else:
        path.unlink(missing_ok=True)


def is_directory(path: Path) -> bool:
    """Return whether a path is a directory and not a link to one."""
    return path.is_dir() and not path.is_symlink()


def prune(root: Path, names: Collection[str]) -> list[int]:
    """Remove everything below ``root`` that is neither one of these files nor a directory above one.

    Returns the sizes of the files that remain, in bytes.
    """
    folders = {name.rpartition("/")[0] for name in names}
    retained = {*names, *folders, *(str(parent) for folder in folders for parent in Path(folder).parents)}
    pending, sizes = [""], []
    while pending:
        prefix = pending.pop()
        for entry in list(os.scandir(root / prefix)):
            name = prefix + entry.name
            if name.startswith(OWN_PREFIXES):
                continue
            if name not in retained:
                remove(root / name)
            elif entry.is_dir(follow_symlinks=False):
                pending.append(f"{name}/")
            elif entry.is_file(follow_symlinks=False):
                sizes.append(entry.stat().st_size)
    return sizes


def merge(source: Path, target: Path) -> None:
    """Move all entries of one directory into another. A directory that is new there moves in one step."""
    for entry in list(source.iterdir()):
        destination = target / entry.name
        if is_directory(entry) and is_directory(destination):
            merge(entry, destination)
            continue
        if is_directory(entry) or is_directory(destination):
            remove(destination)
        entry.replace(destination)
    source.rmdir()


def flush() -> None:
    """Write the current folder's file system to its disk."""
    subprocess.run(("sync", "--file-system", "."), check=True)


def main(incoming: Path) -> None:
    """Publish the incoming files, then delete the unwanted ones. Nothing changes before all input has arrived."""
    lists = json.load(sys.stdin)
    # From here on, finish even if the operator's connection breaks.
    for signal_number in (signal.SIGHUP, signal.SIGTERM):
        signal.signal(signal_number, signal.SIG_IGN)
    incoming.mkdir(exist_ok=True)
    # An interrupted import of another source may have left files.
    prune(incoming, lists["sent"])
    flush()
    merge(incoming, Path())
    flush()
    sizes = prune(Path(), lists["wanted"])
    print(len(sizes), sum(sizes))


if __name__ == "__main__":
    main(Path(sys.argv[1]))
