"""Full backups, and archiving of the binlog between them: galera-tool archive FACTS VERB

upkeep        archive new binlog, and start the backup's unit when one is due: every half minute
due           a backup into every repository where one is due
run           a backup into every repository, now
list [--try]  what the repositories have, as JSON; --try: new binlog is archived first
list --from FOLDER   the same of another site's folder in the storages

One member does this for all (`roles.archivist`). While that one is joining, the next archives the binlog.
"""

import sys
import time
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, replace

from holdfast.host import commands, locks, records
from holdfast.host.errors import Failed
from holdfast.host.restore_tests import RestoreTest, repository_fault
from holdfast.host.waiting import holds_within
from holdfast.model.backup_schedule import DATA_TIMEOUT_S, DAY_S, SKEW_S, is_backup_due, retry_at

from .archive_progress import FOLDER, Archived, BackupRun, Progress, progress, record
from .catalog import Entry, gaps, is_cut, reach_of, restorable_until
from .facts import DATA, HINTS, SOCKET, USER, Facts, facts_for_root
from .peers import state_of, states
from .roles import WRITER, archivist, takes_part
from .state import MemberState
from .store import ask, read_catalog, upload

BACKUP_UNIT = "galera-backup.service"
# After this time another member may have archived binlog, too.
STALE_AFTER_S = 600.0
# A repository can lose its backups without a failed upload: its host is replaced while nobody writes.
RELIST_EVERY_S = 3600.0
# How long a member's state transfer may take.
SST_TIMEOUT_S = DAY_S
# mariadb-backup says much when all is well, so only its errors are passed on.
BACKUP = f"""
folder=$(mktemp -d) && trap 'rm -rf "$folder"' EXIT
mariadb-backup --backup --stream=mbstream --galera-info --user={USER} --socket={SOCKET} \
    --datadir={DATA} --target-dir="$folder" --tmpdir="$folder" 2>"$folder/log" && exit
grep -aiE '^\\[.*corrupt' "$folder/log" | tail -n 2 > {HINTS}/backup
# Only the last line reaches `backup check`, which may ask before the damage has been verified.
tail -n 1 {HINTS}/backup | grep -a . >&2 && exit 1
# The dump of a damaged page has customers' data.
grep -av '^ len ' "$folder/log" | grep -ai error | tail -n 3 >&2
exit 1
"""


@dataclass(frozen=True, slots=True)
class Binlog:
    """A binlog file on this host; the numbers are those of `catalog.Entry`."""

    path: str
    name: str
    after: int
    upto: int
    made: int


def local_binlogs() -> list[Binlog]:
    """Return this host's binlog files, oldest first. Raises Failed."""
    return records.load(list[Binlog], ask("binlog_files", "files"))


def last_transaction() -> int:
    """Return the number of the last transaction in this host's binlog. Raises Failed."""
    if not (local := local_binlogs()):
        raise Failed("the database has written no binlog on this host")
    return local[-1].upto


# Binlog


def is_archivist(facts: Facts, state: MemberState) -> bool:
    """Tell whether this member archives the binlog. At a standby site none does."""
    if not takes_part(state) or state.read_only:
        return False
    if archivist(state.members, state.writer) == facts.own and not state.corrupt:
        return True
    members = states(facts, facts.others) | {facts.own: state}
    able = [name for name in state.members if name in members and takes_part(members[name])]
    return archivist(able, state.writer, [name for name in able if members[name].corrupt]) == facts.own


def is_backup_source(facts: Facts, state: MemberState) -> bool:
    """Return whether full backups are this member's duty, given that it archives the binlog."""
    if archivist(state.members, state.writer) == facts.own:
        return True
    corrupt = [name for name, other in states(facts, facts.others).items() if other.corrupt]
    return archivist(state.members, state.writer, corrupt) == facts.own


def upkeep(facts: Facts) -> None:
    """Do what is due, if this member is the one that makes the backups."""
    state = state_of(facts, facts.own)
    # Without repositories: an apply has taken the backups out of the facts, and removes this timer at its end.
    places = archive_binlogs(facts, state.cluster) if facts.places and is_archivist(facts, state) else {}
    record(at=time.time(), places=places)
    # Who only stands in for a joiner may be the writer, or its donor: the full backup waits, until it is overdue.
    is_first = bool(places) and is_backup_source(facts, state)
    # A failure on damaged data stays on record until the member is rebuilt.
    last, is_relieved = progress().backup, takes_part(state) and not is_first and not state.corrupt
    if (wrong := standing_failures(last, places, is_relieved=is_relieved)) != last.wrong:
        record(backup=replace(last, wrong=wrong))
    if is_first and due_repositories(time.time(), facts.schedule, progress()):
        commands.systemctl("start", "--no-block", BACKUP_UNIT).checked()


def archive_binlogs(facts: Facts, history: str, *, relist: bool = False) -> dict[str, Archived]:
    """Give every repository the binlog that it lacks; return what each has. ``relist``: trust no record of that."""
    local, before = local_binlogs(), progress().places
    oldest, newest = (local[0].after, local[-1].upto) if local else (0, 0)
    stale = relist or any(is_stale(before.get(each), history, newest) for each in facts.places)
    known = survey(facts, history, oldest) if stale else before

    def archive_to(repository: str) -> Archived:
        found = send(facts, repository, local, known[repository])
        since = before.get(repository, Archived()).since or time.time()
        return replace(found, since=since if found.why else 0)

    with ThreadPoolExecutor(max(len(facts.places), 1)) as pool:
        return dict(zip(facts.places, pool.map(archive_to, facts.places), strict=True))


def is_stale(known: Archived | None, history: str, newest: int) -> bool:
    """Tell whether a repository must be asked what it has, before it is given binlog."""
    if not known or known.history != history or known.why or time.time() - known.listed > RELIST_EVERY_S:
        return True
    return newest != known.reach and time.time() - known.at > STALE_AFTER_S


def survey(facts: Facts, history: str, oldest: int) -> dict[str, Archived]:
    """Ask every repository what it has of a history; ``oldest``: see `reach_of`."""
    catalog, silent = read_catalog(facts)
    found, now = {}, time.time()
    for repository in facts.places:
        own = [each for each in catalog if each.repository == repository]
        times = (entry.begun for entry in own if entry.full and entry.history == history)
        # One that a wrong clock has dated ahead would keep all further backups from being due.
        backup = max((begun for begun in times if begun <= now + SKEW_S), default=0)
        reach = reach_of(own, history, oldest)
        found[repository] = Archived(history, now, reach, backup, why=silent.get(repository, ""), listed=now)
    return found


def send(facts: Facts, repository: str, local: Sequence[Binlog], known: Archived) -> Archived:
    """Give one repository the binlog that it lacks; return what it has then."""
    reach, gap = known.reach, known.gap
    if known.why or reach is None:
        # Binlog without a backup is worth nothing.
        return known
    for each in local:
        if each.upto <= reach:
            continue
        words = (f"history={known.history}", f"after={each.after}", f"upto={each.upto}", f"made={each.made}")
        try:
            upload(facts, repository, "log", each.name, words, "cat", each.path)
        except Failed as error:
            return replace(known, reach=reach, gap=gap, why=str(error))
        reach, gap = each.upto, gap or each.after > reach
    return replace(known, reach=reach, gap=gap, at=time.time())


# Backups


def standing_failures(last: BackupRun, places: dict[str, Archived], *, is_relieved: bool) -> dict[str, str]:
    """Return the failures of a run that no later backup has made up for.

    ``is_relieved``: another member or site makes the backups now, and reports on them. This one would never retry.
    """
    made_up = {name for name, each in places.items() if each.backup > last.at + last.took}
    # Nobody retries a repository that has left the cluster file.
    over = made_up | {name for name in last.wrong if places and name not in places}
    return {} if is_relieved else {name: why for name, why in last.wrong.items() if name not in over}


def due_repositories(now: float, schedule: str, known: Progress) -> list[str]:
    """Return the repositories that answer and have no backup of today, or a gap in the binlog since the last."""
    last = known.backup
    if last.wrong and now < retry_at(last.at, last.at + last.took, was_retry=last.was_retry):
        return []
    answering = ((name, each) for name, each in known.places.items() if not each.why)
    return [name for name, each in answering if each.gap or is_backup_due(now, schedule, each.backup)]


def back_up(facts: Facts, *, only_due: bool = False) -> dict[str, str]:
    """Make a backup in every repository, or where one is due; return the failures, by repository. Raises Failed."""
    with locks.locked(FOLDER / "backup.lock", DATA_TIMEOUT_S):
        begun, failures = time.time(), dict[str, str]()
        # Decided under the lock: a backup that has just ended may have been the one that was due.
        repositories = due_repositories(begun, facts.schedule, progress()) if only_due else facts.places
        if not repositories:
            return failures
        if not (history := state_of(facts, facts.own).cluster):
            raise Failed("the database does not run on this host")
        for repository in repositories:
            try:
                upload_backup(facts, repository, history)
            except Failed as error:
                failures[repository] = str(error)
        before = progress()
        run = BackupRun(begun, time.time() - begun, failures, was_retry=bool(before.backup.wrong))
        newest = begun if len(failures) < len(repositories) else before.newest_backup
        record(places={}, backup=run, newest_backup=newest)
        return failures


def upload_backup(facts: Facts, repository: str, history: str) -> None:
    """Make a full backup in one repository. Raises Failed."""
    # mariadb-backup would copy a zeroed page without a word, and such backups would displace the clean ones.
    if damage := state_of(facts, facts.own).corrupt:
        raise Failed(f"the data is corrupt: {damage}")
    words = (f"history={history}", f"after={last_transaction()}")
    upload(facts, repository, "full", "all.mbstream", words, "bash", "-c", BACKUP)


def back_up_now(facts: Facts) -> None:
    """Make a backup in every repository, once the server serves: after a restore it needs an SST. Raises Failed."""
    if not holds_within(lambda: state_of(facts, facts.own).role, SST_TIMEOUT_S, 1.0):
        why = state_of(facts, facts.own).why or "it does not answer"
        raise Failed(f"the database on this host does not serve: {why}")
    if failures := back_up(facts):
        raise Failed("; ".join(f"{repository}: {why}" for repository, why in failures.items()))


# Listing


def list_repositories(facts: Facts, *, thorough: bool) -> list[dict[str, object]]:
    """Return what every repository has."""
    state, problems = state_of(facts, facts.own), {}
    # The writer too: after an SST the archivist lacks the binlog before it.
    if thorough and (state.role == WRITER or is_archivist(facts, state)):
        problems = {name: each.why for name, each in archive_binlogs(facts, state.cluster, relist=True).items()}
    catalog, silent = read_catalog(facts)
    if state.corrupt or any("corrupt" in why for why in progress().backup.wrong.values()):
        problems |= list_damaged_attempts(facts.own, progress().backup, catalog)
    return [listing(name, catalog, (problems | silent).get(name, "")) for name in facts.places]


def list_damaged_attempts(host: str, last: BackupRun, catalog: Sequence[Entry]) -> dict[str, str]:
    """Return the failures of a run on damaged data, for the repositories that have got no full backup since."""
    made_up = {entry.repository for entry in catalog if entry.full and entry.begun > last.at}
    return {
        name: f"the last backup from {host} failed: {why}" for name, why in last.wrong.items() if name not in made_up
    }


def list_folder(facts: Facts, folder: str) -> list[dict[str, object]]:
    """Return what another site has in the storages. Only the name of a storage has a colon."""
    catalog, silent = read_catalog(facts, folder)
    return [listing(name, catalog, silent.get(name, "")) | {"proven": 0} for name in facts.places if ":" in name]


def listing(repository: str, catalog: Sequence[Entry], problem: str) -> dict[str, object]:
    """Return what one repository has: its backups, the latest time that it can restore, and the gaps before that."""
    own = [each for each in catalog if each.repository == repository]
    fulls = sorted((each for each in own if each.full), key=lambda each: each.ended)
    tests = [not backup.fault for backup in sorted(fulls, key=lambda backup: backup.tested) if backup.tested]
    return {
        "place": repository,
        "fault": repository_fault(fulls[-1].id, fulls[-1].fault, tests) if fulls else "",
        "problem": problem or ("" if fulls else "no backup yet"),
        "backups": fulls,
        "newest": restorable_until(own, fulls[-1]) if fulls else 0,
        "gaps": gaps(own, fulls),
        "is_cut": bool(fulls) and is_cut(own, fulls[-1]),
        "proven": progress().proofs.get(repository, RestoreTest()).proven,
    }


def main(facts: Facts, verb: str, *words: str) -> None:
    """Do what the words ask for. Raises Failed."""
    if verb == "upkeep":
        with locks.locked(FOLDER / "log.lock", DATA_TIMEOUT_S):
            upkeep(facts)
    elif verb == "list" and "--from" in words:
        print(records.text(list_folder(facts, words[-1])))
    elif verb == "list":
        print(records.text(list_repositories(facts, thorough="--try" in words)))
    elif verb == "due":
        back_up(facts, only_due=True)
    else:
        back_up_now(facts)


if __name__ == "__main__":
    try:
        main(facts_for_root(sys.argv[1]), *sys.argv[2:])
    except Failed as error:
        sys.exit(str(error))
