"""The one writer of `holdfast init`. A project's files choose some of the names and texts, and are not trusted."""

import os
from collections.abc import Collection, Iterable, Mapping
from pathlib import Path, PurePosixPath

from holdfast.common.errors import KnownError
from holdfast.config.sources.project_folder import IGNORED_NAMES, STATE_FOLDER
from holdfast.host.files import naming
from holdfast.state.lab_state import INSTALLER_PASSWORD, has_lab

# What a removed lab leaves in the state folder. No command takes keys or decisions from these.
_LEFTOVER_FOLDERS = ("former-lab", "runs")


def write_files(folder: Path, texts: Mapping[str, str], replaceable: Collection[str] = (), mode: int = 0o666) -> None:
    """Create files below ``folder``, by relative name. Only those in ``replaceable`` may exist already.

    Raises KnownError, and writes none of them, if a name has an obstacle.
    """
    for name in texts:
        obstacle = find_obstacle(folder, name)
        if not obstacle and name not in replaceable and os.path.lexists(folder / name):
            obstacle = "it already exists. Move it away, or use another folder"
        if not obstacle and any(str(parent) in texts for parent in PurePosixPath(name).parents):
            obstacle = "one of its folders would be a file too"
        if obstacle:
            raise KnownError(f"nothing was written, because init cannot write {str(folder / name)!r}: {obstacle}")
    for name, text in texts.items():
        path = folder / name
        path.parent.mkdir(parents=True, exist_ok=True)
        # A file is replaced instead of being overwritten, as it may be a hard link to another one.
        path.unlink(missing_ok=True)
        with (
            naming(path),
            os.fdopen(os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, mode), "w", encoding="utf-8") as stream,
        ):
            stream.write(text)


def find_obstacle(folder: Path, name: str) -> str:
    """Return why a relative name is no place for a file below ``folder``; "" if it is one."""
    parts = name.split("/")
    if not name.isprintable() or any(part in ("", ".", "..") or len(part.encode()) > 255 for part in parts):
        return "that is not a plain path inside this folder"
    if reserved_name := next((part for part in parts if part in IGNORED_NAMES), ""):
        return f"{reserved_name} belongs to another program"
    for depth in range(1, len(parts) + 1):
        path = folder.joinpath(*parts[:depth])
        if path.is_symlink():
            return f"{path} is a link, which could lead anywhere. Remove it"
        if path.exists() and not (path.is_file() if depth == len(parts) else path.is_dir()):
            return f"{path} is in the way"
    return ""


def refuse_links(folder: Path, names: Iterable[str]) -> None:
    """Raise KnownError if one of the files that `init` reads or names in ``folder`` is a link."""
    for path in (folder / name for name in names):
        if path.is_symlink():
            raise KnownError(f"nothing was written: {path} is a link, which could lead anywhere. Use a copy instead")


def refuse_foreign_state(folder: Path) -> None:
    """Raise KnownError if a new cluster in ``folder`` would take over keys or records that are there already."""
    state = folder / STATE_FOLDER
    if not state.is_symlink() and has_lab(state):
        raise KnownError(
            "nothing was written: this folder has a lab. Run holdfast lab down, which needs the lab's cluster file, "
            "and then init again"
        )
    if state.is_symlink() or (state.exists() and not (state.is_dir() and all(map(_is_leftover, state.iterdir())))):
        raise KnownError(
            f"nothing was written: {state} exists, and a new cluster would use the keys in it. If it came with the "
            "project, delete it. If it is yours, keep it with its cluster file, and use another folder"
        )


def _is_leftover(path: Path) -> bool:
    if path.is_symlink():
        return False
    if path.is_dir():
        return path.name in _LEFTOVER_FOLDERS or not any(path.iterdir())
    return path.name in (".gitignore", INSTALLER_PASSWORD) or path.suffix == ".lock"
