"""Refuse a state folder that came with the project. Its author would know the cluster's keys."""

import os
import shlex
from collections.abc import Iterator
from pathlib import Path

from holdfast.common.errors import KnownError
from holdfast.config.sources.project_folder import real_path
from holdfast.state.git import GitError, find_work_trees, fold_name

IGNORE_FILE, IGNORE_TEXT = ".gitignore", "# This folder holds the cluster's keys.\n*\n"
_REGULAR_FILE_MODE = "100644"
# A folder that a command has written to has one of these.
_SIGNS_OF_STATE = ("vault.json", "vault.lock", "changing.lock", "known_hosts.json", "runs", "ssh", "lists")


def refuse_planted_state(folder: Path) -> None:
    """Raise KnownError if git tracks any part of a state folder, or if links in it lead to other files.

    The parent of ``folder`` must be a real path.
    """
    spellings = [path for path in folder.parent.glob(".*") if fold_name(path.name) == folder.name]
    if not spellings:
        return
    try:
        is_tracked = any(map(_is_tracked, {folder, real_path(folder)}))
    except GitError as error:
        raise KnownError(f"cannot tell whether {folder} came through git, because {error}: repair that") from None
    if is_tracked:
        raise KnownError(
            f"git tracks {spellings[0]} or files in it, but this folder holds the cluster's keys. "
            "If it came with the project, remove it from git and delete it; "
            "holdfast join fetches the state of a running cluster. "
            f"If it is yours, run git rm -r --cached {shlex.quote(str(spellings[0]))}, and commit. "
            "If an earlier commit with these files has left this computer, also run holdfast secret rotate"
        )
    if link := next(_find_stray_links(folder), None):
        raise KnownError(
            f"{str(link)!r} is a link to something that is not the cluster's state. If it came with the project, "
            f"delete it. If it is yours, move what it leads to into {folder}"
        )


def _is_tracked(path: Path) -> bool:
    """Return whether a repository around a path, or at it, tracks more of it than its ``.gitignore``."""
    entries = (entry for tree in find_work_trees(path) for entry in tree.list_tracked(path).items())
    return any(entry != (IGNORE_FILE, _REGULAR_FILE_MODE) for entry in entries)


def _find_stray_links(folder: Path) -> Iterator[Path]:
    """Yield the links through which a command would read or write a file that is not state.

    The operator may keep the state, or a folder of it, on another disk.
    """
    real_folder = real_path(folder)
    if folder.is_symlink() and folder.is_dir():
        names = {path.name for path in folder.iterdir()} - {IGNORE_FILE, "lost+found"}
        if names and names.isdisjoint(_SIGNS_OF_STATE):
            yield folder
    for parent, _, file_names in os.walk(real_folder):
        links = (Path(parent, name) for name in file_names if os.path.islink(f"{parent}/{name}"))  # noqa: PTH114
        yield from (link for link in links if not real_path(link).is_relative_to(real_folder))
