"""Replicate one of the application's folders from the old server during a live import.

Walking a shared folder is slow, so the target is listed only once. After that, the old server reports the changed
paths, and exactly those are copied. Links and special files are not copied.

The import's state is in the cutover record (`features/live_import/cutover_state.py`), which the old server keeps. In
some states, each folder's job must vote: it reports that its work is done, or has failed.
"""

import math
import os
import time
from collections.abc import Callable, Collection, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, nullcontext
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from holdfast.core.contract.hooks.live_import import Command, FollowState
from holdfast.features.live_import import cutover_state
from holdfast.features.live_import.cutover_state import Record
from holdfast.host import commands, files
from holdfast.host.errors import HostError
from holdfast.host.listing import DIRECTORY, OWN_PREFIXES, compute_digests, list_folder
from holdfast.host.locks import LockBusyError, hold_lock
from holdfast.host.shells import LocalShell
from holdfast.host.waiting import FOREVER

from .download import Listing, access_files_as, download, make_directory, require_space
from .link import Link, LinkError, open_link
from .settings import FolderSettings, ImporterSettings, Reports

# If the source is empty although the target has at least this many entries, the source's disk is probably not
# mounted. The target is then left as it is.
EMPTY_SOURCE_GUARD_ENTRIES = 10
# Writing a file to a shared folder takes several network round trips, so up to `STREAMS` threads write at once.
STREAMS, MIN_FILES_PER_STREAM, BATCH_FILES = 6, 2, 600
# A bulk load fills a shared folder without going through its mount. It pays off only from this many files.
BULK_LOAD_MIN_FILES = 200
# A bulk load downloads into `SPOOL_FOLDER`, and copies from there to `INCOMING_FOLDER` inside the target.
SPOOL_FOLDER, INCOMING_FOLDER = Path("/var/lib/holdfast-import"), ".import-new"
# The minimum wait between two updates in normal operation, and the fixed wait during a cutover.
MIN_UPDATE_INTERVAL_S, CUTOVER_UPDATE_INTERVAL_S = 2.0, 0.5


@dataclass(frozen=True, slots=True)
class Changes:
    """The old server's answer to ``list_changes``."""

    updated: Listing
    deleted: tuple[str, ...]


class FolderCopy:
    """The copy of one folder, for the duration of one connection."""

    def __init__(self, folder: FolderSettings, link: Link, report: Callable[[FollowState], None]) -> None:
        self._folder, self._link, self._report = folder, link, report
        self._copied_entries: Listing = {}
        # When the last successful update began (monotonic clock).
        self._current_at_s: float | None = None
        # How long the old server took for its last listing.
        self.listing_s = 0.0
        # The number of the latest cutover attempt in which this object compared the checksums.
        self.verified_attempt = 0

    def update(self) -> Collection[str]:
        """Apply the source's changes since the previous call, and return their paths. Raises HostError, OSError.

        After an error, this object's listing of the target is unreliable, so the object must not be used again.
        """
        started_s, is_first_update = time.monotonic(), self._current_at_s is None
        changes = self._link.call(Changes, "list_changes", FOREVER, folder=self._folder.source)
        self.listing_s = time.monotonic() - started_s
        if unsafe_names := [name for name in (*changes.updated, *changes.deleted) if not _is_safe_path(name)]:
            raise HostError(f"the old server has sent the invalid path {unsafe_names[0]!a}")
        target = self._list_target() if is_first_update else self._copied_entries
        if is_first_update:
            outdated = {name: entry for name, entry in changes.updated.items() if entry != target.get(name)}
            changes = Changes(outdated, tuple(name for name in target if name not in changes.updated))
        if len(target) >= EMPTY_SOURCE_GUARD_ENTRIES and not changes.updated and len(changes.deleted) >= len(target):
            raise HostError(f"{self._folder.source} on the old server is empty; is its disk mounted?")
        # If a file replaces a directory, or a directory replaces a file, the old entry must be deleted first.
        retyped = [
            name
            for name, entry in changes.updated.items()
            if name in target and _has_type_changed(entry, target[name])
        ]
        self._delete((*changes.deleted, *retyped))
        was_bulk_loaded = not target and self._bulk_load(changes.updated)
        if not was_bulk_loaded:
            self._copy(changes.updated)
        for name in changes.deleted:
            target.pop(name, None)
        target.update(changes.updated)
        self._copied_entries, self._current_at_s = target, started_s
        self._report_progress(f"{len(target):,} files and folders")
        return {*changes.updated, *changes.deleted}

    def verify(self) -> None:
        """Compare the checksums of all files, and copy the differing files again. Raises HostError, OSError."""
        names = sorted(name for name, (size_bytes, _) in self._copied_entries.items() if size_bytes != DIRECTORY)
        differing = self._find_differing(names)
        self._copy({name: self._copied_entries[name] for name in differing})
        differing = self._find_differing(differing)
        # A file that the old site has changed meanwhile is expected to differ, and the update copies it again.
        if unexplained := sorted(set(differing) - set(self.update())):
            raise HostError(f"{len(unexplained)} files differ although they were copied again: {unexplained[0]!a}")

    def catch_up(self) -> None:
        """Update until an update finds few changes, or no fewer than the previous one. This shortens the cutover."""
        previous_count = math.inf
        while True:
            change_count = len(self.update())
            if change_count <= STREAMS or change_count >= previous_count:
                return
            previous_count = change_count

    def _find_differing(self, names: list[str]) -> list[str]:
        differing, root = list[str](), self._find_readable_copy()
        for start in range(0, len(names), BATCH_FILES):
            self._report_progress(f"comparing checksums, {start:,} of {len(names):,} files")
            batch = names[start : start + BATCH_FILES]
            source_digests = self._link.call(
                dict[str, str], "digest", FOREVER, folder=self._folder.source, names=batch
            )
            target_digests = compute_digests(root, batch)
            differing += (name for name in batch if source_digests.get(name) != target_digests.get(name))
        return differing

    def _report_progress(self, detail: str) -> None:
        lag_s = None if self._current_at_s is None else time.monotonic() - self._current_at_s
        self._report(FollowState(is_copied=lag_s is not None, lag_s=lag_s, detail=detail))

    def _find_readable_copy(self) -> str:
        """Return the path of this host's local copy of the shared folder if it is current, else the target's path."""
        is_current = self._folder.local_copy and commands.run(self._folder.check_copy, 60.0).ok
        return self._folder.local_copy if is_current else self._folder.target

    def _list_target(self) -> Listing:
        self._report_progress("looking for changes")
        self._require_following()
        run_as_owner(self._folder, "/", ("mkdir", "-p", self._folder.target))
        run_as_owner(self._folder, self._folder.target, ("rm", "-rf", INCOMING_FOLDER))
        entries = list_folder(self._find_readable_copy())
        return {name: (entry.size_bytes, entry.modified_s) for name, entry in entries.items()}

    def _require_following(self) -> None:
        """Raise HostError if the import has ended. Another host may have taken over this job and finished it."""
        if _has_ended(self._folder):
            raise HostError("the import has ended")
        if (state := self._link.watch().state) in (cutover_state.COMMITTED, cutover_state.ABORTED):
            raise HostError(f"the import is {state}")

    def _delete(self, names: Collection[str]) -> None:
        if names:
            self._require_following()
            run_as_owner(
                self._folder, self._folder.target, ("xargs", "-0", "rm", "-rf", "--"), _format_file_list(names)
            )

    def _copy(self, entries: Listing) -> None:
        if entries:
            self._download(entries, Path(self._folder.target), self._folder.user, is_durable=True)
            files.flush(Path(self._folder.target))

    def _download(self, entries: Listing, target: Path, user: str, *, is_durable: bool) -> None:
        require_space(target, [size_bytes for size_bytes, _ in entries.values()])
        download_chunk = partial(download, self._link, self._folder.source, target, is_durable=is_durable)
        regular_files = sorted(item for item in entries.items() if item[1][0] != DIRECTORY)
        with ThreadPoolExecutor(STREAMS, initializer=access_files_as, initargs=(user,)) as pool:
            # Directories are created first, and each after its parent.
            if directories := sorted(name for name, (size_bytes, _) in entries.items() if size_bytes == DIRECTORY):
                self._require_following()
                for name in directories:
                    pool.submit(make_directory, target / name).result()
            for start in range(0, len(regular_files), BATCH_FILES):
                self._report_progress(f"{start:,} of {len(regular_files):,} new files")
                self._require_following()
                batch = regular_files[start : start + BATCH_FILES]
                chunk_size = max(MIN_FILES_PER_STREAM, math.ceil(len(batch) / STREAMS))
                chunks = (dict(batch[index : index + chunk_size]) for index in range(0, len(batch), chunk_size))
                list(pool.map(download_chunk, chunks))

    def _bulk_load(self, entries: Listing) -> bool:
        """Fill an empty shared folder by a bulk load. Returns False if that is not possible. Raises HostError."""
        if not self._folder.bulk_load or len(entries) < BULK_LOAD_MIN_FILES:
            return False
        incoming = f"{self._folder.target}/{INCOMING_FOLDER}"
        with _open_spool(self._folder) as spool:
            try:
                # Require twice the size: the spool and this host's copy of the shared folder may be on one disk.
                require_space(spool, 2 * [size_bytes for size_bytes, _ in entries.values()])
                # A bulk load needs a source that only root can change. The spool is new, so it has no links.
                self._download(entries, spool, "root", is_durable=False)
                self._report_progress(f"loading {len(entries):,} files and folders")
                commands.output((*self._folder.bulk_load, spool, incoming), FOREVER)
            except HostError as error:
                print(f"{self._folder.job}: the files are copied one by one, which is slower: {str(error)!a}")
                return False
            top_names = _format_file_list([path.name for path in spool.iterdir()])
        self._require_following()
        run_as_owner(self._folder, incoming, ("xargs", "-0r", "-n100", "-P8", "mv", "-t", "..", "--"), top_names)
        run_as_owner(self._folder, self._folder.target, ("rmdir", INCOMING_FOLDER))
        return True


def _has_type_changed(entry: tuple[int, int], other: tuple[int, int]) -> bool:
    """Return whether one entry is a directory, and the other a file."""
    return (entry[0] == DIRECTORY) != (other[0] == DIRECTORY)


def _is_safe_path(name: str) -> bool:
    return "\0" not in name and not name.startswith(OWN_PREFIXES) and {"", ".", ".."}.isdisjoint(name.split("/"))


def _format_file_list(names: Collection[str]) -> bytes:
    """Return the paths as a NUL-separated list for xargs."""
    return b"".join(os.fsencode(f"./{name}\0") for name in names)


def _has_ended(folder: FolderSettings) -> bool:
    """Return whether the shared folder says that the import has ended. Raises OSError if it cannot be asked."""
    try:
        return bool(folder.ended_file and Path(folder.ended_file).stat())
    except FileNotFoundError:
        return False


@contextmanager
def _open_spool(folder: FolderSettings) -> Iterator[Path]:
    spool = SPOOL_FOLDER / Path(folder.target).name
    files.make_folder(SPOOL_FOLDER, 0o700)
    files.discard(spool)
    spool.mkdir()
    try:
        yield spool
    finally:
        files.discard(spool)


def run_as_owner(folder: FolderSettings, directory: str, argv: tuple[str, ...], stdin: bytes = b"") -> None:
    """Run a command as the application's user, and then flush the folder to its disks. Raises HostError."""
    command = Command(("env", f"--chdir={directory}", *argv), user=folder.user)
    commands.output(LocalShell().wrap(command), FOREVER, stdin_data=stdin)
    files.flush(Path(folder.target))


def follow_folder(settings: ImporterSettings, folder: FolderSettings, reports: Reports) -> None:
    """Copy a folder until the import ends, unless another host is copying it. Raises HostError, OSError."""
    # Do nothing while a shared folder is not mounted: the lock file would be local, and would exclude no other host.
    # The shared folder's own probe reports the missing mount.
    is_lockable = not folder.lock_file or Path(folder.lock_file).parent.is_mount()
    try:
        if is_lockable and not settings.opened_file.exists() and not _has_ended(folder):
            with (
                hold_lock(Path(folder.lock_file), 0) if folder.lock_file else nullcontext(),
                open_link(settings) as link,
            ):
                copy = FolderCopy(folder, link, lambda state: reports.publish(folder.job, state))
                while (record := link.watch()).state not in (cutover_state.COMMITTED, cutover_state.ABORTED):
                    step(copy, link, folder.job, record)
                    # Listing costs CPU time on the old server, so normally wait ten times as long as it took.
                    normal_interval_s = max(MIN_UPDATE_INTERVAL_S, 10 * copy.listing_s)
                    is_cutover = record.state != cutover_state.FOLLOWING
                    link.watch(record, CUTOVER_UPDATE_INTERVAL_S if is_cutover else normal_interval_s)
    except LockBusyError:
        pass
    reports.withdraw(folder.job)


def step(copy: FolderCopy, link: Link, job: str, record: Record) -> None:
    """Update or verify a folder as the cutover's state requires, and vote if necessary. Raises HostError, OSError."""
    must_vote = record.state in (cutover_state.VERIFYING, cutover_state.FENCED) and job in record.missing_jobs
    started_s = time.monotonic()
    try:
        # After a reconnection, the first update compares only sizes and times in whole seconds, so it can miss a
        # change. The checksums must therefore have been compared since the reconnection.
        if must_vote and record.state == cutover_state.FENCED and copy.verified_attempt != record.attempt:
            raise HostError("the copy was interrupted after its checksums had been compared")
        if must_vote or record.state in (cutover_state.FOLLOWING, cutover_state.VERIFYING):
            copy.update()
        if must_vote and record.state == cutover_state.VERIFYING:
            copy.verify()
            copy.verified_attempt = record.attempt
            copy.catch_up()
    except LinkError:
        raise
    except (HostError, OSError) as error:
        link.vote(job, record, failure=str(error))
        raise
    if must_vote:
        link.vote(job, record)
        print(f"{job}: {record.state}, done in {time.monotonic() - started_s:.2f} s")


def release_folder(folder: FolderSettings, *, keep_files: bool) -> None:
    """Remove the spool, the lock file and, unless ``keep_files``, the copied files. Raises HostError, OSError."""
    if folder.ended_file:
        if not Path(folder.ended_file).parent.is_mount():
            raise HostError(f"{folder.target} is not mounted; holdfast status says why")
        # A host that is absent now still has its importer, and may later meet an old server that was absent too.
        files.replace(Path(folder.ended_file), "")
    files.discard(SPOOL_FOLDER / Path(folder.target).name)
    if not keep_files and Path(folder.target).exists():
        # Names that begin with ".released" are Holdfast's own records, and were not copied.
        delete_argv = ("find", ".", "-mindepth", "1", "-not", "-path", "./.released*", "-delete")
        run_as_owner(folder, folder.target, delete_argv)
    if folder.lock_file:
        files.discard(Path(folder.lock_file))
