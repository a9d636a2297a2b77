"""Folders that all hosts of an application share: their paths and their owners.

An application's option ``files`` lists the folders with its persistent files. They are stored in the
`kind: files` layer, if any. Folders that are also listed in the option ``local`` stay on each host's own disk.
The ``volumes`` of an image are stored likewise; see `volumes.py`.
"""

import re

from pydantic import Field

from holdfast.config.options.volumes import FIRST_ID, ID_RANGES, IDS_PER_APP, LOCAL_ROOT, folder_name, is_volume
from holdfast.config.spec import ApplicationOptions, Layer, Options, Spec

# The parent of all mount points. Only root can write to it, so no other user can plant a symlink there.
MOUNT_ROOT = "/srv/files"
# An application's user has the same UID on every host, because a shared folder stores numeric owners only.
# The range is in the middle of the system UIDs (100 to 999), because Debian's tools allocate from both ends.
FIRST_UID, UID_COUNT = 400, 400
_SYSTEM_PATH = re.compile(
    r"/(boot|dev|etc|proc|sys|(usr/)?s?bin|var/(backups|log|spool))(/.*)?"
    r"|/(home(/[^/]+)?|opt|root|srv|tmp|usr(/[^/]+)?|var(/lib)?)?|.*/\.(aws|gnupg|kube|ssh)(/.*)?"
)


class SharedFolderOptions(Options):
    """Options of a layer of kind files that its applications must know."""

    write_behind: bool = Field(
        default=False,
        description="Collects small writes, which makes large uploads many times as fast. A failed write may then be "
        "reported only by `close`, so **every application must check the result of `close`**, as Python and Node do. "
        "PHP does not, so the option is refused for a folder that PHP writes to.",
    )


def mount_point(layer_name: str) -> str:
    """Return the mount point of a `kind: files` layer."""
    return f"{MOUNT_ROOT}/{layer_name}"


def shared_folder_paths(spec: Spec, application: Layer) -> dict[str, str]:
    """Map each shared folder of an application, as written in its options, to its path under the mount point."""
    layers_by_folder = ApplicationOptions.of(application).shared_files(spec)
    # A folder that is named like the `kind: files` layer is the application's main folder, and is stored as
    # APPLICATION. Any other folder is stored as APPLICATION+FOLDER, which is unambiguous because no name can contain
    # a plus sign.
    main_candidates = (folder for folder, layer in layers_by_folder.items() if folder.rpartition("/")[2] == layer)
    main_folder = next((folder for folder in main_candidates if not is_volume(folder)), "")
    paths = {}
    for folder, layer in layers_by_folder.items():
        name = application.name if folder == main_folder else folder_name(application.name, folder)
        paths[folder] = f"{mount_point(layer)}/{name}"
    return paths


def volume_folders(spec: Spec, application: Layer) -> dict[str, str]:
    """Map the path of each volume that is not temporary to its folder on a host."""
    shared_paths = shared_folder_paths(spec, application)
    return {
        path: shared_paths.get(path, f"{LOCAL_ROOT}/{folder_name(application.name, path)}")
        for path in ApplicationOptions.of(application).kept_volumes
    }


def applications_using(spec: Spec, files_layer: Layer) -> tuple[Layer, ...]:
    """Return the applications that have folders in a `kind: files` layer, sorted by name."""
    return tuple(
        application
        for application in spec.of_kind("app")
        if files_layer.name in ApplicationOptions.of(application).shared_files(spec).values()
    )


def application_uid(application: Layer) -> int:
    """Return the UID of an application's system user. Adding or removing other layers does not change it."""
    return FIRST_UID + application.name_hash(UID_COUNT)


def first_container_id(application: Layer) -> int:
    """Return the first host UID and GID of an application's containers. The containers' root is mapped to it."""
    return FIRST_ID + IDS_PER_APP * application.name_hash(ID_RANGES)


def builder_id(application: Layer) -> int:
    """Return the UID and GID of an application's builds, unless they build an image.

    It is not the application's own UID, with which a build could read the secrets of the running application. The IDs
    lie behind those of all containers, so nothing but a build ever runs under one.
    """
    return FIRST_ID + IDS_PER_APP * ID_RANGES + application.name_hash(IDS_PER_APP)


def is_system_path(path: str) -> bool:
    """Return whether an absolute path is part of an operating system, a whole home folder, or a user's keys."""
    return bool(_SYSTEM_PATH.fullmatch(path))


def derived_ids(name: str) -> set[int]:
    """Return the user IDs that follow from an application's name. No two applications may have the same."""
    layer = Layer(name, "app", "app", (), Options())
    return {application_uid(layer), first_container_id(layer)}
