"""Save files before a repair overwrites or deletes them.

They are copied to the *quarantine*, a folder of limited size beside this server's brick.
"""

import os
from collections.abc import Collection, Mapping
from pathlib import Path

from holdfast.host import commands, disks, files, quarantine
from holdfast.host.activity import DATA_STALL
from holdfast.host.errors import HostError

XARGS_ARGV = ("xargs", "--null", "--no-run-if-empty")
COPY_ARGV = ("cp", "--recursive", "--no-dereference", "--preserve", "--parents", "--force")


def copy_to_quarantine(brick: Path, paths_by_brick: Mapping[str, tuple[Path, Collection[Path]]]) -> bool:
    """Copy files into a new subfolder of the quarantine. If they do not all fit, copy none and return False.

    ``brick`` is this server's brick, beside which the quarantine lies. The files may come from any brick:
    ``paths_by_brick`` maps the name of each brick to its mount point and the relative paths to copy from it.
    """
    quarantine_folder = quarantine.default_path(brick)
    originals = [root / path for root, paths in paths_by_brick.values() for path in paths]
    if not originals:
        return True
    try:
        size_bytes = sum(map(quarantine.disk_usage_bytes, originals))
        if size_bytes > quarantine.limit_bytes(brick) or disks.find_copy_obstacle(brick, size_bytes):
            raise quarantine.NoSpaceError(f"the quarantine has no space for {size_bytes:,} bytes")
        with files.temporary_folder(quarantine_folder) as staging_folder:
            for name, (root, paths) in paths_by_brick.items():
                (staging_folder / name).mkdir()
                argv = (*XARGS_ARGV, *COPY_ARGV, f"--target-directory={staging_folder / name}", "--")
                commands.output(argv, DATA_STALL, stdin_data=b"\0".join(map(os.fsencode, paths)), cwd=root)
            entry = quarantine.add_entry(quarantine_folder)
            files.move(staging_folder, entry)
        quarantine.trim(quarantine_folder)
    except (HostError, OSError) as error:
        print(f"cannot copy {len(originals)} files or directories to {quarantine_folder}: {str(error)!a}")
        return False
    print(f"the former versions of {len(originals)} files or directories are in {entry}")
    return True
