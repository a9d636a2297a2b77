"""Backups of applications' files: making, verifying and listing them."""

import json
import shutil
import time
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from pathlib import Path

from holdfast.host import commands, records
from holdfast.host.activity import DATA_STALL
from holdfast.host.errors import Failed
from holdfast.host.restore_tests import RestoreTest, attempt
from holdfast.model.backup_schedule import DAY_S, WEEK_S, is_due

from . import local_copy, receipts
from .placing import LOADED
from .progress import ROOT
from .repository import (
    INCOMPLETE,
    STANDING_IN,
    Snapshot,
    check_data,
    checked,
    exists,
    listings,
    parent_file,
    prepare,
    restic,
    run,
    snapshots,
)
from .settings import Application, LocalCopy, Repository, in_folder, settings

UNIT = "restic-upkeep.service"
STOP_TIMEOUT_S = 600.0
# The last verification of each repository, in a file of its own: one may take hours, and holds no lock.
CHECKS = ROOT / "checks.json"
INODES = "inodes"
# At the top of a folder: files that a restore or an import has not put in place yet.
STAGING = (LOADED, ".import-new")
# FOLDER… -- COMMAND…
FOLLOW_NO_LINK = (
    'until [ "$1" = -- ]; do mount --rbind -o nosymfollow=recursive "$1" "$1"; shift; done; shift; exec "$@"'
)


def back_up(name: str, repositories: Sequence[Repository], *tags: str, wait: str) -> dict[str, str]:
    """Back up the files of an application; return the failures, by repository. ``wait``: for somebody else's lock."""
    failures = prepare_all(repositories)
    ready = [each for each in repositories if each.place not in failures]
    return failures | {place: str(error) for place, error in back_up_to(name, ready, *tags, wait=wait).items()}


def prepare_all(repositories: Sequence[Repository]) -> dict[str, str]:
    """Make repositories ready for backups; return the failures."""
    failures = dict[str, str]()
    for repository in repositories:
        try:
            prepare(repository)
        except Failed as error:
            failures[repository.place] = str(error)
    return failures


def back_up_to(
    name: str, ready: Sequence[Repository], *tags: str, wait: str, late_s: float | None = None
) -> dict[str, Failed]:
    """Back up an application to repositories that are ready; return the failures.

    ``late_s``: also shared folders whose own host has made no backup for so long.
    """
    own, failures = settings().applications[name], dict[str, Failed]()
    for repository in ready:
        try:
            back_up_one(own, settings().host, repository, wait, (name, *tags))
            if own.standby and late_s is not None:
                stand_in(name, repository, wait, late_s)
        except Failed as error:
            failures[repository.place] = error
    return failures


def back_up_one(own: Application, host: str, repository: Repository, wait: str, tags: Sequence[str]) -> None:
    """Back up the folders that an application has by now; the first tag is its name. Raises Failed."""
    folders = [folder for folder in own.folders if Path(folder).is_dir()]
    if not folders:
        return
    tagged = ",".join((*tags, *((f"{INODES}={inodes(own)}",) if own.shared else ())))
    # The scan only serves a progress bar.
    options = ("--no-scan", f"--exclude-larger-than={disk_bytes(folders)}", "--host", host, "--tag", tagged)
    excludes = [f"--exclude={folder}/{name}" for folder in folders for name in STAGING]
    arguments = (wait, "backup", "--json", "--quiet", *options, *excludes, *folders)
    last_id = parent_file(repository, tags[0], host)
    # Once a day it goes through the mount all the same, and so depends on no single disk.
    if own.shared and not local_copy.is_mount_due(last_id) and (copy := current_copy(own)):
        # Inodes and times differ from those in the mount, so these snapshots have parents of their own.
        begun, last_local_id = time.time(), parent_file(repository, tags[0], f"{host} local")
        wrapper = local_copy.reading_from(copy, without_links(own))
        result, snapshot_id = make_snapshot(repository, arguments, wrapper, last_local_id)
        # One that is not sound gets no receipt, and so is no backup.
        if is_complete_read(repository, result) and local_copy.is_sound(copy, repository, snapshot_id, begun):
            sign(repository, wait, tags[0], result, snapshot_id)
            return
    sign(repository, wait, tags[0], *make_snapshot(repository, arguments, without_links(own), last_id))


def is_complete_read(repository: Repository, result: commands.Result) -> bool:
    """Return whether a backup of the local copy has saved every file; if not, print why."""
    try:
        checked(repository, result)
    except Failed as error:
        print(f"the shared files are read again through their mount: {error}")
        return False
    return True


def current_copy(own: Application) -> LocalCopy | None:
    """Return this host's copy of an application's shared folders, if it may be read in their place now."""
    copy = settings().local_copy if own.shared else None
    return copy if copy and local_copy.is_current(copy) else None


def make_snapshot(
    repository: Repository, arguments: Sequence[str], wrapper: tuple[str, ...], last_id: Path
) -> tuple[commands.Result, str]:
    """Run a backup; return its result, and its snapshot or "". ``last_id`` names its parent. Raises Failed."""
    backup = partial(run, repository, *arguments, by=wrapper)
    # restic copies unchanged files from a parent snapshot, and by itself might choose a forged one.
    parent = records.read_or(str, last_id, "")
    # It looks a prefix up in the repository, but takes a whole id from its cache.
    result = backup(f"--parent={parent[:-1]}" if parent else "--force")
    if parent and not result.stdout and parent[:8] in result.stderr:
        # The repository has lost that snapshot.
        result = backup("--force")
    # restic also saves a snapshot of which it could not read all files.
    if result.exit_code not in (0, INCOMPLETE):
        return result, ""
    snapshot_id = json.loads(result.stdout.splitlines()[-1])["snapshot_id"]
    records.write(last_id, snapshot_id)
    return result, snapshot_id


def sign(repository: Repository, wait: str, name: str, result: commands.Result, snapshot_id: str) -> None:
    """Give the snapshot of an application its receipt, if there is one. Raises Failed unless it is complete."""
    is_complete = False
    try:
        checked(repository, result)
        is_complete = True
    finally:
        if snapshot_id:
            add_receipt(repository, wait, receipts.sign(name, snapshot_id, is_complete=is_complete))


def add_receipt(repository: Repository, wait: str, tags: Mapping[str, str]) -> None:
    """Store a receipt. Its fixed time keeps it from being restic's "latest" snapshot. Raises Failed."""
    tagged = ",".join(f"{name}={value}" for name, value in tags.items())
    options = ("--quiet", "--force", "--host=receipts", "--time=2000-01-01 00:00:00", f"--tag={tagged}")
    restic(repository, wait, "backup", *options, "--stdin-from-command", "--", "echo")


def disk_bytes(folders: Sequence[str]) -> int:
    """Return the size of the folders' largest disk. A file that is larger is sparse, and may take days to read.

    Raises Failed.
    """
    try:
        return max(shutil.disk_usage(each).total for each in folders)
    except OSError as error:
        raise Failed(str(error)) from None


def oversized(own: Application) -> str:
    """Return one of the files that a backup leaves out for their size; "" if none is found."""
    with suppress(Failed):
        if there := [each for each in own.folders if Path(each).is_dir()]:
            find = ("find", *there, "-type", "f", "-size", f"+{disk_bytes(there)}c", "-print0", "-quit")
            copy = current_copy(own)
            wrapper = local_copy.reading_from(copy, without_links(own)) if copy else without_links(own)
            return commands.run((*wrapper, *find), DATA_STALL).stdout.removesuffix("\0")
    return ""


def without_links(own: Application) -> tuple[str, ...]:
    """Return what runs a command so that it follows no link that an application can make.

    Else the application could have root read or write anything, by a link in the place of one of its directories.
    """
    writable = [each for each in (f"/var/lib/{own.user}", *own.shared) if Path(each).is_dir()]
    return ("unshare", "--mount", "sh", "-ec", FOLLOW_NO_LINK, "-", *writable, "--")


def stand_in(name: str, repository: Repository, wait: str, late_s: float) -> None:
    """Back up an application's shared folders if their own host has not done so for so long. Raises Failed.

    That host must have backed up these very folders before: new ones are empty or half restored until then.
    """
    own = settings().applications[name]
    shared, found = Application(own.standby, own.user, own.standby), listed_backups(snapshots(repository))
    regular = [each for each in found if each.application == name and not each.undo and not each.stands_in]
    ended = [each.ended for each in regular if each.words.get(INODES) == inodes(shared)]
    if not ended and not late_s:
        raise Failed(
            f"{repository.place}: only the first host of {name} can make the first backup of its shared files"
        )
    if ended and max(ended) <= time.time() - late_s:
        back_up_one(shared, settings().host + STANDING_IN, repository, wait, (name,))


def inodes(own: Application) -> str:
    """Return what tells shared folders from new ones in their place. It is the same on every host."""
    return "-".join(str(Path(each).stat().st_ino) if Path(each).is_dir() else "none" for each in sorted(own.shared))


def counts(found: Sequence[Snapshot], host: str, now: float) -> dict[str, tuple[int, int]]:
    """Return how many files each application has in a host's newest backup, and the most within a week."""
    own = [each for each in listed_backups(found) if each.host == host and not each.undo]
    recent = [each for each in own if now - each.ended < WEEK_S]
    return {
        name: (files, max(each.files for each in recent if each.application == name))
        for name, files in {each.application: each.files for each in recent}.items()
    }


def stop_upkeep() -> None:
    """End a backup that is being made: somebody waits for a restore."""
    commands.systemctl("stop", UNIT, timeout_s=STOP_TIMEOUT_S)


def start_upkeep() -> None:
    """Start the unit of the backups, which retries until they are made."""
    commands.systemctl("start", "--no-block", UNIT)


def read_checks() -> dict[str, RestoreTest]:
    """Return the last verification of each repository."""
    return records.read_or(dict[str, RestoreTest], CHECKS, {})


def verify_if_due() -> None:
    """Verify the repositories that this host keeps: once a week, and daily after a failure."""
    for repository in (*settings().places, *settings().stores):
        previous = read_checks().get(repository.name, RestoreTest())
        period_s = DAY_S if previous.why else WEEK_S
        # The same sample until it passes: another one would hide the damage.
        check = partial(verify, repository, int(previous.proven // WEEK_S))
        try:
            if repository.kept and is_due(time.time(), previous.at, period_s) and exists(repository):
                result = attempt(check, previous)
                # To restic, a lost connection or a prune in the middle looks like damage.
                if result.why and not previous.why and exists(repository):
                    result = attempt(check, previous)
                records.write(CHECKS, read_checks() | {repository.name: result})
        except Failed as error:
            # Not damage: the backups report a repository that does not answer, and the next hour tries again.
            print(error)


def verify(repository: Repository, sample: int) -> str:
    """Check the data, and return the result in a word. Raises Failed."""
    try:
        check_data(repository, sample)
    except Failed as error:
        raise Failed(f"restic check finds damage: {error}") from None
    return "verified"


def listed_backups(found: Sequence[Snapshot]) -> list[Snapshot]:
    """Return the backups of files among snapshots, which are oldest first.

    Version 1.0.0 signed none. So the lack of a signature is no fault before an application's first signed backup;
    later such a snapshot is forged or unfinished, and is left out.
    """
    backups, signed = [], set[str]()
    for snapshot in filter(lambda snapshot: snapshot.application, found):
        if snapshot.fault in ("", receipts.INCOMPLETE):
            signed.add(snapshot.application)
        if snapshot.fault != receipts.UNSIGNED:
            backups.append(snapshot)
        elif snapshot.application not in signed:
            backups.append(replace(snapshot, fault=""))
    return backups


def list_backups(folder: str = "") -> list[dict[str, object]]:
    """Return the backups of files in every repository."""
    checks, places = {} if folder else read_checks(), in_folder(settings().places, folder)
    damage = {each.place: checks[each.name].why for each in settings().stores if each.name in checks}
    found = ((each, checks.get(each.repository.place, RestoreTest())) for each in listings(places))
    return [
        {
            "place": listing.repository.place,
            "backups": listed_backups(listing.snapshots),
            "error": listing.error or check.why or damage.get(listing.repository.place, ""),
            "proven": check.proven,
        }
        for listing, check in found
    ]


def differ(repository: Repository, present: Snapshot, backup: Snapshot) -> bool:
    """Tell whether two snapshots differ in their files, or in the content of one."""
    summary = json.loads(restic(repository, "diff", "--json", "--no-lock", present.id, backup.id).splitlines()[-1])
    kinds = ("files", "dirs", "others")
    return bool(summary["changed_files"]) or any(summary[how][kind] for how in ("added", "removed") for kind in kinds)
