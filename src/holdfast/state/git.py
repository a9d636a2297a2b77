"""Ask git about a project, without running any program that the project's configuration names."""

import os
import shutil
import subprocess
import unicodedata
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path, PurePosixPath

from holdfast.common.errors import KnownError

GIT_TIMEOUT_S = 30
# A repository's configuration can name programs. Reading the index may start a file system monitor or a hook and, in
# a partial clone, a fetch. With those turned off, a repository of another user is safe to read too.
_GIT_SETTINGS = ("core.fsmonitor=", "core.hooksPath=/dev/null", "safe.directory=*")
_GIT_VARIABLES = {
    "GIT_ALLOW_PROTOCOL": "none",
    "GIT_NO_LAZY_FETCH": "1",
    "GIT_OPTIONAL_LOCKS": "0",
    "LC_ALL": "C",
    "EMPTY": "",
}
# They say where the operator's own settings are, such as the global list of ignored files.
_KEPT_VARIABLES = ("GIT_CONFIG_GLOBAL", "GIT_CONFIG_SYSTEM", "GIT_CONFIG_NOSYSTEM")


class GitError(KnownError):
    """Git is missing, or has failed."""


class NoRepositoryError(GitError):
    """A ``.git`` is not a repository, and leads to none."""


@dataclass(frozen=True, slots=True)
class Commit:
    """The commit that a folder has checked out. ``is_dirty``: whether the folder has uncommitted changes."""

    id: str
    subject: str
    is_dirty: bool

    def __str__(self) -> str:
        return f"{self.id[:8]}{' (with uncommitted changes)' if self.is_dirty else ''} {self.subject}"


@dataclass(frozen=True, slots=True)
class WorkTree:
    """A folder that has a ``.git``. All paths are real paths at or below ``top``. Methods raise GitError."""

    top: Path

    def list_tracked(self, path: Path) -> dict[str, str]:
        """Return the mode of each entry of the index at or below ``path``, by its name relative to ``path``.

        Every spelling counts that some file system takes for ``path``.
        """
        prefix = "".join(f"{fold_name(part)}/" for part in path.relative_to(self.top).parts)
        try:
            entries = [line.partition("\t") for line in self._fields("ls-files", "--stage", "-z")]
        except NoRepositoryError:
            # A copy of a submodule or of a further work tree has a .git file that leads nowhere.
            return {}
        names = ((f"{fold_name(name)}/", details.split()[0]) for details, _, name in entries)
        return {name.removeprefix(prefix).rstrip("/"): mode for name, mode in names if name.startswith(prefix)}

    def list_ignored(self, folder: Path) -> set[str]:
        """Return the untracked paths in a folder that any of git's lists ignores; none if it ignores the folder."""
        name = f"./{folder.relative_to(self.top)}"
        if folder != self.top and self._run("check-ignore", "--no-index", name):
            return set()
        options = ("--others", "--ignored", "--exclude-standard", "--directory", "-z")
        paths = {PurePosixPath(path) for path in self._fields("--literal-pathspecs", "ls-files", *options, name)}
        # Git also lists a folder that no pattern matches, if it has only ignored files.
        return {str(self.top / path) for path in paths - {parent for path in paths for parent in path.parents}}

    def has_own_history(self) -> bool:
        """Return whether the repository belongs to this folder. A ``.git`` can point at any other one."""
        git_dir, common_dir = (
            (self.top / self._run("rev-parse", option).removesuffix("\n")).resolve()
            for option in ("--git-dir", "--git-common-dir")
        )
        if git_dir != common_dir:
            # A repository keeps a record of each further work tree.
            record = git_dir / "gitdir"
            is_recorded = git_dir.parent.parent == common_dir and record.is_file()
            owner = (git_dir / os.fsdecode(record.read_bytes()).removesuffix("\n")).parent if is_recorded else None
        elif git_dir.is_relative_to(self.top):
            owner = self.top
        else:
            # The repository of a submodule names its folder.
            names = self._fields("config", "--local", "-z", "--get", "core.worktree")
            owner = git_dir / names[0] if names else None
        references = (git_dir / "HEAD", *(common_dir / name for name in ("packed-refs", "refs", "reftable")))
        has_links = any(path.is_symlink() for path in (*references, *common_dir.glob("refs/**/*")))
        return owner is not None and owner.resolve() == self.top and not has_links

    def read_commit(self, folder: Path) -> Commit:
        """Return the commit that is checked out, and whether ``folder`` differs from it."""
        commit_id, subject = self._fields("log", "-1", "-z", "--no-show-signature", "--format=%H%x00%s")
        # To compare a file, git would pass it through the filters that the configuration names.
        keys = self._fields("config", "--list", "--name-only", "-z")
        no_filters = (f"--config-env={key}=EMPTY" for key in keys if key.startswith("filter."))
        status = ("status", "-z", "--ignore-submodules", "--untracked-files", f"./{folder.relative_to(self.top)}")
        return Commit(commit_id, subject[:72], bool(self._fields(*no_filters, "--literal-pathspecs", *status)))

    def _fields(self, *arguments: str) -> list[str]:
        return self._run(*arguments).split("\0")[:-1]

    def _run(self, *arguments: str) -> str:
        if not (git := shutil.which("git")):
            raise GitError(f"{self.top} is a git repository, but git is not installed")
        settings = (word for setting in _GIT_SETTINGS for word in ("-c", setting))
        # Inside a git hook, variables such as GIT_DIR hold paths that are wrong in another folder.
        names = (name for name in os.environ if not name.startswith("GIT_") or name in _KEPT_VARIABLES)
        environment = {name: os.environ[name] for name in names} | _GIT_VARIABLES
        # Git must not search for the repository: a commit can add files that look like a bare one.
        argv = (git, "-C", str(self.top), "--git-dir=.git", "--work-tree=.", *settings, "--no-pager", *arguments)
        try:
            result = subprocess.run(argv, env=environment, capture_output=True, check=False, timeout=GIT_TIMEOUT_S)
        except subprocess.TimeoutExpired:
            raise GitError(f"git did not answer within {GIT_TIMEOUT_S} s in {self.top}") from None
        has_found_nothing = result.returncode == 1 and arguments[0] in ("check-ignore", "config")
        if result.returncode and not has_found_nothing:
            is_missing = b"not a git repository" in result.stderr or b"invalid gitfile" in result.stderr
            raise (NoRepositoryError if is_missing else GitError)(f"git cannot read {self.top / '.git'}")
        return os.fsdecode(result.stdout)


def fold_name(name: str) -> str:
    """Return one spelling for all that are the same file name on a file system such as that of macOS."""
    if name.isascii():
        return name.lower()
    letters = unicodedata.normalize("NFKD", name).casefold()
    return "".join(letter for letter in letters if unicodedata.category(letter) != "Cf")


def is_work_tree(folder: Path) -> bool:
    """Return whether a folder is the top of a repository, a submodule or a further work tree."""
    return os.path.isfile(folder / ".git") or os.path.lexists(folder / ".git/HEAD")  # noqa: PTH113 (never raises)


def find_work_trees(path: Path) -> Iterator[WorkTree]:
    """Yield the work trees at or above a real path, the innermost first."""
    return (WorkTree(folder) for folder in (path, *path.parents) if is_work_tree(folder))


def find_foreign_repository(folder: Path) -> Path | None:
    """Return the ``.git`` that applies to a real path, if it points at the repository of another folder."""
    tree = next(find_work_trees(folder), None)
    with suppress(GitError, OSError):
        return tree.top / ".git" if tree and not tree.has_own_history() else None
    return None


def read_commit(folder: Path) -> Commit | None:
    """Return the commit of a folder; None if there is none of its own, or if git cannot tell."""
    folder = folder.resolve()
    tree = next(find_work_trees(folder), None)
    with suppress(GitError, OSError, ValueError):
        return tree.read_commit(folder) if tree and tree.has_own_history() else None
    return None
