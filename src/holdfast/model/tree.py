"""The files of an application's source, as a check reads them."""

from collections.abc import Callable
from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class Tree:
    """The ``names`` of all files, relative to the source. ``read``: the text of one, "" if it cannot be had."""

    names: tuple[str, ...]
    read: Callable[[str], str]
