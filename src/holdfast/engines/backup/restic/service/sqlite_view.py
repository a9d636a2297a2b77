"""Let a backup read consistent copies of an application's local SQLite databases, in place of the live files."""

import os
import re
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import NamedTuple

from holdfast.config.options.volumes import FIRST_ID, container_root_prefix
from holdfast.host import commands, files, sqlite_copies
from holdfast.host.activity import DATA_STALL
from holdfast.host.errors import HostError

from .settings import Application

COPIES = Path("/var/cache/holdfast-sqlite")
# Runs a command with each database covered by its copy. Arguments: COPIES DATABASE… -- COMMAND…
# The application can write to both paths. `mount` must leave them to the kernel, which follows no link there.
COVER_SCRIPT = """copies=$1; shift
mount --bind -o nosymfollow "$copies" "$copies"
until [ "$1" = -- ]; do mount --no-canonicalize --bind "$copies$1" "$1" || [ ! -e "$1" ]; shift; done
shift; exec "$@"
"""


class BackupView(NamedTuple):
    """The command prefix and the options with which restic reads an application's folders."""

    wrapper: tuple[str, ...]
    options: tuple[str, ...] = ()


@contextmanager
def consistent_view(application: Application, wrapper: tuple[str, ...], may_fail: bool) -> Iterator[BackupView]:
    """Copy the databases, and yield the view that shows the copies. They are deleted after the block.

    ``wrapper`` must start a mount namespace in which the application's symlinks are disabled.
    Raises HostError if a database cannot be copied. With ``may_fail``, the view shows the live files instead.
    """
    copies = COPIES / application.user
    try:
        try:
            databases = _copy_databases(application, wrapper, copies)
        except (HostError, OSError) as error:
            if not may_fail:
                raise HostError(str(error)) from None
            databases = []
        cover = ("sh", "-ec", COVER_SCRIPT, "-", str(copies), *databases, "--") if databases else ()
        patterns = (re.sub(r"[\\*?[]", r"\\\g<0>", path) for path in databases)
        excludes = (f"--exclude={path}{suffix}" for path in patterns for suffix in sqlite_copies.SIDE_FILE_SUFFIXES)
        yield BackupView((*wrapper, *cover), tuple(excludes))
    finally:
        if copies.exists():
            files.discard(copies)


def _copy_databases(application: Application, wrapper: tuple[str, ...], copies: Path) -> list[str]:
    """Copy the databases in local folders, as the application, and return their paths.

    Shared folders are left out: opening a database that another host uses could damage it.
    """
    folders = [folder for folder in application.folders if folder not in application.shared_folders]
    volumes = (Path(folder) for folder in folders if folder in application.volumes)
    homes = (*volumes, Path("/var/lib", application.user))
    # Until the application first runs on this host, root owns its folders, and nothing writes to them.
    owner = next((home.stat() for home in homes if home.exists() and home.stat().st_uid), None)
    if not folders or not owner:
        return []
    files.make_folder(COPIES)
    # A backup that was killed has left its copies.
    files.discard(copies)
    files.make_folder(copies, 0o700, owner.st_uid, owner.st_gid)
    as_user = ("setpriv", f"--reuid={owner.st_uid}", f"--regid={owner.st_gid}", "--clear-groups", "--no-new-privs")
    as_owner = container_root_prefix(owner.st_uid) if owner.st_uid >= FIRST_ID else as_user
    program = (
        "python3",
        "-Xutf8",
        "-IS",
        "-c",
        Path(sqlite_copies.__file__).read_text(),
        "copy",
        str(copies),
        *folders,
    )
    commands.output((*wrapper, *as_owner, *program), DATA_STALL, stdout=commands.DEVNULL)
    # Paths that the application's process prints could be anywhere, so list the copies instead.
    paths = (f"{directory}/{name}" for directory, _, names in os.walk(copies) for name in names)
    databases = (path.removeprefix(str(copies)) for path in paths)
    return [path for path in databases if path.startswith(tuple(f"{folder}/" for folder in folders))]
