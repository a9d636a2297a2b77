"""Read the permissions, directories and symlinks among the files that are imported into a container's volume.

A volume must preserve them, because private keys, executables and Git repositories depend on them. Owners are not
read, because the user IDs of another computer have no meaning in an image.
"""

import stat
import tarfile
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

from holdfast.features.app_import.source import ZIP_MAGIC, open_decompressed
from holdfast.features.app_import.uploads import FileTree, OldUploads, split_name

# An entry's name, its mode with the file type, and its target if it is a symlink.
_Entry = tuple[str, int, str]


def with_attributes(tree: FileTree, old_files: OldUploads) -> tuple[FileTree, tuple[str, ...]]:
    """Return ``tree`` with the attributes from ``old_files``, and the names of skipped entries. Raises OSError."""
    if _is_zip(old_files.path):
        # Few zip archives have modes or links.
        return tree, old_files.skipped_names
    attributes, skipped_names = {}, []
    prefix_length = len(old_files.prefix)
    entries = _list_folder(old_files.path) if old_files.path.is_dir() else _list_archive(old_files.path)
    for name, mode, target in entries:
        parts = split_name(name)
        prefix, relative_parts = tuple(parts[:prefix_length]), parts[prefix_length:]
        if prefix != old_files.prefix or not relative_parts:
            continue
        if stat.S_IFMT(mode) in (stat.S_IFREG, stat.S_IFDIR, stat.S_IFLNK):
            attributes["/".join(relative_parts)] = (mode, target)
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
        link_target = str(path.readlink()) if path.is_symlink() else ""
        yield str(path.relative_to(root)), path.lstat().st_mode, link_target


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
            yield member.name, _file_type(member) | stat.S_IMODE(member.mode), member.linkname


def _file_type(member: tarfile.TarInfo) -> int:
    """Return the file type bits of a tar entry; 0 unless it is a regular file, a directory or a symlink."""
    if member.isfile():
        return stat.S_IFREG
    if member.isdir():
        return stat.S_IFDIR
    return stat.S_IFLNK if member.issym() else 0
