"""restic on a repository: running it, initialising and unlocking the repository, and listing its snapshots."""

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

from holdfast.host import commands, disks
from holdfast.host.activity import DATA_STALL
from holdfast.host.errors import Failed, TimedOut
from holdfast.host.restore_tests import FAILED_TEST
from holdfast.host.waiting import polls

from . import receipts
from .room import refusal
from .settings import Repository

ENGINE, CACHE = "restic", "/var/cache/restic"
KEY, STORE_KEY = "/etc/restic/key", "/etc/restic/databases.key"
CONNECT_TIMEOUT_S, QUERY_TIMEOUT_S = 3, 15
# Another host initialises the repository right after its first start.
INIT_TIMEOUT_S = 60
# restic's exit codes: there is no repository, somebody has locked it, not all files could be read.
NO_REPOSITORY, LOCKED, INCOMPLETE = 10, 11, 3
# The tag of a backup of what a restore is about to replace.
UNDO = "undo"
# After the name of a host that backs up shared folders in the place of their own one.
STANDING_IN = " (shared)"
VANISHED = "no such file or directory"
# ESTALE, with the path. A name that is not UTF-8 arrives changed, and would seem to be gone.
STALE = re.compile(
    r"error: (?:(?:incomplete metadata for|failed to save|readdirnames) /.+: |openfile for readdirnames failed: )?"
    r"(?:lstat|stat|open|read|readdirent|xattr\.list) (/[^\ufffd]+): stale NFS file handle"
)
# What restic prints after an error that it did not expect: a function, then its place in the source.
STACK_FRAME = re.compile(r"^.+\n\t\S+:\d+$", re.MULTILINE)
# A backup waits while old ones are pruned. A restore does not.
LONG_LOCK_WAIT, SHORT_LOCK_WAIT = "--retry-lock=15m", "--retry-lock=5s"
# No backup of this host's files begins while `forget` or `prune` waits. Their unit tries again.
RETENTION_LOCK_WAIT = "--retry-lock=30s"
# A check reads one of so many parts of an off-site repository.
SAMPLES = 20


class NoRepositoryError(Failed):
    """The repository is not initialised."""


class LockedError(Failed):
    """Somebody else has locked the repository."""


@dataclass(frozen=True, slots=True)
class Snapshot:
    """One snapshot. Either the files of an ``application``; ``undo``: as they were before a restore.

    Or a stream ``of`` a database, called ``name``: ``what`` is "full" or "log". ``words``: its other tags.

    ``fault``: why it cannot be relied on. ``tested``: when its last restore test ended, or 0. ``attachments``: the
    ids of the snapshots that hold its receipt and test results, and expire with it.
    """

    id: str
    host: str
    begun: float
    ended: float
    paths: tuple[str, ...] = ()
    data_bytes: int = 0
    stored_bytes: int = 0
    application: str = ""
    undo: bool = False
    of: str = ""
    what: str = ""
    name: str = ""
    words: dict[str, str] = field(default_factory=dict)
    files: int = 0
    fault: str = ""
    tested: float = 0
    attachments: tuple[str, ...] = ()

    @property
    def stands_in(self) -> bool:
        """Whether it has shared folders that another host usually backs up."""
        return self.host.endswith(STANDING_IN)


@dataclass(frozen=True, slots=True)
class Listing:
    """The snapshots in a repository, oldest first, or the ``error`` for which they are unknown."""

    repository: Repository
    snapshots: Sequence[Snapshot] = ()
    error: str = ""


def run(
    repository: Repository,
    *words: str,
    timeout_s: commands.Limit = DATA_STALL,
    by: tuple[str, ...] = (),
    stdout: commands.Stream = commands.PIPE,
) -> commands.Result:
    """Run restic; ``by``: what runs it. Raises Failed without an answer, NoRepositoryError, LockedError."""
    check_reachable(repository)
    key = f"--password-file={STORE_KEY if repository.is_store else KEY}"
    key = "--insecure-no-password" if repository.sealed else key
    tls = map("{}={}".format, ("--cacert", "--tls-client-cert"), repository.certificates or ())
    # A repository that was copied has the id of its origin: in one cache, each would evict the files of the other.
    flags = (key, f"--cache-dir={CACHE}/{repository.place}", *tls, *repository.options)
    argv = (*by, ENGINE, "--repo", repository.repository, *flags, *words)
    secrets = {name: Path(path).read_text().strip() for name, path in repository.secrets.items()}
    options = commands.Options(env=os.environ | repository.environment | secrets, stdout=stdout)
    try:
        result = (
            disks.run_backup(argv, timeout_s, partial(refusal, repository), **options)
            if "backup" in words
            else commands.run(argv, timeout_s, **options)
        )
    except disks.NoRoom as error:
        raise disks.NoRoom(f"{repository.place}: {error}") from None
    if result.timed_out:
        raise TimedOut(f"{repository.place} does not answer")
    if result.exit_code == NO_REPOSITORY:
        raise NoRepositoryError(f"{repository.place} has no repository yet")
    if result.exit_code == LOCKED:
        lines = plain_errors(result.stderr)
        who = next((each.partition("repository is ")[2] for each in lines if "already locked" in each), "locked")
        raise LockedError(f"{repository.place} is {who}; the lock of a dead process expires within half an hour")
    return result


def restic(
    repository: Repository, *words: str, timeout_s: commands.Limit = DATA_STALL, by: tuple[str, ...] = ()
) -> str:
    """Return what restic prints. Raises Failed, NoRepositoryError, LockedError."""
    return checked(repository, run(repository, *words, timeout_s=timeout_s, by=by))


def checked(repository: Repository, result: commands.Result) -> str:
    """Return what restic has printed. Raises Failed with its last error."""
    lines = plain_errors(result.stderr)
    errors = [each for each in lines if each.startswith("error: ") and not is_harmless(each)]
    if not result.ok and (result.exit_code != INCOMPLETE or errors):
        # Of a command whose output it stores, restic's own error gives only the exit code.
        said = [each for each in lines if each.startswith("subprocess ")] if "command failed" in result.stderr else []
        raise Failed(f"{repository.place}: {(said or errors or lines or [result.failure])[-1]}")
    return result.stdout


def plain_errors(stderr: str) -> list[str]:
    """Return the lines of restic's errors as it prints them without --json, and without its stack."""

    def plain_text(line: str) -> str:
        try:
            message = json.loads(line)
            return f"error: {message['error']['message']}" if "error" in message else str(message["message"])
        except (ValueError, KeyError, TypeError):
            return line

    return STACK_FRAME.sub("", "\n".join(map(plain_text, stderr.split("\n")))).strip().splitlines()


def is_harmless(error: str) -> bool:
    """Tell whether a backup misses no contents despite this error. Files come and go while they are read.

    A shared folder says ESTALE of a file that another host has deleted, and of an empty one whose creation failed.
    """
    if not (stale := STALE.fullmatch(error)):
        return VANISHED in error
    try:
        found = Path(stale[1]).lstat()
    except OSError as failure:
        return isinstance(failure, FileNotFoundError)
    return stat.S_ISREG(found.st_mode) and not found.st_size


def parent_file(repository: Repository, application: str, host: str) -> Path:
    """Return the file with the id of the last snapshot that this host has made under these names."""
    return Path(CACHE, repository.place, f"parent {application} {host}")


def check_reachable(repository: Repository) -> None:
    """Raise Failed if nothing listens there: restic would retry for a quarter of an hour."""
    if repository.address:
        try:
            socket.create_connection(repository.address, CONNECT_TIMEOUT_S).close()
        except OSError as error:
            raise Failed(f"{repository.place} does not answer ({error.strerror or error})") from None


def exists(repository: Repository) -> bool:
    """Tell whether a repository is initialised. Raises Failed if it does not answer, or our key does not open it."""
    try:
        restic(repository, "cat", "config", "--no-lock", timeout_s=QUERY_TIMEOUT_S)
    except NoRepositoryError:
        return False
    return True


def check_data(repository: Repository, sample: int = 0) -> None:
    """Compare the data with their checksums; off-site only one sample, as reading may cost money. Raises Failed."""
    subset = f"--read-data-subset={sample % SAMPLES + 1}/{SAMPLES}"
    # Others go on making backups meanwhile.
    restic(repository, "check", "--no-lock", "--read-data" if repository.here else subset)


def lock_option(repository: Repository) -> str:
    """Return how to read a repository now: without a lock if somebody else has it, who may be dead.

    If that one is alive it prunes old backups, never the one that is wanted.
    """
    try:
        restic(repository, SHORT_LOCK_WAIT, "cat", "config")
    except LockedError:
        return "--no-lock"
    return SHORT_LOCK_WAIT


def remove_stale_locks(repository: Repository) -> None:
    """Remove the locks of this host's dead processes, and others' that are half an hour old. Raises Failed.

    restic tests a process of this host by a signal to its number, which may be another program's by now, and end it.
    So it looks from where no other process is seen, unless another restic is at work here.
    """
    alone = () if ENGINE in map(name_of, Path("/proc").glob("[0-9]*/comm")) else ("unshare", "--pid", "--fork")
    restic(repository, "unlock", timeout_s=QUERY_TIMEOUT_S, by=alone)


def name_of(process: Path) -> str:
    """Return what a process is called; "" when it has ended by now."""
    try:
        return process.read_text().strip()
    except OSError:
        return ""


def prepare(repository: Repository) -> None:
    """Return when a repository can take a backup. The host that keeps it initialises it. Raises Failed."""
    for _ in polls(INIT_TIMEOUT_S, 1.0):
        try:
            remove_stale_locks(repository)
        except NoRepositoryError:
            if not repository.kept:
                continue
            restic(repository, "init")
        return
    raise NoRepositoryError(f"{repository.place} has no repository yet")


def snapshots(repository: Repository) -> list[Snapshot]:
    """Return the snapshots in a repository, oldest first. Raises Failed when it does not answer."""
    try:
        found = json.loads(snapshots_json(repository)) or []
    except NoRepositoryError:
        return []
    backups, attached = dict[str, Snapshot](), defaultdict[str, list[Snapshot]](list)
    for listed in found:
        if all(listed.get(key) for key in ("tags", "summary", "paths")):
            snapshot = snapshot_of(listed)
            if subject := snapshot.words.get("receipt", snapshot.name[:8] if snapshot.what == "test" else ""):
                attached[subject].append(snapshot)
            else:
                backups[listed["id"]] = snapshot
    judged = (
        with_receipts(backup, attached[full_id], repository)
        if backup.application
        else with_tests(backup, attached[backup.id])
        for full_id, backup in backups.items()
    )
    return sorted(judged, key=lambda backup: backup.begun)


def with_receipts(backup: Snapshot, attached: Sequence[Snapshot], repository: Repository) -> Snapshot:
    """Return a backup of files with the fault that its receipt, or the lack of one, shows."""
    fault = backup.fault or receipts.UNSIGNED
    for receipt in attached:
        # Without the key a host only lists, or expires in a storage where a forger could as well delete.
        if receipts.is_genuine(backup.application, receipt.words, without_key=not repository.here):
            fault = "" if receipt.words.get("complete") == "yes" else receipts.INCOMPLETE
    return replace(backup, fault=fault, attachments=tuple(receipt.id for receipt in attached))


def with_tests(backup: Snapshot, tests: Sequence[Snapshot]) -> Snapshot:
    """Return a database's stream with the result of its last restore test."""
    if not tests:
        return backup
    last = max(tests, key=lambda test: test.ended)
    fault = "" if last.words.get("passed") == "yes" else FAILED_TEST
    return replace(backup, fault=fault, tested=last.ended, attachments=tuple(test.id for test in tests))


def snapshots_json(repository: Repository) -> str:
    """Return restic's list of snapshots, however long it takes while they keep arriving. Raises Failed.

    Each one that is not in the cache takes several round trips, and a binlog makes two a minute. A longer timeout
    would let one repository that hangs hold up the archiving to all others.
    """
    while True:
        before = cached_snapshots()
        try:
            return restic(repository, "snapshots", "--json", "--no-lock", timeout_s=QUERY_TIMEOUT_S)
        except TimedOut:
            if cached_snapshots() <= before:
                raise


def cached_snapshots() -> set[Path]:
    """Return the snapshots that this host has read completely, of all repositories."""
    return {each for each in Path(CACHE).glob("*/*/snapshots/*/*") if re.fullmatch("[0-9a-f]{64}", each.name)}


def snapshot_of(found: dict[str, Any]) -> Snapshot:
    """Return a snapshot from restic's JSON."""
    summary, tags, paths = found["summary"], found["tags"], tuple(found["paths"])
    begun, ended = (datetime.fromisoformat(each).timestamp() for each in (found["time"], summary["backup_end"]))
    sizes = (summary["total_bytes_processed"], summary["data_added_packed"])
    fault = receipts.REPAIRED if found.get("original") else ""
    snapshot = Snapshot(found["short_id"], found.get("hostname", ""), begun, ended, paths, *sizes, fault=fault)
    words = dict(tag.partition("=")[::2] for tag in tags if "=" in tag)
    if "=" not in tags[0]:
        files = summary.get("total_files_processed", 0)
        return replace(snapshot, application=tags[0], undo=UNDO in tags[1:], files=files, words=words)
    return replace(
        snapshot, of=words.pop("of", ""), what=words.pop("what", ""), name=paths[0].lstrip("/"), words=words
    )


def listings(repositories: Sequence[Repository]) -> list[Listing]:
    """Return what every repository has, asked in parallel: a dead one takes its time."""

    def listing(repository: Repository) -> Listing:
        try:
            return Listing(repository, snapshots(repository))
        except Failed as error:
            return Listing(repository, error=str(error))

    with ThreadPoolExecutor(max(len(repositories), 1)) as pool:
        return list(pool.map(listing, repositories))
