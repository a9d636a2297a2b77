"""Turn a host's local folder into a shared one. Runs as the application's own user.

sharing check [FLAG…] LOCAL SHARED …    fail with the reason if a folder cannot be shared
sharing merge [FLAG…] LOCAL SHARED …    copy LOCAL into SHARED, and replace LOCAL with a link to SHARED
sharing tell LOCAL …                    print the report that `merge` left, and delete it

`merge` runs while the application is stopped. --keep-newer accepts files that differ from those in SHARED, and
--allow-sqlite accepts SQLite databases.
"""

import filecmp
import math
import os
import shutil
import stat
import sys
import time
from collections.abc import Collection, Iterator
from contextlib import suppress
from functools import partial
from itertools import chain, count
from pathlib import Path

from holdfast.config.options.volumes import SHARED_SQLITE_REMEDY
from holdfast.host import files, sqlite_copies
from holdfast.host.errors import HostError

# Holdfast's own record of the releases that ran on this host. It is not copied into the shared folder.
RELEASE_RECORD = ".released"
REPORT_LENGTH_MAX = 2000
# An apply does not wait long for `check`, so it compares files only for this long. `merge` compares them all.
COMPARE_FOR_S = 45.0


def check(local_folder: Path, shared_folder: Path, flags: Collection[str] = (), deadline: float = math.inf) -> None:
    """Raise HostError if sharing would damage or hide files. Raises OSError for a file that cannot be read.

    No file is compared after ``deadline``, a time of the monotonic clock.
    """
    if not os.path.lexists(local_folder):
        return
    if local_folder.is_symlink():
        old_target = local_folder.readlink()
        if old_target != shared_folder and old_target.is_dir() and any(old_target.iterdir()):
            raise HostError(
                f"the files of {local_folder} are in {old_target}, but would now be expected in {shared_folder}. "
                "Put the entries of `files` back into their former order, "
                f"or move the files to the new place and remove the link {local_folder} on every host"
            )
        return
    if not os.access(local_folder.parent, os.W_OK):
        raise HostError(
            f"{local_folder} cannot be replaced with a link to the shared folder: "
            f"make the application's user the owner of {local_folder.parent} (chown)"
        )
    conflicts = []
    for path in walk(local_folder):
        if "--allow-sqlite" not in flags and is_sqlite(path):
            raise HostError(f"{path} is an SQLite database, which sharing would damage: {SHARED_SQLITE_REMEDY}")
        target = shared_folder / path.relative_to(local_folder)
        if "--keep-newer" not in flags and time.monotonic() < deadline and is_in_conflict(path, target):
            conflicts.append(str(path.relative_to(local_folder)))
    if conflicts:
        raise HostError(
            f"{len(conflicts)} of the files in {local_folder} differ from those of the same name in {shared_folder}, "
            f"such as {', '.join(map(ascii, conflicts[:5]))}. Rename or delete the versions that you do not want, "
            "or write `keep_newer_files: true` in the application's layer; then apply again"
        )


def is_in_conflict(path: Path, target: Path) -> bool:
    """Return whether ``target`` exists and differs from ``path``, so that only one of them could be shared."""
    # This is also false at a standby site, whose shared folder is closed and receives no files.
    if not os.path.lexists(target):
        return False
    kind = stat.S_IFMT(path.lstat().st_mode)
    if kind != stat.S_IFMT(target.lstat().st_mode):
        return True
    if kind == stat.S_IFLNK:
        return path.readlink() != target.readlink()
    return kind == stat.S_IFREG and not filecmp.cmp(path, target, shallow=False)


def is_sqlite(path: Path) -> bool:
    """Return whether a file is an SQLite database. A file that has vanished meanwhile is not."""
    with suppress(FileNotFoundError):
        if sqlite_copies.has_whole_pages(path.lstat()):
            with files.open_for_reading(path) as file:
                return file.read(len(sqlite_copies.MAGIC)) == sqlite_copies.MAGIC
    return False


def walk(folder: Path) -> Iterator[Path]:
    """Yield all paths below a folder, each directory before its contents. Raises OSError."""
    if not folder.is_dir():
        return
    for path in sorted(folder.iterdir()):
        if path.name != RELEASE_RECORD:
            yield path
            if not path.is_symlink():
                yield from walk(path)


def merge(local_folder: Path, shared_folder: Path, flags: Collection[str] = ()) -> None:
    """Copy a local folder's files into the shared folder, then replace the local folder with a link to it."""
    if not local_folder.is_symlink():
        files.remove_empty_folder(local_folder)
        if local_folder.is_dir():
            check(local_folder, shared_folder, flags)
            copy_and_set_aside(local_folder, shared_folder)
    if not local_folder.is_symlink() or local_folder.readlink() != shared_folder:
        files.link(local_folder, str(shared_folder))


def copy_and_set_aside(local_folder: Path, shared_folder: Path) -> None:
    """Copy a local folder's files into the shared one, then rename the local folder to ``NAME.before-sharing``.

    This is safe to repeat after an interruption.
    """
    suffixes = chain([""], count(1))
    candidates = (local_folder.with_name(f"{local_folder.name}.before-sharing{suffix}") for suffix in suffixes)
    old_copy = next(candidate for candidate in candidates if not os.path.lexists(candidate))
    try:
        shared_folder.stat()
    except PermissionError:
        # At a standby site the shared folder is inaccessible, so nothing is copied. The folder mirrors the one at the
        # active site, so any files copied into it would be deleted anyway.
        report = (
            f"{local_folder} is shared now, but this site is the standby: this host's files are only in {old_copy}."
        )
    else:
        report = copy_tree(local_folder, shared_folder, old_copy)
    with suppress(HostError, OSError):
        files.replace(report_file(local_folder), f"{report}\n".encode(errors="replace"))
    files.move(local_folder, old_copy)


def copy_tree(local_folder: Path, shared_folder: Path, old_copy: Path) -> str:
    """Copy a local folder's files into the shared one, and return a report for the operator.

    ``old_copy`` is the path to which the caller will rename the local folder. It is used only in the report.
    """
    differing = []
    for path in walk(local_folder):
        relative_path = path.relative_to(local_folder)
        if not copy_entry(path, shared_folder / relative_path):
            differing.append(relative_path)
    report = f"{local_folder} is shared now. This host's original files are in {old_copy}."
    report += " Delete them once you have checked the shared folder."
    if differing:
        report += f" Other hosts had a different version of {len(differing)} of the files, such as {differing[0]}."
        report += " The shared folder has the newer version of each."
    files.flush(shared_folder)
    return report


def copy_entry(path: Path, target: Path) -> bool:
    """Copy a file, folder or link, unless the target is newer. Return False if an existing target differed."""
    source_stat = path.lstat()
    try:
        target_stat = target.lstat()
    except FileNotFoundError:
        target_stat = None
    if target_stat and stat.S_IFMT(target_stat.st_mode) != stat.S_IFMT(source_stat.st_mode):
        raise HostError(f"{path} and {target} are of different types (file, folder, link): rename one of them")
    if stat.S_ISDIR(source_stat.st_mode):
        target.mkdir(mode=source_stat.st_mode & 0o777 | 0o700, exist_ok=True)
    elif stat.S_ISLNK(source_stat.st_mode):
        if target_stat:
            return target.readlink() == path.readlink()
        target.symlink_to(path.readlink())
    elif stat.S_ISREG(source_stat.st_mode):
        is_new_or_identical = not target_stat or filecmp.cmp(path, target, shallow=False)
        if not target_stat or (not is_new_or_identical and target_stat.st_mtime_ns < source_stat.st_mtime_ns):
            # files.copy is not used here, because it lists the whole folder for each file.
            draft = target.with_name(f".sharing-{os.uname().nodename}")
            draft.unlink(missing_ok=True)
            shutil.copyfile(path, draft)
            draft.chmod(source_stat.st_mode & 0o777)
            os.utime(draft, ns=(source_stat.st_atime_ns, source_stat.st_mtime_ns))
            files.move(draft, target)
        return is_new_or_identical
    return True


def report_file(local_folder: Path) -> Path:
    """Return the file in which `merge` leaves its report for the operator."""
    return local_folder.with_name(f"{local_folder.name}.untold")


def print_report(report_path: Path) -> None:
    """Print a report and remove it. The file is untrusted: the application may have replaced it."""
    with suppress(OSError):
        if report_path.is_file():
            with report_path.open(errors="replace") as file:
                print("".join(filter(str.isprintable, file.read(REPORT_LENGTH_MAX))))
            report_path.unlink()


def main(verb: str, *arguments: str) -> None:
    """Run the subcommand ``verb``. Raises HostError or OSError."""
    flags = {argument for argument in arguments if argument.startswith("--")}
    paths = [Path(argument) for argument in arguments if argument not in flags]
    if verb == "tell":
        for local_folder in paths:
            print_report(report_file(local_folder))
        return
    action = partial(check, deadline=time.monotonic() + COMPARE_FOR_S) if verb == "check" else merge
    for local_folder, shared_folder in zip(paths[::2], paths[1::2], strict=True):
        action(local_folder, shared_folder, flags)


if __name__ == "__main__":
    try:
        main(*sys.argv[1:])
    except (HostError, OSError) as error:
        sys.exit(str(error))
