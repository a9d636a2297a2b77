"""Putting restored files into a folder that an application may be using."""

import json
import os
import re
import shutil
import stat
import sys
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path, PurePath
from tempfile import TemporaryDirectory
from typing import NamedTuple

from holdfast.host import commands, disks
from holdfast.host.activity import DATA_STALL
from holdfast.host.errors import Failed

from .progress import ROOT
from .repository import restic, run
from .settings import Repository

# Begins the name of the folder where files wait until they are moved into place.
BESIDE = "restoring-"
# In a shared folder: where a bulk load delivers them.
LOADED = ".import-restored"
NOGROUP = 65534


class Difference(NamedTuple):
    """What restic would do to one file. A restore may hold millions of these."""

    action: str
    item: str
    size_bytes: int = 0


class NoSpaceError(Failed):
    """The files do not fit beside the folder."""


def put_back(
    repository: Repository,
    what: tuple[str, ...],
    folder: Path,
    how: tuple[str, ...],
    owner: os.stat_result,
    bulk_load: tuple[str, ...] = (),
    snapshot_bytes: int = 0,
) -> None:
    """Put files into a folder of an application that may run: what it can turn into a link, root does not write to.

    restic only tells what differs, and restores that beside it. The application's own user moves it there.
    ``bulk_load``: for a shared folder, the command that copies a whole directory into it. ``snapshot_bytes``: the
    size of all folders in the snapshot, if known. Raises Failed, and NoSpaceError before any file is changed.
    """
    if bulk_load:
        # Left by a restore that was killed.
        as_owner(owner, folder, lambda: clear(Path(LOADED)))
    # Those of a restore that was killed: only one runs at a time.
    for left in ROOT.glob(f"{BESIDE}*"):
        clear(left)
    # If the snapshot does not fit, this folder's part of it still may.
    is_whole = snapshot_bytes > 0 and is_empty(folder) and not space_shortage(snapshot_bytes, ROOT, folder)
    found = [] if is_whole else differences(repository, *what, "--target", str(folder), *how)
    gone = [entry.item for entry in found if entry.action == "deleted"]
    size_bytes = sum(entry.size_bytes for entry in found if entry.action in ("restored", "updated"))
    if shortage := space_shortage(size_bytes, ROOT, folder):
        raise NoSpaceError(shortage)
    patterns = wanted(found)
    # restic needs the memory now.
    del found
    with TemporaryDirectory(dir=ROOT, prefix=BESIDE) as name:
        (beside := Path(name, "files")).mkdir()
        if is_whole:
            restic(repository, *what, "--quiet", "--target", str(beside))
        elif patterns:
            Path(name, "patterns").write_text("".join(f"{pattern}\n" for pattern in patterns))
            restic(repository, *what, "--quiet", "--target", str(beside), "--include-file", f"{name}/patterns")
        commands.output(("chown", "-hR", f"{owner.st_uid}:{owner.st_gid}", "--", beside), DATA_STALL)
        is_loaded = bool(bulk_load) and not is_empty(beside) and try_bulk_load(bulk_load, beside, folder / LOADED)

        def publish() -> None:
            if is_loaded:
                # As the owner, who could have replaced it with a link.
                os.chdir(folder / LOADED)
            move_in(folder, gone, missing="--overwrite=never" in how)
            if is_loaded:
                shutil.rmtree(folder / LOADED)

        as_owner(owner, beside, publish)


def try_bulk_load(command: tuple[str, ...], source: Path, target: Path) -> bool:
    """Copy a directory into a shared folder in one piece; return False, and print why, if that is not possible."""
    result = commands.run((*command, source, target), DATA_STALL)
    if not result.ok:
        print(f"the files are copied one by one, which is slower: {result.failure}", flush=True)
    return result.ok


def is_empty(folder: Path) -> bool:
    """Return whether a folder is empty or does not exist."""
    return not folder.is_dir() or not any(folder.iterdir())


def space_shortage(size_bytes: int, *folders: Path) -> str:
    """Return why files of this size do not fit on each folder's disk, with a reserve for databases; else ""."""
    needed_mib = size_bytes // disks.MIB + disks.ROOM_MIB
    for folder in folders:
        if size_bytes and (why := disks.lacks_room(folder, needed_mib)):
            return f"the restore needs {needed_mib} MB in {folder}, but {why}; make room, and run it again"
    return ""


def differences(repository: Repository, *words: str) -> list[Difference]:
    """Return what restic would do to each file. Raises Failed."""
    reading, writing = os.pipe()
    with ThreadPoolExecutor(1) as pool, os.fdopen(reading, encoding="utf-8", errors="replace") as output:
        found = pool.submit(parse_differences, output)
        # A reader that has failed must not leave restic waiting.
        found.add_done_callback(lambda _: output.close())
        with os.fdopen(writing, "wb") as pipe:
            result = run(repository, *words, "--dry-run", "--json", "-vv", stdout=pipe)
        entries = found.result()
    errors = parse_differences(result.stderr.splitlines())
    if not result.ok and not errors:
        raise Failed(f"{repository.place}: {(result.stderr.strip() or 'no answer').splitlines()[-1]}")
    entries += errors
    return entries


def parse_differences(lines: Iterable[str]) -> list[Difference]:
    """Return the files that the JSON lines of a dry run name."""
    found = []
    for message in (json.loads(line) for line in lines if line.startswith("{")):
        if message["message_type"] == "verbose_status":
            found.append(Difference(sys.intern(message["action"]), message["item"], message.get("size", 0)))
        elif message["message_type"] == "error" and message.get("item"):
            # restic stumbles over a file where a directory was, and would go on.
            found.append(Difference("restored", message["item"]))
    return found


def wanted(found: list[Difference]) -> list[str]:
    """Return patterns for what is to be restored.

    restic tries every pattern on every file, so one pattern stands for a directory in which all files are wanted.
    """
    unchanged = (PurePath(entry.item) for entry in found if entry.action == "unchanged")
    mixed = {PurePath("/"), *(parent for path in unchanged for parent in path.parents)}
    paths = (PurePath(entry.item) for entry in found if entry.action in ("restored", "updated"))
    tops = set[PurePath]()
    for path in paths:
        if path not in mixed:
            tops.add(next(top for top in (*reversed(path.parents), path) if top not in mixed))
    if tops and not any(entry.action == "unchanged" for entry in found):
        return ["/*"]
    # Patterns have no safe way to say these characters; one that fits too much brings what was there then anyway.
    return sorted(re.sub(r"[^\w./-]", "?", str(top)) for top in tops)


def as_owner(owner: os.stat_result, folder: Path, work: Callable[[], None]) -> None:
    """Do something in a folder as somebody else, in a process of its own. Raises Failed with its reason."""
    reader, writer = os.pipe()
    if not (child := os.fork()):
        try:
            os.chdir(folder)
            os.setgroups([])
            # A shared folder belongs to the group root.
            os.setgid(owner.st_gid or NOGROUP)
            os.setuid(owner.st_uid)
            work()
        except BaseException as error:
            os.write(writer, f"{type(error).__name__}: {error}"[:2000].encode(errors="replace"))
        finally:
            os._exit(0)
    os.close(writer)
    with os.fdopen(reader, errors="replace") as output:
        why = output.read()
    # The owner may kill it, and so may the kernel when memory is short.
    if os.waitpid(child, 0)[1] or why:
        raise Failed(f"the files cannot be put in place: {why or 'the process that moves them was killed'}")


def move_in(folder: Path, gone: list[str], missing: bool) -> None:
    """Move all that is in the current folder into another one, and remove there what is to go.

    ``missing``: nothing that is there already is touched.
    """
    folder.mkdir(parents=True, exist_ok=True)
    for name in gone:
        clear(Path(name))
    for place, folders, files in os.walk("."):
        # Links to directories stand among these.
        links = [name for name in folders if Path(place, name).is_symlink()]
        for name in [each for each in folders if each not in links]:
            target = folder / place / name
            if is_folder(target):
                continue
            if missing and os.path.lexists(target):
                folders.remove(name)
                continue
            clear(target)
            if try_rename(Path(place, name), target):
                folders.remove(name)
            else:
                target.mkdir(mode=stat.S_IMODE(Path(place, name).stat().st_mode))
        for name in (*files, *links):
            target = folder / place / name
            if not (missing and os.path.lexists(target)):
                # Also a link to one: it would be moved into that.
                if target.is_dir():
                    clear(target)
                shutil.move(Path(place, name), target)


def try_rename(source: Path, target: Path) -> bool:
    """Move a whole directory in one step; return False if that is not possible, as between two disks."""
    with suppress(OSError):
        source.rename(target)
        return True
    return False


def is_folder(path: Path) -> bool:
    """Return whether a path is a directory itself, and no link to one."""
    return path.is_dir() and not path.is_symlink()


def clear(path: Path) -> None:
    """Remove what is at a path, if anything is."""
    if is_folder(path):
        shutil.rmtree(path)
    else:
        path.unlink(missing_ok=True)
