"""Check and install Holdfast's program on a server.

Each installation gets a new folder in ``versions/``, even if it only repairs the same version. No file ever changes
under a running process, and the link ``current`` switches from one complete folder to the next.
"""

import os
import py_compile
import sys
from pathlib import Path

from holdfast.core.service import manifests
from holdfast.core.service.protocol import Data
from holdfast.host import files
from holdfast.host.locks import is_folder_locked

VERSIONS = "versions"


def inspect_program(part: Data, facts: Data) -> Data:
    """Check that ``current`` links to the wanted version, with all its files intact and compiled for this Python.

    The result has the key ``sha256`` only if the files are intact. `core/plan/plan.py` compares that value with the
    one recorded at installation, to detect changes made outside Holdfast.
    """
    link = Path(part["path"])
    if not link.is_symlink() or not link.is_dir():
        return {"state": "absent"}
    folder = link.parent / link.readlink()
    damaged_names = manifests.find_damaged_files(folder)
    if damaged_names is None:
        return {"state": "differs", "reason": "its manifest is missing"}
    if damaged_names:
        return {"state": "differs", "reason": manifests.describe_damage(damaged_names)}
    state = {"sha256": files.digest_of(link)}
    installed_digest = folder.name.partition("-")[0]
    if installed_digest != part["digest"]:
        return state | {"state": "differs", "reason": "content"}
    # Another Python version ignores the bytecode and compiles the sources at every start, which is slow.
    if not _bytecode_path(folder / "holdfast/__init__.py").exists():
        return state | {"state": "differs", "reason": "compiled for another Python"}
    return state


def write_version(part: Data) -> Path:
    """Write and compile the part's ``sources`` in a new folder, flush it to disk, and return the folder."""
    versions_dir = Path(part["path"]).with_name(VERSIONS)
    files.make_folder(versions_dir.parent)
    files.make_folder(versions_dir)
    folder = versions_dir / f"{part['digest']}-{os.urandom(4).hex()}"
    with files.temporary_folder(versions_dir) as temp_dir:
        for name, source in part["sources"].items():
            path = temp_dir / name
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_bytes(source.encode())
            py_compile.compile(str(path), cfile=str(_bytecode_path(path)), dfile=str(folder / name), doraise=True)
        # Every service's user must be able to read the program, whatever root's umask is.
        for path in (*temp_dir.rglob("*"), temp_dir):
            path.chmod(0o755 if path.is_dir() else 0o644)
        files.move(temp_dir, folder)
    manifests.write_manifest(folder, manifests.make_manifest(folder))
    return folder


def _bytecode_path(source_path: Path) -> Path:
    return source_path.parent / "__pycache__" / f"{source_path.stem}.{sys.implementation.cache_tag}.pyc"


def prune_versions(current_folder: Path, previous_name: str) -> None:
    """Remove the other versions and the leftovers of interrupted installations, unless a process still runs them.

    The previous version stays, because a process may have just resolved the link and not yet locked the folder.
    """
    for folder in current_folder.parent.iterdir():
        if folder.name not in (current_folder.name, previous_name, manifests.MANIFESTS):
            if is_folder_locked(folder):
                continue
            files.remove(folder)
            manifests.remove_manifest(folder)
