"""Restoring the files of an application: to a new server, or at an operator's command."""

import math
import os
import time
from collections.abc import Iterable, Iterator
from contextlib import suppress
from dataclasses import replace
from datetime import UTC, datetime
from pathlib import Path, PurePath
from typing import NamedTuple

from holdfast.engines.backup.schedule import DAY_S, format_utc_second
from holdfast.host import commands
from holdfast.host.activity import DATA_STALL
from holdfast.host.errors import HostError
from holdfast.host.files import flush, make_folder
from holdfast.host.waiting import polls

from .backups import back_up, no_symlinks_wrapper, snapshots_differ, start_upkeep
from .placing import NoSpaceError, is_empty, list_differences, restore_via_staging
from .progress import (
    ROOT,
    has_complete_files,
    interrupted_folders,
    read_progress,
    set_restore_status,
    update_progress,
)
from .receipts import INCOMPLETE, REPAIRED, UNSIGNED
from .repository import (
    SHORT_LOCK_WAIT,
    UNDO,
    Listing,
    Snapshot,
    list_repositories,
    list_snapshots,
    lock_option,
    restic,
)
from .settings import Application, Repository, read_settings, repositories_in_folder

PROGRAM = "/usr/local/lib/holdfast/restic-files"
# How long a new server waits for an unreachable repository, which may be starting on another new host.
UNREACHABLE_TIMEOUT_S = 20.0
# A restore that is repeated within this time does not change which backup `--undo` restores.
REPEATED_WITHIN_S = DAY_S
# A repository, a backup in it, and the application with only those folders that are restored from that backup.
RestoreSource = tuple[Repository, Snapshot, Application]


class BackupChoice(NamedTuple):
    """A backup that was chosen for a restore, and the repository that holds it."""

    repository: Repository
    backup: Snapshot


def restore_initial_files(name: str, may_be_empty: bool = False) -> None:
    """On a new server, restore the empty folders of an application.

    With ``may_be_empty``, repositories that do not answer are ignored, so the folders may stay empty.
    Raises HostError if it is unknown whether backups exist, so that no empty folder is served or backed up.
    """
    application = read_settings().applications[name]
    empty_folders = tuple(
        folder for folder in application.folders if folder in interrupted_folders(name) or is_empty(Path(folder))
    )
    if empty_folders and (choice := find_newest_backup(name, may_be_empty)):
        sources = list(split_by_source(name, choice, replace(application, folders=empty_folders), math.inf))
        refuse_unverified(sources)
        set_restore_status(name, *empty_folders)
        notes = [note for source in sources for note in restore_folders(*source, only_missing=False, was_empty=True)]
        notes += add_newer_files(name, sources, math.inf, only_missing=False)
        backup_time = format_utc_second(choice.backup.started_at)
        message = f"the files of {name} were restored from the backup of {backup_time} on {choice.repository.label}"
        print(message, *notes, sep="; ")
    set_restore_status(name)
    # Start backups only after the last new application. They hold `host_lock` while they wait for repositories on
    # hosts that `apply` has not reached yet, and this step needs that lock for the next application.
    if all(map(has_complete_files, read_settings().applications)):
        start_upkeep()


def find_newest_backup(name: str, may_be_empty: bool) -> BackupChoice | None:
    """Return an application's newest backup; None if it has none, or an operator has rejected that backup.

    Raises HostError if a repository does not answer, unless ``may_be_empty`` is set.
    """
    for _ in polls(UNREACHABLE_TIMEOUT_S, 1.0):
        listings = list_repositories(read_settings().repositories_of(name))
        errors = [listing.error for listing in listings if listing.error]
        if not errors or may_be_empty:
            # A new server's clock may be behind, so backups dated in the future count too. Such a backup is preferred
            # only if it is more trustworthy, not because it is newer.
            choices = filter(None, (find_best_backup(name, listings, before) for before in (time.time(), math.inf)))
            best = max(choices, key=lambda choice: trust_rank(choice.backup), default=None)
            return None if best and (ROOT / f"reject-{best.backup.id}").exists() else best
    hint = f"to use only the other repositories, run this on {read_settings().host}: {PROGRAM} first {name} --empty"
    raise HostError(f"cannot determine whether {name} has files in these backups: {'; '.join(errors)}; {hint}")


def trust_rank(backup: Snapshot) -> tuple[bool, bool]:
    """Return a sort key that ranks signed backups above unsigned ones, and then complete above incomplete ones."""
    is_signed = backup.fault not in (UNSIGNED, REPAIRED)
    is_complete = backup.is_undo or backup.fault in ("", UNSIGNED)
    return is_signed, is_complete


def choice_rank(choice: BackupChoice) -> tuple[bool, bool, float]:
    """Return the sort key for choosing a backup: the most trustworthy backups win, and among those the newest."""
    return (*trust_rank(choice.backup), choice.backup.started_at)


def is_unverified(backup: Snapshot) -> bool:
    """Return whether a backup may be forged or damaged, and no operator has accepted it."""
    may_be_forged = (
        backup.fault == UNSIGNED and read_settings().applications[backup.application].has_untrusted_writers
    )
    return (may_be_forged or backup.fault == REPAIRED) and not (ROOT / f"accept-{backup.id}").exists()


def refuse_unverified(sources: Iterable[RestoreSource]) -> None:
    """Raise HostError if a restore would use a backup that `is_unverified`."""
    for repository, backup, _ in sources:
        if is_unverified(backup):
            raise HostError(
                f"backup {backup.id} of {format_utc_second(backup.started_at)} on {repository.label} {backup.fault}. "
                "(Backups made by Holdfast 1.0.0 are never signed.) If you trust this backup, run this command on "
                f"{read_settings().host}, and try again: touch {ROOT}/accept-{backup.id}; to let a new server start "
                f"with empty folders instead, run: touch {ROOT}/reject-{backup.id}"
            )


def add_newer_files(
    name: str, sources: Iterable[RestoreSource], latest_time: float, only_missing: bool, site_folder: str = ""
) -> Iterator[str]:
    """Add files from an incomplete backup that is newer than the restored one, but not newer than ``latest_time``.

    Yields notes for the operator. Raises HostError.
    """
    for repository, restored_backup, application in sources:
        candidates = repositories_in_folder(read_settings().repositories_of(name, repository.label), site_folder)
        incomplete = [
            BackupChoice(candidate, backup)
            for candidate in candidates
            for backup in list_snapshots(candidate)
            if restored_backup.started_at < backup.started_at <= latest_time
            if backup.application == name and backup.host == restored_backup.host
            if backup.fault == INCOMPLETE and not backup.is_undo
        ]
        if newest := max(incomplete, key=choice_rank, default=None):
            restore_folders(*newest, application, only_missing, delete=False)
            backup_time = format_utc_second(newest.backup.started_at)
            yield f"newer files are from the backup of {backup_time}, which {INCOMPLETE}"


def find_best_backup(
    name: str,
    listings: Iterable[Listing],
    latest_time: float,
    undo: bool = False,
    only_this_host: bool = False,
) -> BackupChoice | None:
    """Return an application's best backup (see `choice_rank`) up to ``latest_time``, and its repository.

    ``undo`` selects undo backups (made before restores) instead of regular ones. Unless ``only_this_host`` is set,
    other hosts' backups of the shared folders count too, because the application's hosts may have changed since.
    """
    host, application = read_settings().host, read_settings().applications.get(name)
    shared = set(application.shared_folders if application else ())
    candidates = (
        BackupChoice(listing.repository, snapshot)
        for listing in listings
        for snapshot in listing.snapshots
        if (snapshot.application, snapshot.is_undo) == (name, undo) and snapshot.started_at <= latest_time
        if snapshot.host == host or (not only_this_host and shared.intersection(snapshot.paths))
    )
    return max(candidates, key=choice_rank, default=None)


def split_by_source(
    name: str, choice: BackupChoice, application: Application, latest_time: float
) -> Iterator[RestoreSource]:
    """Yield the backups to restore from, each with the folders that it supplies.

    ``choice`` is the selected backup. If another host made it, it supplies only the shared folders. The other folders
    then come from the best backup that this host made.
    """
    if choice.backup.host == read_settings().host:
        yield (*choice, application)
        return
    shared_folders = tuple(folder for folder in application.folders if folder in application.shared_folders)
    yield (*choice, replace(application, folders=shared_folders))
    local_folders = tuple(folder for folder in application.folders if folder not in application.shared_folders)
    if not local_folders:
        return
    listings = list_repositories(read_settings().repositories_of(name))
    if local_choice := find_best_backup(name, listings, latest_time, choice.backup.is_undo, only_this_host=True):
        yield (*local_choice, replace(application, folders=local_folders))


def restore(name: str, target: str, only_missing: bool) -> None:
    """Back up an application's current files, then restore the files of an earlier backup. Raises HostError.

    ``target`` is a time in ISO 8601, "latest" or "undo". The suffix @FOLDER selects the backups of the site that uses
    this folder in the off-site storages.
    """
    application = read_settings().applications.get(name)
    if application is None:
        raise HostError(f"no files of {name} on this host")
    undo_times = read_progress().undo_saved_at
    target, _, site_folder = target.partition("@")
    if target == UNDO and name not in undo_times:
        raise HostError(f"the files of {name} were never restored here")
    keyword_times = {"latest": time.time(), UNDO: undo_times.get(name)}
    latest_time = keyword_times.get(target) or datetime.fromisoformat(target).timestamp()
    choice = resolve_target(name, target, latest_time, site_folder)
    repository, backup = choice
    sources = list(split_by_source(name, choice, application, latest_time))
    refuse_unverified(sources)
    # Save the current files even when resuming a restore, because the application may have received uploads since.
    undo_backup = save_undo_backup(name, repository, only_missing)
    saved_at, backup_time = time.time(), format_utc_second(backup.started_at)
    is_recent = saved_at - undo_times.get(name, 0) < REPEATED_WITHIN_S
    is_resumed = read_progress().interrupted_restore == name
    if undo_backup and not is_resumed and not snapshots_differ(repository, undo_backup, backup):
        update_progress(undo_saved_at=undo_times if is_recent else undo_times | {name: saved_at})
        finish_restore(name, f"nothing was restored: the files of {name} already match the backup of {backup_time}")
        return
    # `restic diff` cannot compare snapshots of different repositories, such as another site's or the common one. A
    # dry run then shows whether the files already match.
    is_repeated = is_recent and (is_resumed or (not undo_backup and all(matches_backup(*each) for each in sources)))
    # In two cases, the target of `--undo` must not change. An interrupted undo must find the same backup when it is
    # run again. And after a repeated restore, `--undo` must not bring back half-restored files.
    keeps_undo = target == UNDO or is_repeated
    update_progress(
        undo_saved_at=undo_times if keeps_undo else undo_times | {name: saved_at}, interrupted_restore=name
    )
    notes = [note for source in sources for note in restore_folders(*source, only_missing)]
    notes += add_newer_files(name, sources, latest_time, only_missing, site_folder)
    if is_resumed and not only_missing:
        moment = datetime.fromtimestamp(saved_at, UTC).isoformat()
        notes.append(
            f"to get back files uploaded since the interrupted restore, restore with --missing --to {moment}"
        )
    set_restore_status(name)
    if target == UNDO:
        update_progress(undo_saved_at=undo_times | {name: saved_at})
    action = "compared with" if only_missing else "restored from"
    message = f"the files of {name} were {action} the backup of {backup_time} on {repository.label}"
    finish_restore(name, "; ".join((message, *notes)))


def resolve_target(name: str, target: str, latest_time: float, site_folder: str) -> BackupChoice:
    """Return the backup for ``target``. If that is a time, undo backups are candidates too. Raises HostError."""
    listings = list_repositories(repositories_in_folder(read_settings().repositories_of(name), site_folder))
    regular_backup = None if target == UNDO else find_best_backup(name, listings, latest_time)
    undo_backup = None if target == "latest" else find_best_backup(name, listings, latest_time, undo=True)
    if choices := [choice for choice in (regular_backup, undo_backup) if choice]:
        return max(choices, key=choice_rank)
    errors = "".join(f"; {listing.error}" for listing in listings if listing.error)
    raise HostError(f"none of the backups of {name}'s files for this host is that old{errors}")


def save_undo_backup(name: str, repository: Repository, only_missing: bool) -> Snapshot | None:
    """Back up the current files to every repository; return the snapshot in ``repository``, if it was made.

    Raises HostError if all repositories fail. With ``only_missing`` that is no error, because the restore will
    overwrite nothing.
    """
    repositories = read_settings().file_repositories
    failures = back_up(name, repositories, UNDO, lock_wait=SHORT_LOCK_WAIT)
    if len(failures) == len(repositories) and not only_missing:
        raise HostError(f"the current files cannot be saved, so nothing was changed: {'; '.join(failures.values())}")
    destinations = [read_settings().destination_of(name, common) for common in repositories]
    if repository.label in failures or repository not in destinations:
        return None
    choice = find_best_backup(name, list_repositories([repository]), time.time(), undo=True, only_this_host=True)
    return choice.backup if choice else None


def matches_backup(repository: Repository, backup: Snapshot, application: Application) -> bool:
    """Return whether a restore would add, change and delete no file. Raises HostError."""
    arguments = (lock_option(repository), "restore", "--overwrite=always", "--delete")
    return all(
        # restic reports directories and links as "restored" even if they already exist.
        change.action in ("unchanged", "restored") and os.path.lexists(folder + change.item)
        for folder in application.folders
        if folder in backup.paths
        for change in list_differences(repository, *arguments, f"{backup.id}:{folder}", "--target", folder)
    )


def finish_restore(name: str, message: str) -> None:
    """Record that a restore has ended, and print ``message``."""
    update_progress(interrupted_restore="", restored_at=read_progress().restored_at | {name: time.time()})
    print(message)


def path_before_sharing(folder: str, application: Application, paths: Iterable[str]) -> str:
    """Return the path that a shared folder had before it was shared, if a backup's ``paths`` include it; else "".

    A shared folder is named APPLICATION+FOLDER, or just APPLICATION if FOLDER has the same name as the mount point.
    """
    if folder not in application.shared_folders or folder in application.volumes:
        return ""
    state_dir = f"/var/lib/{application.user}/"
    name = PurePath(folder).name.partition("+")[2].replace("+", "/")
    pattern = state_dir + name if name else Path(folder).parent.name
    for path in paths:
        if path.startswith(state_dir) and path not in application.folders and PurePath(path).match(pattern):
            return path
    return ""


def restore_volume(
    repository: Repository,
    restore_args: tuple[str, ...],
    folder: Path,
    options: tuple[str, ...],
    application: Application,
) -> None:
    """Restore the folder of a container's volume. Raises HostError.

    The files keep their owners: a container has the same IDs on every host.
    """
    if not folder.is_dir():
        if str(folder) in application.shared_folders:
            raise HostError(f"{folder} is missing: holdfast status shows why")
        make_folder(folder, 0o700)
    wrapper = no_symlinks_wrapper(application)
    if is_empty(folder):
        # No container uses the volume yet, and a new server may lack the space for a staged copy.
        restic(repository, *restore_args, "--quiet", "--target", str(folder), *options, wrapper=wrapper)
    else:
        restore_via_staging(repository, restore_args, folder, options, folder.stat(), volume_wrapper=wrapper)


def restore_folders(
    repository: Repository,
    backup: Snapshot,
    application: Application,
    only_missing: bool,
    was_empty: bool = False,
    delete: bool = True,
) -> list[str]:
    """Restore an application's folders from a backup; return notes for the operator. Raises HostError.

    - ``only_missing``: leave existing files untouched.
    - ``was_empty``: any files in the folders come from an interrupted restore, and may be half written.
    - ``delete``: remove the files that the backup lacks.
    """
    state_dir, notes = Path("/var/lib", application.user), list[str]()
    for folder in application.folders:
        backup_path = folder if folder in backup.paths else path_before_sharing(folder, application, backup.paths)
        if not backup_path:
            notes.append(f"{folder} is not in that backup, and was left unchanged")
            continue
        options: tuple[str, ...] = ("--overwrite=never",) if only_missing else ("--overwrite=always",)
        if delete and not only_missing:
            options += ("--delete",)
        if backup_path != folder:
            # The backup dates from before the folder was shared, so it has the files of one host only. Delete
            # nothing, because the files that it lacks may come from other hosts.
            options = ("--overwrite=always" if was_empty else "--overwrite=never",)
            notes.append(
                f"{backup_path} was not shared at that time, so only missing files were restored, "
                f"from the copy that {backup.host} had"
            )
        # Holes in sparse files took no space when they were backed up, and must not fill the disk now.
        restore_args = (lock_option(repository), "restore", "--sparse", f"{backup.id}:{backup_path}")
        if only_missing:
            changes = list_differences(repository, *restore_args, "--target", folder, *options)
            count = len({change.item for change in changes if not os.path.lexists(folder + change.item)})
            notes.append(f"files restored in {folder}: {count}" if count else f"nothing was restored in {folder}")
        if folder in application.volumes:
            restore_volume(repository, restore_args, Path(folder), options, application)
            continue
        bulk_load = application.bulk_load_command if folder in application.shared_folders else ()
        if state_dir.exists() and (owner := state_dir.lstat()).st_uid:
            restore_via_staging(repository, restore_args, Path(folder), options, owner, bulk_load, backup.data_bytes)
            continue
        # The application has never run on this host. But its other hosts may be writing to a shared
        # folder, so such a folder is still restored through a staging folder, if there is space for that.
        if bulk_load:
            with suppress(NoSpaceError):
                restore_via_staging(
                    repository, restore_args, Path(folder), options, Path(folder).stat(), bulk_load, backup.data_bytes
                )
                continue
        # Restore in place: a new server may lack the space for a staged copy of the whole folder.
        Path(folder).mkdir(parents=True, exist_ok=True)
        wrapper = no_symlinks_wrapper(application)
        restic(repository, *restore_args, "--quiet", "--target", folder, *options, wrapper=wrapper)
        # Set the owner, because the user may have another UID on a new server. A failure is ignored: the user does
        # not exist before the application's first start, and systemd sets the folder's owner at that start.
        chown = ("chown", "-hR", f"{application.user}:{application.user}", "--", folder)
        commands.run((*no_symlinks_wrapper(application), *chown), DATA_STALL)
    # The files must be on disk before a state file records them as restored.
    flush(*map(Path, application.folders))
    return notes
