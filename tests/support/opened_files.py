"""Observe which files and folders this process really opens."""

import os
import sys
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path

# An audit hook cannot be removed, so there is only this one.
_RECORDS: list[set[str]] = []


def _record(event: str, arguments: tuple[object, ...]) -> None:
    if _RECORDS and event in ("open", "os.scandir", "os.listdir") and isinstance(arguments[0], str | Path):
        _RECORDS[-1].add(os.path.realpath(arguments[0]))


sys.addaudithook(_record)


@contextmanager
def opened_paths() -> Iterator[set[str]]:
    """Yield the real paths of all that the block reads, writes or lists."""
    _RECORDS.append(set())
    try:
        yield _RECORDS[-1]
    finally:
        _RECORDS.pop()


def write_tree(folder: Path, entries: Mapping[str, str | Path]) -> None:
    """Write files; a Path as the content makes a link."""
    for name, content in entries.items():
        (path := folder / name).parent.mkdir(parents=True, exist_ok=True)
        if isinstance(content, Path):
            path.symlink_to(content)
        else:
            path.write_text(content)
