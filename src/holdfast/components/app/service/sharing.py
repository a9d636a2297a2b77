#!/usr/bin/python3 -Es
"""A folder that a host had for itself becomes a shared one. This runs as the application's own user.

sharing check OWN SHARED [OWN SHARED …]     say why one of them cannot be shared
sharing merge OWN SHARED [OWN SHARED …]     copy the files there, and leave a link; the application is stopped
sharing tell OWN …                          say what `merge` has done, once
"""

import filecmp
import os
import shutil
import stat
import sys
from collections.abc import Iterator
from contextlib import suppress
from itertools import count
from pathlib import Path

from holdfast.host import files
from holdfast.host.errors import Failed

SQLITE, SMALLEST_PAGE = b"SQLite format 3\0", 512
# Holdfast's own note of the releases that ran here.
NOT_SHARED = ".released"
NOTE_LENGTH = 2000


def check(own: Path, shared: Path) -> None:
    """Raise Failed when sharing would damage files, or hide them. Raises OSError for one that cannot be read."""
    if not os.path.lexists(own):
        return
    if own.is_symlink():
        before = own.readlink()
        if before != shared and before.is_dir() and any(before.iterdir()):
            raise Failed(
                f"the files of {own} are in {before}, and would now be looked for in {shared}. Put `files` back into "
                f"its former order, or move them there and remove the link {own} on every host"
            )
        return
    if not os.access(own.parent, os.W_OK):
        raise Failed(f"{own} cannot become a link: give {own.parent} to the application's user (chown)")
    for path in entries(own):
        if is_sqlite(path):
            raise Failed(
                f"{path} is an SQLite database, which a shared folder would damage. Name its folder under "
                "`local` too, or move the data into the cluster's database"
            )


def is_sqlite(path: Path) -> bool:
    """Tell whether a file is such a database. Few need opening, and the application may remove any meanwhile."""
    with suppress(FileNotFoundError):
        found = path.lstat()
        if stat.S_ISREG(found.st_mode) and found.st_size % SMALLEST_PAGE == 0:
            with path.open("rb") as file:
                return file.read(len(SQLITE)) == SQLITE
    return False


def entries(folder: Path) -> Iterator[Path]:
    """Yield all that is below a folder, each directory before its content. Raises OSError."""
    for path in sorted(folder.iterdir()) if folder.is_dir() else ():
        if path.name != NOT_SHARED:
            yield path
            if not path.is_symlink():
                yield from entries(path)


def merge(own: Path, shared: Path) -> None:
    """Make a folder a link to the shared one, which gets its files."""
    if not own.is_symlink():
        files.remove_empty(own)
        if own.is_dir():
            hand_over(own, shared)
    if not own.is_symlink() or own.readlink() != shared:
        files.link(own, str(shared))


def hand_over(own: Path, shared: Path) -> None:
    """Copy a folder's files into the shared one, and put it aside. After an interruption it goes on."""
    check(own, shared)
    names = (own.with_name(f"{own.name}.before-sharing{number or ''}") for number in count())
    aside = next(each for each in names if not os.path.lexists(each))
    try:
        shared.stat()
    except PermissionError:
        # A standby site's folder is closed, and its mirror would delete what was copied there.
        note = f"{own} is shared now, but this site stands by: what this host had is only in {aside}."
    else:
        note = bring_all(own, shared, aside)
    with suppress(Failed, OSError):
        files.replace(note_file(own), f"{note}\n".encode(errors="replace"))
    files.move(own, aside)


def bring_all(own: Path, shared: Path, aside: Path) -> str:
    """Copy a folder's files into the shared one; return the words for the operator."""
    differing = [path.relative_to(own) for path in entries(own) if not bring(path, shared / path.relative_to(own))]
    note = f"{own} is shared now. What this host had is also in {aside}: delete that when all is well."
    if differing:
        note += f" Other hosts had different files under {len(differing)} of its names, such as {differing[0]}."
        note += " The newer ones are shared."
    files.flush(shared)
    return note


def bring(path: Path, target: Path) -> bool:
    """Copy one thing, unless something newer is there; return False when what was there differs from it."""
    mine = path.lstat()
    try:
        there = target.lstat()
    except FileNotFoundError:
        there = None
    if there and stat.S_IFMT(there.st_mode) != stat.S_IFMT(mine.st_mode):
        raise Failed(f"{path} and {target} are not of one kind (file, folder, link): rename one of them")
    if stat.S_ISDIR(mine.st_mode):
        target.mkdir(mode=mine.st_mode & 0o777 | 0o700, exist_ok=True)
    elif stat.S_ISLNK(mine.st_mode):
        if there:
            return target.readlink() == path.readlink()
        target.symlink_to(path.readlink())
    elif stat.S_ISREG(mine.st_mode):
        same = not there or filecmp.cmp(path, target, shallow=False)
        if not there or (not same and there.st_mtime_ns < mine.st_mtime_ns):
            # Not files.copy, which lists the whole folder for each file.
            draft = target.with_name(f".sharing-{os.uname().nodename}")
            draft.unlink(missing_ok=True)
            shutil.copyfile(path, draft)
            draft.chmod(mine.st_mode & 0o777)
            os.utime(draft, ns=(mine.st_atime_ns, mine.st_mtime_ns))
            files.move(draft, target)
        return same
    return True


def note_file(own: Path) -> Path:
    """Return where `merge` leaves its words for the operator."""
    return own.with_name(f"{own.name}.untold")


def tell(note: Path) -> None:
    """Print a note and remove it. The application may have put anything in its place."""
    with suppress(OSError):
        if note.is_file():
            with note.open(errors="replace") as file:
                print("".join(filter(str.isprintable, file.read(NOTE_LENGTH))))
            note.unlink()


def main(verb: str, *words: str) -> None:
    """Do what the first word says. Raises Failed, OSError."""
    paths = [Path(each) for each in words]
    if verb == "tell":
        for own in paths:
            tell(note_file(own))
        return
    for own, shared in zip(paths[::2], paths[1::2], strict=True):
        {"check": check, "merge": merge}[verb](own, shared)


if __name__ == "__main__":
    try:
        main(*sys.argv[1:])
    except (Failed, OSError) as error:
        sys.exit(str(error))
