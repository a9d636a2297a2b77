"""Full backups, and archiving of the binlog between them: galera-tool archive FACTS VERB

upkeep        archive new binlog, and start the backup's unit when one is due: every half minute
due           back up into every repository where a backup is due
run           back up into every repository now
list [--try]  print the contents of the repositories as JSON; --try archives new binlog first
list --from FOLDER   the same for another site's folder in the storages

One member does this for all (`roles.choose_archivist`). While that member is joining, the next one archives
the binlog.
"""

import sys
import time
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, replace

from holdfast.host import commands, locks, records
from holdfast.host.errors import HostError
from holdfast.host.restore_tests import RestoreTest, repository_fault
from holdfast.host.waiting import holds_within
from holdfast.model.backup_schedule import DATA_TIMEOUT_S, DAY_S, SKEW_S, is_backup_due, retry_at

from .archive_progress import FOLDER, ArchiveProgress, BackupRun, RepositoryState, read_progress, update_progress
from .catalog import CatalogEntry, find_archive_position, find_gaps, has_gap_after, restorable_until
from .facts import DATA, HINTS, SOCKET, USER, GaleraFacts, read_facts_as_root
from .peers import state_of, states
from .roles import WRITER, choose_archivist, has_current_binlog
from .state import MemberState
from .store import query_tool, read_catalog, upload

BACKUP_UNIT = "galera-backup.service"
# After this time another member may have archived binlog, too.
STALE_AFTER_S = 600.0
# A repository can lose its backups without a failed upload, if its host is replaced while there are no writes.
RELIST_EVERY_S = 3600.0
# How long a member's state transfer may take.
SST_TIMEOUT_S = DAY_S
# mariadb-backup is verbose on success, so only its errors are passed on.
BACKUP_SCRIPT = f"""
folder=$(mktemp -d) && trap 'rm -rf "$folder"' EXIT
# It keeps the files of all tables open.
ulimit -S -n hard
# It succeeds even if it cannot open the system tables, without which no server starts.
mariadb-backup --backup --stream=mbstream --galera-info --user={USER} --socket={SOCKET} \
    --datadir={DATA} --target-dir="$folder" --tmpdir="$folder" 2>"$folder/log" \
    && ! grep -aqE 'Error on aria table .*/mysql/[^/]+$' "$folder/log" && exit
grep -aiE '^\\[.*corrupt' "$folder/log" | tail -n 2 > {HINTS}/backup
# Only the last line reaches `backup check`, which may ask before the damage has been verified.
tail -n 1 {HINTS}/backup | grep -a . >&2 && exit 1
# The dump of a damaged page has customers' data.
grep -av '^ len ' "$folder/log" | grep -ai error | tail -n 3 >&2
exit 1
"""


@dataclass(frozen=True, slots=True)
class LocalBinlog:
    """A binlog file on this host. ``after``, ``upto`` and ``made`` are as in `catalog.CatalogEntry`."""

    path: str
    name: str
    after: int
    upto: int
    made: int


def local_binlogs() -> list[LocalBinlog]:
    """Return this host's binlog files, oldest first. Raises HostError."""
    return records.load(list[LocalBinlog], query_tool("binlog_files", "files"))


def read_last_transaction() -> int:
    """Return the number of the last transaction in this host's binlog. Raises HostError."""
    if not (binlogs := local_binlogs()):
        raise HostError("the database has written no binlog on this host")
    return binlogs[-1].upto


# Binlog


def is_archivist(facts: GaleraFacts, state: MemberState) -> bool:
    """Return whether this member archives the binlog. At a standby site no member does."""
    if not has_current_binlog(state) or state.read_only:
        return False
    if choose_archivist(state.members, state.writer) == facts.own and not state.corrupt:
        return True
    members = states(facts, facts.others) | {facts.own: state}
    candidates = [name for name in state.members if name in members and has_current_binlog(members[name])]
    corrupt = [name for name in candidates if members[name].corrupt]
    return choose_archivist(candidates, state.writer, corrupt) == facts.own


def is_backup_source(facts: GaleraFacts, state: MemberState) -> bool:
    """Return whether full backups are this member's duty, given that it archives the binlog."""
    if choose_archivist(state.members, state.writer) == facts.own:
        return True
    corrupt = [name for name, other in states(facts, facts.others).items() if other.corrupt]
    return choose_archivist(state.members, state.writer, corrupt) == facts.own


def archive_and_start_due_backup(facts: GaleraFacts) -> None:
    """Archive new binlog and start a backup that is due, if these are this member's duties."""
    state = state_of(facts, facts.own)
    # There are no repositories if an apply has removed the backups from the facts, but not yet this timer.
    places = archive_binlogs(facts, state.cluster) if facts.places and is_archivist(facts, state) else {}
    update_progress(at=time.time(), places=places)
    # The stand-in for a joiner may be the writer or the donor, so the full backup waits, even until it is overdue.
    is_source = bool(places) and is_backup_source(facts, state)
    # A failure on damaged data stays on record until the member is rebuilt.
    is_relieved = has_current_binlog(state) and not is_source and not state.corrupt
    last_run = read_progress().backup
    if (failures := unresolved_failures(last_run, places, is_relieved=is_relieved)) != last_run.wrong:
        update_progress(backup=replace(last_run, wrong=failures))
    if is_source and due_repositories(time.time(), facts.schedule, read_progress()):
        commands.systemctl("start", "--no-block", BACKUP_UNIT).stdout_or_raise()


def archive_binlogs(facts: GaleraFacts, history: str, *, relist: bool = False) -> dict[str, RepositoryState]:
    """Upload missing binlog to every repository, and return their states. ``relist`` ignores the recorded states."""
    binlogs, recorded = local_binlogs(), read_progress().places
    oldest, newest = (binlogs[0].after, binlogs[-1].upto) if binlogs else (0, 0)
    needs_listing = relist or any(is_stale(recorded.get(repository), history, newest) for repository in facts.places)
    current = query_repositories(facts, history, oldest) if needs_listing else recorded

    def archive_to(repository: str) -> RepositoryState:
        archived = upload_binlogs(facts, repository, binlogs, current[repository])
        since = recorded.get(repository, RepositoryState()).since or time.time()
        return replace(archived, since=since if archived.why else 0)

    with ThreadPoolExecutor(max(len(facts.places), 1)) as pool:
        return dict(zip(facts.places, pool.map(archive_to, facts.places), strict=True))


def is_stale(archived: RepositoryState | None, history: str, newest: int) -> bool:
    """Return whether a repository must be listed again before binlog is uploaded to it."""
    if not archived or archived.history != history or archived.why or time.time() - archived.listed > RELIST_EVERY_S:
        return True
    return newest != archived.reach and time.time() - archived.at > STALE_AFTER_S


def query_repositories(facts: GaleraFacts, history: str, oldest: int) -> dict[str, RepositoryState]:
    """List every repository, and return its state for a history. For ``oldest``, see `find_archive_position`."""
    catalog, errors = read_catalog(facts)
    by_repository, now = {}, time.time()
    for repository in facts.places:
        entries = [entry for entry in catalog if entry.repository == repository]
        times = (entry.begun for entry in entries if entry.full and entry.history == history)
        # A backup that a wrong clock dated in the future would keep all further backups from being due.
        backup = max((begun for begun in times if begun <= now + SKEW_S), default=0)
        reach = find_archive_position(entries, history, oldest)
        by_repository[repository] = RepositoryState(
            history, now, reach, backup, why=errors.get(repository, ""), listed=now
        )
    return by_repository


def upload_binlogs(
    facts: GaleraFacts, repository: str, binlogs: Sequence[LocalBinlog], archived: RepositoryState
) -> RepositoryState:
    """Upload the binlog files that a repository lacks, and return its new state."""
    reach, gap = archived.reach, archived.gap
    if archived.why or reach is None:
        # Binlog is useless without a backup.
        return archived
    for binlog in binlogs:
        if binlog.upto <= reach:
            continue
        tags = (f"history={archived.history}", f"after={binlog.after}", f"upto={binlog.upto}", f"made={binlog.made}")
        try:
            upload(facts, repository, "log", binlog.name, tags, "cat", binlog.path)
        except HostError as error:
            return replace(archived, reach=reach, gap=gap, why=str(error))
        reach, gap = binlog.upto, gap or binlog.after > reach
    return replace(archived, reach=reach, gap=gap, at=time.time())


# Backups


def unresolved_failures(
    last_run: BackupRun, repositories: dict[str, RepositoryState], *, is_relieved: bool
) -> dict[str, str]:
    """Return the failures of a backup run that no later backup has superseded, by repository.

    ``is_relieved``: another member or site now makes and reports the backups, so this member would never retry.
    """
    superseded = {name for name, archived in repositories.items() if archived.backup > last_run.at + last_run.took}
    # A repository that has left the cluster file is never retried.
    resolved = superseded | {name for name in last_run.wrong if repositories and name not in repositories}
    return {} if is_relieved else {name: reason for name, reason in last_run.wrong.items() if name not in resolved}


def due_repositories(now: float, schedule: str, recorded: ArchiveProgress) -> list[str]:
    """Return the reachable repositories that lack today's backup, or have a binlog gap since their last one."""
    last_run = recorded.backup
    if last_run.wrong and now < retry_at(last_run.at, last_run.at + last_run.took, was_retry=last_run.was_retry):
        return []
    reachable = ((name, archived) for name, archived in recorded.places.items() if not archived.why)
    return [name for name, archived in reachable if archived.gap or is_backup_due(now, schedule, archived.backup)]


def back_up(facts: GaleraFacts, *, only_due: bool = False) -> dict[str, str]:
    """Make a backup in every repository, or where one is due; return the failures, by repository.

    Raises HostError.
    """
    with locks.hold_lock(FOLDER / "backup.lock", DATA_TIMEOUT_S):
        begun, failures = time.time(), dict[str, str]()
        # Decided under the lock: a backup that has just ended may have been the one that was due.
        repositories = due_repositories(begun, facts.schedule, read_progress()) if only_due else facts.places
        if not repositories:
            return failures
        if not (history := state_of(facts, facts.own).cluster):
            raise HostError("the database does not run on this host")
        for repository in repositories:
            try:
                upload_backup(facts, repository, history)
            except HostError as error:
                failures[repository] = str(error)
        recorded = read_progress()
        run = BackupRun(begun, time.time() - begun, failures, was_retry=bool(recorded.backup.wrong))
        newest = begun if len(failures) < len(repositories) else recorded.newest_backup
        update_progress(places={}, backup=run, newest_backup=newest)
        return failures


def upload_backup(facts: GaleraFacts, repository: str, history: str) -> None:
    """Make a full backup in one repository. Raises HostError."""
    # mariadb-backup silently copies a zeroed page, and such backups would displace the clean ones.
    if damage := state_of(facts, facts.own).corrupt:
        raise HostError(f"the data is corrupt: {damage}")
    tags = (f"history={history}", f"after={read_last_transaction()}")
    upload(facts, repository, "full", "all.mbstream", tags, "bash", "-c", BACKUP_SCRIPT)


def back_up_now(facts: GaleraFacts) -> None:
    """Make a backup in every repository, once the server serves: after a restore it needs an SST.

    Raises HostError.
    """
    if not holds_within(lambda: state_of(facts, facts.own).role, SST_TIMEOUT_S, 1.0):
        reason = state_of(facts, facts.own).why or "it does not answer"
        raise HostError(f"the database on this host does not serve: {reason}")
    if failures := back_up(facts):
        raise HostError("; ".join(f"{repository}: {reason}" for repository, reason in failures.items()))


# Listing


def list_repositories(facts: GaleraFacts, *, thorough: bool) -> list[dict[str, object]]:
    """Describe every repository. If ``thorough``, archive new binlog first and report its failures."""
    state, problems = state_of(facts, facts.own), {}
    # The writer too: after an SST the archivist lacks the binlog before it.
    if thorough and (state.role == WRITER or is_archivist(facts, state)):
        problems = {
            name: archived.why for name, archived in archive_binlogs(facts, state.cluster, relist=True).items()
        }
    catalog, errors = read_catalog(facts)
    if state.corrupt or any("corrupt" in reason for reason in read_progress().backup.wrong.values()):
        problems |= list_damaged_attempts(facts.own, read_progress().backup, catalog)
    return [describe_repository(name, catalog, (problems | errors).get(name, "")) for name in facts.places]


def list_damaged_attempts(host: str, last_run: BackupRun, catalog: Sequence[CatalogEntry]) -> dict[str, str]:
    """Return the failures of a run on damaged data, for the repositories that have got no full backup since."""
    superseded = {entry.repository for entry in catalog if entry.full and entry.begun > last_run.at}
    return {
        name: f"the last backup from {host} failed: {reason}"
        for name, reason in last_run.wrong.items()
        if name not in superseded
    }


def list_folder(facts: GaleraFacts, folder: str) -> list[dict[str, object]]:
    """Describe another site's folder in every storage. Only the names of storages contain a colon."""
    catalog, errors = read_catalog(facts, folder)
    return [
        describe_repository(name, catalog, errors.get(name, "")) | {"proven": 0}
        for name in facts.places
        if ":" in name
    ]


def describe_repository(repository: str, catalog: Sequence[CatalogEntry], problem: str) -> dict[str, object]:
    """Describe a repository: its backups, the latest time that it can restore, and the gaps before that."""
    entries = [entry for entry in catalog if entry.repository == repository]
    full_backups = sorted((entry for entry in entries if entry.full), key=lambda entry: entry.ended)
    tests = [not backup.fault for backup in sorted(full_backups, key=lambda backup: backup.tested) if backup.tested]
    return {
        "place": repository,
        "fault": repository_fault(full_backups[-1].id, full_backups[-1].fault, tests) if full_backups else "",
        "problem": problem or ("" if full_backups else "no backup yet"),
        "backups": full_backups,
        "newest": restorable_until(entries, full_backups[-1]) if full_backups else 0,
        "gaps": find_gaps(entries, full_backups),
        "is_cut": bool(full_backups) and has_gap_after(entries, full_backups[-1]),
        "proven": read_progress().proofs.get(repository, RestoreTest()).proven,
    }


def main(facts: GaleraFacts, verb: str, *args: str) -> None:
    """Run a verb of the command line. Raises HostError."""
    if verb == "upkeep":
        with locks.hold_lock(FOLDER / "log.lock", DATA_TIMEOUT_S):
            archive_and_start_due_backup(facts)
    elif verb == "list" and "--from" in args:
        print(records.to_json(list_folder(facts, args[-1])))
    elif verb == "list":
        print(records.to_json(list_repositories(facts, thorough="--try" in args)))
    elif verb == "due":
        back_up(facts, only_due=True)
    else:
        back_up_now(facts)


if __name__ == "__main__":
    try:
        main(read_facts_as_root(sys.argv[1]), *sys.argv[2:])
    except HostError as error:
        sys.exit(str(error))
