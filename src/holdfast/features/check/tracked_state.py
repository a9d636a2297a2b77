"""Find out whether git tracks the state folder, which holds the cluster's keys."""

import os
import shlex
import shutil
import subprocess
from pathlib import Path

from holdfast.cli.terminal import say
from holdfast.common.errors import KnownError
from holdfast.common.text import counted
from holdfast.state.folder import IGNORE_FILE

GIT_TIMEOUT_S = 30
# A repository's configuration can name programs. Reading the index may start a file system monitor or a hook and, in
# a partial clone, a fetch. With those turned off, a repository of another user is safe to read too.
_GIT_SETTINGS = ("core.fsmonitor=", "core.hooksPath=/dev/null", "safe.directory=*")
_GIT_VARIABLES = {"GIT_ALLOW_PROTOCOL": "none", "GIT_NO_LAZY_FETCH": "1", "GIT_OPTIONAL_LOCKS": "0"}


def refuse_tracked_state(folder: Path) -> None:
    """Raise KnownError if files of a state folder are committed or staged."""
    if names := [name for name in _list_tracked_files(folder.resolve()) if name != IGNORE_FILE]:
        raise KnownError(
            f"git tracks {counted(len(names), 'file')} in {folder}, which holds the cluster's keys: "
            f"run git rm -r --cached {shlex.quote(str(folder))}, and commit. "
            "If an earlier commit with these files has left this computer, also run holdfast secret rotate"
        )


def _list_tracked_files(folder: Path) -> list[str]:
    git = shutil.which("git")
    if not (git and folder.is_dir() and any(os.path.lexists(path / ".git") for path in (folder, *folder.parents))):
        return []
    settings = (word for setting in _GIT_SETTINGS for word in ("-c", setting))
    # Inside a git hook, variables such as GIT_DIR hold paths that are wrong in another folder.
    environment = {name: text for name, text in os.environ.items() if not name.startswith("GIT_")} | _GIT_VARIABLES
    argv = (git, "-C", str(folder), *settings, "--no-pager", "ls-files", "-z")
    try:
        result = subprocess.run(argv, env=environment, capture_output=True, check=True, timeout=GIT_TIMEOUT_S)
    except subprocess.SubprocessError:
        say(f"git could not tell whether it tracks {folder}: see git status")
        return []
    return os.fsdecode(result.stdout).split("\0")[:-1]
