"""Ask git about the operator's project, without running any program that the project's configuration names."""

import os
import shutil
import subprocess
from dataclasses import dataclass
from pathlib import Path

GIT_TIMEOUT_S = 30
# A repository's configuration can name programs. Reading the index may start a file system monitor or a hook and, in
# a partial clone, a fetch. With those turned off, a repository of another user is safe to read too.
_GIT_SETTINGS = ("core.fsmonitor=", "core.hooksPath=/dev/null", "safe.directory=*")
_GIT_VARIABLES = {"GIT_ALLOW_PROTOCOL": "none", "GIT_NO_LAZY_FETCH": "1", "GIT_OPTIONAL_LOCKS": "0", "EMPTY": ""}


@dataclass(frozen=True, slots=True)
class Commit:
    """The commit that a folder has checked out. ``is_dirty``: whether the folder has uncommitted changes."""

    id: str
    subject: str
    is_dirty: bool

    def __str__(self) -> str:
        return f"{self.id[:8]}{' (with uncommitted changes)' if self.is_dirty else ''} {self.subject}"


def ask_git(folder: Path, *arguments: str) -> list[str]:
    """Return the NUL-terminated fields that git prints; none without git or a repository. Raises SubprocessError."""
    git = shutil.which("git")
    if not (git and folder.is_dir() and any(os.path.lexists(path / ".git") for path in (folder, *folder.parents))):
        return []
    settings = (word for setting in _GIT_SETTINGS for word in ("-c", setting))
    # Inside a git hook, variables such as GIT_DIR hold paths that are wrong in another folder.
    environment = {name: text for name, text in os.environ.items() if not name.startswith("GIT_")} | _GIT_VARIABLES
    argv = (git, "-C", str(folder), *settings, "--no-pager", *arguments)
    result = subprocess.run(argv, env=environment, capture_output=True, check=True, timeout=GIT_TIMEOUT_S)
    return os.fsdecode(result.stdout).split("\0")[:-1]


def read_commit(folder: Path) -> Commit | None:
    """Return the commit of a folder; None if there is none, or if git cannot tell."""
    folder = folder.resolve()
    try:
        commit_id, subject = ask_git(folder, "log", "-1", "-z", "--no-show-signature", "--format=%H%x00%s")
        # To compare a file, git would pass it through the filters that the configuration names.
        keys = ask_git(folder, "config", "--list", "--name-only", "-z")
        no_filters = (f"--config-env={key}=EMPTY" for key in keys if key.startswith("filter."))
        changes = ask_git(folder, *no_filters, "status", "-z", "--ignore-submodules", "--untracked-files", ".")
    except (subprocess.SubprocessError, ValueError):
        return None
    return Commit(commit_id, subject[:72], bool(changes))
