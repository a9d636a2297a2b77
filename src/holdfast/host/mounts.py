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
    entries = sorted((line.split()[:3] for line in mounts_text.splitlines()), key=lambda fields: fields[1])
    for source, mount_point, fs_type in entries:
        parent_source = next((sources[parent] for parent in Path(mount_point).parents if parent in sources), "")
        if parent_source != source:
            sources[Path(mount_point)], types[mount_point] = source, fs_type
    return types


def parse_mount_points(mounts_text: str) -> dict[str, str]:
    """Return the file system type of each mount point, including bind mounts.

    A mount is omitted only if `parse_file_systems` omits it and it has the option ``nosymfollow``.
    """
    file_systems, lines = parse_file_systems(mounts_text), (line.split() for line in mounts_text.splitlines())
    return {
        mount_point: fs_type
        for _, mount_point, fs_type, options, *_ in lines
        if mount_point in file_systems or "nosymfollow" not in options
    }
