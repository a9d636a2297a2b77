"""Putting restored files into a folder that an application may be using."""

import json
import os
import re
import shutil
import stat
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path, PurePath
from tempfile import TemporaryDirectory
from typing import Any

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
# A line of restic's JSON about one file.
Difference = dict[str, Any]


class NoSpaceError(Failed):
    """The files do not fit beside the folder."""


def put_back(
    repository: Repository,
    what: tuple[str, ...],
    folder: Path,
    how: tuple[str, ...],
    owner: os.stat_result,
    bulk_load: tuple[str, ...] = (),
) -> None:
    """Put files into a folder of an application that may run: what it can turn into a link, root does not write to.

    restic only tells what differs, and restores that beside it. The application's own user moves it there.
    ``bulk_load``: for a shared folder, the command that copies a whole directory into it. Raises Failed, and
    NoSpaceError before any file is changed.
    """
    if bulk_load:
        # Left by a restore that was killed.
        as_owner(owner, folder, lambda: clear(Path(LOADED)))
    found = differences(repository, *what, "--target", str(folder), *how)
    gone = [each["item"] for each in found if each["action"] == "deleted"]
    # Those of a restore that was killed: only one runs at a time.
    for left in ROOT.glob(f"{BESIDE}*"):
        clear(left)
    require_room(found, ROOT, folder)
    with TemporaryDirectory(dir=ROOT, prefix=BESIDE) as name:
        if patterns := wanted(found):
            Path(name, "patterns").write_text("".join(f"{each}\n" for each in patterns))
            beside, chosen = Path(name, "files"), ("--include-file", f"{name}/patterns")
            restic(repository, *what, "--quiet", "--target", str(beside), *chosen)
        else:
            (beside := Path(name, "files")).mkdir()
        commands.output(("chown", "-hR", f"{owner.st_uid}:{owner.st_gid}", "--", beside), DATA_STALL)
        is_loaded = bool(patterns and bulk_load) and try_bulk_load(bulk_load, beside, folder / LOADED)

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


def require_room(found: list[Difference], *folders: Path) -> None:
    """Raise NoSpaceError unless the files that differ fit on each folder's disk, with a reserve for databases."""
    size_bytes = sum(each.get("size", 0) for each in found if each["action"] in ("restored", "updated"))
    needed_mib = size_bytes // disks.MIB + disks.ROOM_MIB
    for folder in folders:
        if size_bytes and (why := disks.lacks_room(folder, needed_mib)):
            raise NoSpaceError(
                f"the restore needs {needed_mib} MB in {folder}, but {why}; make room, and run it again"
            )


def differences(repository: Repository, *words: str) -> list[Difference]:
    """Return what restic would do to each file. Raises Failed."""
    done = run(repository, *words, "--dry-run", "--json", "-vv")
    messages = [json.loads(line) for line in (done.stdout + done.stderr).splitlines() if line.startswith("{")]
    # It stumbles over a file where a directory was, and would go on.
    wrong = [
        each | {"action": "restored"} for each in messages if each["message_type"] == "error" and each.get("item")
    ]
    if not done.ok and not wrong:
        raise Failed(f"{repository.place}: {(done.stderr.strip() or 'no answer').splitlines()[-1]}")
    return [each for each in messages if each["message_type"] == "verbose_status"] + wrong


def wanted(found: list[Difference]) -> list[str]:
    """Return patterns for what is to be restored.

    restic tries every pattern on every file, so one pattern stands for a directory in which all files are wanted.
    """
    unchanged = (PurePath(entry["item"]) for entry in found if entry["action"] == "unchanged")
    mixed = {PurePath("/"), *(parent for path in unchanged for parent in path.parents)}
    paths = (PurePath(entry["item"]) for entry in found if entry["action"] in ("restored", "updated"))
    tops = set[PurePath]()
    for path in paths:
        if path not in mixed:
            tops.add(next(top for top in (*reversed(path.parents), path) if top not in mixed))
    if tops and not any(entry["action"] == "unchanged" for entry in found):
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
