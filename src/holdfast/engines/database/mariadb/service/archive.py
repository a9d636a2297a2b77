"""Full backups, and archiving of the binlog between them: galera-tool archive FACTS VERB

upkeep        archive new binlog, and start the backup unit if a backup is due. A timer runs this twice a minute
due           back up into every repository where a backup is due
run           back up into every repository now
list [--try]  print the contents of the repositories as JSON; --try archives new binlog first
list --from FOLDER   print the contents of another site's folder in the off-site repositories

One member, the archiver, does this for the whole cluster (`roles.choose_archiver`). While the archiver is joining
the cluster, another member archives the binlog in its place.

A *history* is the life of a cluster from one restore to the next. Galera identifies it by the cluster's UUID.
"""

import sys
import time
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from dataclasses import replace

from holdfast.core.contract.thresholds import DATA_TIMEOUT_S
from holdfast.engines.backup.schedule import DAY_S, SKEW_S, is_backup_due, retry_at
from holdfast.host import commands, files, locks, records
from holdfast.host.errors import HostError
from holdfast.host.restore_tests import RestoreTest, repository_fault
from holdfast.host.waiting import holds_within

from .archive_progress import FOLDER, ArchiveProgress, BackupRun, RepositoryState, read_progress, update_progress
from .catalog import CatalogEntry, LocalBinlog, find_archive_position, find_gaps, has_gap_after, restorable_until
from .facts import DAMAGE_FILE, DATA, HINTS, NAMES, SOCKET, USER, GaleraFacts, read_facts_as_root
from .peers import fetch_state, fetch_states
from .roles import WRITER, choose_archiver, has_current_binlog
from .session import Session
from .state import MemberState
from .store import query_tool, read_catalog, upload
from .zeroed_pages import find_zeroed_page

# A repository's recorded state is trusted for this long. After that, another member may have uploaded binlog to it.
STALE_AFTER_S = 600.0
# Each repository's contents are also listed regularly. Replacing a repository's host loses the backups on it, and an
# idle database makes no upload that would reveal the loss.
RELIST_EVERY_S = 3600.0
# How long a requested backup waits for this member to finish receiving a state transfer.
SST_TIMEOUT_S = DAY_S
# Writes a full backup to standard output. mariadb-backup is verbose on success, so only its errors are passed on.
BACKUP_SCRIPT = f"""
folder=$(mktemp -d) && trap 'rm -rf "$folder"' EXIT
# mariadb-backup exits with 0 even if it cannot open the system tables. Such a backup is useless, so check the log.
mariadb-backup {" ".join(NAMES.defaults_options)} --backup --stream=mbstream --galera-info --user={USER} \
    --socket={SOCKET} --datadir={DATA} --target-dir="$folder" --tmpdir="$folder" 2>"$folder/log" \
    && ! grep -aqE 'Error on aria table .*/mysql/[^/]+$' "$folder/log" && exit
grep -aiE '^\\[.*corrupt' "$folder/log" | tail -n 2 > {HINTS}/backup
# If the log mentions corruption, end with that line: `backup check` shows only the last line of an error.
tail -n 1 {HINTS}/backup | grep -a . >&2 && exit 1
# The dump of a damaged page has customers' data.
grep -av '^ len ' "$folder/log" | grep -ai error | tail -n 3 >&2
exit 1
"""


def local_binlogs() -> list[LocalBinlog]:
    """Return this host's binlog files, oldest first. Raises HostError."""
    return records.load(list[LocalBinlog], query_tool("binlog_files", "files"))


def read_last_transaction() -> int:
    """Return the number of the last transaction in this host's binlog. Raises HostError."""
    if not (binlogs := local_binlogs()):
        raise HostError("the database has written no binlog on this host")
    return binlogs[-1].last_number


# Binlog


def is_archiver(facts: GaleraFacts, state: MemberState) -> bool:
    """Return whether this member archives the binlog. At a standby site no member does."""
    if not has_current_binlog(state) or state.read_only:
        return False
    if choose_archiver(state.members, state.writer) == facts.host and not state.damage:
        return True
    states = fetch_states(facts, facts.other_members) | {facts.host: state}
    candidates = [name for name in state.members if name in states and has_current_binlog(states[name])]
    corrupt = [name for name in candidates if states[name].damage]
    return choose_archiver(candidates, state.writer, corrupt) == facts.host


def is_backup_source(facts: GaleraFacts, state: MemberState) -> bool:
    """Return whether this member also makes the full backups. Call this only if `is_archiver` is true."""
    if choose_archiver(state.members, state.writer) == facts.host:
        return True
    corrupt = [name for name, other in fetch_states(facts, facts.other_members).items() if other.damage]
    return choose_archiver(state.members, state.writer, corrupt) == facts.host


def archive_and_start_due_backup(facts: GaleraFacts) -> None:
    """Archive new binlog and start a backup that is due, if these are this member's duties."""
    state = fetch_state(facts, facts.host)
    # When backups are turned off, `holdfast apply` empties the list of repositories before it removes this timer.
    repositories = archive_binlogs(facts, state.cluster) if facts.repositories and is_archiver(facts, state) else {}
    previous_run_at = read_progress().timer_ran_at
    update_progress(timer_ran_at=time.time(), repositories=repositories)
    # While the usual archiver is joining, the member that archives in its place may be the writer or the donor. A
    # full backup would slow that member down, so the backup waits for the usual archiver, even if it becomes overdue.
    is_source = bool(repositories) and is_backup_source(facts, state)
    # A corrupt member reports its failed backup until it is rebuilt, even if another member now makes the backups.
    is_other_responsible = has_current_binlog(state) and not is_source and not state.damage
    last_run = read_progress().last_run
    failures = unresolved_failures(last_run, repositories, is_other_responsible=is_other_responsible)
    if failures != last_run.errors:
        update_progress(last_run=replace(last_run, errors=failures))
    if is_source and due_repositories(time.time(), facts.schedule, read_progress()):
        commands.systemctl("start", "--no-block", NAMES.backup_unit).stdout_or_raise()
    # Listing the repositories is slow, so only the first run in each period does it.
    if facts.repositories and time.time() // STALE_AFTER_S != previous_run_at // STALE_AFTER_S:
        forget_superseded_tests(facts)


def forget_superseded_tests(facts: GaleraFacts) -> None:
    """Forget this host's failed restore test of each repository whose latest test, on another host, has passed."""
    if not any(test.failure_reason for test in read_progress().test_results.values()):
        return
    catalog, _errors = read_catalog(facts)
    last_tested = {entry.repository: entry for entry in sorted(catalog, key=lambda entry: entry.tested_at)}
    results = dict(read_progress().test_results)
    for repository, backup in last_tested.items():
        test = results.get(repository, RestoreTest())
        if test.failure_reason and not backup.fault and backup.tested_at > test.started_at:
            results[repository] = replace(test, failure_reason="")
    update_progress(test_results=results)


def archive_binlogs(facts: GaleraFacts, history: str, *, relist: bool = False) -> dict[str, RepositoryState]:
    """Upload missing binlog to every repository, and return the new state of each.

    With ``relist``, the repositories are listed first, even if their recorded states are recent.
    """
    binlogs, recorded_states = local_binlogs(), read_progress().repositories
    oldest_number, newest_number = (binlogs[0].after_number, binlogs[-1].last_number) if binlogs else (0, 0)
    needs_listing = relist or any(
        is_stale(recorded_states.get(repository), history, newest_number) for repository in facts.repositories
    )
    current_states = query_repositories(facts, history, oldest_number) if needs_listing else recorded_states

    def archive_to(repository: str) -> RepositoryState:
        new_state = upload_binlogs(facts, repository, binlogs, current_states[repository])
        failing_since = recorded_states.get(repository, RepositoryState()).failing_since or time.time()
        return replace(new_state, failing_since=failing_since if new_state.error else 0)

    with ThreadPoolExecutor(max(len(facts.repositories), 1)) as pool:
        return dict(zip(facts.repositories, pool.map(archive_to, facts.repositories), strict=True))


def is_stale(recorded_state: RepositoryState | None, history: str, newest_number: int) -> bool:
    """Return whether a repository must be listed again before an upload.

    ``newest_number`` is the last transaction in this host's binlog.
    """
    if not recorded_state or recorded_state.history != history or recorded_state.error:
        return True
    if abs(time.time() - recorded_state.listed_at) > RELIST_EVERY_S:
        return True
    return newest_number != recorded_state.last_archived and time.time() - recorded_state.updated_at > STALE_AFTER_S


def query_repositories(facts: GaleraFacts, history: str, oldest_number: int) -> dict[str, RepositoryState]:
    """List every repository, and return its state for a history.

    This host's remaining binlog begins right after the transaction ``oldest_number``.
    """
    catalog, errors = read_catalog(facts)
    by_repository, now = {}, time.time()
    for repository in facts.repositories:
        entries = [entry for entry in catalog if entry.repository == repository]
        start_times = (entry.started_at for entry in entries if entry.is_full and entry.history == history)
        # Ignore backups that are dated in the future (a wrong clock). Otherwise no further backup would become due.
        last_backup_at = max((started_at for started_at in start_times if started_at <= now + SKEW_S), default=0)
        last_archived = find_archive_position(entries, history, oldest_number)
        by_repository[repository] = RepositoryState(
            history, now, last_archived, last_backup_at, error=errors.get(repository, ""), listed_at=now
        )
    return by_repository


def upload_binlogs(
    facts: GaleraFacts, repository: str, binlogs: Sequence[LocalBinlog], state: RepositoryState
) -> RepositoryState:
    """Upload the binlog files that a repository lacks, and return its new state."""
    last_archived, has_gap = state.last_archived, state.has_gap
    if state.error or last_archived is None:
        # The repository is failing, or it has no backup. Binlog is useless without a backup.
        return state
    for binlog in binlogs:
        if binlog.last_number <= last_archived:
            continue
        tags = (
            f"history={state.history}",
            f"after={binlog.after_number}",
            f"upto={binlog.last_number}",
            f"made={binlog.created_at}",
        )
        try:
            upload(facts, repository, "log", binlog.name, tags, "cat", binlog.path)
        except HostError as error:
            return replace(state, last_archived=last_archived, has_gap=has_gap, error=str(error))
        has_gap = has_gap or binlog.after_number > last_archived
        last_archived = binlog.last_number
    return replace(state, last_archived=last_archived, has_gap=has_gap, updated_at=time.time())


# Backups


def unresolved_failures(
    last_run: BackupRun, repositories: dict[str, RepositoryState], *, is_other_responsible: bool
) -> dict[str, str]:
    """Return the failures of a backup run that no later backup has superseded, by repository.

    ``is_other_responsible`` means that another member or site now makes the backups. This member will never retry
    then, so all its failures count as resolved.
    """
    if is_other_responsible:
        return {}
    superseded = {name for name, state in repositories.items() if state.last_backup_at > last_run.ended_at}
    # A repository that was removed from the cluster file is never retried.
    resolved = superseded | {name for name in last_run.errors if repositories and name not in repositories}
    return {name: reason for name, reason in last_run.errors.items() if name not in resolved}


def due_repositories(now: float, schedule: str, progress: ArchiveProgress) -> list[str]:
    """Return the reachable repositories that lack today's backup, or have a binlog gap since their last one."""
    last_run = progress.last_run
    retry_time = retry_at(last_run.started_at, last_run.ended_at, was_retry=last_run.was_retry)
    if last_run.errors and now < retry_time <= now + DAY_S:
        return []
    reachable = ((name, state) for name, state in progress.repositories.items() if not state.error)
    return [name for name, state in reachable if state.has_gap or is_backup_due(now, schedule, state.last_backup_at)]


def back_up(facts: GaleraFacts, *, only_due: bool = False) -> dict[str, str]:
    """Make a backup in every repository, or where one is due; return the failures, by repository.

    Raises HostError.
    """
    with locks.hold_lock(FOLDER / "backup.lock", DATA_TIMEOUT_S):
        started_at, failures = time.time(), dict[str, str]()
        # Choose the repositories under the lock, because a backup that has just ended may be the one that was due.
        repositories = (
            due_repositories(started_at, facts.schedule, read_progress()) if only_due else facts.repositories
        )
        if not repositories:
            return failures
        if not (history := fetch_state(facts, facts.host).cluster):
            raise HostError("the database does not run on this host")
        for repository in repositories:
            try:
                upload_backup(facts, repository, history)
            except HostError as error:
                failures[repository] = str(error)
        progress = read_progress()
        run = BackupRun(started_at, time.time() - started_at, failures, was_retry=bool(progress.last_run.errors))
        newest_backup_at = started_at if len(failures) < len(repositories) else progress.newest_backup_at
        update_progress(repositories={}, last_run=run, newest_backup_at=newest_backup_at)
        return failures


def upload_backup(facts: GaleraFacts, repository: str, history: str) -> None:
    """Make a full backup in one repository. Raises HostError."""
    # Refuse corrupt data: mariadb-backup silently copies a zeroed page, and such backups would displace clean ones.
    if damage := fetch_state(facts, facts.host).damage:
        raise HostError(f"the data is corrupt: {damage}")
    with closing(Session()) as session:
        if damage := find_zeroed_page(DATA, session):
            files.replace(DAMAGE_FILE, f"{damage}\n")
            raise HostError(f"the data is corrupt: {damage}")
    tags = (f"history={history}", f"after={read_last_transaction()}")
    upload(facts, repository, "full", "all.mbstream", tags, "bash", "-c", BACKUP_SCRIPT)


def back_up_now(facts: GaleraFacts) -> None:
    """Make a backup in every repository. Raises HostError.

    First waits until the member is serving, because after a restore it may still be receiving a state transfer.
    """
    if not holds_within(lambda: fetch_state(facts, facts.host).role, SST_TIMEOUT_S, 1.0):
        reason = fetch_state(facts, facts.host).reason or "it does not answer"
        raise HostError(f"the database on this host is not serving clients: {reason}")
    if failures := back_up(facts):
        raise HostError("; ".join(f"{repository}: {reason}" for repository, reason in failures.items()))


# Listing


def list_repositories(facts: GaleraFacts, *, archive_first: bool) -> list[dict[str, object]]:
    """Describe every repository. With ``archive_first``, archive new binlog and report its failures."""
    state = fetch_state(facts, facts.host)
    problems = {}
    # The writer uploads too, because an archiver that has received a state transfer lacks the binlog from before it.
    if archive_first and (state.role == WRITER or is_archiver(facts, state)):
        new_states = archive_binlogs(facts, state.cluster, relist=True)
        problems = {name: new_state.error for name, new_state in new_states.items()}
    catalog, errors = read_catalog(facts)
    if state.damage or any("corrupt" in reason for reason in read_progress().last_run.errors.values()):
        problems |= list_corruption_failures(facts.host, read_progress().last_run, catalog)
    return [describe_repository(name, catalog, (problems | errors).get(name, "")) for name in facts.repositories]


def list_corruption_failures(host: str, last_run: BackupRun, catalog: Sequence[CatalogEntry]) -> dict[str, str]:
    """Return the errors of a backup run that failed on damaged data, by repository.

    Repositories that have received a full backup since that run are left out.
    """
    superseded = {entry.repository for entry in catalog if entry.is_full and entry.started_at > last_run.started_at}
    return {
        name: f"the last backup from {host} failed: {reason}"
        for name, reason in last_run.errors.items()
        if name not in superseded
    }


def list_folder(facts: GaleraFacts, folder: str) -> list[dict[str, object]]:
    """Describe another site's folder in every off-site repository."""
    catalog, errors = read_catalog(facts, folder)
    # Only off-site repositories have a colon in their name. This site has run no restore test on those backups.
    return [
        describe_repository(name, catalog, errors.get(name, "")) | {"proven": 0}
        for name in facts.repositories
        if ":" in name
    ]


def describe_repository(repository: str, catalog: Sequence[CatalogEntry], problem: str) -> dict[str, object]:
    """Describe a repository: its backups, its latest restorable time, and the gaps before that time.

    `galera/archive.py` reads the result. "place" is the repository, "is_cut" means that the binlog after the newest
    backup has a gap, and "proven" is the time of the last restore test that passed.
    """
    entries = [entry for entry in catalog if entry.repository == repository]
    full_backups = sorted((entry for entry in entries if entry.is_full), key=lambda entry: entry.ended_at)
    tested_backups = [backup for backup in full_backups if backup.tested_at]
    test_results = [not backup.fault for backup in sorted(tested_backups, key=lambda backup: backup.tested_at)]
    return {
        "place": repository,
        "fault": repository_fault(full_backups[-1].id, full_backups[-1].fault, test_results) if full_backups else "",
        "problem": problem or ("" if full_backups else "no backup yet"),
        "backups": full_backups,
        "newest": restorable_until(entries, full_backups[-1]) if full_backups else 0,
        "gaps": find_gaps(entries, full_backups),
        "is_cut": bool(full_backups) and has_gap_after(entries, full_backups[-1]),
        "proven": read_progress().test_results.get(repository, RestoreTest()).last_passed_at,
    }


def main(facts: GaleraFacts, verb: str, *args: str) -> None:
    """Run a verb of the command line. Raises HostError."""
    if verb == "upkeep":
        with locks.hold_lock(FOLDER / "log.lock", DATA_TIMEOUT_S):
            archive_and_start_due_backup(facts)
    elif verb == "list" and "--from" in args:
        print(records.to_json(list_folder(facts, args[-1])))
    elif verb == "list":
        print(records.to_json(list_repositories(facts, archive_first="--try" in args)))
    elif verb == "due":
        back_up(facts, only_due=True)
    else:
        back_up_now(facts)


if __name__ == "__main__":
    main(read_facts_as_root(sys.argv[1]), *sys.argv[2:])
