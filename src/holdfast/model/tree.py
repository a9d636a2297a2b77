"""The files of an application's source, as a check reads them."""

from collections.abc import Callable
from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class Tree:
    """The ``names`` of all files, relative to the source. ``read``: the text of one, "" if it cannot be had.

    ``links``: the symbolic links, which are not among the names.
    """

    names: tuple[str, ...]
    read: Callable[[str], str]
    links: tuple[str, ...] = ()

    def may_have(self, path: str) -> bool:
        """Tell whether a file or folder is there, or could be behind a symbolic link."""
        behind_link = any(f"{path}/".startswith(f"{each}/") for each in self.links)
        return behind_link or any(f"{each}/".startswith(f"{path}/") for each in (*self.names, *self.links))
