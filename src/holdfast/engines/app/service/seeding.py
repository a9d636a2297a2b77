"""Fill a new volume with the image's files at that path, with their owners and modes, as Docker does."""

import json
import os
import posixpath
import re
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path, PurePosixPath
from typing import Any, NamedTuple

from holdfast.config.options.volumes import CONTENTS, IDS_PER_APP, VolumeSettings, paths_inside, unpack_options
from holdfast.host import commands, files, locks
from holdfast.host.activity import DATA_STALL
from holdfast.host.errors import HostError
from holdfast.host.waiting import FOREVER, wait_until

PODMAN = ("podman", "--events-backend=none")
MOUNT_TIMEOUT_S = 60.0
ACCOUNTS_FILE_MAX_BYTES = 2**20


class ImageConfig(NamedTuple):
    """An image's ``VOLUME`` paths and its ``USER``, as the image spells them."""

    volumes: tuple[str, ...]
    user: str


def read_image_config(image: Path) -> ImageConfig:
    """Read the configuration of an OCI directory. Raises HostError if that is not a readable image."""
    try:
        config = read_image_document(image).get("config") or {}
        return ImageConfig(tuple(map(str, config.get("Volumes") or ())), str(config.get("User") or ""))
    except (OSError, ValueError, LookupError, TypeError, AttributeError) as error:
        raise HostError(f"cannot tell which volumes the image {image} has: {error}") from error


def read_image_document(image: Path) -> Any:
    """Return the JSON of an OCI directory's configuration. Raises OSError, ValueError, LookupError, TypeError."""
    index = json.loads((image / "index.json").read_bytes())
    manifest = _read_blob(image, index["manifests"][0]["digest"])
    return _read_blob(image, manifest["config"]["digest"])


def _read_blob(image: Path, digest: str) -> Any:
    if not re.fullmatch(r"sha\d+:[0-9a-f]+", digest):
        raise ValueError("invalid digest")
    return json.loads((image / "blobs" / digest.replace(":", "/")).read_bytes())


def prepare_volumes(settings: VolumeSettings, image: Path) -> None:
    """Create the missing volumes from the image, and leave existing ones unchanged. Raises HostError, OSError."""
    for path, folder_name in sorted(settings.folders.items()):
        folder = Path(folder_name)
        if settings.kinds[path] == "shared":
            # Wait for the shared folder to be mounted. This subfolder exists only there; `holdfast apply` creates it.
            wait_until(f"{folder}: holdfast status shows why", partial(os.path.isdir, folder), MOUNT_TIMEOUT_S)
        if not folder.is_dir() or folder.stat().st_uid != settings.first_id:
            files.make_folder(folder, 0o700, settings.first_id, settings.first_id)
        if (folder / CONTENTS).exists():
            continue
        # No timeout: the lock's holder may have many files to copy, and the lock is released if its host dies.
        with locks.hold_lock(folder.with_name(f".seed-{folder.name}.lock"), FOREVER):
            if not (folder / CONTENTS).exists():
                with mount_image(settings, image) as root:
                    seed_volume(settings, path, root, read_image_config(image).user)


@contextmanager
def mount_image(settings: VolumeSettings, image: Path) -> Iterator[Path]:
    """Mount an image and yield its root. File owners are mapped to host IDs as in the application's containers."""
    name = f"{settings.container}.seed"
    options = unpack_options(settings.first_id)
    try:
        commands.output((*PODMAN, "create", *options, f"--name={name}", f"oci:{image}"), DATA_STALL)
        yield Path(commands.output((*PODMAN, "mount", name), DATA_STALL).strip())
    finally:
        commands.run((*PODMAN, "rm", "--force", name), DATA_STALL)


def seed_volume(settings: VolumeSettings, path: str, root: Path, user: str) -> None:
    """Create the volume at ``path`` from the image at ``root``. It appears complete or not at all.

    If the image lacks the directory, the volume belongs to ``user``. Raises HostError, OSError.
    """
    folder, source = Path(settings.folders[path]), resolve_in_image(root, path)
    # Each host copies into its own draft folder, because a disconnected host may lose the lock and keep copying.
    drafts = folder.with_name(f".seed-{folder.name}")
    draft = drafts / os.uname().nodename
    files.make_folder(drafts, 0o700)
    files.remove(draft)
    if source.is_dir():
        # Copy neither devices nor the files of a nested volume, which is filled separately.
        excludes = (f"--exclude=/{inner_path}/*" for inner_path in paths_inside(path, settings.kinds))
        commands.output(
            ("rsync", "-rlptgoH", "--numeric-ids", "--inplace", *excludes, f"{source}/", draft), DATA_STALL
        )
    else:
        uid, gid = find_user_ids(root, user)
        files.make_folder(draft, 0o755, settings.first_id + uid, settings.first_id + gid)
    files.move(draft, folder / CONTENTS)
    files.remove(drafts)


def resolve_in_image(root: Path, path: str) -> Path:
    """Resolve ``path`` in the image mounted at ``root``, following symlinks as a container would."""
    for _ in range(files.MAX_LINKS):
        inner_path = PurePosixPath(posixpath.normpath("/" + path.lstrip("/")).lstrip("/"))
        prefixes = (*reversed(inner_path.parents), inner_path)
        link = next((prefix for prefix in prefixes if (root / prefix).is_symlink()), None)
        if link is None:
            return root / inner_path
        path = str("/" / link.parent / (root / link).readlink() / inner_path.relative_to(link))
    raise HostError(f"{path!a} in the image is a loop of symlinks")


def find_user_ids(root: Path, user: str) -> tuple[int, int]:
    """Return the UID and GID in the container for an image's ``USER``. Raises HostError if there are none."""
    name, _, group = (user or "0").partition(":")
    if passwd_entry := _find_account(root, "/etc/passwd", name):
        uid, gid = passwd_entry[2:4]
    else:
        # A numeric user needs no entry in /etc/passwd. Its default group is then root.
        uid, gid = name, "0"
    group_entry = _find_account(root, "/etc/group", group)
    if group:
        gid = group_entry[2] if group_entry else group
    if not all(number.isdecimal() and int(number) < IDS_PER_APP for number in (uid, gid)):
        raise HostError(f"the image's user {user!a} does not exist, or has an ID above {IDS_PER_APP - 1}")
    return int(uid), int(gid)


def _find_account(root: Path, path: str, name: str) -> Sequence[str]:
    """Return the fields of the line with this name or ID in an image's /etc/passwd or /etc/group; () if none."""
    with suppress(FileNotFoundError), files.open_for_reading(resolve_in_image(root, path)) as file:
        accounts = (
            line.split(":") for line in file.read(ACCOUNTS_FILE_MAX_BYTES).decode(errors="replace").splitlines()
        )
        return next((fields for fields in accounts if len(fields) > 3 and name in (fields[0], fields[2])), ())
    return ()
