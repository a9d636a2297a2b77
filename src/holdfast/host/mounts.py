"""Parse the text of /proc/self/mounts."""

from pathlib import Path

# File system types that reside on a local disk.
DISK_FILE_SYSTEMS = ("ext4", "ext3", "xfs", "btrfs", "f2fs", "zfs")


def parse_file_systems(mounts_text: str) -> dict[str, str]:
    """Return the file system type of each mount point.

    A bind mount is omitted if it comes from the same device as the file system that contains its mount point.
    """
    sources: dict[Path, str] = {}
    types = {}
    # Sort by mount point, so that each mount comes after the mount that contains it.
    entries = sorted((line.split()[:3] for line in mounts_text.splitlines()), key=lambda fields: fields[1])
    for source, mount_point, fs_type in entries:
        parent_source = next((sources[parent] for parent in Path(mount_point).parents if parent in sources), "")
        if parent_source != source:
            sources[Path(mount_point)], types[mount_point] = source, fs_type
    return types


def parse_mount_points(mounts_text: str) -> dict[str, str]:
    """Return the file system type of each mount point, including bind mounts.

    Bind mounts with the option ``nosymfollow`` are still omitted, as in `parse_file_systems`, because Holdfast
    creates them only to keep symlinks from being followed.
    """
    file_systems = parse_file_systems(mounts_text)
    entries = (line.split() for line in mounts_text.splitlines())
    return {
        mount_point: fs_type
        for _, mount_point, fs_type, options, *_ in entries
        if mount_point in file_systems or "nosymfollow" not in options
    }
