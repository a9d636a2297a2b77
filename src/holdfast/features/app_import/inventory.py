"""List an application's folder on a server, and compare its contents with the files of an import."""

import os
from collections import Counter
from collections.abc import Collection, Mapping
from pathlib import Path
from typing import NamedTuple

from holdfast.features.app_import.uploads import FileTree, Size, UploadFolder
from holdfast.ssh.connection import Wire, WireError, single_chunk

# An expression for find that matches Holdfast's own entries at the top of the folder.
_FIND_OWN_NAMES = ("(", "-path", "./.import-*", "-o", "-path", "./.released*", ")")
# Prints the type, size, modification time and relative path of every other entry.
_FIND_ARGV = (
    *("find", ".", "-mindepth", "1", "-ignore_readdir_race", *_FIND_OWN_NAMES, "-prune"),
    *("-o", "-printf", r"%y %s %Ts %P\0"),
)
FRESHNESS_TIMEOUT_S = 60.0


class Entry(NamedTuple):
    """A file, a folder or a link. ``modified_s``: its modification time, in whole seconds since 1970."""

    is_file: bool
    size_bytes: int
    modified_s: int


# The entries of a folder at any depth, by their relative paths.
Inventory = Mapping[str, Entry]


async def read_inventory(wire: Wire, folder: UploadFolder) -> Inventory:
    """List a folder recursively. Raises WireError.

    A shared folder is read from its copy on the host's own disk, which is faster, provided that the copy is current.
    """
    argv = folder.command_inside(_FIND_ARGV)
    if local_copy := folder.local_copy:
        freshness = await wire.run(local_copy.freshness_check, timeout_s=FRESHNESS_TIMEOUT_S)
        if freshness.exit_code == 0:
            argv = ("env", f"--chdir={local_copy.path}", *_FIND_ARGV)
    inventory, partial_record = {}, b""
    try:
        async for chunk in wire.pipe(argv, single_chunk(b"")):
            *records, partial_record = (partial_record + chunk).split(b"\0")
            for record in records:
                kind, size_bytes, modified_s, name = record.split(b" ", 3)
                inventory[os.fsdecode(name)] = Entry(kind == b"f", int(size_bytes), int(modified_s))
    except (WireError, ValueError) as error:
        problem = f"folder {folder.folder} of the application cannot be read"
        raise WireError(f"{folder.member.host}: {problem}: {error}") from error
    return inventory


async def measure_folder(wire: Wire, folder: UploadFolder) -> Size:
    """Return the number and total size of the files in a folder. Raises WireError."""
    sizes = [entry.size_bytes for entry in (await read_inventory(wire, folder)).values() if entry.is_file]
    return Size(len(sizes), sum(sizes))


def select_changed(tree: FileTree, inventory: Inventory) -> FileTree:
    """Return the files that the inventory lacks, or has with another size or modification time. Raises OSError."""

    def has_changed(name: str) -> bool:
        if name not in inventory:
            return True
        modified_s = (tree.root / name).stat().st_mtime_ns // 10**9
        return inventory[name] != Entry(is_file=True, size_bytes=tree.sizes[name], modified_s=modified_s)

    changed_files = {name: size_bytes for name, size_bytes in tree.sizes.items() if has_changed(name)}
    return FileTree(tree.root, changed_files, _select_flattened(changed_files, tree.sizes, inventory))


def _select_flattened(
    changed_files: Collection[str], wanted_files: Collection[str], inventory: Inventory
) -> frozenset[str]:
    """Return the changed files whose folder exists on the server, and whose base name is unique.

    An import first copies the files into a staging folder on the server. The files returned here are *flattened*:
    they are staged under their base names, without subfolders. On a shared file system, creating, listing and
    removing the subfolders would take longer than copying the files.
    """
    existing_folders = {name.rpartition("/")[0] for name in inventory} - {""}
    # The name must be unique among all files, changed or not, because an interrupted import may have staged any of
    # them. It must also differ from all top-level names, which share the staging folder with the flattened files.
    occurrences = Counter(name.rpartition("/")[2] for name in wanted_files)
    occurrences.update({name.partition("/")[0] for name in wanted_files})

    def can_flatten(name: str) -> bool:
        folder, _, base_name = name.rpartition("/")
        return folder in existing_folders and occurrences[base_name] == 1

    return frozenset(filter(can_flatten, changed_files))


def list_unwanted(inventory: Inventory, wanted_files: Collection[str]) -> list[str]:
    """Return the entries to delete so that only ``wanted_files`` and their folders remain.

    If a whole folder is to be deleted, its contents are not listed separately.
    """
    folders = {name.rpartition("/")[0] for name in wanted_files}
    folders |= {"", *(str(parent) for folder in folders for parent in Path(folder).parents)}
    return [
        name
        for name in inventory
        if name not in wanted_files and name not in folders and name.rpartition("/")[0] in folders
    ]
