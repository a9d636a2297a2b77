"""Files that come back: to a new server, or because somebody wants them."""

import json
import os
import re
import shutil
import stat
import subprocess
import time
from collections.abc import Callable
from datetime import UTC, datetime
from pathlib import Path, PurePath
from tempfile import TemporaryDirectory

from holdfast.host.files import flush

from .backups import back_up, soon
from .notes import NOTE, Data, begun, mark, note, noted, settings
from .places import HURRIED, UNDO, Answers, Failed, asked, for_reading, moment, restic, run, unready

PROGRAM = "/usr/local/lib/holdfast/restic-files"
# So long a place may be silent while a server is set up: one on another new host is only just starting.
SILENT_S = 20.0


def first(name: str, may_be_empty: bool = False) -> None:
    """Bring the files back that the empty folders of an application had on this host: its server is a new one.

    Raises Failed while nobody can know whether it had any: it must not serve, or save, an empty folder then.
    """
    own = settings()["applications"][name]
    lacking = [each for each in own["folders"] if each in begun(name) or is_empty(Path(each))]
    if lacking and (found := last_backup(name, may_be_empty)):
        mark(name, *lacking)
        bring_back(*found, own | {"folders": lacking}, missing=False)
        print(f"the files of {name} are those of {words(found[1]['begun'])}, from {found[0]['place']}")
    mark(name)
    soon()


def is_empty(folder: Path) -> bool:
    """Tell whether a folder has nothing in it, or is not there."""
    return not folder.is_dir() or not any(folder.iterdir())


def last_backup(name: str, may_be_empty: bool) -> tuple[Data, Data] | None:
    """Return the newest backup of an application here; None when every place says that it has none. Raises Failed."""
    until = time.monotonic() + SILENT_S
    while True:
        answers = asked(settings()["places"])
        silent = [each for _, each in answers if isinstance(each, str)]
        if (found := newest_of(name, answers, time.time())) or not silent or may_be_empty:
            return found
        if time.monotonic() > until:
            way = f"if it never had any, run this on {settings()['host']}: {PROGRAM} first {name} --empty"
            raise Failed(f"nobody knows whether {name} has files in the backups: {'; '.join(silent)}; {way}")
        time.sleep(1)


def newest_of(name: str, answers: Answers, before: float, undo: bool = False) -> tuple[Data, Data] | None:
    """Return the newest backup of an application on this host that was begun before a moment, and its place.

    ``undo``: only those of states that a restore has ended; else only the others.
    """
    found = [
        (each["begun"], place, each)
        for place, had in answers
        if not isinstance(had, str)
        for each in had
        if (each["application"], each["host"], each["undo"]) == (name, settings()["host"], undo)
        and each["begun"] <= before
    ]
    return max(found, key=lambda each: each[0])[1:] if found else None


def restore(name: str, wanted: str, missing: bool) -> None:
    """Have the files of an application go back to a moment. What is there now is saved first. Raises Failed."""
    own = settings()["applications"].get(name)
    if own is None:
        raise Failed(f"no files of {name} on this host")
    before = noted(NOTE).get("undo", {})
    if wanted == UNDO and name not in before:
        raise Failed(f"the files of {name} were never brought back here")
    until = {"latest": time.time(), UNDO: before.get(name, 0.0)}.get(wanted) or moment(wanted)
    found = newest_of(name, asked(settings()["places"]), until, undo=wanted == UNDO)
    if found is None:
        raise Failed(f"no backup of the files of {name} on this host is that old")
    place, backup = found
    # What a restore that was cut off has left is not worth returning to; nor is what is there already.
    if noted(NOTE).get("unfinished") != name:
        saved = save(name, place, missing)
        if saved and not differ(place, saved, backup):
            finish(name, f"the files of {name} are those of {words(backup['begun'])} already")
            return
        note(NOTE, undo=before | {name: time.time()}, unfinished=name)
    bring_back(place, backup, own, missing)
    mark(name)
    finish(name, f"the files of {name} are those of {words(backup['begun'])}, from {place['place']}")


def save(name: str, place: Data, missing: bool) -> Data | None:
    """Save what is there now in every place; return the backup in one of them.

    Raises Failed when none takes it, but for ``missing`` files: nothing is lost then.
    """
    places = settings()["places"]
    wrong = unready(places)
    wrong |= back_up(name, [each for each in places if each["place"] not in wrong], UNDO, wait=HURRIED)
    if len(wrong) == len(places) and not missing:
        raise Failed(f"what is there now cannot be saved, so nothing was changed: {'; '.join(wrong.values())}")
    found = None if place["place"] in wrong else newest_of(name, asked([place]), time.time(), undo=True)
    return found[1] if found else None


def differ(place: Data, present: Data, backup: Data) -> bool:
    """Tell whether a backup has other files, or other content, than another one."""
    summary = json.loads(restic(place, "diff", "--json", "--no-lock", present["id"], backup["id"]).splitlines()[-1])
    kinds = ("files", "dirs", "others")
    return bool(summary["changed_files"]) or any(summary[how][kind] for how in ("added", "removed") for kind in kinds)


def finish(name: str, what: str) -> None:
    """Note that a restore has come to its end, and say how."""
    note(NOTE, unfinished="", restored=noted(NOTE).get("restored", {}) | {name: time.time()})
    print(what)


def bring_back(place: Data, backup: Data, own: Data, missing: bool) -> None:
    """Put the files of a backup in place; ``missing``: only those that are not there. Raises Failed."""
    how = ("--overwrite=never",) if missing else ("--overwrite=always", "--delete")
    state = Path("/var/lib", own["user"])
    for folder in own["folders"]:
        if folder not in backup["paths"]:
            continue
        what = (for_reading(place), "restore", f"{backup['id']}:{folder}")
        if state.exists() and (owner := state.lstat()).st_uid:
            put_back(place, what, Path(folder), how, owner)
            continue
        # The application has never run here: nobody but root could write there so far.
        Path(folder).mkdir(parents=True, exist_ok=True)
        restic(place, *what, "--quiet", "--target", folder, *how)
        # A new server may have given the user another number. Before its first start there is none:
        # systemd gives it the whole folder then.
        subprocess.run(["chown", "-hR", f"{own['user']}:{own['user']}", "--", folder], capture_output=True)
    # Before any note says that they are back.
    flush(*map(Path, own["folders"]))


def put_back(place: Data, what: tuple[str, ...], folder: Path, how: tuple[str, ...], owner: os.stat_result) -> None:
    """Put files into a folder of an application that may run: what it can turn into a link, root does not write to.

    The engine only tells what differs, and restores that beside it. The application's own user moves it there.
    """
    found = differences(place, *what, "--target", str(folder), *how)
    gone = [each["item"] for each in found if each["action"] == "deleted"]
    with TemporaryDirectory(dir=NOTE.parent) as name:
        if patterns := wanted(found):
            Path(name, "patterns").write_text("".join(f"{each}\n" for each in patterns))
            beside, chosen = Path(name, "files"), ("--include-file", f"{name}/patterns")
            restic(place, *what, "--quiet", "--target", str(beside), *chosen)
        else:
            (beside := Path(name, "files")).mkdir()
        subprocess.run(["chown", "-hR", f"{owner.st_uid}:{owner.st_gid}", "--", str(beside)], check=True)
        as_owner(owner, beside, lambda: move_in(folder, gone, missing="--delete" not in how))


def differences(place: Data, *words: str) -> list[Data]:
    """Return what the engine would do to each file. Raises Failed."""
    done = run(place, *words, "--dry-run", "--json", "-vv")
    messages = [json.loads(line) for line in (done.stdout + done.stderr).splitlines() if line.startswith("{")]
    # It stumbles over a file where a directory was, and would go on.
    wrong = [
        each | {"action": "restored"} for each in messages if each["message_type"] == "error" and each.get("item")
    ]
    if done.returncode and not wrong:
        raise Failed(f"{place['place']}: {(done.stderr.strip() or 'no answer').splitlines()[-1]}")
    return [each for each in messages if each["message_type"] == "verbose_status"] + wrong


def wanted(found: list[Data]) -> list[str]:
    """Return patterns for what is to be restored; a directory with something in it would bring all of that."""
    parents = {str(parent) for each in found for parent in PurePath(each["item"]).parents}
    names = [each["item"] for each in found if each["action"] in ("restored", "updated")]
    # Patterns have no safe way to say these characters; one that fits too much brings what was there then anyway.
    return [re.sub(r"[^\w./-]", "?", each) for each in names if each not in parents]


def as_owner(owner: os.stat_result, folder: Path, work: Callable[[], None]) -> None:
    """Do something in a folder as somebody else, in a process of its own. Raises Failed with its reason."""
    reader, writer = os.pipe()
    if not (child := os.fork()):
        try:
            os.chdir(folder)
            os.setgroups([])
            os.setgid(owner.st_gid)
            os.setuid(owner.st_uid)
            work()
        except BaseException as error:
            os.write(writer, f"{type(error).__name__}: {error}"[:2000].encode(errors="replace"))
        finally:
            os._exit(0)
    os.close(writer)
    with os.fdopen(reader, errors="replace") as output:
        why = output.read()
    os.waitpid(child, 0)
    if why:
        raise Failed(f"the files cannot be put in place: {why}")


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
            target.mkdir(mode=stat.S_IMODE(Path(place, name).stat().st_mode))
        for name in (*files, *links):
            target = folder / place / name
            if not (missing and os.path.lexists(target)):
                # Also a link to one: it would be moved into that.
                if target.is_dir():
                    clear(target)
                shutil.move(Path(place, name), target)


def is_folder(path: Path) -> bool:
    """Return whether a path is a directory itself, and no link to one."""
    return path.is_dir() and not path.is_symlink()


def clear(path: Path) -> None:
    """Remove what is at a path, if anything is."""
    if is_folder(path):
        shutil.rmtree(path)
    else:
        path.unlink(missing_ok=True)


def words(seconds: float) -> str:
    """Return a moment as people read it."""
    return f"{datetime.fromtimestamp(seconds, UTC):%Y-%m-%d %H:%M:%S} UTC"
