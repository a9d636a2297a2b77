"""Backups of applications' files: making and verifying them."""

import json
import shutil
import time
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from pathlib import Path

from holdfast.config.options.volumes import CONTENTS
from holdfast.engines.backup.schedule import DAY_S, WEEK_S, is_due
from holdfast.host import commands, records
from holdfast.host.activity import DATA_STALL
from holdfast.host.errors import HostError
from holdfast.host.restore_tests import RestoreTest, record_attempt

from . import local_copy, receipts
from .placing import BULK_LOAD_FOLDER
from .progress import ROOT
from .repository import (
    FALLBACK_SUFFIX,
    INCOMPLETE,
    UNDO,
    Snapshot,
    check_data,
    check_result,
    exists,
    list_snapshots,
    parent_file,
    prepare,
    restic,
    run,
)
from .settings import Application, LocalCopy, Repository, read_settings
from .sqlite_view import BackupView, consistent_view

UNIT = "restic-upkeep.service"
STOP_TIMEOUT_S = 600.0
# The last verification of each repository. These results have a file of their own: the state file of `progress.py`
# may be written only under `host_lock`, and a verification takes too long to hold that lock.
CHECKS_FILE = ROOT / "checks.json"
# The tag that holds a backup's `inode_fingerprint`.
INODES_TAG = "inodes"
# Subfolders that backups exclude. They hold files that a restore or an import has not put in place yet.
STAGING_FOLDERS = (BULK_LOAD_FOLDER, ".import-new")
# Runs a command with symlinks disabled in some folders. Arguments: FOLDER… -- COMMAND…
NO_SYMLINKS_SCRIPT = (
    'until [ "$1" = -- ]; do mount --rbind -o nosymfollow=recursive "$1" "$1"; shift; done; shift; exec "$@"'
)


def back_up(name: str, repositories: Sequence[Repository], *tags: str, lock_wait: str) -> dict[str, str]:
    """Back up the files of the application ``name``; return the failures by repository.

    ``lock_wait`` is restic's ``--retry-lock`` option, which says how long to wait for a locked repository.
    """
    failures = prepare_all(repositories)
    ready_repositories = [repository for repository in repositories if repository.label not in failures]
    errors = back_up_to(name, ready_repositories, *tags, lock_wait=lock_wait)
    return failures | {label: str(error) for label, error in errors.items()}


def prepare_all(repositories: Sequence[Repository]) -> dict[str, str]:
    """Make repositories ready for backups; return the failures."""
    failures = dict[str, str]()
    for repository in repositories:
        try:
            prepare(repository)
        except HostError as error:
            failures[repository.label] = str(error)
    return failures


def back_up_to(
    name: str, repositories: Sequence[Repository], *tags: str, lock_wait: str, overdue_after_s: float | None = None
) -> dict[str, HostError]:
    """Back up an application to the locations of the prepared common ``repositories``; return the failures.

    Shared folders are usually backed up by one host only. If ``overdue_after_s`` is given, and that host has made no
    backup for that long, this host backs them up instead.
    """
    application, failures = read_settings().applications[name], dict[str, HostError]()
    for repository in repositories:
        try:
            destination = read_settings().destination_of(name, repository)
            if destination != repository:
                prepare(destination)
            back_up_one(application, read_settings().host, destination, lock_wait, (name, *tags))
            if application.fallback_folders and overdue_after_s is not None:
                back_up_as_fallback(name, destination, lock_wait, overdue_after_s)
        except HostError as error:
            failures[repository.label] = error
    return failures


def back_up_one(
    application: Application, host: str, repository: Repository, lock_wait: str, tags: Sequence[str]
) -> None:
    """Back up the existing folders of an application. The first tag is the application's name. Raises HostError."""
    if any(Path(folder).is_dir() for folder in application.folders):
        # A database that cannot be copied must not prevent the restore that would replace it.
        with consistent_view(application, no_symlinks_wrapper(application), may_fail=UNDO in tags[1:]) as view:
            back_up_view(application, view, host, repository, lock_wait, tags)


def back_up_view(
    application: Application, view: BackupView, host: str, repository: Repository, lock_wait: str, tags: Sequence[str]
) -> None:
    """Do the work of `back_up_one`, reading the folders through ``view``. Raises HostError."""
    folders = [folder for folder in application.folders if Path(folder).is_dir()]
    name, tag_list = tags[0], ",".join(tags)
    if application.shared_folders:
        tag_list += f",{INODES_TAG}={inode_fingerprint(application)}"
    # restic's initial scan of the folders is skipped, because it only feeds a progress bar.
    options = ("--no-scan", f"--exclude-larger-than={largest_disk_bytes(folders)}", "--host", host, "--tag", tag_list)
    # The files of a container's volume are in a subfolder.
    file_roots = (f"{folder}/{CONTENTS}" if folder in application.volumes else folder for folder in folders)
    excludes = [f"--exclude={root}/{subfolder}" for root in file_roots for subfolder in STAGING_FOLDERS]
    arguments = (lock_wait, "backup", "--json", "--quiet", *options, *excludes, *view.options, *folders)
    parent_id_file = parent_file(repository, name, host)
    # Shared folders are network mounts. If this host stores a copy of them on its own disk, the backup reads that
    # copy, which is faster. One backup a day reads the mount instead, so that backups do not depend on a single disk.
    may_read_copy = application.shared_folders and not local_copy.must_read_mount(parent_id_file)
    if may_read_copy and (copy := find_current_copy(application)):
        # The local copy and the mount differ in inodes and times, so each needs its own parent snapshot.
        started_at, local_parent_id_file = time.time(), parent_file(repository, name, f"{host} local")
        wrapper = local_copy.bind_mount_wrapper(copy, view.wrapper)
        result, snapshot_id = make_snapshot(repository, arguments, wrapper, local_parent_id_file)
        # Only a snapshot with a signed receipt (see `receipts.py`) counts as a backup. An unreliable one gets none.
        if is_complete_read(repository, result) and local_copy.is_reliable(copy, repository, snapshot_id, started_at):
            sign_snapshot(repository, lock_wait, name, result, snapshot_id)
            return
    result, snapshot_id = make_snapshot(repository, arguments, view.wrapper, parent_id_file)
    sign_snapshot(repository, lock_wait, name, result, snapshot_id)


def is_complete_read(repository: Repository, result: commands.Result) -> bool:
    """Return whether a backup of the local copy has saved every file; if not, print why."""
    try:
        check_result(repository, result)
    except HostError as error:
        print(f"the shared files are read again through their mount: {error}")
        return False
    return True


def find_current_copy(application: Application) -> LocalCopy | None:
    """Return this host's copy of an application's shared folders, or None if it is absent or outdated."""
    copy = read_settings().local_copy if application.shared_folders else None
    return copy if copy and local_copy.is_current(copy) else None


def make_snapshot(
    repository: Repository, arguments: Sequence[str], wrapper: tuple[str, ...], parent_id_file: Path
) -> tuple[commands.Result, str]:
    """Run a backup; return its result and the id of the new snapshot, or "" if none was made. Raises HostError.

    ``parent_id_file`` holds the id of the previous snapshot, and receives the id of the new one.
    """
    run_backup = partial(run, repository, *arguments, wrapper=wrapper)
    # restic takes unchanged files from a parent snapshot. Name the parent explicitly, or restic might choose a
    # snapshot that a compromised host has forged. With --force, restic uses no parent.
    parent = records.read_or(str, parent_id_file, "")
    # Drop the last digit of the id. Given a full id, restic would load the snapshot from its cache. Given a prefix,
    # it searches the repository, and so notices if the repository has lost the snapshot.
    result = run_backup(f"--parent={parent[:-1]}" if parent else "--force")
    if parent and not result.stdout and parent[:8] in result.stderr:
        # The repository has lost that snapshot.
        result = run_backup("--force")
    # restic saves a snapshot even if it could not read all files.
    if result.exit_code not in (0, INCOMPLETE):
        return result, ""
    snapshot_id = json.loads(result.stdout.splitlines()[-1])["snapshot_id"]
    records.write(parent_id_file, snapshot_id)
    return result, snapshot_id


def sign_snapshot(
    repository: Repository, lock_wait: str, name: str, result: commands.Result, snapshot_id: str
) -> None:
    """Add a receipt, signed with the key of the application ``name``, if a snapshot was made.

    Raises HostError unless the snapshot is complete.
    """
    is_complete = False
    try:
        check_result(repository, result)
        is_complete = True
    finally:
        if snapshot_id:
            add_receipt(repository, lock_wait, receipts.sign(name, snapshot_id, is_complete=is_complete))


def add_receipt(repository: Repository, lock_wait: str, tags: Mapping[str, str]) -> None:
    """Store a receipt, which is a snapshot without data that carries these tags. Raises HostError.

    The receipt is dated in the year 2000, so that restic never selects it as the "latest" snapshot.
    """
    tag_list = ",".join(f"{name}={value}" for name, value in tags.items())
    options = ("--quiet", "--force", "--host=receipts", "--time=2000-01-01 00:00:00", f"--tag={tag_list}")
    restic(repository, lock_wait, "backup", *options, "--stdin-from-command", "--", "echo")


def largest_disk_bytes(folders: Sequence[str]) -> int:
    """Return the size of the largest disk that holds one of the folders. Raises HostError.

    Backups exclude files above this size. A file that is larger than the whole disk must be sparse, and reading it
    may take days.
    """
    try:
        return max(shutil.disk_usage(folder).total for folder in folders)
    except OSError as error:
        raise HostError(str(error)) from None


def find_oversized_file(application: Application) -> str:
    """Return the path of one file that backups exclude because of its size, or "" if none is found."""
    with suppress(HostError):
        if folders := [folder for folder in application.folders if Path(folder).is_dir()]:
            find = ("find", *folders, "-type", "f", "-size", f"+{largest_disk_bytes(folders)}c", "-print0", "-quit")
            copy = find_current_copy(application)
            wrapper = no_symlinks_wrapper(application)
            if copy:
                wrapper = local_copy.bind_mount_wrapper(copy, wrapper)
            return commands.run((*wrapper, *find), DATA_STALL).stdout.removesuffix("\0")
    return ""


def no_symlinks_wrapper(application: Application) -> tuple[str, ...]:
    """Return a command prefix that disables symlinks in all folders that the application can write to.

    Otherwise the application could make root read or write any path, by replacing a directory with a symlink.
    """
    volumes = (folder for folder in application.volumes if folder in application.folders)
    folders = dict.fromkeys((f"/var/lib/{application.user}", *application.shared_folders, *volumes))
    writable_folders = [folder for folder in folders if Path(folder).is_dir()]
    return ("unshare", "--mount", "sh", "-ec", NO_SYMLINKS_SCRIPT, "-", *writable_folders, "--")


def back_up_as_fallback(name: str, repository: Repository, lock_wait: str, overdue_after_s: float) -> None:
    """Back up an application's shared folders if their usual host has not done so for ``overdue_after_s``.

    The usual host is the application's first host. It must have backed up these same folders at least once. Until
    then they may be newly created, and still empty or half restored.

    An ``overdue_after_s`` of 0 demands a backup now; it is then an error if the usual host has never made one.
    Raises HostError.
    """
    application = read_settings().applications[name]
    shared_folders_only = Application(
        application.fallback_folders, application.user, application.fallback_folders, volumes=application.volumes
    )
    end_times = [
        backup.ended_at
        for backup in select_file_backups(list_snapshots(repository))
        if backup.application == name and not backup.is_undo and not backup.is_fallback_backup
        if backup.tags.get(INODES_TAG) == inode_fingerprint(shared_folders_only)
    ]
    if not end_times and not overdue_after_s:
        raise HostError(
            f"{repository.label}: only the first host of {name} can make the first backup of its shared files"
        )
    if end_times and max(end_times) <= time.time() - overdue_after_s:
        back_up_one(shared_folders_only, read_settings().host + FALLBACK_SUFFIX, repository, lock_wait, (name,))


def inode_fingerprint(application: Application) -> str:
    """Return a fingerprint that changes when a shared folder is recreated. It is the same on every host."""
    return "-".join(
        str(Path(folder).stat().st_ino) if Path(folder).is_dir() else "none"
        for folder in sorted(application.shared_folders)
    )


def count_backed_up_files(all_snapshots: Sequence[Snapshot], host: str, now: float) -> dict[str, tuple[int, int]]:
    """Return, by application, the file count of a host's newest backup and the highest count within a week."""
    file_counts: dict[str, tuple[int, int]] = {}
    for backup in select_file_backups(all_snapshots):
        if backup.host == host and not backup.is_undo and now - backup.ended_at < WEEK_S:
            _, peak_count = file_counts.get(backup.application, (0, 0))
            file_counts[backup.application] = backup.file_count, max(peak_count, backup.file_count)
    return file_counts


def stop_upkeep() -> None:
    """Stop the running backup, so that a restore does not have to wait for it."""
    commands.systemctl("stop", UNIT, timeout_s=STOP_TIMEOUT_S)


def start_upkeep() -> None:
    """Start the backup unit, which retries until the backups succeed."""
    commands.systemctl("start", "--no-block", UNIT)


def read_checks() -> dict[str, RestoreTest]:
    """Return the last verification of each repository."""
    return records.read_or(dict[str, RestoreTest], CHECKS_FILE, {})


def verify_if_due() -> None:
    """Verify the repositories that this host maintains: once a week, and daily after a failure."""
    for repository in read_settings().all_repositories:
        previous = read_checks().get(repository.name, RestoreTest())
        period_s = DAY_S if previous.failure_reason else WEEK_S
        # Only a sample of an off-site repository is read. The sample's number changes only after a success, so a
        # sample that has failed is read again until it passes. Moving on to the next sample would hide the damage.
        sample_number = int(previous.last_passed_at // WEEK_S)
        check = partial(verify, repository, sample_number)
        if not repository.is_maintained_here or not is_due(time.time(), previous.started_at, period_s):
            continue
        try:
            if exists(repository):
                result = record_attempt(check, previous)
                # Confirm a new failure, because restic also reports a lost connection or concurrent prune as damage.
                if result.failure_reason and not previous.failure_reason and exists(repository):
                    result = record_attempt(check, previous)
                records.write(CHECKS_FILE, read_checks() | {repository.name: result})
        except HostError as error:
            # The repository is unreachable, not damaged. The next backup reports that. Check again in an hour.
            print(error)


def verify(repository: Repository, sample: int) -> str:
    """Check the data of a repository and return "verified". Raises HostError if it is damaged.

    ``sample`` selects the part of an off-site repository that is read.
    """
    try:
        check_data(repository, sample)
    except HostError as error:
        raise HostError(f"restic check finds damage: {error}") from None
    return "verified"


def select_file_backups(all_snapshots: Sequence[Snapshot]) -> list[Snapshot]:
    """Return the file backups in ``all_snapshots``, which must be sorted oldest first.

    Version 1.0.0 did not sign backups, so unsigned snapshots are accepted until an application's first signed
    backup. A later unsigned snapshot is forged or unfinished, and is left out.
    """
    backups, signed_applications = [], set[str]()
    for snapshot in filter(lambda snapshot: snapshot.application, all_snapshots):
        is_signed = snapshot.fault in ("", receipts.INCOMPLETE)
        if is_signed:
            signed_applications.add(snapshot.application)
        if snapshot.fault != receipts.UNSIGNED:
            backups.append(snapshot)
        elif snapshot.application not in signed_applications:
            backups.append(replace(snapshot, fault=""))
    return backups


def snapshots_differ(repository: Repository, current_files: Snapshot, backup: Snapshot) -> bool:
    """Return whether two snapshots differ in their set of files or in a file's content."""
    stdout = restic(repository, "diff", "--json", "--no-lock", current_files.id, backup.id)
    summary = json.loads(stdout.splitlines()[-1])
    counts = (summary[change][kind] for change in ("added", "removed") for kind in ("files", "dirs", "others"))
    return bool(summary["changed_files"]) or any(counts)
