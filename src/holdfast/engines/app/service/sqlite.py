"""Look for SQLite databases in an application's shared folders, where the hosts would damage them.

sqlite REPORT NAME FOLDER [NAME FOLDER …]    list the databases in the file REPORT, and fail if there are any

NAME is the folder's name in the cluster file.
"""

import sys
from collections import deque
from contextlib import suppress
from pathlib import Path

from holdfast.config.options.volumes import SHARED_SQLITE_REMEDY
from holdfast.host import files
from holdfast.host.errors import HostError

from .sharing import is_sqlite
from .volumes import list_entries

# The search examines this many entries of each folder, the shallowest first.
SEARCHED_ENTRIES_MAX = 3000


def find_sqlite(folder: Path) -> Path | None:
    """Return an SQLite database near the top of a directory tree, if there is one. No link is followed."""
    pending = deque([(folder, True)])  # Pairs of (path, is_directory).
    for _ in range(SEARCHED_ENTRIES_MAX):
        if not pending:
            break
        path, is_directory = pending.popleft()
        # The application may remove or replace the entry meanwhile.
        with suppress(OSError):
            if is_directory:
                pending += list_entries(path)
            elif is_sqlite(path):
                return path
    return None


def main(report_file: str, *arguments: str) -> None:
    """Report the first database of each folder. Raises HostError if there is one."""
    paths = []
    for name, folder in zip(arguments[::2], map(Path, arguments[1::2]), strict=True):
        if database := find_sqlite(folder):
            paths.append(f"{name}/{database.relative_to(folder)}")
    report = "".join(filter(str.isprintable, ", ".join(paths)))
    files.replace(Path(report_file), report)
    if report:
        raise HostError(f"a shared folder would damage the SQLite database {report}: {SHARED_SQLITE_REMEDY}")


if __name__ == "__main__":
    main(*sys.argv[1:])
