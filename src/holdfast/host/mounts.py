"""Parse the text of /proc/self/mounts."""

from pathlib import Path

# File system types that reside on a local disk.
DISK_FILE_SYSTEMS = ("ext4", "ext3", "xfs", "btrfs", "f2fs", "zfs")


def file_systems(mounts: str) -> dict[str, str]:
    """Return mount point → type, omitting bind mounts from the file system that contains them."""
    sources: dict[Path, str] = {}
    types = {}
    entries = sorted((line.split()[:3] for line in mounts.splitlines()), key=lambda fields: fields[1])
    for source, mount_point, fs_type in entries:
        parent_source = next((sources[parent] for parent in Path(mount_point).parents if parent in sources), "")
        if parent_source != source:
            sources[Path(mount_point)], types[mount_point] = source, fs_type
    return types


def mount_points(mounts: str) -> dict[str, str]:
    """Return mount point → type, omitting bind mounts that exist only to add ``nosymfollow``."""
    real_mounts, lines = file_systems(mounts), (line.split() for line in mounts.splitlines())
    return {
        mount_point: fs_type
        for _, mount_point, fs_type, options, *_ in lines
        if mount_point in real_mounts or "nosymfollow" not in options
    }
