"""Which paths of a project git ignores.

The .gitignore files are read here, because they also count in a folder that is no repository. Git is asked for what
its other lists ignore: ``.git/info/exclude`` and the operator's global one. Those never match a tracked file, so
everybody gets the same release of a commit.
"""

import re
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import lru_cache
from pathlib import Path

from pathspec import GitIgnoreSpec

from holdfast.config.decoding import ENCODING_HINT, decode
from holdfast.config.errors import SourceError
from holdfast.state.git import GitError, NoRepositoryError, find_work_trees, is_work_tree

FILE_NAME = ".gitignore"
_MAX_FILE_BYTES = 256 * 1024
# Each further wildcard multiplies the time that a match can take.
_MAX_WILDCARDS = 6


@dataclass(frozen=True, slots=True)
class IgnoreRules:
    """The rules that apply in a folder.

    - ``patterns``: those of each .gitignore file, with the real path of its folder; the innermost come first.
    - ``ignored_paths``: the real paths that git has said it ignores.
    """

    patterns: tuple[tuple[str, GitIgnoreSpec], ...] = ()
    ignored_paths: frozenset[str] = frozenset()

    @classmethod
    def above(cls, root: Path) -> "IgnoreRules":
        """Return the rules of the folders above ``root`` in its repository. Raises SourceError.

        If they ignore ``root`` itself, none applies: the cluster file names that folder, as it may a build's output.
        """
        top = next((folder for folder in (root, *root.parents) if (folder / ".git").exists()), root)
        rules, folder = cls(), top
        for name in root.relative_to(top).parts:
            rules, folder = rules._with_file_of(folder), folder / name
            if rules.ignores(str(folder), is_folder=True):
                return cls()
        return rules if is_work_tree(root) else rules._with_answer_of_git(root)

    def inside(self, folder: Path) -> "IgnoreRules":
        """Return these rules and those of ``folder``, which may be a repository of its own. Raises SourceError."""
        rules = self._with_answer_of_git(folder) if is_work_tree(folder) else self
        return rules._with_file_of(folder)

    def _with_answer_of_git(self, folder: Path) -> "IgnoreRules":
        for tree in find_work_trees(folder):
            try:
                return replace(self, ignored_paths=self.ignored_paths | tree.list_ignored(folder))
            except NoRepositoryError:
                # A copy of a submodule has a .git file that leads nowhere.
                continue
            except GitError as error:
                raise SourceError(f"may contain files that git ignores: {error}", "repair that") from None
        return self

    def _with_file_of(self, folder: Path) -> "IgnoreRules":
        file = folder / FILE_NAME
        # Like git, this follows no link.
        if file.is_symlink() or not file.is_file():
            return self
        if file.stat().st_size > _MAX_FILE_BYTES:
            raise SourceError(f"has a {FILE_NAME} of more than {_MAX_FILE_BYTES} bytes: {file}")
        try:
            patterns = _compile(decode(file.read_bytes(), errors="surrogateescape"), file)
        except UnicodeDecodeError:
            raise SourceError(f"has a {FILE_NAME} in a mixture of encodings: {file}", ENCODING_HINT) from None
        return replace(self, patterns=((str(folder).rstrip("/"), patterns), *self.patterns))

    def ignores(self, path: str, is_folder: bool) -> bool:
        """Return whether an entry of the innermost folder is ignored, given its real path."""
        if path in self.ignored_paths:
            return True
        for folder, patterns in self.patterns:
            verdict = patterns.check_file(path[len(folder) + 1 :] + ("/" if is_folder else "")).include
            if verdict is not None:
                return verdict
        return False

    def ignores_file(self, root: Path, name: str) -> bool:
        """Return whether the entry ``name`` below ``root`` is ignored, by itself or with one of its folders."""
        rules, path = self, root
        for part in name.split("/"):
            rules, path = rules.inside(path), path / part
            if rules.ignores(str(path), is_folder=path != root / name or (path.is_dir() and not path.is_symlink())):
                return True
        return False


@lru_cache(maxsize=256)
def _compile(text: str, file: Path) -> GitIgnoreSpec:
    valid_lines = []
    for number, line in enumerate(text.splitlines(), 1):
        if line.replace("**", "*").count("*") > _MAX_WILDCARDS and not line.startswith("#"):
            raise SourceError(f"has a pattern with more than {_MAX_WILDCARDS} wildcards: {file}:{number}")
        # Git passes over a pattern that is malformed.
        with suppress(ValueError, re.error):
            GitIgnoreSpec.from_lines([line])
            valid_lines.append(line)
    return GitIgnoreSpec.from_lines(valid_lines)
