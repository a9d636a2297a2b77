"""Point-in-time recovery of the whole cluster: galera-tool restore FACTS VERB RESTORE

prepare  this member restores the backup beside the running database, and backs up the current data
hold     this member stops, and waits with all others for the restoring member
finish   the restoring member puts the data in place and bootstraps the cluster; the others get a full copy
undo     an unfinished restore is rolled back: the cluster starts with its previous data

RESTORE is a `state.Restore` as JSON. The restoring member records the restore and its phase in a journal file.
The other members ask that member for its state before they start. So the restore survives any member losing power or
coming back, at any point.

A *history* is the life of a cluster from one restore to the next. Galera identifies it by the cluster's UUID.
"""

import sys
import time
from collections.abc import Iterable
from contextlib import closing
from dataclasses import replace

from holdfast.host import commands, files, records
from holdfast.host.counters import Counter, Mark, Marks, merge_marks
from holdfast.host.errors import HostError
from holdfast.host.waiting import holds_within

from .archive import archive_binlogs, upload_backup
from .catalog import CatalogEntry, choose_base_backup
from .counters import advance_all, read_counters
from .decision import RESTORING, RUNS
from .facts import COPIES, DATA, LAST_VIEW, NAMES, GaleraFacts, read_facts_as_root
from .peers import fetch_state, fetch_states
from .restore_journal import (
    ARCHIVED_BINLOG_FILE,
    ENDED_HISTORIES_FILE,
    JOURNAL_FILE,
    MARKS_FILE,
    NO_UNDO_BACKUP_FILE,
    read_ended_histories,
    read_last_restore,
    write_ended_histories,
)
from .restored_copy import recover, restored_copy_at, start, stop
from .session import Session
from .state import DONE, PREPARED, RESTORED, RecoveryTarget, Restore, dump_without_none
from .store import read_catalog, run_as_server_user

# `RESTORED_DATA` holds the restored data until it moves into the data directory.
# `FORMER_DATA` then receives the old contents of the data directory.
RESTORED_DATA, FORMER_DATA = COPIES / "restored", COPIES / "former"
STOP_TIMEOUT_S, START_TIMEOUT_S = 600.0, 180.0


def record_phase(job: Restore, phase: str) -> None:
    """Record the phase of ``job`` in the journal.

    The journal also keeps the last finished restore, which becomes the current entry again if ``job`` is rolled back.
    """
    last_restore = read_last_restore()
    is_earlier_restore = last_restore.phase == DONE and last_restore.planned_at != job.planned_at
    previous = replace(last_restore, previous=None) if is_earlier_restore else last_restore.previous
    finished_at = str(time.time()) if phase == DONE else job.finished_at
    # The journal must not reach the disk before the data that it describes.
    files.flush(DATA)
    records.write(
        JOURNAL_FILE, dump_without_none(replace(job, phase=phase, previous=previous, finished_at=finished_at))
    )


def read_phase(job: Restore) -> str:
    """Return the phase of ``job`` on this host, or "" if it has not begun here."""
    last_restore = read_last_restore()
    return last_restore.phase if last_restore.planned_at == job.planned_at else ""


def stop_server() -> None:
    """Stop this member's server, and wait until it has stopped. Raises HostError."""
    commands.systemctl("stop", NAMES.unit, timeout_s=STOP_TIMEOUT_S).stdout_or_raise()


def start_server() -> None:
    """Start this member's server without waiting; `run.py` decides when it joins. Raises HostError."""
    commands.systemctl("start", "--no-block", NAMES.unit).stdout_or_raise()


def prepare(facts: GaleraFacts, job: Restore) -> None:
    """Restore the backup beside the database. Raises HostError, in which case nothing has changed."""
    if role := fetch_state(facts, facts.host).role:
        # The recovery target may lie in the last half minute, whose binlog is not archived yet.
        archive_binlogs(facts, job.old_history, relist=True)
    catalog, errors = read_catalog(facts, job.target.folder)
    last_number = recover_beside_database(facts, job.target, catalog, check_sites=bool(facts.site_report_file))
    # --undo must be able to return to the current data. If the target is the end of the current history, the recovery
    # above has just shown that the existing backups lead to that data. For any other target a new backup is needed.
    if role and job.target != RecoveryTarget(job.old_history):
        back_up_current_data(facts, job, [name for name in facts.repositories if name not in errors])
    elif not role:
        # This member does not serve, so it cannot back up the current data, and the last binlog may never reach a
        # repository. Tell `finish` to keep the replaced data on disk.
        records.write(NO_UNDO_BACKUP_FILE, job.planned_at)
    record_phase(job, PREPARED)
    print(f"restored up to transaction {last_number}; the database keeps running until all members stop")


def back_up_current_data(facts: GaleraFacts, job: Restore, repositories: Iterable[str]) -> None:
    """Back up the current data for --undo, in the first repository that accepts it.

    If no repository does, `finish` keeps the replaced data on this host's disk instead.
    """
    for repository in repositories:
        try:
            upload_backup(facts, repository, job.old_history)
        except HostError as error:
            print(f"{repository} did not accept a backup of the current data: {error}")
        else:
            files.remove(NO_UNDO_BACKUP_FILE)
            return
    records.write(NO_UNDO_BACKUP_FILE, job.planned_at)


def recover_beside_database(
    facts: GaleraFacts, target: RecoveryTarget, catalog: tuple[CatalogEntry, ...], *, check_sites: bool = False
) -> int:
    """Recover a copy beside the database, and return its last transaction. Raises HostError.

    With ``check_sites``, `site_restore.py` refuses a copy with which the two sites could not continue.
    """
    if read_last_restore().phase not in (RESTORING, RESTORED):
        # A power cut at the end of the last restore may have left this folder. A rollback would mistake it for the
        # data that this restore has replaced.
        run_as_server_user("rm", "-rf", "--", str(FORMER_DATA))
    with restored_copy_at(RESTORED_DATA).restoring(choose_base_backup(catalog, target).data_bytes):
        number = recover(facts, RESTORED_DATA, target, catalog)
        if check_sites:
            run_as_server_user(*NAMES.tool_argv("site_restore", str(RESTORED_DATA / "socket")))
        stop_restored_copy()
    return number


def stop_restored_copy() -> None:
    """Stop the server of the restored data, and remove its own files. Raises HostError."""
    stop(RESTORED_DATA)
    run_as_server_user("sh", "-c", 'cd "$0" && rm -f socket pid server.log', str(RESTORED_DATA))


def read_marks() -> Marks:
    """Return how far the id counters are known to have come."""
    return {name: Mark(used) for name, used in records.read_or(dict[str, int], MARKS_FILE, {}).items()}


def save_marks(counters: Iterable[Counter]) -> None:
    """Record durably that ids were given out up to these counters. Raises OSError."""
    marks = merge_marks(read_marks(), counters)
    records.write(MARKS_FILE, {name: mark.used for name, mark in marks.items()}, 0o600)


def save_live_marks() -> None:
    """Record the counters of the running database, if they can be read. Its applications have stopped."""
    try:
        with closing(Session()) as session:
            # This member must have applied all commits before its counters are read.
            session.query("SET wsrep_sync_wait = 1")
            save_marks(read_counters(session))
    except HostError as error:
        print(f"the id counters cannot be read here, so they skip only the margin: {error}")


def advance_restored_counters(facts: GaleraFacts) -> None:
    """Advance the counters of the restored data, unless it is being put in place already. Raises HostError."""
    if not RESTORED_DATA.exists():
        return
    # An interrupted attempt may have left the server running.
    stop(RESTORED_DATA)
    start(facts, RESTORED_DATA)
    try:
        with closing(Session(str(RESTORED_DATA / "socket"))) as session:
            counters = advance_all(session, read_marks())
    finally:
        stop_restored_copy()
    save_marks(counters)


def put_in_place(facts: GaleraFacts, job: Restore) -> None:
    """Stop this member, and replace its data with the restored data. Raises HostError."""
    stop_server()
    advance_restored_counters(facts)
    run_in_copies_folder(PUT_IN_PLACE_SCRIPT)
    # The restored data belongs to the target's history, and `run.py` gives it a new UUID only if that history is
    # recorded as ended. If the data comes from another site's backups, no earlier restore has recorded that.
    write_ended_histories(ENDED_HISTORIES_FILE, read_ended_histories(facts) | {job.old_history, job.target.history})


def hold(facts: GaleraFacts, job: Restore) -> None:
    """Stop this member, and restart it so that it waits for the restore. Raises HostError.

    The member that stops last also archives its binlog.
    """
    if job.host == facts.host:
        save_live_marks()
        record_phase(job, RESTORING)
    stop_server()
    # Delete the record of the last primary component: the restoring member will bootstrap the cluster regardless.
    run_as_server_user("rm", "-f", str(LAST_VIEW))
    if job.last_host == facts.host:
        repositories = archive_binlogs(facts, job.old_history, relist=True)
        failures = [
            f"{name} ({state.incomplete_reason})" for name, state in repositories.items() if state.incomplete_reason
        ]
        print("the binlog is archived" + (f", except to {' and '.join(failures)}" if failures else ""))
        # The file is read as a `Restore`, in which the key "since" is the id, and the key "what" is the description.
        has_failed_everywhere = failures and len(failures) == len(repositories)
        failure_marker = {"what": "incomplete"} if has_failed_everywhere else {}
        records.write(ARCHIVED_BINLOG_FILE, {"since": job.planned_at, **failure_marker})
    start_server()


def describe_running_members(facts: GaleraFacts) -> str:
    """Return the names of the other members that run in a cluster, "" for none."""
    return ", ".join(name for name, state in fetch_states(facts, facts.other_members).items() if state.phase == RUNS)


def finish(facts: GaleraFacts, job: Restore) -> None:
    """Bootstrap the cluster with the restored data; roll back if the server does not start. Raises HostError."""
    if read_phase(job) == RESTORING:
        if running_members := describe_running_members(facts):
            raise HostError(f"the database is still running on {running_members}: run the same command again")
        put_in_place(facts, job)
        record_phase(job, RESTORED)
        start_server()
    if not holds_within(lambda: fetch_state(facts, facts.host).role, START_TIMEOUT_S, 0.5):
        raise HostError(f"the restored database did not start within {START_TIMEOUT_S:g} s; {roll_back(facts, job)}")
    # Set the current passwords, which may have changed since the recovery target.
    run_as_server_user(*NAMES.tool_argv("accounts", "apply"))
    is_binlog_unarchived = any(
        state.unarchived_restore_id == job.planned_at for state in fetch_states(facts, facts.members).values()
    )
    if is_binlog_unarchived or records.read_or(str, NO_UNDO_BACKUP_FILE, "") == job.planned_at:
        run_in_copies_folder(f"[ ! -d former ] || {{ mv former before-{job.planned_at} && sync -f .; }}")
        print(f"--undo may not restore all of the former data, so that data is kept in {COPIES}/before-*")
    record_phase(job, DONE)
    run_as_server_user("rm", "-rf", "--", str(FORMER_DATA))
    print("the database runs with the restored data; the other members get a state transfer")


# Both scripts run in the folder `COPIES`, whose parent is the data directory. They can resume after an interruption,
# because folder names record the progress: `restored` is renamed to `fresh`, and `former` to `back`, before its
# contents move into the data directory.
# The folder `.sst` marks the data beside it as incomplete (`run.py`), so it moves with that data.
PUT_IN_PLACE_SCRIPT = """
set -eu
if [ -d restored ]; then
    mkdir -p former
    find .. -mindepth 1 -maxdepth 1 '(' ! -name '.?*' -o -name .sst ')' -exec mv -t former -- {} +
    sync -f .
    mv restored fresh
    sync -f .
fi
[ ! -d fresh ] || find fresh -mindepth 1 -maxdepth 1 -exec mv -t .. -- {} +
rm -rf fresh
sync -f .
"""
ROLL_BACK_SCRIPT = """
set -eu
if [ -d former ]; then
    # While `restored` exists, part of the former data has not been moved yet.
    [ -d restored ] || find .. -mindepth 1 -maxdepth 1 ! -name '.?*' -exec rm -rf -- {} +
    sync -f .
    mv former back
    sync -f .
fi
[ ! -d back ] || find back -mindepth 1 -maxdepth 1 -exec mv -t .. -- {} +
rm -rf back fresh restored
sync -f .
"""


def run_in_copies_folder(script: str) -> None:
    """Run a shell script as the server's user in the folder of the copies. Raises HostError."""
    run_as_server_user("sh", "-c", f'mkdir -p "$0" && cd "$0"\n{script}', str(COPIES))


def undo(facts: GaleraFacts, job: Restore) -> None:
    """Roll a restore back, unless it has finished. Raises HostError."""
    if read_phase(job) == RESTORED and (running_members := describe_running_members(facts)):
        # After a rollback this member would rejoin those members, and a state transfer would replace the former data.
        remedy = "run the same restore again to finish it, and then run holdfast restore --undo"
        raise HostError(f"the restored data is on {running_members} already: {remedy}")
    if read_phase(job) != DONE:
        print(roll_back(facts, job))


def roll_back(facts: GaleraFacts, job: Restore) -> str:
    """Start the cluster with its previous data, and return a message for the operator. Raises HostError."""
    last_restore = read_last_restore()
    has_stopped = last_restore.phase in (RESTORING, RESTORED)
    if has_stopped:
        stop_server()
        run_in_copies_folder(ROLL_BACK_SCRIPT)
        write_ended_histories(ENDED_HISTORIES_FILE, read_ended_histories(facts) - {job.old_history})
    if last_restore.previous and last_restore.previous.phase:
        records.write(JOURNAL_FILE, dump_without_none(last_restore.previous))
    else:
        files.remove(JOURNAL_FILE)
    if has_stopped:
        start_server()
    restored_copy_at(RESTORED_DATA).remove()
    return "the cluster continues with its previous data"


if __name__ == "__main__":
    try:
        action = {"prepare": prepare, "hold": hold, "finish": finish, "undo": undo}[sys.argv[2]]
        action(read_facts_as_root(sys.argv[1]), records.parse(Restore, sys.argv[3]))
    except (HostError, OSError) as error:
        sys.exit(str(error))
