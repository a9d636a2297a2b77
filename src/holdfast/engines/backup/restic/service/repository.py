"""Run restic on a repository: initialise it, unlock it, and list its snapshots."""

import json
import os
import re
import socket
import stat
from collections import defaultdict
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field, replace
from datetime import datetime
from functools import partial
from pathlib import Path
from typing import Any

from holdfast.common.stored_keys import stored_keys
from holdfast.host import commands, disks
from holdfast.host.activity import DATA_STALL
from holdfast.host.errors import HostError, TimedOutError
from holdfast.host.restore_tests import FAILED_TEST
from holdfast.host.waiting import polls

from . import receipts
from .room import refusal_reason
from .settings import Repository

ENGINE, CACHE = "restic", "/var/cache/restic"
KEY, NAMED_KEY = "/etc/restic/key", "/etc/restic/{}.key"
CONNECT_TIMEOUT_S, QUERY_TIMEOUT_S = 3, 15
# How long to wait for another host to initialise a new repository.
INIT_TIMEOUT_S = 60
# Opening a repository takes half a second of processor time and 60 MB. Too many at once would exceed the timeout.
MAX_PARALLEL_QUERIES = 6
# restic's exit codes for a missing repository, a locked repository, and a backup that could not read some files.
NO_REPOSITORY, LOCKED, INCOMPLETE = 10, 11, 3
# The tag of a backup that saves the current files just before a restore replaces them.
UNDO = "undo"
# Appended to the name of a host that backs up shared folders on behalf of their usual host.
FALLBACK_SUFFIX = " (shared)"
VANISHED_FILE_ERROR = "no such file or directory"
# Matches an ESTALE error, and captures its path. Paths with U+FFFD do not match: restic has replaced bytes that are
# not UTF-8 in them, so the file would wrongly seem to be deleted.
STALE_HANDLE_ERROR = re.compile(
    r"error: (?:(?:incomplete metadata for|failed to save|readdirnames) /.+: |openfile for readdirnames failed: )?"
    r"(?:lstat|stat|open|read|readdirent|xattr\.list) (/[^\ufffd]+): stale NFS file handle"
)
# A frame of the stack trace that restic prints after an unexpected error: a function, then its source location.
STACK_FRAME = re.compile(r"^.+\n\t\S+:\d+$", re.MULTILINE)
# How long restic waits for a locked repository. A backup waits long enough for a prune to end; a restore does not.
LONG_LOCK_WAIT, SHORT_LOCK_WAIT = "--retry-lock=15m", "--retry-lock=5s"
# `forget` and `prune` wait only briefly, because they delay this host's backups. A later run retries them.
RETENTION_LOCK_WAIT = "--retry-lock=30s"
# An off-site repository is divided into this many samples, and each verification reads one of them.
SAMPLE_COUNT = 20


class NoRepositoryError(HostError):
    """The repository is not initialised."""


class LockedError(HostError):
    """Another process has locked the repository."""


@stored_keys(
    started_at="begun",
    ended_at="ended",
    is_undo="undo",
    database="of",
    kind="what",
    tags="words",
    file_count="files",
    tested_at="tested",
)
@dataclass(frozen=True, slots=True)
class Snapshot:
    """A snapshot: the files of an ``application``, or a *stream* (the output of a ``database``'s backup command).

    - ``is_undo``: the files were saved just before a restore.
    - ``kind`` and ``name``: a stream's kind ("full", "log" or "test") and its file name.
    - ``tags``: the other KEY=VALUE tags.
    - ``fault``: why the snapshot is unreliable, or "".
    - ``tested_at``: the end of its last restore test, or 0.
    - ``attachments``: the ids of the snapshots that hold its receipt (see `receipts.py`) and the results of its
      restore tests. They expire with it.
    """

    id: str
    host: str
    started_at: float
    ended_at: float
    paths: tuple[str, ...] = ()
    data_bytes: int = 0
    stored_bytes: int = 0
    application: str = ""
    is_undo: bool = False
    database: str = ""
    kind: str = ""
    name: str = ""
    tags: dict[str, str] = field(default_factory=dict)
    file_count: int = 0
    fault: str = ""
    tested_at: float = 0
    attachments: tuple[str, ...] = ()

    @property
    def is_fallback_backup(self) -> bool:
        """Whether a host made this backup of shared folders on behalf of the host that usually backs them up."""
        return self.host.endswith(FALLBACK_SUFFIX)


@dataclass(frozen=True, slots=True)
class Listing:
    """The snapshots in a repository, oldest first, or the ``error`` that prevented listing them."""

    repository: Repository
    snapshots: Sequence[Snapshot] = ()
    error: str = ""


def run(
    repository: Repository,
    *arguments: str,
    timeout_s: commands.Limit = DATA_STALL,
    wrapper: tuple[str, ...] = (),
    stdout: commands.Stream = commands.PIPE,
) -> commands.Result:
    """Run restic, with the command prefix ``wrapper``.

    Raises HostError if the repository is unreachable, NoRepositoryError, or LockedError.
    """
    check_reachable(repository)
    key_file = NAMED_KEY.format(repository.key_name) if repository.key_name else KEY
    # A sealed repository needs no password, because its contents are encrypted already; see `cluster_state.py`.
    password_flag = "--insecure-no-password" if repository.is_sealed else f"--password-file={key_file}"
    tls = []
    if repository.certificates:
        ca_file, client_pem = repository.certificates
        tls = [f"--cacert={ca_file}", f"--tls-client-cert={client_pem}"]
    # Each repository has its own cache. A copied repository has the same id as its original, so in a common cache
    # each would evict the files of the other.
    flags = (password_flag, f"--cache-dir={CACHE}/{repository.label}", *tls, *repository.options)
    argv = (*wrapper, ENGINE, "--repo", repository.location, *flags, *arguments)
    secrets = {name: Path(path).read_text().strip() for name, path in repository.secrets.items()}
    options = commands.Options(env=os.environ | repository.environment | secrets, stdout=stdout)
    try:
        result = (
            disks.run_backup(argv, timeout_s, partial(refusal_reason, repository), **options)
            if "backup" in arguments
            else commands.run(argv, timeout_s, **options)
        )
    except disks.BackupSpaceError as error:
        raise disks.BackupSpaceError(f"{repository.label}: {error}") from None
    if result.timed_out:
        raise TimedOutError(f"{repository.label} does not answer")
    if result.exit_code == NO_REPOSITORY:
        raise NoRepositoryError(f"{repository.label} has no repository yet")
    if result.exit_code == LOCKED:
        lines = extract_error_lines(result.stderr)
        lock_description = next(
            (line.partition("repository is ")[2] for line in lines if "already locked" in line), "locked"
        )
        raise LockedError(
            f"{repository.label} is {lock_description}; the lock of a dead process expires within half an hour"
        )
    return result


def restic(
    repository: Repository, *arguments: str, timeout_s: commands.Limit = DATA_STALL, wrapper: tuple[str, ...] = ()
) -> str:
    """Run restic and return its stdout. Raises HostError, NoRepositoryError, LockedError."""
    return check_result(repository, run(repository, *arguments, timeout_s=timeout_s, wrapper=wrapper))


def check_result(repository: Repository, result: commands.Result) -> str:
    """Return the stdout of a restic run. Raises HostError with the last error if the run failed."""
    lines = extract_error_lines(result.stderr)
    errors = [line for line in lines if line.startswith("error: ") and not is_harmless(line)]
    if not result.ok and (result.exit_code != INCOMPLETE or errors):
        # If restic stores the output of a command that fails, that command's error says more than restic's own.
        subprocess_errors = (
            [line for line in lines if line.startswith("subprocess ")] if "command failed" in result.stderr else []
        )
        most_specific_errors = subprocess_errors or errors or lines or [result.failure]
        raise HostError(f"{repository.label}: {most_specific_errors[-1]}")
    return result.stdout


def extract_error_lines(stderr: str) -> list[str]:
    """Return restic's error lines as it prints them without --json, and without stack traces."""

    def plain_text(line: str) -> str:
        try:
            message = json.loads(line)
            return f"error: {message['error']['message']}" if "error" in message else str(message["message"])
        except (ValueError, KeyError, TypeError):
            return line

    return STACK_FRAME.sub("", "\n".join(map(plain_text, stderr.split("\n")))).strip().splitlines()


def is_harmless(error: str) -> bool:
    """Return whether a backup is complete despite this error, for example because the file was just deleted.

    A shared folder returns ESTALE for a file that another host has deleted. It also does so for an empty file whose
    creation has failed.
    """
    if not (stale := STALE_HANDLE_ERROR.fullmatch(error)):
        return VANISHED_FILE_ERROR in error
    try:
        file_stat = Path(stale[1]).lstat()
    except OSError as failure:
        return isinstance(failure, FileNotFoundError)
    return stat.S_ISREG(file_stat.st_mode) and not file_stat.st_size


def parent_file(repository: Repository, application: str, host: str) -> Path:
    """Return the file that holds the id of the last snapshot of ``application`` under the host name ``host``.

    That snapshot is the parent of the next backup: restic skips the files that have not changed since.
    """
    return Path(CACHE, repository.label, f"parent {application} {host}")


def check_reachable(repository: Repository) -> None:
    """Raise HostError if the repository's address accepts no connection: restic would retry for 15 minutes."""
    if repository.address:
        try:
            socket.create_connection(repository.address, CONNECT_TIMEOUT_S).close()
        except OSError as error:
            raise HostError(f"{repository.label} does not answer ({error.strerror or error})") from None


def exists(repository: Repository) -> bool:
    """Return whether a repository is initialised.

    Raises HostError if it is unreachable or our key does not open it.
    """
    try:
        restic(repository, "cat", "config", "--no-lock", timeout_s=QUERY_TIMEOUT_S)
    except NoRepositoryError:
        return False
    return True


def check_data(repository: Repository, sample: int = 0) -> None:
    """Compare the data with their checksums. Raises HostError.

    Reading an off-site repository may cost money, so only one part of it is read. ``sample`` selects that part.
    """
    subset = f"--read-data-subset={sample % SAMPLE_COUNT + 1}/{SAMPLE_COUNT}"
    # The repository is not locked, so that backups can continue.
    restic(repository, "check", "--no-lock", "--read-data" if repository.is_local else subset)


def lock_option(repository: Repository) -> str:
    """Return the lock option for reading a repository: ``--no-lock`` if another process has locked it.

    Ignoring the lock is safe: its holder is either dead, or prunes only old backups, never the one being read.
    """
    try:
        restic(repository, SHORT_LOCK_WAIT, "cat", "config")
    except LockedError:
        return "--no-lock"
    return SHORT_LOCK_WAIT


def remove_stale_locks(repository: Repository) -> None:
    """Remove the locks of this host's dead processes, and any lock older than half an hour. Raises HostError.

    restic tests a local lock by signalling its PID, which could kill an unrelated process that has reused the PID.
    So restic runs in a new PID namespace, where every lock of this host seems to belong to a dead process. The
    namespace is not used while another restic is running on this host, because that one's lock must stay.
    """
    is_running = ENGINE in map(read_process_name, Path("/proc").glob("[0-9]*/comm"))
    wrapper = () if is_running else ("unshare", "--pid", "--fork")
    restic(repository, "unlock", timeout_s=QUERY_TIMEOUT_S, wrapper=wrapper)


def read_process_name(comm_file: Path) -> str:
    """Return a process's name from its ``comm`` file, or "" if the process has exited."""
    try:
        return comm_file.read_text().strip()
    except OSError:
        return ""


def prepare(repository: Repository) -> None:
    """Wait until a repository is ready for backups; initialise it if this host maintains it. Raises HostError."""
    for _ in polls(INIT_TIMEOUT_S, 1.0):
        try:
            remove_stale_locks(repository)
        except NoRepositoryError:
            if not repository.is_maintained_here:
                continue
            restic(repository, "init")
        return
    raise NoRepositoryError(f"{repository.label} has no repository yet")


def list_snapshots(repository: Repository) -> list[Snapshot]:
    """Return the snapshots in a repository, oldest first. Raises HostError when it does not answer."""
    try:
        entries = json.loads(fetch_snapshots_json(repository)) or []
    except NoRepositoryError:
        return []
    backups, attachments = dict[str, Snapshot](), defaultdict[str, list[Snapshot]](list)
    for entry in entries:
        if all(entry.get(key) for key in ("tags", "summary", "paths")):
            snapshot = parse_snapshot(entry)
            # A receipt names its backup by the full id, and a test result by the short id of 8 digits.
            tested_id = snapshot.name[:8] if snapshot.kind == "test" else ""
            if backup_id := snapshot.tags.get("receipt", tested_id):
                attachments[backup_id].append(snapshot)
            else:
                backups[entry["id"]] = snapshot
    annotated = (
        with_receipts(backup, attachments[full_id], repository)
        if backup.application
        else with_tests(backup, attachments[backup.id])
        for full_id, backup in backups.items()
    )
    return sorted(annotated, key=lambda backup: backup.started_at)


def with_receipts(backup: Snapshot, attachments: Sequence[Snapshot], repository: Repository) -> Snapshot:
    """Return a file backup whose ``fault`` reflects its receipts: unsigned, incomplete, or no fault."""
    fault = backup.fault or receipts.UNSIGNED
    for receipt in attachments:
        # A host without the signing key trusts the receipts of a remote repository. That is safe: such a host only
        # lists the snapshots, or expires them in an off-site storage, where a forger could delete them anyway.
        if receipts.is_genuine(backup.application, receipt.tags, trust_without_key=not repository.is_local):
            fault = "" if receipt.tags.get("complete") == "yes" else receipts.INCOMPLETE
    return replace(backup, fault=fault, attachments=tuple(receipt.id for receipt in attachments))


def with_tests(backup: Snapshot, tests: Sequence[Snapshot]) -> Snapshot:
    """Return a database's stream with the result of its last restore test."""
    if not tests:
        return backup
    last = max(tests, key=lambda test: test.ended_at)
    fault = "" if last.tags.get("passed") == "yes" else FAILED_TEST
    return replace(backup, fault=fault, tested_at=last.ended_at, attachments=tuple(test.id for test in tests))


def fetch_snapshots_json(repository: Repository) -> str:
    """Return restic's JSON list of snapshots. Raises HostError.

    A repository may have thousands of snapshots, and each uncached one takes several round trips. So after a timeout
    the query is repeated, as long as each attempt adds snapshots to the cache. With a longer timeout instead, one
    hung repository would delay the backups to all others.
    """
    while True:
        cached_before = cached_snapshots()
        try:
            return restic(repository, "snapshots", "--json", "--no-lock", timeout_s=QUERY_TIMEOUT_S)
        except TimedOutError:
            if cached_snapshots() <= cached_before:
                raise


def cached_snapshots() -> set[Path]:
    """Return the paths of the fully cached snapshots of all repositories."""
    return {path for path in Path(CACHE).glob("*/*/snapshots/*/*") if re.fullmatch("[0-9a-f]{64}", path.name)}


def parse_snapshot(entry: dict[str, Any]) -> Snapshot:
    """Return a snapshot from restic's JSON."""
    summary, tags, paths = entry["summary"], entry["tags"], tuple(entry["paths"])
    started_at, ended_at = (
        datetime.fromisoformat(timestamp).timestamp() for timestamp in (entry["time"], summary["backup_end"])
    )
    sizes = (summary["total_bytes_processed"], summary["data_added_packed"])
    fault = receipts.REPAIRED if entry.get("original") else ""
    snapshot = Snapshot(
        entry["short_id"], entry.get("hostname", ""), started_at, ended_at, paths, *sizes, fault=fault
    )
    tag_values = dict(tag.split("=", 1) for tag in tags if "=" in tag)
    # The first tag of a file backup is the application's name. All tags of a database's stream are KEY=VALUE.
    if "=" not in tags[0]:
        file_count = summary.get("total_files_processed", 0)
        return replace(
            snapshot, application=tags[0], is_undo=UNDO in tags[1:], file_count=file_count, tags=tag_values
        )
    database, kind = tag_values.pop("of", ""), tag_values.pop("what", "")
    return replace(snapshot, database=database, kind=kind, name=paths[0].lstrip("/"), tags=tag_values)


def list_repositories(repositories: Sequence[Repository]) -> list[Listing]:
    """List the snapshots of all repositories, in parallel because an unreachable one is slow to fail."""

    def listing(repository: Repository) -> Listing:
        try:
            return Listing(repository, list_snapshots(repository))
        except HostError as error:
            return Listing(repository, error=str(error))

    with ThreadPoolExecutor(MAX_PARALLEL_QUERIES) as pool:
        return list(pool.map(listing, repositories))
