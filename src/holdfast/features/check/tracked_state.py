"""Find out whether git tracks the state folder, which holds the cluster's keys."""

import shlex
import subprocess
from pathlib import Path

from holdfast.cli.terminal import say
from holdfast.common.errors import KnownError
from holdfast.common.text import counted
from holdfast.state.folder import IGNORE_FILE
from holdfast.state.git import ask_git


def refuse_tracked_state(folder: Path) -> None:
    """Raise KnownError if files of a state folder are committed or staged."""
    if names := [name for name in _list_tracked_files(folder.resolve()) if name != IGNORE_FILE]:
        raise KnownError(
            f"git tracks {counted(len(names), 'file')} in {folder}, which holds the cluster's keys: "
            f"run git rm -r --cached {shlex.quote(str(folder))}, and commit. "
            "If an earlier commit with these files has left this computer, also run holdfast secret rotate"
        )


def _list_tracked_files(folder: Path) -> list[str]:
    try:
        return ask_git(folder, "ls-files", "-z")
    except subprocess.SubprocessError:
        say(f"git could not tell whether it tracks {folder}: see git status")
        return []
