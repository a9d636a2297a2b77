"""Restoring the files of an application: to a new server, or at an operator's command."""

import math
import os
import time
from collections.abc import Iterable, Iterator
from contextlib import suppress
from dataclasses import replace
from datetime import UTC, datetime
from pathlib import Path, PurePath

from holdfast.host import commands
from holdfast.host.activity import DATA_STALL
from holdfast.host.errors import Failed
from holdfast.host.files import flush
from holdfast.host.waiting import polls
from holdfast.model.backup_schedule import DAY_S, utc

from .backups import back_up, differ, start_upkeep, without_links
from .placing import NoSpaceError, differences, is_empty, put_back
from .progress import ROOT, interrupted, mark, progress, record
from .receipts import INCOMPLETE, REPAIRED, UNSIGNED
from .repository import SHORT_LOCK_WAIT, UNDO, Listing, Snapshot, listings, lock_option, restic, snapshots
from .settings import Application, Repository, in_folder, settings

PROGRAM = "/usr/local/lib/holdfast/restic-files"
# How long a new server waits for a silent repository: one on another new host is only just starting.
SILENT_TIMEOUT_S = 20.0
# For so long, a restore that is given again leaves the state that --undo returns to as it is.
REPEATED_WITHIN_S = DAY_S
# A backup, and the folders that are restored from it.
Part = tuple[Repository, Snapshot, Application]


def first(name: str, may_be_empty: bool = False) -> None:
    """On a new server, restore the empty folders of an application.

    Raises Failed while nobody can know whether it had files: it must not serve, or back up, an empty folder then.
    """
    own = settings().applications[name]
    lacking = tuple(each for each in own.folders if each in interrupted(name) or is_empty(Path(each)))
    if lacking and (found := last_backup(name, may_be_empty)):
        parts = list(parts_of(name, found, replace(own, folders=lacking), math.inf))
        refuse_unverified(parts)
        mark(name, *lacking)
        notes = [note for each in parts for note in restore_folders(*each, missing=False, was_empty=True)]
        notes += add_newer_files(name, parts, math.inf, missing=False)
        print(f"the files of {name} are those of {utc(found[1].begun)}, from {found[0].place}", *notes, sep="; ")
    mark(name)
    start_upkeep()


def last_backup(name: str, may_be_empty: bool) -> tuple[Repository, Snapshot] | None:
    """Return an application's newest backup; None when every repository says that it has none. Raises Failed."""
    for _ in polls(SILENT_TIMEOUT_S, 1.0):
        answers = listings(settings().places)
        silent = [each.error for each in answers if each.error]
        if not silent or may_be_empty:
            # The clock of a new server may be behind all backups.
            choices = filter(None, (newest_of(name, answers, before) for before in (time.time(), math.inf)))
            found = max(choices, key=lambda choice: preference(choice[1])[:-1], default=None)
            return None if found and (ROOT / f"reject-{found[1].id}").exists() else found
    way = f"to go on with what the others have, run this on {settings().host}: {PROGRAM} first {name} --empty"
    raise Failed(f"nobody knows whether {name} has files in these backups: {'; '.join(silent)}; {way}")


def preference(backup: Snapshot) -> tuple[bool, bool, float]:
    """Return what backups are chosen by: signed before unsigned, then complete before incomplete, then the newest."""
    return backup.fault not in (UNSIGNED, REPAIRED), backup.undo or backup.fault in ("", UNSIGNED), backup.begun


def is_unverified(backup: Snapshot) -> bool:
    """Tell whether a backup may be forged or damaged, and no operator has accepted it."""
    may_be_forged = backup.fault == UNSIGNED and settings().applications[backup.application].has_outsiders
    return (may_be_forged or backup.fault == REPAIRED) and not (ROOT / f"accept-{backup.id}").exists()


def refuse_unverified(parts: Iterable[Part]) -> None:
    """Raise Failed if a restore would use a backup that `is_unverified`."""
    for repository, backup, _ in parts:
        if is_unverified(backup):
            raise Failed(
                f"backup {backup.id} of {utc(backup.begun)} on {repository.place} {backup.fault}. If you trust it "
                f"(version 1.0.0 signed none), run this on {settings().host}, and try again: touch "
                f"{ROOT}/accept-{backup.id}; a new server starts empty after: touch {ROOT}/reject-{backup.id}"
            )


def add_newer_files(name: str, parts: Iterable[Part], before: float, missing: bool) -> Iterator[str]:
    """Lay the newest incomplete backup since the restored one over it; yield remarks. Raises Failed."""
    for repository, restored, own in parts:
        later = (backup for backup in snapshots(repository) if restored.begun < backup.begun <= before)
        wanted = (name, restored.host, False, INCOMPLETE)
        incomplete = [
            backup for backup in later if (backup.application, backup.host, backup.undo, backup.fault) == wanted
        ]
        if incomplete:
            restore_folders(repository, incomplete[-1], own, missing, delete=False)
            yield f"newer files are from the backup of {utc(incomplete[-1].begun)}, which {INCOMPLETE}"


def newest_of(
    name: str, answers: Iterable[Listing], before: float, undo: bool = False, own: bool = False
) -> tuple[Repository, Snapshot] | None:
    """Return the best backup (see `preference`) of an application that began before a time, and its repository.

    ``undo``: only backups of what a restore has replaced; else only the others. ``own``: only those of this host;
    else also those of its shared folders, which another host may have made before the hosts changed.
    """
    host, known = settings().host, settings().applications.get(name)
    shared = set(known.shared if known else ())
    found = (
        (listing.repository, each)
        for listing in answers
        for each in listing.snapshots
        if (each.application, each.undo) == (name, undo) and each.begun <= before
        if each.host == host or (not own and shared.intersection(each.paths))
    )
    return max(found, key=lambda pair: preference(pair[1]), default=None)


def parts_of(name: str, found: tuple[Repository, Snapshot], own: Application, before: float) -> Iterator[Part]:
    """Yield which folders come from which backup: from that of another host only the shared ones."""
    if found[1].host == settings().host:
        yield (*found, own)
        return
    yield (*found, replace(own, folders=tuple(each for each in own.folders if each in own.shared)))
    local = tuple(each for each in own.folders if each not in own.shared)
    if local and (mine := newest_of(name, listings(settings().places), before, found[1].undo, own=True)):
        yield (*mine, replace(own, folders=local))


def restore(name: str, target: str, missing: bool) -> None:
    """Restore the files of an application, after a backup of what is there now. Raises Failed."""
    own = settings().applications.get(name)
    if own is None:
        raise Failed(f"no files of {name} on this host")
    undo, (target, _, folder) = progress().undo, target.partition("@")
    if target == UNDO and name not in undo:
        raise Failed(f"the files of {name} were never restored here")
    until = {"latest": time.time(), UNDO: undo.get(name)}.get(target) or datetime.fromisoformat(target).timestamp()
    repository, backup = found = backup_for(name, target, until, folder)
    parts = list(parts_of(name, found, own, until))
    refuse_unverified(parts)
    # Also after an interrupted restore: the application has taken uploads since.
    saved = save(name, repository, missing)
    saved_at = time.time()
    is_recent = saved_at - undo.get(name, 0) < REPEATED_WITHIN_S
    is_resumed = progress().unfinished == name
    if saved and not folder and not is_resumed and not differ(repository, saved, backup):
        record(undo=undo if is_recent else undo | {name: saved_at})
        finish(name, f"nothing was restored: the files of {name} are those of {utc(backup.begun)} already")
        return
    # `restic diff` cannot compare across repositories.
    is_repeated = is_recent and (is_resumed or (folder and all(is_in_place(*each) for each in parts)))
    # An undo that is given again must find the same backup. What an interrupted restore left is no state to undo to.
    stays = target == UNDO or is_repeated
    record(undo=undo if stays else undo | {name: saved_at}, unfinished=name)
    notes = [note for each in parts for note in restore_folders(*each, missing)]
    notes += add_newer_files(name, parts, until, missing)
    if is_resumed and not missing:
        moment = datetime.fromtimestamp(saved_at, UTC).isoformat()
        notes.append(f"uploads since the interrupted restore come back with --missing --to {moment}")
    mark(name)
    if target == UNDO:
        record(undo=undo | {name: saved_at})
    what = f"the files of {name} {'were compared with' if missing else 'are'} those of {utc(backup.begun)}"
    finish(name, "; ".join((f"{what}, from {repository.place}", *notes)))


def backup_for(name: str, target: str, until: float, folder: str) -> tuple[Repository, Snapshot]:
    """Return the backup that a target means; a time may also mean what a restore has saved. Raises Failed."""
    answers = listings(in_folder(settings().places, folder))
    kinds = {"latest": (False,), UNDO: (True,)}.get(target, (False, True))
    if found := [each for undo in kinds if (each := newest_of(name, answers, until, undo))]:
        return max(found, key=lambda pair: preference(pair[1]))
    errors = "".join(f"; {each.error}" for each in answers if each.error)
    raise Failed(f"found no backup of the files of {name} on this host that is that old{errors}")


def save(name: str, repository: Repository, missing: bool) -> Snapshot | None:
    """Back up what is there now to every repository; return the snapshot in one of them.

    Raises Failed when none takes it, unless only ``missing`` files are restored: nothing is lost then.
    """
    every = settings().places
    failures = back_up(name, every, UNDO, wait=SHORT_LOCK_WAIT)
    if len(failures) == len(every) and not missing:
        raise Failed(f"what is there now cannot be saved, so nothing was changed: {'; '.join(failures.values())}")
    found = (
        None if repository.place in failures else newest_of(name, listings([repository]), time.time(), True, own=True)
    )
    return found[1] if found else None


def is_in_place(repository: Repository, backup: Snapshot, own: Application) -> bool:
    """Tell whether a restore would add, change and delete no file. Raises Failed."""
    how = (lock_option(repository), "restore", "--overwrite=always", "--delete")
    return all(
        # Directories and links are always "restored".
        each.action in ("unchanged", "restored") and os.path.lexists(folder + each.item)
        for folder in own.folders
        if folder in backup.paths
        for each in differences(repository, *how, f"{backup.id}:{folder}", "--target", folder)
    )


def finish(name: str, what: str) -> None:
    """Record that a restore has ended, and say how."""
    record(unfinished="", restored=progress().restored | {name: time.time()})
    print(what)


def before_sharing(folder: str, own: Application, paths: Iterable[str]) -> str:
    """Return the path that a shared folder had as this host's own, or "". `model/folders.py` makes their names."""
    name, state = PurePath(folder).name.partition("+")[2].replace("+", "/"), f"/var/lib/{own.user}/"
    former = (each for each in paths if folder in own.shared and each.startswith(state) and each not in own.folders)
    return next(
        (each for each in former if PurePath(each).match(state + name if name else Path(folder).parent.name)), ""
    )


def restore_folders(
    repository: Repository,
    backup: Snapshot,
    own: Application,
    missing: bool,
    was_empty: bool = False,
    delete: bool = True,
) -> list[str]:
    """Put the files of a backup in place, or only the ``missing`` ones; return remarks on that. Raises Failed.

    ``was_empty``: what the folders have is from an interrupted restore, and may be half written.
    ``delete``: remove the files that the backup lacks.
    """
    state, notes = Path("/var/lib", own.user), list[str]()
    for folder in own.folders:
        if not (source := folder if folder in backup.paths else before_sharing(folder, own, backup.paths)):
            notes.append(f"but that backup lacks {folder}, which is unchanged")
            continue
        how: tuple[str, ...] = ("--overwrite=never",) if missing else ("--overwrite=always",)
        if delete and not missing:
            how += ("--delete",)
        if source != folder:
            # What this backup lacks may be the files of other hosts.
            how = ("--overwrite=always" if was_empty else "--overwrite=never",)
            notes.append(f"but {source} was not shared then: only missing files that {backup.host} had are back")
        # Holes took no room when they were backed up, and must not fill the disk now.
        what = (lock_option(repository), "restore", "--sparse", f"{backup.id}:{source}")
        if missing:
            found = differences(repository, *what, "--target", folder, *how)
            count = sum(not os.path.lexists(folder + item) for item in {each.item for each in found})
            notes.append(f"restored in {folder}: {count}" if count else f"nothing was restored in {folder}")
        bulk_load = own.bulk_load if folder in own.shared else ()
        if state.exists() and (owner := state.lstat()).st_uid:
            put_back(repository, what, Path(folder), how, owner, bulk_load, backup.data_bytes)
            continue
        # The application has never run here, but writes to a shared folder from other hosts.
        if bulk_load:
            with suppress(NoSpaceError):
                put_back(repository, what, Path(folder), how, Path(folder).stat(), bulk_load, backup.data_bytes)
                continue
        # In place: a new server may have no room for the whole folder beside it.
        Path(folder).mkdir(parents=True, exist_ok=True)
        restic(repository, *what, "--quiet", "--target", folder, *how, by=without_links(own))
        # A new server may have given the user another number. Before its first start there is none:
        # systemd gives it the whole folder then.
        commands.run((*without_links(own), "chown", "-hR", f"{own.user}:{own.user}", "--", folder), DATA_STALL)
    # Before any record says that they are back.
    flush(*map(Path, own.folders))
    return notes
