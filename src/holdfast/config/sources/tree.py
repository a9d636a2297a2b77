"""A read-only view of an application's source directory, for `holdfast check`."""

from collections.abc import Callable, Iterable
from dataclasses import dataclass
from fnmatch import fnmatchcase


@dataclass(frozen=True, slots=True)
class Tree:
    """The files of an application's source directory.

    - ``names``: the relative paths of the regular files.
    - ``read``: returns the text of a file, or "" if it is unreadable.
    - ``links``: the relative paths of the symbolic links.
    """

    names: tuple[str, ...]
    read: Callable[[str], str]
    links: tuple[str, ...] = ()

    def may_have(self, path: str) -> bool:
        """Return whether a file or folder exists, or could exist behind a symbolic link."""
        behind_link = any(f"{path}/".startswith(f"{link}/") for link in self.links)
        return behind_link or any(f"{name}/".startswith(f"{path}/") for name in (*self.names, *self.links))


def is_excluded(name: str, patterns: Iterable[str]) -> bool:
    """Return whether a pattern of the option ``exclude`` matches the relative path ``name``, or a folder above it."""
    parts = name.split("/")
    for pattern in patterns:
        pattern_parts = pattern.removeprefix("./").strip("/").split("/")
        # A pattern without a slash matches a name at any depth. Any other pattern matches from the top.
        if "/" not in pattern.rstrip("/"):
            if any(fnmatchcase(part, pattern_parts[0]) for part in parts):
                return True
        elif len(parts) >= len(pattern_parts) and all(map(fnmatchcase, parts, pattern_parts)):
            return True
    return False
