"""Pieces: the parts of a large directory that are transferred separately, and only when they have changed.

A piece is a large file, or a bundle of small ones in a plain tar archive. Its name is the hash of its content.
"""

import re
import stat
from collections import Counter
from collections.abc import Mapping
from hashlib import sha256
from posixpath import dirname

# The index file of a release: it maps the path of every separately stored file to its piece name.
PIECES = ".pieces"
# A piece name is the SHA-256 of the content, followed by an x if the file is executable.
PIECE_NAME_PATTERN = re.compile("[0-9a-f]{64}x?")
# The folder of a release that holds its bundles.
BUNDLES = ".bundles/"
# A file of at least this size is a piece of its own.
LARGE_BYTES = 2**20
# The target size of a bundle.
BUNDLE_BYTES = 16 * 2**20


def piece_name(digest: str, mode: int) -> str:
    """Return the piece name of a file with the given SHA-256 and mode."""
    return digest + ("x" if mode & stat.S_IXUSR else "")


def group_into_bundles(sizes_bytes: Mapping[str, int]) -> dict[str, list[str]]:
    """Group the small files into bundles, and map each bundle's name to its files.

    The result is empty if all small files together are smaller than one bundle.

    The files of a directory go into the same bundle, so a change within one directory changes only one bundle. If a
    directory is larger than a bundle, such as a folder of product images, each of its files is assigned separately.
    """
    small_files = sorted(name for name, size in sizes_bytes.items() if size < LARGE_BYTES)
    folder_bytes = Counter[str]()
    for name in small_files:
        folder_bytes[dirname(name)] += sizes_bytes[name]
    # Round up to a power of two, so that files stay in their bundles when the source grows a little.
    bundle_count = 2 ** (folder_bytes.total() // BUNDLE_BYTES).bit_length()
    if bundle_count == 1:
        return {}
    files_by_bundle: dict[str, list[str]] = {}
    for name in small_files:
        key = name if folder_bytes[dirname(name)] > BUNDLE_BYTES else dirname(name)
        number = int(sha256(key.encode(errors="surrogateescape")).hexdigest(), 16) % bundle_count
        files_by_bundle.setdefault(f"{BUNDLES}{number}", []).append(name)
    return files_by_bundle
