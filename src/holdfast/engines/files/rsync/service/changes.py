"""Parse the changes that a run of rsync reports, and format the lists that limit another run to those paths."""

import re
from collections.abc import Collection, Iterable
from dataclasses import dataclass

OUT_FORMAT = "--out-format=item %i %n"
# Matches a line in `OUT_FORMAT`: an 11-character summary of the change, and the path.
CHANGE_LINE = re.compile(rb"item (.{11}) (.+?)/?\n")
# rsync prints an unprintable byte as a backslash, "#" and three octal digits.
ESCAPE = re.compile(rb"\\#([0-3][0-7]{2})")
# rsync compares every file name with every listed path. With more paths than this, a run without a list is as fast.
MAX_PATHS = 10_000


@dataclass(frozen=True, slots=True)
class Changes:
    """Paths in a folder: those that are new or differ, and those that the source lacks."""

    updated: frozenset[bytes] = frozenset()
    deleted: frozenset[bytes] = frozenset()


def parse_changes(lines: Iterable[bytes]) -> Changes | None:
    """Return the changes that rsync has printed in `OUT_FORMAT`; None for more than `MAX_PATHS`."""
    updated, deleted = set[bytes](), set[bytes]()
    for match in filter(None, map(CHANGE_LINE.fullmatch, lines)):
        summary, escaped_path = match.groups()
        path = ESCAPE.sub(lambda escape: bytes([int(escape[1], 8)]), escaped_path)
        if summary.startswith(b"*deleting"):
            deleted.add(path)
        else:
            updated.add(path)
        if len(updated) + len(deleted) > MAX_PATHS:
            return None
    return Changes(frozenset(updated), frozenset(deleted))


def file_list(paths: Collection[bytes]) -> bytes:
    """Return the input of ``--files-from`` with ``--from0``.

    Each path gets a leading slash, so that rsync does not take a name that starts with "#" for a comment.
    """
    return b"".join(b"/" + path + b"\0" for path in sorted(paths))


def include_rules(paths: Collection[bytes]) -> bytes:
    """Return the input of ``--include-from`` with ``--from0`` that matches these paths and their directories."""
    split_paths = [path.split(b"/") for path in paths]
    paths_and_parents = {b"/".join(names[: depth + 1]) for names in split_paths for depth in range(len(names))}
    return file_list([_escape_wildcards(path) for path in paths_and_parents])


def _escape_wildcards(path: bytes) -> bytes:
    # In a pattern without wildcards, rsync takes backslashes literally, so they must not be escaped.
    if not re.search(rb"[*?[]", path):
        return path
    return re.sub(rb"[*?[\\]", rb"\\\g<0>", path)
