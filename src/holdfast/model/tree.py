"""A read-only view of an application's source directory, for `holdfast check`."""

from collections.abc import Callable
from dataclasses import dataclass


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
