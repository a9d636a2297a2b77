"""Check and prepare the volumes of a container. The first argument is a `VolumeSettings` in JSON.

volumes SETTINGS check IMAGE      fail if starting this image, an OCI directory, would erase or hide files
volumes SETTINGS prepare IMAGE    wait for the shared folder, and fill new volumes from the image
"""

import json
import os
import posixpath
import shlex
import sys
from collections.abc import Iterator
from contextlib import suppress
from itertools import islice
from pathlib import Path

from holdfast.config.options.volumes import CONTENTS, LOCAL_ROOT, VolumeSettings, find_enclosing, folder_name
from holdfast.host import commands, files, records
from holdfast.host.errors import HostError

from .seeding import PODMAN, prepare_volumes, read_image_config

# The folder, next to those of the volumes, for files that an operator has set aside.
SET_ASIDE_FOLDER = ".unused"
INSPECT_TIMEOUT_S = 60.0
ENTRIES_PER_FOLDER_MAX = 200


def read_volumes(image: Path) -> set[str]:
    """Return the absolute paths of the volumes that an image declares. Raises HostError."""
    return {posixpath.normpath("/" + path.lstrip("/")) for path in read_image_config(image).volumes}


def refuse_unnamed_volumes(settings: VolumeSettings, image_volumes: set[str]) -> None:
    """Raise HostError if an image has a volume that the cluster file does not name."""
    if unnamed_paths := sorted(image_volumes - {f"/var/lib/{settings.container}", *settings.kinds}):
        # JSON escapes the control characters that an image may have in its paths.
        kinds = json.dumps(settings.kinds | dict.fromkeys(unnamed_paths, "shared")).replace('"', "")
        raise HostError(
            f"the image declares VOLUME {json.dumps(unnamed_paths)}, and every restart would erase the files there.\n"
            f"Set this option in the layer {settings.application}. Change `shared` to `local` if each host keeps its "
            f"own files, or to `temporary` if the files may be erased:\n  volumes: {kinds}"
        )


def read_anonymous_volumes(container: str) -> dict[str, Path]:
    """Return the folders that podman erases when the container stops, by their paths in the container.

    Temporary volumes are left out. Raises HostError.
    """
    result = commands.run((*PODMAN, "container", "inspect", container), INSPECT_TIMEOUT_S)
    if "no such container" in result.stderr:
        return {}
    (details,) = json.loads(result.stdout_or_raise())
    return {
        mount["Destination"]: Path(mount["Source"])
        for mount in details["Mounts"]
        if mount["Type"] == "volume" and f"--volume={mount['Destination']}" not in details["Config"]["CreateCommand"]
    }


def refuse_erasing(settings: VolumeSettings, anonymous_volumes: dict[str, Path]) -> None:
    """Raise HostError, with instructions, if a restart would erase files in a container's anonymous volumes.

    Containers that Holdfast 1.0.0 started can have such files.
    """
    for path, source in anonymous_volumes.items():
        # Name the copy after the volume's random ID, so that the copy of an earlier volume is not mistaken for it.
        copy = Path(LOCAL_ROOT, SET_ASIDE_FOLDER, f"{settings.application}-{source.parent.name[:12]}")
        if settings.kinds.get(path) == "temporary" or copy.exists() or not has_entries(source):
            continue
        unit, draft = f"{settings.container}.service", f"{copy}.part"
        # While the container is frozen, it can neither change a file nor redirect cp with a symlink.
        save_command = (
            f"mkdir -p {LOCAL_ROOT} && install -d -m 700 {copy.parent} && systemctl freeze {unit} && "
            f"cp -aT {source} {draft} && sync -f {draft} && mv -T {draft} {copy}; systemctl thaw {unit}"
        )
        raise HostError(
            f"the running container has files in {path!a}, and a restart would erase them. Save them now on this "
            f"host (changes made after that will be lost):\n  {save_command}{describe_reuse(settings, path, copy)}"
        )


def find_hidden_files(settings: VolumeSettings) -> Iterator[tuple[str, Path, Path]]:
    """Yield the stored directories that a container would no longer see. Raises OSError.

    Each result is a tuple: (path in the container, directory on the host, folder of the volume that contains it).
    """
    prefix = folder_name(settings.application, "/")
    # Volumes that the settings no longer list. A folder's name encodes its path in the container, with "+" for "/".
    for folder in (*Path(LOCAL_ROOT).glob(f"{prefix}*"), *Path(settings.shared_root).glob(f"*/{prefix}*")):
        if str(folder) not in settings.folders.values() and has_entries(folder / CONTENTS):
            yield "/" + folder.name.removeprefix(prefix).replace("+", "/"), folder / CONTENTS, folder
    # Directories of a volume that a nested volume would cover.
    for path in settings.kinds:
        if (outer_path := find_enclosing(path, settings.kinds)) in settings.folders:
            folder = Path(settings.folders[outer_path])
            if has_entries(covered := folder / CONTENTS / path.removeprefix(f"{outer_path}/")):
                yield path, covered, folder


def refuse_hiding(settings: VolumeSettings) -> None:
    """Raise HostError, with instructions, if a change of the option ``volumes`` would hide files."""
    for path, directory, folder in find_hidden_files(settings):
        copy = folder.parent / SET_ASIDE_FOLDER / folder_name(settings.application, path)
        raise HostError(
            f"the container would no longer see its files at {path}, which are stored in {directory}. Undo the "
            f"change to `volumes`, or stop the application on every host (systemctl stop {settings.container}) and "
            "set the files aside:\n"
            f"  install -d -m 700 {copy.parent} && mv -T --backup=numbered {directory} {copy} && sync"
            f"{describe_reuse(settings, path, copy)}"
        )


def describe_reuse(settings: VolumeSettings, path: str, copy: Path) -> str:
    """Return the instructions that put saved files into the volume at ``path``, or into the enclosing volume."""
    volume = path if path in settings.kinds else find_enclosing(path, settings.kinds)
    if volume not in settings.folders or not path.isprintable():
        return ""
    folder = Path(settings.folders[volume])
    inner_path = shlex.quote(f"/{CONTENTS}{path.removeprefix(volume)}")
    target = f"{folder}{inner_path}"
    # The container may have planted symlinks. This test refuses any in the target's path; rsync replaces those below.
    has_no_link = f'test "$(realpath -m {target})" = "$(realpath {folder})"{inner_path}'
    hosts = "one host only" if settings.kinds[volume] == "shared" else "each host"
    return (
        f"\nTo go on using them, run this on {hosts} before you apply again:\n"
        f"  mkdir -p {folder.parent} && install -d -m 700 {folder} && {has_no_link} && "
        f"rsync -aH --numeric-ids --mkpath {copy}/ {target} && sync"
    )


def has_entries(directory: Path) -> bool:
    """Return whether a directory exists and is not empty. Returns False if its path contains a symlink."""
    with suppress(FileNotFoundError, NotADirectoryError, files.UnsafePathError):
        return any(list_entries(directory))
    return False


def list_entries(directory: Path) -> list[tuple[Path, bool]]:
    """Return a directory's first entries, and whether each is a directory. Raises OSError, also for a symlink."""
    with files.open_path(directory) as descriptor, os.scandir(f"/proc/self/fd/{descriptor}") as entries:
        first_entries = islice(entries, ENTRIES_PER_FOLDER_MAX)
        return [(directory / entry.name, entry.is_dir(follow_symlinks=False)) for entry in first_entries]


def main(settings: VolumeSettings, verb: str, image: str = "") -> None:
    """Run the subcommand ``verb``. Raises HostError or OSError."""
    if verb == "check":
        refuse_erasing(settings, read_anonymous_volumes(settings.container))
        refuse_unnamed_volumes(settings, read_volumes(Path(image)))
        refuse_hiding(settings)
    elif verb == "prepare":
        prepare_volumes(settings, Path(image))


if __name__ == "__main__":
    try:
        main(records.parse(VolumeSettings, sys.argv[1]), *sys.argv[2:])
    except OSError as error:
        sys.exit(str(error))
