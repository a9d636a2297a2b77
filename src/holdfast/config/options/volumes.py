"""Volumes of containers, and where they are stored. Programs on servers import this module too.

Each volume that is not temporary has a *folder*, on the host's disk or in the shared file system. Only the
container's root user can enter that folder. The container mounts just its subfolder `CONTENTS`. The container can
therefore change the subfolder's owner and mode without admitting other applications, and cannot replace the subfolder
with a symlink.
"""

from collections.abc import Iterable
from dataclasses import dataclass

# The parent of the folders of local volumes. Only root can write to it.
LOCAL_ROOT = "/var/lib/holdfast-volumes"
CONTENTS = "files"
# A container's users, root included, are unprivileged on the host: each application has its own range of IDs. The
# ranges lie in an area that neither systemd nor Debian uses (see systemd's UIDS-GIDS page).
FIRST_ID, IDS_PER_APP, ID_RANGES = 0x70000000, 0x10000, 4095
SHARED_SQLITE_REMEDY = (
    "use the cluster's database, or give the application one host and a `local` folder "
    "(docs/how-to/backups.md#sqlite); to accept the risk, write `allow_shared_sqlite: true`"
)


@dataclass(frozen=True, slots=True)
class VolumeSettings:
    """The volumes of one application, as its hosts need to know them.

    - ``application``: the name of the layer.
    - ``container``: the name of its container, unit and data folder.
    - ``first_id``: the host's user and group ID for the container's root.
    - ``kinds``: "shared", "local" or "temporary", by path in the image.
    - ``folders``: the folder of each volume that is not temporary, by path in the image.
    - ``shared_root``: the parent of the mount points of shared folders.
    """

    application: str
    container: str
    first_id: int
    kinds: dict[str, str]
    folders: dict[str, str]
    shared_root: str


def container_root_prefix(host_id: int) -> tuple[str, ...]:
    """Return the command prefix that runs a program as the root of the containers that use ``host_id``."""
    first_id = host_id - host_id % IDS_PER_APP
    id_maps = (f"--map-{kind}=0:{first_id}:{IDS_PER_APP}" for kind in ("users", "groups"))
    return ("setpriv", "--clear-groups", "--no-new-privs", "unshare", *id_maps, "--setuid=0", "--setgid=0")


def is_volume(folder: str) -> bool:
    """Return whether a data folder is a volume. Volumes have absolute paths, unlike the folders in ``files``."""
    return folder.startswith("/")


def folder_name(application: str, path: str) -> str:
    """Return the name under which a folder or volume is stored. It is unique, as no path contains a "+"."""
    return f"{application}+{path.replace('/', '+')}"


def find_enclosing(path: str, volumes: Iterable[str]) -> str:
    """Return the innermost of ``volumes`` that ``path`` lies below; "" if there is none."""
    return max((volume for volume in volumes if path.startswith(f"{volume}/")), key=len, default="")


def paths_inside(volume: str, mount_points: Iterable[str]) -> tuple[str, ...]:
    """Return the ``mount_points`` that lie below ``volume``, as paths relative to the volume."""
    return tuple(path.removeprefix(f"{volume}/") for path in mount_points if path.startswith(f"{volume}/"))


def id_map_options(first_id: int) -> tuple[str, ...]:
    """Return podman's options that map a container's users and groups to the host's IDs from ``first_id`` on."""
    return tuple(f"--{kind}=0:{first_id}:{IDS_PER_APP}" for kind in ("uidmap", "gidmap"))


def unpack_options(first_id: int) -> tuple[str, ...]:
    """Return the options of `podman create` for a container that only unpacks its image, and never runs."""
    options = ("--quiet", "--replace", "--network=none", "--image-volume=ignore", "--entrypoint=/none")
    return (*options, *id_map_options(first_id))
