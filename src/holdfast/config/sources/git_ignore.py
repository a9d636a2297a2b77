"""Which paths the .gitignore files of a project ignore.

Git itself is not asked. It would obey the project's own configuration, which can start programs, and the operator's,
which would make a release depend on the computer.
"""

import re
from contextlib import suppress
from dataclasses import dataclass
from functools import lru_cache
from pathlib import Path

from pathspec import GitIgnoreSpec

from holdfast.config.errors import SourceError

FILE_NAME = ".gitignore"
_MAX_FILE_BYTES = 256 * 1024
# Each further wildcard multiplies the time that a match can take.
_MAX_WILDCARDS = 6


@dataclass(frozen=True, slots=True)
class IgnoreRules:
    """The patterns that apply in a folder, each with the real path of its own folder; the innermost come first."""

    patterns: tuple[tuple[str, GitIgnoreSpec], ...] = ()

    @classmethod
    def above(cls, root: Path) -> "IgnoreRules":
        """Return the rules of the folders above ``root`` in its repository. Raises SourceError.

        If they ignore ``root`` itself, none applies: the cluster file names that folder, as it may a build's output.
        """
        top = next((folder for folder in (root, *root.parents) if (folder / ".git").exists()), root)
        rules, folder = cls(), top
        for name in root.relative_to(top).parts:
            rules, folder = rules.inside(folder), folder / name
            if rules.ignores(str(folder), is_folder=True):
                return cls()
        return rules

    def inside(self, folder: Path) -> "IgnoreRules":
        """Return these rules and those of ``folder``. Like git, this follows no link. Raises SourceError."""
        file = folder / FILE_NAME
        if file.is_symlink() or not file.is_file():
            return self
        if file.stat().st_size > _MAX_FILE_BYTES:
            raise SourceError(f"has a {FILE_NAME} of more than {_MAX_FILE_BYTES} bytes: {file}")
        patterns = _compile(file.read_text(encoding="utf-8-sig", errors="surrogateescape"), file)
        return IgnoreRules(((str(folder).rstrip("/"), patterns), *self.patterns))

    def ignores(self, path: str, is_folder: bool) -> bool:
        """Return whether an entry of the innermost folder is ignored, given its real path."""
        for folder, patterns in self.patterns:
            verdict = patterns.check_file(path[len(folder) + 1 :] + ("/" if is_folder else "")).include
            if verdict is not None:
                return verdict
        return False

    def ignores_file(self, root: Path, name: str) -> bool:
        """Return whether the file ``name`` below ``root`` is ignored, by itself or with one of its folders."""
        rules, path = self, root
        for part in name.split("/"):
            rules, path = rules.inside(path), path / part
            if rules.ignores(str(path), is_folder=path != root / name):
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
