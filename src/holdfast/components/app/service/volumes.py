"""Refuse a container image with a `VOLUME`: podman erases volumes whenever the container stops.

volumes CONTAINER [ALLOWED_PATH…] IMAGE_FOLDER

A volume is accepted if its path is an ALLOWED_PATH (from the option ``discard_volumes``) or the application's data
folder. The image that is running now is checked too, because replacing it would erase its volumes.
"""

import json
import posixpath
import re
import shlex
import sys
from collections.abc import Collection
from pathlib import Path
from typing import Any

from holdfast.host import commands
from holdfast.host.errors import HostError


def read_volumes(image: Path) -> set[str]:
    """Return the absolute paths of the volumes that an image declares. ``image`` is an OCI directory.

    Raises HostError if the directory is not a readable image.
    """
    try:
        index = json.loads((image / "index.json").read_bytes())
        manifest = _read_blob(image, index["manifests"][0]["digest"])
        config = _read_blob(image, manifest["config"]["digest"]).get("config") or {}
        return {posixpath.normpath("/" + path.lstrip("/")) for path in config.get("Volumes") or ()}
    except (OSError, ValueError, LookupError, TypeError, AttributeError) as error:
        raise HostError(f"cannot tell which volumes the image {image} has: {error}") from error


def _read_blob(image: Path, digest: str) -> Any:
    if not re.fullmatch(r"sha\d+:[0-9a-f]+", digest):
        raise ValueError("invalid digest")
    return json.loads((image / "blobs" / digest.replace(":", "/")).read_bytes())


def refuse_volumes(
    container: str, allowed_paths: Collection[str], new_volumes: set[str], running_volumes: set[str]
) -> None:
    """Raise HostError, with instructions, if the new or the running image has a volume that is not allowed."""
    data_dir = f"/var/lib/{container}"
    erased_paths = sorted((new_volumes | running_volumes) - {data_dir, *allowed_paths})
    if not erased_paths:
        return
    lines = [
        f"the image declares VOLUME {json.dumps(erased_paths)}, and every restart or reboot erases the files there."
    ]
    if at_risk := [path for path in erased_paths if path in running_volumes and path.isprintable()]:
        lines.append("The container was not restarted. Save its files now, on each host:")
        for path in at_risk:
            # The copy goes to /root: in the application's folder, root could be made to follow a symlink.
            copy_argv = ("podman", "cp", f"{container}:{path}", f"/root/{container}{path.replace('/', '-')}")
            lines.append(f"  {shlex.join(copy_argv)}")
    lines.append(f"Configure the application to keep its data in {data_dir}, and move any saved files there.")
    lines.append(f"Then add to its layer: discard_volumes: {json.dumps(sorted({*allowed_paths, *erased_paths}))}")
    raise HostError("\n".join(lines))


def main(container: str, *arguments: str) -> None:
    """Check the new release's image, and the running image if the container's unit is active. Raises HostError."""
    *allowed_paths, image = arguments
    running_image = Path("/opt/holdfast", container, "current")
    state = commands.systemctl("show", "--value", "--property=ActiveState", f"{container}.service").stdout_or_raise()
    running_volumes = read_volumes(running_image) if state.strip() == "active" else set()
    refuse_volumes(container, allowed_paths, read_volumes(Path(image)), running_volumes)


if __name__ == "__main__":
    main(*sys.argv[1:])
