#!/usr/bin/python3 -Es
"""Refuse a container image with a `VOLUME`: Podman erases volumes whenever the container stops.

volumes CONTAINER [ALLOWED_PATH…] IMAGE_FOLDER

The image that the container runs now counts too, since the new one would replace it.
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
    """Return the absolute paths of the volumes that a directory in the OCI layout declares.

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


def refuse_volumes(container: str, allowed: Collection[str], new: set[str], running: set[str]) -> None:
    """Raise HostError, with instructions, if the new or the running image has a volume that is not allowed."""
    state_dir = f"/var/lib/{container}"
    erased = sorted((new | running) - {state_dir, *allowed})
    if not erased:
        return
    lines = [f"the image declares VOLUME {json.dumps(erased)}, and every restart or reboot erases the files there."]
    if at_risk := [path for path in erased if path in running and path.isprintable()]:
        lines.append("The container was not restarted. Save its files now, on each host:")
        for path in at_risk:
            # Not straight into the application's folder, where root could follow a link.
            copy = ("podman", "cp", f"{container}:{path}", f"/root/{container}{path.replace('/', '-')}")
            lines.append(f"  {shlex.join(copy)}")
    lines.append(f"Configure the application to keep its data in {state_dir}, and move any saved files there.")
    lines.append(f"Then add to its layer: discard_volumes: {json.dumps(sorted({*allowed, *erased}))}")
    raise HostError("\n".join(lines))


def main(container: str, *arguments: str) -> None:
    """Check a release, and the live one if its container may be running. Raises HostError."""
    *allowed, image = arguments
    live = Path("/opt/holdfast", container, "current")
    state = commands.systemctl("show", "--value", "--property=ActiveState", f"{container}.service").stdout_or_raise()
    running = read_volumes(live) if state.strip() == "active" else set()
    refuse_volumes(container, allowed, read_volumes(Path(image)), running)


if __name__ == "__main__":
    try:
        main(*sys.argv[1:])
    except HostError as failure:
        sys.exit(str(failure))
