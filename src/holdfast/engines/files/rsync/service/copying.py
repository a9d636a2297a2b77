"""Copy the folders of all applications from the other site with rsync. The working directory is the shared folder.

A host reaches the shared folder through a network mount, and also has a local copy of it on its own disk. A full pass
examines every file through the mounts of both sites. A quick pass compares the local copies instead, and sends only
the differences through the mounts.

A site is *declared lost* when an operator forces a failover to the other site. A *term* is a numbered period in which
one site takes the writes.
"""

import os
import shutil
import signal
import time
from collections.abc import Callable, Collection, Mapping
from contextlib import suppress
from dataclasses import dataclass, field, replace
from itertools import islice
from pathlib import Path
from subprocess import TimeoutExpired
from tempfile import NamedTemporaryFile, TemporaryFile

from holdfast.common.stored_keys import stored_keys
from holdfast.config.options.volumes import CONTENTS, IDS_PER_APP
from holdfast.host import commands, disks, files, quarantine
from holdfast.host.errors import HostError
from holdfast.host.waiting import FOREVER

from .changes import OUT_FORMAT, Changes, file_list, include_rules, parse_changes

# rsync writes files as a member of the group nogroup. The standby site's shared folder is closed to the
# applications, but this group may still enter it. No application belongs to the group.
GROUP = 65534
# This folder keeps deleted and overwritten files for `RETENTION_S`, in a subfolder for each hour.
REPLACED_FOLDER, RETENTION_S = Path(".replaced"), 7 * 86400
# The prefix of the subfolders with files that this site had when it was declared lost. They never expire.
LOST_PREFIX = "lost-"
# Files stay in `REPLACED_FOLDER` for at least this long, unless the disk is full. That leaves time to notice a mass
# deletion and to recover the files.
MIN_RETENTION_S = 86400
# If the source is empty while this site has at least this many files, the source has probably lost them. With fewer
# files, the application may simply have deleted them.
MANY_FILES = 10
# rsync's exit codes for a source file that vanished during the run, and for deletions that --max-delete prevented.
VANISHED, DELETIONS_SKIPPED = 24, 25
# The exit codes for errors that affect only some files, such as one that cannot be written or read.
PARTIAL_FAILURE_CODES = (11, 23, DELETIONS_SKIPPED)
LIST_TIMEOUT_S = 60.0
TICK_S = 0.5
FULL_PASS_OPTIONS = ("--recursive", "--delete-delay")
# Quick passes are used only if a full pass takes at least `SLOW_PASS_S`. Even then, a full pass runs every
# `FULL_EVERY_S` for safety.
SLOW_PASS_S, FULL_EVERY_S = 2.0, 6 * 3600.0
# The first copy of a folder is collected below SPOOL. A bulk load then puts it into the subfolder INCOMING.
SPOOL, INCOMING = Path("/var/lib/holdfast-mirror"), ".import-mirror"


class RsyncError(HostError):
    """A run of rsync has failed."""


class IncompleteError(RsyncError):
    """Some files of one application were not copied."""


class SuspectSourceError(HostError):
    """The other site seems to have lost files, so mirroring would destroy their only copy."""


@stored_keys(report_folder="run", owner_uids="owners", remote_hosts="far", tls_options="tls", first_ids="volumes")
@dataclass(frozen=True, slots=True)
class MirrorSettings:
    """The mirror's settings.

    - ``root``: the mount point of the shared folder.
    - ``owner_uids``: maps each application's folder to the UID of its user.
    - ``remote_hosts``: name → address of the other site's hosts.
    - ``tls_options``: socat's options for the certificates.
    - ``local_copy``: a directory on this host's disk with the same files as ``root``.
    - ``first_ids``: maps the folder of each container's volume to the first of the container's user and group IDs.
    - ``drain_s``: how long applications may go on writing to open files after losing access to the folder.
    - ``bulk_load``: see `SharedFolderTerms`.
    - ``cached_root``: a mount of the same folder that is faster to walk, through which rsync writes; "" for ``root``.
    """

    site: str
    layer: str
    root: str
    report_folder: str
    owner_uids: Mapping[str, int]
    remote_hosts: Mapping[str, str]
    port: int
    tls_options: str
    local_copy: str
    first_ids: Mapping[str, int] = field(default_factory=dict)
    drain_s: float = 0.0
    bulk_load: tuple[str, ...] = ()
    cached_root: str = ""


@dataclass(frozen=True, slots=True)
class PassHistory:
    """What is remembered of the earlier passes over one folder.

    - ``full_pass_ended_s``: when the last full pass ended (`time.monotonic`).
    - ``full_pass_duration_s``: how long that pass took.
    - ``updated_paths``: the paths that the last pass of any kind updated.
    """

    full_pass_ended_s: float
    full_pass_duration_s: float
    updated_paths: frozenset[bytes]

    def allows_quick_pass(self) -> bool:
        """Return whether the next pass may be limited to the differences between both sites' local copies."""
        return self.full_pass_duration_s >= SLOW_PASS_S and time.monotonic() - self.full_pass_ended_s < FULL_EVERY_S


@dataclass(frozen=True, slots=True)
class RsyncResult:
    """The result of a run of rsync. ``changes`` is None if there were too many to keep."""

    exit_code: int
    changes: Changes | None


@dataclass(frozen=True, slots=True)
class Transfer:
    """The transfer of one folder to this site.

    - ``command``: rsync with the options of every run.
    - ``write_options``: further options for runs that write.
    - ``source``, ``target``: the mounted folders of the other site and of this site.
    - ``cached_source``: ``source`` through a faster mount, which is offered only while no copy there is outdated.
    - ``local_source``, ``local_target``: their copies on the hosts' own disks.
    - ``on_tick``, ``allow_empty_source``: see ``on_tick`` and ``is_first_copy`` of `mirror_folders`.
    """

    name: str
    command: tuple[str, ...]
    write_options: tuple[str, ...]
    source: str
    target: str
    cached_source: str
    local_source: str
    local_target: str
    environment: Mapping[str, str]
    on_tick: Callable[[], object]
    allow_empty_source: bool

    def write(self, *options: str, tolerated: Collection[int] = ()) -> RsyncResult:
        """Run rsync between the mounted folders. Raises RsyncError, unless the exit code is in ``tolerated``."""
        # Compare times to the nanosecond, because a file may change twice in one second and keep its size.
        arguments = (*self.write_options, "--modify-window=-1", *options, self.source, self.target)
        return _run(self, arguments, tolerated)

    def refuse_empty_source(self) -> None:
        """Raise SuspectSourceError if the source is empty while this folder has many files."""
        if not self.allow_empty_source and _has_many_files(self.name) and _is_empty(self.source, self.environment):
            raise SuspectSourceError(f"the other site's folder {self.name} is empty")


def mirror_folders(
    settings: MirrorSettings,
    source_host: str,
    on_tick: Callable[[], object],
    histories: dict[str, PassHistory],
    lost_term: int = 0,
    is_first_copy: bool = False,
) -> None:
    """Mirror every folder from ``source_host`` at the other site. Raises HostError, OSError.

    - ``on_tick``: called every `TICK_S`. It aborts the copy by raising.
    - ``histories``: each folder's history, updated in place. A folder without an entry gets a full pass.
    - ``lost_term``: the term in which this site was declared lost, if it may have files that the other site never
      received. Those files are kept until an operator deletes them.
    - ``is_first_copy``: this site has never had a complete copy. A source without any file is then accepted, instead
      of raising SuspectSourceError.
    """
    # -d0 suppresses socat's warnings, which would take the place of rsync's error in messages.
    connect_command = (
        f"socat -d0 - OPENSSL:{settings.remote_hosts[source_host]}:{settings.port},"
        f"connect-timeout=3,commonname={source_host},{settings.tls_options}"
    )
    _prune_replaced(on_tick)
    # After this site was declared lost, each attempt to copy saves the replaced files in a subfolder of its own, so
    # that it cannot overwrite those that an earlier attempt has saved.
    subfolder = f"{LOST_PREFIX}{lost_term}/{time.time():.0f}" if lost_term else _format_hour(time.time())
    backup_root = REPLACED_FOLDER / subfolder
    target_root = settings.cached_root or settings.root
    errors = list[HostError]()
    for name, owner in settings.owner_uids.items():
        command = (
            *rsync_as_owner(owner, settings.first_ids.get(name)),
            *("--links", "--perms", "--times", "--timeout=60"),
            # Skip files larger than this site's disk. They are sparse, and their holes would be sent as zeros.
            # (--sparse would still send the zeros, and its small writes are slow on a network mount.)
            f"--max-size={shutil.disk_usage('.').total}",
        )
        backup_folder = _make_backup_folder(backup_root / name, owner)
        transfer = Transfer(
            name=name,
            command=command,
            write_options=("--fsync", "--backup", f"--backup-dir={target_root}/{backup_folder}"),
            source=f"rsync://{source_host}/{name}/",
            target=f"{target_root}/{name}/",
            cached_source=f"rsync://{source_host}/={name}/",
            # The rsync server offers its local copy under the folder's name with a leading "+".
            local_source=f"rsync://{source_host}/+{name}/",
            local_target=f"{settings.local_copy}/{name}/",
            environment=os.environ | {"RSYNC_CONNECT_PROG": connect_command},
            on_tick=on_tick,
            allow_empty_source=is_first_copy,
        )
        # A bulk load gives all files to one owner, so it cannot fill a container's volume.
        if is_first_copy and settings.bulk_load and name not in settings.first_ids:
            # The bulk load accepts only paths of the applications' mount.
            seed_folder(replace(transfer, target=f"{settings.root}/{name}/"), owner, settings.bulk_load)
        try:
            if history := copy_folder(transfer, histories.pop(name, None)):
                histories[name] = history
        except (IncompleteError, SuspectSourceError) as error:
            # A failure in one application's folder must not stop the others.
            errors.append(error)
    if errors:
        raise errors[0]


def rsync_as_owner(owner: int, first_id: int | None) -> tuple[str, ...]:
    """Return the start of an rsync command that writes as the user ``owner``.

    rsync starts as root to read the TLS key. It must not write as root, because the application could redirect the
    writes with a symlink.

    ``first_id`` is given for a container's volume, whose files must keep their owners. It is the first of the
    container's IDs. rsync then runs in a user namespace that has only those IDs, and in which ``owner`` is root.
    """
    if first_id is None:
        return ("rsync", f"--copy-as={owner}:{GROUP}")
    id_range = f"{first_id}:{first_id}:{IDS_PER_APP}"
    users = (f"--map-users=0:{owner}:1", f"--map-users={id_range}")
    groups = (f"--map-groups={GROUP}:{GROUP}:1", f"--map-groups={id_range}")
    # Never delete the subfolder `CONTENTS`, even if the other site lacks it: this site's containers have mounted it.
    options = (f"--copy-as=0:{GROUP}", "--owner", "--group", "--numeric-ids", f"--filter=protect /{CONTENTS}")
    return ("unshare", *users, *groups, "--keep-caps", "rsync", *options)


def seed_folder(transfer: Transfer, owner: int, bulk_load: tuple[str, ...]) -> None:
    """Add the source's files to a folder by a bulk load, if it is nearly empty. Raises HostError, OSError.

    This only saves work for the full pass that must follow. It replaces and deletes none of the application's files.
    """
    spool, incoming = SPOOL / transfer.name, f"{transfer.target}{INCOMING}"
    as_owner = ("setpriv", f"--reuid={owner}", f"--regid={GROUP}", "--clear-groups")
    remove_incoming = (*as_owner, "rm", "-rf", incoming)
    try:
        # What an interrupted load has left would take the room that the files need.
        _run_command(transfer, remove_incoming)
        if _has_many_files(transfer.name):
            return
        # rsync can enter the spool through its group, but the application cannot.
        files.make_folder(SPOOL, 0o750, 0, GROUP)
        files.make_folder(spool, 0o700, owner, GROUP)
        if _fill_spool(transfer, spool):
            _run_command(transfer, (*bulk_load, str(spool), incoming))
            entries = ("find", incoming, "-mindepth", "1", "-maxdepth", "1")
            move = ("mv", "--no-clobber", f"--target-directory={transfer.target}")
            _run_command(transfer, (*as_owner, *entries, "-exec", *move, "{}", "+"))
            _run_command(transfer, remove_incoming)
    except (RsyncError, OSError) as error:
        print(f"the files of {transfer.name} are copied one by one, which is slower: {error}")
    finally:
        files.discard(SPOOL)


def _fill_spool(transfer: Transfer, spool: Path) -> bool:
    """Copy the source to a local folder; return False if it has too few files for a bulk load. Raises RsyncError."""

    def on_tick() -> None:
        transfer.on_tick()
        if obstacle := disks.find_copy_obstacle(spool):
            raise RsyncError(obstacle)

    def copy(source: str, *options: str, tolerated: Collection[int] = ()) -> None:
        arguments = (*FULL_PASS_OPTIONS, *options, source, f"{spool}/")
        _run(replace(transfer, on_tick=on_tick), arguments, tolerated)

    copy(transfer.local_source, tolerated=PARTIAL_FAILURE_CODES)
    if not _has_many_files(str(spool)):
        return False
    # Take the times from the mount. Those of the local copy differ slightly, so a full pass would send all again.
    copy(transfer.cached_source, "--size-only", "--modify-window=-1", tolerated=PARTIAL_FAILURE_CODES)
    # A full pass trusts these times, so the contents must not be older. The server offers its local copy only if that
    # is up to date now. A file that differs gets the present time here, and the full pass sends it again.
    copy(transfer.local_source, "--checksum", "--no-times")
    return True


def copy_folder(transfer: Transfer, history: PassHistory | None) -> PassHistory | None:
    """Make a quick pass if possible, or else a full one. Raises HostError, OSError.

    Returns the folder's new history, or None if the next pass must be full.
    """
    if history and history.allows_quick_pass() and (changes := _find_changes(transfer)):
        # If the quick pass fails, make a full one. Copying a list of files can fail where a full pass succeeds, such
        # as for a name that has both a backslash and a wildcard.
        with suppress(RsyncError):
            # Copy the files of the last pass again, because comparing the local copies misses a file that changed
            # twice within two seconds.
            copied_changes = _copy_only(transfer, replace(changes, updated=changes.updated | history.updated_paths))
            return replace(history, updated_paths=copied_changes.updated) if copied_changes else None
    # For a small folder, the other site's check of its copies would take longer than the pass.
    if not history or history.full_pass_duration_s >= SLOW_PASS_S:
        transfer = _prefer_cached_source(transfer)
    started_s = time.monotonic()
    updated_paths = _copy_all(transfer) if history else _copy_all_in_one_run(transfer)
    ended_s = time.monotonic()
    return None if updated_paths is None else PassHistory(ended_s, ended_s - started_s, updated_paths)


def _prefer_cached_source(transfer: Transfer) -> Transfer:
    """Return the transfer with its faster source, if the other site offers that now."""
    try:
        _run(transfer, ("--list-only", "--exclude=*", transfer.cached_source))
    except RsyncError:
        return transfer
    return replace(transfer, source=transfer.cached_source)


def _copy_all_in_one_run(transfer: Transfer) -> frozenset[bytes] | None:
    """Do what `_copy_all` does, for a pass that is likely to delete files.

    After this site was declared lost, a second run could also overwrite the files that the first one has put aside.
    """
    transfer.refuse_empty_source()
    changes = transfer.write(*FULL_PASS_OPTIONS).changes
    return changes.updated if changes else None


def _copy_all(transfer: Transfer) -> frozenset[bytes] | None:
    """Make a full pass through the mounts; return the updated paths, or None if there are too many."""
    # Before deleting files, we must check that the source is not empty. Most passes have nothing to delete, so rsync
    # first runs with deletions disabled. Only a nonzero exit code, which may mean that deletions were skipped, leads
    # to the check and to a second run.
    first_run = transfer.write(*FULL_PASS_OPTIONS, "--max-delete=0", tolerated=PARTIAL_FAILURE_CODES)
    if not first_run.exit_code:
        return first_run.changes.updated if first_run.changes else None
    transfer.refuse_empty_source()
    second_run = transfer.write(*FULL_PASS_OPTIONS)
    if first_run.changes and second_run.changes:
        return first_run.changes.updated | second_run.changes.updated
    return None


def _find_changes(transfer: Transfer) -> Changes | None:
    """Return the differences between both sites' local copies; None if there are too many, or if rsync fails."""
    # Tolerate small differences in modification times. A file in a local copy has the time at which it was written to
    # that disk, which differs slightly from its time in the mounted folder.
    options = ("--dry-run", *FULL_PASS_OPTIONS, "--modify-window=1", "--omit-dir-times", "--omit-link-times")
    try:
        return _run(transfer, (*options, transfer.local_source, transfer.local_target)).changes
    except RsyncError:
        return None


def _copy_only(transfer: Transfer, changes: Changes) -> Changes | None:
    """Update only these paths through the mounts; return the changes, or None if there are too many."""
    with NamedTemporaryFile() as rules, NamedTemporaryFile() as names:
        Path(rules.name).write_bytes(include_rules(changes.deleted))
        Path(names.name).write_bytes(file_list(changes.updated))
        if changes.deleted:
            transfer.refuse_empty_source()
            transfer.write(*FULL_PASS_OPTIONS, "--from0", f"--include-from={rules.name}", "--exclude=*")
        if changes.updated:
            return transfer.write("--from0", f"--files-from={names.name}", "--ignore-missing-args").changes
    return Changes()


def _has_many_files(folder: str) -> bool:
    names = (name for _, _, file_names in os.walk(folder) for name in file_names)
    return len(list(islice(names, MANY_FILES))) == MANY_FILES


def _is_empty(url: str, environment: Mapping[str, str]) -> bool:
    """Return whether a source contains only directories. Raises HostError if it cannot be listed."""
    argv = ("rsync", "--recursive", "--list-only", url)
    with commands.spawn(argv, LIST_TIMEOUT_S, env=environment, stderr=commands.DEVNULL) as process:
        assert process.stdout
        if any(not line.startswith(b"d") for line in process.stdout):
            return False
        if process.wait():
            raise IncompleteError(f"cannot list {url}")
    return True


def _run(transfer: Transfer, arguments: tuple[str, ...], tolerated: Collection[int] = ()) -> RsyncResult:
    """Run rsync. Raises RsyncError unless the exit code is 0, `VANISHED` or in ``tolerated``."""
    return _run_command(transfer, (*transfer.command, *arguments, OUT_FORMAT), tolerated)


def _run_command(transfer: Transfer, argv: tuple[str, ...], tolerated: Collection[int] = ()) -> RsyncResult:
    """Run any command of a transfer as `_run` does."""
    # No timeout: the first copy of a large folder is slow, and rsync's own --timeout ends a stalled one.
    with (
        TemporaryFile(dir="/var/tmp") as stdout_file,
        commands.spawn(argv, FOREVER, env=transfer.environment, stdout=stdout_file, process_group=0) as process,
    ):
        try:
            while process.returncode is None:
                transfer.on_tick()
                with suppress(TimeoutExpired):
                    _, stderr = process.communicate(timeout=TICK_S)
        except BaseException:
            # Send SIGTERM rather than SIGKILL, so that rsync can remove its temporary files.
            os.killpg(process.pid, signal.SIGTERM)
            process.communicate()
            raise
        if process.returncode not in (0, VANISHED, *tolerated):
            message = stderr.decode(errors="replace").partition("\n")[0] or f"exit code {process.returncode}"
            if process.returncode in PARTIAL_FAILURE_CODES:
                raise IncompleteError(message)
            raise RsyncError(message)
        stdout_file.seek(0)
        return RsyncResult(process.returncode, parse_changes(stdout_file))


def _make_backup_folder(folder: Path, owner: int) -> Path:
    """Make and return a folder for the files that a copy deletes or overwrites.

    The folder belongs to ``owner``. Only root can write to its parent folders.
    """
    folder.mkdir(mode=0o700, parents=True, exist_ok=True)
    os.chown(folder, owner, GROUP, follow_symlinks=False)
    return folder


def _prune_replaced(on_tick: Callable[[], object]) -> None:
    for folder in REPLACED_FOLDER.glob("[0-9]*"):
        if folder.name < _format_hour(time.time() - RETENTION_S):
            shutil.rmtree(folder)
    # Checking the size examines every replaced file, so do it only once an hour, before that hour's folder exists.
    if not (REPLACED_FOLDER / _format_hour(time.time())).exists():
        _limit_replaced_size(on_tick)
    for folder in (*REPLACED_FOLDER.glob(f"{LOST_PREFIX}*/*/*"), *REPLACED_FOLDER.glob(f"{LOST_PREFIX}*/*")):
        # Removes only the empty folders of attempts that saved no files.
        with suppress(OSError):
            folder.rmdir()


def _limit_replaced_size(on_tick: Callable[[], object]) -> None:
    """Delete the oldest hourly folders until the rest take no more of the disk than `quarantine.limit_bytes`."""
    sizes = {}
    for folder in sorted(REPLACED_FOLDER.glob("[0-9]*")):
        on_tick()
        sizes[folder] = quarantine.disk_usage_bytes(folder)
    for folder in list(sizes)[:-1]:
        is_recent = folder.name >= _format_hour(time.time() - MIN_RETENTION_S)
        is_protected = is_recent and not disks.find_copy_obstacle(Path.cwd())
        if is_protected or sum(sizes.values()) <= quarantine.limit_bytes(REPLACED_FOLDER):
            return
        shutil.rmtree(folder)
        del sizes[folder]


def _format_hour(timestamp: float) -> str:
    return time.strftime("%Y-%m-%dT%H", time.gmtime(timestamp))
