"""Move restored files into a folder that an application may be using."""

import json
import os
import re
import shutil
import stat
import sys
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path, PurePath
from tempfile import TemporaryDirectory
from typing import NamedTuple

from holdfast.config.options.volumes import CONTENTS
from holdfast.host import commands, disks, files
from holdfast.host.activity import DATA_STALL
from holdfast.host.errors import HostError

from .progress import ROOT
from .repository import restic, run
from .settings import Repository

# Prefix of the staging folder, where files wait until they are moved into place.
STAGING_PREFIX = "restoring-"
# A bulk load copies a whole directory into a shared folder, which is faster than copying its files one by one. It
# puts the files into this subfolder, from which they are moved into place.
BULK_LOAD_FOLDER = ".import-restored"
NOGROUP_GID = 65534


class Difference(NamedTuple):
    """The ``action`` that a restore would take on the file at the path ``item``.

    This is a tuple to save memory, as a restore may list millions of files.
    """

    action: str
    item: str
    size_bytes: int = 0


class NoSpaceError(HostError):
    """There is not enough free space to stage the restored files."""


def restore_via_staging(
    repository: Repository,
    restore_args: tuple[str, ...],
    folder: Path,
    options: tuple[str, ...],
    owner: os.stat_result,
    bulk_load_command: tuple[str, ...] = (),
    snapshot_bytes: int = 0,
    volume_wrapper: tuple[str, ...] = (),
) -> None:
    """Restore files into the folder of an application that may be running, without root writing to that folder.

    The application could redirect root's writes with a symlink. So restic restores the differing files to a staging
    folder, and the application's user moves them. ``bulk_load_command`` copies a whole directory into a shared
    folder. ``snapshot_bytes`` is the size of all folders in the snapshot, if known. For a container's volume, see
    `copy_into_volume`, which needs ``volume_wrapper``.
    Raises HostError; NoSpaceError is raised before any file is changed.
    """
    if bulk_load_command:
        # Remove the files that a killed restore may have left.
        run_as_owner(owner, folder, lambda: remove_path(Path(BULK_LOAD_FOLDER)))
    # Only one restore runs at a time, so any existing staging folder was left by a restore that was killed.
    for leftover in ROOT.glob(f"{STAGING_PREFIX}*"):
        remove_path(leftover)
    # An empty folder needs all its files, so the slow comparison with the snapshot is skipped. If the whole snapshot
    # does not fit on the disk, the comparison runs anyway, because this folder alone may still fit.
    restores_everything = (
        snapshot_bytes > 0 and is_empty(folder) and not describe_space_shortage(snapshot_bytes, ROOT, folder)
    )
    differences = (
        [] if restores_everything else list_differences(repository, *restore_args, "--target", str(folder), *options)
    )
    deleted_paths = [entry.item for entry in differences if entry.action == "deleted"]
    size_bytes = sum(entry.size_bytes for entry in differences if entry.action in ("restored", "updated"))
    if shortage := describe_space_shortage(size_bytes, ROOT, folder):
        raise NoSpaceError(shortage)
    patterns = include_patterns(differences)
    # Free this list, which can be large, so that restic has more memory.
    del differences
    with TemporaryDirectory(dir=ROOT, prefix=STAGING_PREFIX) as temp_dir:
        staging = Path(temp_dir, "files")
        staging.mkdir()
        staging_args = (*restore_args, "--quiet", "--target", str(staging))
        if restores_everything:
            restic(repository, *staging_args)
        elif patterns:
            Path(temp_dir, "patterns").write_text("".join(f"{pattern}\n" for pattern in patterns))
            restic(repository, *staging_args, "--include-file", f"{temp_dir}/patterns")
        if volume_wrapper:
            files.make_folder(staging, 0o700, owner.st_uid, owner.st_gid)
            copy_into_volume(staging, folder, deleted_paths, "--overwrite=never" in options, volume_wrapper)
            return
        commands.output(("chown", "-hR", f"{owner.st_uid}:{owner.st_gid}", "--", staging), DATA_STALL)
        is_bulk_loaded = (
            bool(bulk_load_command)
            and not is_empty(staging)
            and try_bulk_load(bulk_load_command, staging, folder / BULK_LOAD_FOLDER)
        )

        def move_into_place() -> None:
            if is_bulk_loaded:
                # Enter this folder only now, as the owner. Root must not enter it, because the application could have
                # replaced it with a symlink.
                os.chdir(folder / BULK_LOAD_FOLDER)
            move_into_folder(folder, deleted_paths, only_missing="--overwrite=never" in options)
            if is_bulk_loaded:
                shutil.rmtree(folder / BULK_LOAD_FOLDER)

        run_as_owner(owner, staging, move_into_place)


def copy_into_volume(
    staging: Path, folder: Path, deleted_paths: list[str], only_missing: bool, wrapper: tuple[str, ...]
) -> None:
    """Remove ``deleted_paths``, then move the staged files into the folder of a volume. Raises HostError.

    The files have several owners, so root moves them. The command prefix ``wrapper`` must therefore prevent
    symlinks from being followed.
    """
    # Never delete the subfolder `CONTENTS`, even if the backup lacks it: running containers have it mounted.
    paths = b"".join(os.fsencode(path) + b"\0" for path in deleted_paths if Path(path) != folder / CONTENTS)
    commands.output((*wrapper, "xargs", "--null", "rm", "-rf", "--"), DATA_STALL, stdin_data=paths)
    overwrite = "--ignore-existing" if only_missing else "--ignore-times"
    options = ("-rlptgoH", "--numeric-ids", "--force", "--remove-source-files", overwrite)
    commands.output((*wrapper, "rsync", *options, f"{staging}/", folder), DATA_STALL)


def try_bulk_load(command: tuple[str, ...], source: Path, target: Path) -> bool:
    """Copy a directory into a shared folder in one piece; return False, and print why, if that is not possible."""
    result = commands.run((*command, source, target), DATA_STALL)
    if not result.ok:
        print(f"the files are copied one by one, which is slower: {result.failure}", flush=True)
    return result.ok


def is_empty(folder: Path) -> bool:
    """Return whether a folder is empty or does not exist."""
    return not folder.is_dir() or not any(folder.iterdir())


def describe_space_shortage(size_bytes: int, *folders: Path) -> str:
    """Return why files of this size do not fit on the disk of one of the folders, or "" if they fit on all.

    Each disk must also retain the free space that a database needs to start.
    """
    needed_mib = size_bytes // disks.MIB + disks.START_FREE_MIB
    for folder in folders:
        if size_bytes and (reason := disks.describe_full_disk(folder, needed_mib)):
            return f"the restore needs {needed_mib} MB in {folder}, but {reason}; free disk space, and run it again"
    return ""


def list_differences(repository: Repository, *arguments: str) -> list[Difference]:
    """Return what restic would do to each file. Raises HostError."""
    read_fd, write_fd = os.pipe()
    with ThreadPoolExecutor(1) as pool, os.fdopen(read_fd, encoding="utf-8", errors="replace") as output:
        parser = pool.submit(parse_differences, output)
        # Close the pipe when the parser ends. If the parser fails, restic would otherwise block on the full pipe.
        parser.add_done_callback(lambda _: output.close())
        with os.fdopen(write_fd, "wb") as pipe:
            result = run(repository, *arguments, "--dry-run", "--json", "-vv", stdout=pipe)
        differences = parser.result()
    errors = parse_differences(result.stderr.splitlines())
    if not result.ok and not errors:
        raise HostError(f"{repository.label}: {(result.stderr.strip() or 'no answer').splitlines()[-1]}")
    differences += errors
    return differences


def parse_differences(lines: Iterable[str]) -> list[Difference]:
    """Parse the JSON lines of a dry run into one `Difference` per file."""
    differences = []
    for message in (json.loads(line) for line in lines if line.startswith("{")):
        if message["message_type"] == "verbose_status":
            differences.append(Difference(sys.intern(message["action"]), message["item"], message.get("size", 0)))
        elif message["message_type"] == "error" and message.get("item"):
            # The dry run reports an error where a file has replaced a directory. A real restore would restore that
            # path, so it counts as a difference.
            differences.append(Difference("restored", message["item"]))
    return differences


def include_patterns(differences: list[Difference]) -> list[str]:
    """Return restic's include patterns for the files to restore.

    restic tries every pattern on every file, so there should be few patterns. A directory that has no unchanged files
    therefore gets a single pattern for all its contents.
    """
    unchanged_paths = (PurePath(entry.item) for entry in differences if entry.action == "unchanged")
    folders_with_unchanged = {PurePath("/"), *(parent for path in unchanged_paths for parent in path.parents)}
    paths = (PurePath(entry.item) for entry in differences if entry.action in ("restored", "updated"))
    roots = set[PurePath]()
    for path in paths:
        if path not in folders_with_unchanged:
            # Use the topmost parent folder that has no unchanged files, or else the path itself.
            candidates = (*reversed(path.parents), path)
            roots.add(next(root for root in candidates if root not in folders_with_unchanged))
    if roots and not any(entry.action == "unchanged" for entry in differences):
        return ["/*"]
    # Special characters cannot be escaped safely, so they become wildcards. That is harmless: a pattern that matches
    # too much only restores more of the backup.
    return sorted(re.sub(r"[^\w./-]", "?", str(root)) for root in roots)


def run_as_owner(owner: os.stat_result, folder: Path, work: Callable[[], None]) -> None:
    """Run ``work`` in a child process, as ``owner`` and inside ``folder``.

    Raises HostError with the child's error.
    """
    read_fd, write_fd = os.pipe()
    if not (child_pid := os.fork()):
        try:
            os.chdir(folder)
            os.setgroups([])
            # A shared folder belongs to the group root (0), which the child must not run as.
            os.setgid(owner.st_gid or NOGROUP_GID)
            os.setuid(owner.st_uid)
            work()
        except BaseException as error:
            os.write(write_fd, f"{type(error).__name__}: {error}"[:2000].encode(errors="replace"))
        finally:
            os._exit(0)
    os.close(write_fd)
    with os.fdopen(read_fd, errors="replace") as output:
        reason = output.read()
    # The status is nonzero only if the child was killed: by the owner, or by the kernel when memory is short.
    _, wait_status = os.waitpid(child_pid, 0)
    if wait_status or reason:
        raise HostError(f"the files cannot be put in place: {reason or 'the process that moves them was killed'}")


def move_into_folder(folder: Path, deleted_paths: list[str], only_missing: bool) -> None:
    """Remove ``deleted_paths``, then move the contents of the current directory into ``folder``.

    With ``only_missing``, existing files are left untouched.
    """
    folder.mkdir(parents=True, exist_ok=True)
    for name in deleted_paths:
        remove_path(Path(name))
    for directory, subfolders, file_names in os.walk("."):
        # os.walk lists symlinks to directories among the subfolders.
        links = [name for name in subfolders if Path(directory, name).is_symlink()]
        for name in [child for child in subfolders if child not in links]:
            target = folder / directory / name
            if is_folder(target):
                continue
            if only_missing and os.path.lexists(target):
                subfolders.remove(name)
                continue
            remove_path(target)
            try:
                Path(directory, name).rename(target)
                subfolders.remove(name)
            except OSError:
                # A directory cannot be renamed to another disk. The walk then moves its contents one by one.
                target.mkdir(mode=stat.S_IMODE(Path(directory, name).stat().st_mode))
        for name in (*file_names, *links):
            target = folder / directory / name
            if not (only_missing and os.path.lexists(target)):
                # Remove a symlink to a directory too, because shutil.move would move the file into that directory.
                if target.is_symlink() or target.is_dir():
                    remove_path(target)
                shutil.move(Path(directory, name), target)


def is_folder(path: Path) -> bool:
    """Return whether a path is a real directory, not a symlink to one."""
    # The link is tested first, because its target may be closed to this user.
    return not path.is_symlink() and path.is_dir()


def remove_path(path: Path) -> None:
    """Remove a file, symlink or directory tree, if it exists."""
    if is_folder(path):
        shutil.rmtree(path)
    else:
        path.unlink(missing_ok=True)
