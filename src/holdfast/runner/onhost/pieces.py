"""Pieces: the parts of a large directory that travel on their own, and only when they have changed.

A piece is a large file, or a bundle of small ones in a plain tar archive. It is named by its content.
"""

import re
from collections import Counter
from collections.abc import Mapping
from hashlib import sha256
from posixpath import dirname

# The file of a release that names those of its files that are kept apart, and each by its content.
PIECES = ".pieces"
# What such a content is called: its SHA-256, with an x for a file that can be run.
PIECE = re.compile("[0-9a-f]{64}x?")
# The folder of a release that has its bundles.
BUNDLES = ".bundles/"
LARGE_BYTES, BUNDLE_BYTES = 2**20, 16 * 2**20


def piece_name(digest: str, mode: int) -> str:
    """Return what a file with this SHA-256 and mode is called as a piece."""
    return digest + ("x" if mode & 0o100 else "")


def bundles(sizes_bytes: Mapping[str, int]) -> dict[str, list[str]]:
    """Return the names of bundles, each with its small files; none when those are few.

    Files are shared out by their directories: a change in one of them changes one bundle, and leaves the others.
    A directory that is larger than a bundle, such as a shop's pictures, is shared out file by file.
    """
    small, folders = sorted(name for name, size in sizes_bytes.items() if size < LARGE_BYTES), Counter[str]()
    for name in small:
        folders[dirname(name)] += sizes_bytes[name]
    # A power of two: a source that grows a little is shared out as before.
    count = 1 << (folders.total() // BUNDLE_BYTES).bit_length()
    found: dict[str, list[str]] = {}
    for name in small if count > 1 else ():
        key = name if folders[dirname(name)] > BUNDLE_BYTES else dirname(name)
        number = int(sha256(key.encode(errors="surrogateescape")).hexdigest(), 16) % count
        found.setdefault(f"{BUNDLES}{number}", []).append(name)
    return found
