"""Search for an application's data in places that only this host has, and that the cluster file does not name.

stray_data SETTINGS    write the folders with such data into the report; SETTINGS is a `SearchSettings` in JSON

The search covers the application's folder, and what its running containers have written outside their volumes.
"""

import json
import re
import stat
import sys
import time
from collections import deque
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass
from datetime import datetime
from hashlib import sha256
from pathlib import Path, PurePosixPath

from holdfast.engines.app.stray_rules import SearchSettings, is_disposable, is_session
from holdfast.host import commands, records

from .seeding import PODMAN
from .sharing import is_sqlite
from .volumes import INSPECT_TIMEOUT_S, list_entries

# The search examines this many entries of each tree, the shallowest first.
SEARCHED_ENTRIES_MAX = 3000
# The report names this many places. The application chooses their names, and a probe's answer has a limit.
REPORTED_PLACES_MAX = 20
# A younger file may be work in progress. This is less than the timer's period, so the second search reports a file.
SETTLED_S = 240
# What a container writes in its first seconds, such as settings and assets, it writes again at every start.
STARTUP_S = 120
# What Holdfast itself leaves in an application's folder.
_OWN_NAME = re.compile(r"\.released.*|\.import-.*|.*\.untold|.*\.before-sharing\d*")
# Tools keep their settings and histories in hidden folders. Among these, only databases and such files are data.
_DOCUMENT = re.compile(r"(?i).*\.(csv|docx?|gif|heic|jpe?g|mp[34]|od[st]|pdf|png|webp|xlsx?)")
# Compiled templates and bundles.
_CODE = re.compile(r".*\.(css|js|map|php)")
_SYSTEM_FOLDERS = ("/dev", "/etc", "/proc", "/sys", "/var/lib/apt", "/var/lib/dpkg", "/var/lib/nginx")


@dataclass(frozen=True, slots=True)
class SearchedTree:
    """A folder to search, the path at which the application sees it, and the start of its container if it has one."""

    folder: Path
    seen_at: PurePosixPath
    started_s: float = 0.0


def list_container_trees(home: str) -> Iterator[SearchedTree]:
    """Yield the writable layer of each running container that has the folder ``home``. Raises HostError."""
    if not (ids := commands.run((*PODMAN, "ps", "--quiet"), INSPECT_TIMEOUT_S).stdout_or_raise().split()):
        return
    # If a container has ended meanwhile, podman fails, but still describes the others.
    for container in json.loads(commands.run((*PODMAN, "container", "inspect", *ids), INSPECT_TIMEOUT_S).stdout):
        layer = (container["GraphDriver"]["Data"] or {}).get("UpperDir")
        if layer and any(mount["Source"] == home for mount in container["Mounts"]):
            started_s = datetime.fromisoformat(container["State"]["StartedAt"]).timestamp()
            yield SearchedTree(Path(layer), PurePosixPath("/"), started_s)


def is_skipped(tree: SearchedTree, relative_path: Path, settings: SearchSettings) -> bool:
    """Return whether a file, or a folder with all its contents, needs no report."""
    name = relative_path.name
    if str(tree.seen_at / relative_path) in (*settings.named_paths, *_SYSTEM_FOLDERS):
        return True
    return bool(_OWN_NAME.fullmatch(name)) or is_disposable(name) or (settings.allows_sessions and is_session(name))


def is_data(tree: SearchedTree, relative_path: Path) -> bool:
    """Return whether a file holds something that its program probably cannot make again. Raises OSError."""
    path = tree.folder / relative_path
    status = path.lstat()
    if not stat.S_ISREG(status.st_mode) or not status.st_size or _CODE.fullmatch(path.name):
        return False
    is_hidden = any(name.startswith(".") for name in relative_path.parts)
    # A program can set a file's time of modification, as `cp -p` does, but not its ctime.
    is_from_startup = status.st_ctime < tree.started_s + STARTUP_S
    return (not is_from_startup and (not is_hidden or bool(_DOCUMENT.fullmatch(path.name)))) or is_sqlite(path)


def find_data(tree: SearchedTree, settings: SearchSettings) -> Iterator[tuple[PurePosixPath, float]]:
    """Yield each file with data, as the application sees it, and the time of its last change. No link is followed."""
    pending = deque([] if str(tree.seen_at) in settings.named_paths else [(Path(), True)])
    for _ in range(SEARCHED_ENTRIES_MAX):
        if not pending:
            break
        relative_path, is_directory = pending.popleft()
        # The application may remove or replace the entry meanwhile.
        with suppress(OSError):
            if is_directory:
                entries = list_entries(tree.folder / relative_path)
                children = ((relative_path / path.name, is_folder) for path, is_folder in entries)
                pending += (child for child in children if not is_skipped(tree, child[0], settings))
            elif is_data(tree, relative_path):
                yield tree.seen_at / relative_path, (tree.folder / relative_path).lstat().st_mtime


def name_place(path: PurePosixPath, settings: SearchSettings) -> str:
    """Return the path to report for a file: its outermost folder that the cluster file could name."""
    if not path.is_relative_to(settings.home):
        return str(PurePosixPath(*path.parent.parts[:4]) if len(path.parts) > 2 else path)
    named_paths = [PurePosixPath(named) for named in (settings.home, *settings.named_paths)]
    taken_paths = {folder for named in named_paths for folder in (named, *named.parents)}
    candidates = (*reversed(path.parents), path)
    return str(next((each for each in candidates if each not in taken_paths), path))


def digest_path(path: PurePosixPath) -> str:
    """Return a short name for a path. Thousands of long ones would fill /run."""
    return sha256(bytes(path)).hexdigest()


def main(settings: SearchSettings) -> None:
    """Write the report. Raises HostError."""
    trees = [SearchedTree(Path(settings.home), PurePosixPath(settings.home))]
    trees += list_container_trees(settings.home) if settings.has_containers else ()
    # The earliest time at which each file is known to have existed. A database in use always has a recent change.
    times_file = Path(f"{settings.report}.seen")
    former_times_s = records.read_or(dict[str, float], times_file, {})
    times_s = {
        path: min(changed_s, former_times_s.get(digest_path(path), time.time()))
        for tree in trees
        for path, changed_s in find_data(tree, settings)
    }
    settled_paths = (path for path, time_s in times_s.items() if time_s <= time.time() - SETTLED_S)
    places = sorted({name_place(path, settings) for path in settled_paths})
    records.write(times_file, {digest_path(path): time_s for path, time_s in times_s.items()}, 0o600)
    records.write(Path(settings.report), {"places": places[:REPORTED_PLACES_MAX]}, 0o600)


if __name__ == "__main__":
    main(records.parse(SearchSettings, sys.argv[1]))
