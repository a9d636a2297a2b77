"""The modes, directories and symlinks of imported files. A volume needs them for keys, programs and repositories.

Owners are not read. Those of another computer mean nothing to an image.
"""

import stat
import tarfile
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

from holdfast.moving.source import ZIP_MAGIC, open_decompressed
from holdfast.moving.uploads import FileTree, OldUploads, split_name

# An entry's name, its mode with the file type, and its target if it is a symlink.
_Entry = tuple[str, int, str]


def with_attributes(tree: FileTree, old_files: OldUploads) -> tuple[FileTree, tuple[str, ...]]:
    """Return ``tree`` with the attributes from ``old_files``, and the names that are left out. Raises OSError."""
    if _is_zip(old_files.path):
        # Few zip archives have modes or links.
        return tree, old_files.skipped_names
    attributes, skipped_names, depth = {}, [], len(old_files.prefix)
    entries = _list_folder(old_files.path) if old_files.path.is_dir() else _list_archive(old_files.path)
    for name, mode, target in entries:
        parts = split_name(name)
        if tuple(parts[:depth]) != old_files.prefix or not parts[depth:]:
            continue
        if stat.S_IFMT(mode) in (stat.S_IFREG, stat.S_IFDIR, stat.S_IFLNK):
            attributes["/".join(parts[depth:])] = (mode, target)
        else:
            skipped_names.append(name)
    return replace(tree, attributes=attributes), tuple(skipped_names)


def without_mount_point(tree: FileTree, mount_point: str) -> FileTree:
    """Return ``tree`` without the entries that a mount at this relative path would hide."""

    def is_visible(name: str) -> bool:
        return not f"{name}/".startswith(f"{mount_point}/")

    sizes = {name: size_bytes for name, size_bytes in tree.sizes.items() if is_visible(name)}
    return replace(
        tree, sizes=sizes, attributes={name: entry for name, entry in tree.attributes.items() if is_visible(name)}
    )


def _list_folder(root: Path) -> Iterator[_Entry]:
    for path in root.rglob("*"):
        yield str(path.relative_to(root)), path.lstat().st_mode, str(path.readlink()) if path.is_symlink() else ""


def _is_zip(path: Path) -> bool:
    if path.is_dir():
        return False
    with path.open("rb") as file:
        return file.read(len(ZIP_MAGIC)) == ZIP_MAGIC


def _list_archive(path: Path) -> Iterator[_Entry]:
    with (
        path.open("rb", buffering=0) as file,
        open_decompressed(file) as content,
        tarfile.open(fileobj=content, mode="r|") as archive,
    ):
        for member in archive:
            types = {stat.S_IFREG: member.isfile(), stat.S_IFDIR: member.isdir(), stat.S_IFLNK: member.issym()}
            file_type = next((file_type for file_type, matches in types.items() if matches), 0)
            yield member.name, file_type | stat.S_IMODE(member.mode), member.linkname
