"""Give an empty cluster its first data: galera-tool seed FACTS [STANDBY [FOLDER]]

systemd runs this when no member has data, on the member that would bootstrap the cluster (`run.py`). If backups
exist, the database is not new, but has lost all its servers. It then continues from the newest backup and the binlog
written after it. The database starts empty only when every repository confirms that it holds no backup. While neither
case is certain, this program fails, and systemd runs it again.

STANDBY is the path of a file that exists only at a standby site. Such a site starts empty, because it gets its data
from the other site. FOLDER is the folder of the other site's off-site backups.
"""

import sys
import time
from pathlib import Path

from holdfast.engines.backup.schedule import format_utc_second
from holdfast.host import files, records
from holdfast.host.counters import MARGIN_TEXT
from holdfast.host.errors import HostError
from holdfast.host.restored_copies import refuse_outdated

from .catalog import binlogs_after, choose_seed_backup, lacks_binlog, last_reachable_transaction, restorable_until
from .decision import READY, RESTORING
from .facts import (
    NAMES,
    SEED_BEFORE,
    SEED_MESSAGE_FILE,
    SEED_PROGRESS_FILE,
    SEED_WANTED,
    START_EMPTY_FILE,
    GaleraFacts,
    read_facts_as_root,
)
from .peers import fetch_state
from .restore import FORMER_DATA, put_in_place, record_phase, recover_beside_database, start_server
from .restore_journal import read_last_restore
from .restored_copy import ReplayError
from .state import DONE, SEED, RecoveryTarget, Restore, SeedingProgress, dump_without_none
from .store import read_catalog, run_as_server_user

PAUSE_S = 1.0
# An operator creates this file to seed from the reachable repositories, although an unreachable one may be newer.
SKIP_UNREACHABLE = SEED_BEFORE.with_name("skip-unreachable")


def main(facts: GaleraFacts, standby_file: str = "", other_folder: str = "") -> None:
    """Take the next step of seeding this member. Raises HostError."""
    restore = read_last_restore()
    if (restore.request, restore.phase) == (SEED, RESTORING):
        start_with_restored_data(facts, restore)
    elif not is_seed_wanted(facts):
        # `run.py` has created the file `SEED_WANTED`, but has not published its new state yet. systemd reruns this
        # program as long as that file exists.
        time.sleep(PAUSE_S)
    elif standby_file and Path(standby_file).exists():
        allow_empty_start()
    else:
        seed(facts, other_folder)


def is_seed_wanted(facts: GaleraFacts) -> bool:
    """Return whether this member is waiting to be seeded."""
    state = fetch_state(facts, facts.host)
    return state.phase == READY and state.seed is not None


def allow_empty_start() -> None:
    """Allow the member to start empty, for this start only. Raises HostError if it no longer wants seeding."""
    run_as_server_user("mv", "--", str(SEED_WANTED), str(START_EMPTY_FILE))


def seed(facts: GaleraFacts, other_folder: str) -> None:
    """Start the member with the data of the backups, or empty if there are none. Raises HostError."""
    catalog, errors = read_catalog(facts)
    if errors and any(entry.is_full for entry in catalog) and not SKIP_UNREACHABLE.exists():
        remedy = f"to use only the other repositories, run this on {facts.host}: touch {SKIP_UNREACHABLE}"
        raise HostError(
            f"a repository that may have newer data cannot be read: {'; '.join(errors.values())}; {remedy}"
        )
    base_backup = choose_seed_backup(catalog, errors)
    if other_folder:
        other_catalog, other_errors = read_catalog(facts, other_folder)
        other_site_backup_at = max((entry.ended_at for entry in other_catalog if entry.is_full), default=0)
        own_backup_at = max((entry.ended_at for entry in catalog if entry.is_full), default=0)
        refuse_outdated(own_backup_at, other_site_backup_at, other_folder, other_errors.values())
    if base_backup is None:
        print("no repository has a backup: this is a new database")
        allow_empty_start()
        return
    description = f"the backup of {format_utc_second(base_backup.started_at)} from {base_backup.repository}"
    records.write(SEED_PROGRESS_FILE, dump_without_none(SeedingProgress(description)))
    # If the binlog has a gap, restore up to the gap. No better data exists, and there may be no operator to ask.
    entries_before_gap = (base_backup, *binlogs_after(catalog, base_backup, base_backup.after_number))
    has_gap = lacks_binlog(
        catalog, base_backup, RecoveryTarget(base_backup.history), last_reachable_transaction(catalog, base_backup)
    )
    target = RecoveryTarget(base_backup.history, before_number=records.read_or(int, SEED_BEFORE, 0))
    try:
        recover_beside_database(facts, target, entries_before_gap if has_gap else catalog)
    except ReplayError as error:
        # Unlike a gap, this error may be temporary, such as a full disk. So only an operator may decide to give up
        # the remaining transactions.
        remedy = (
            f"to start without that transaction and all later ones, run this on {facts.host}: "
            f"echo {error.number} > {SEED_BEFORE}"
        )
        raise HostError(f"{error}; {remedy}") from None
    if not is_seed_wanted(facts):
        raise HostError("the restored data is not used, because this member no longer waits to be seeded")
    coverage = f"it has all writes until {format_utc_second(restorable_until(catalog, base_backup))}"
    if has_gap:
        coverage += "; later changes are lost because of a gap in the binlog"
    if target.before_number:
        coverage = f"as you asked, it ends before transaction {target.before_number}"
    caveats = "".join(f"; {name} did not answer, and may have newer data" for name in errors)
    caveats += f"; each id counter skips {MARGIN_TEXT}"
    files.replace(SEED_MESSAGE_FILE, f"the database comes from its backups: {coverage}{caveats}\n")
    restore = Restore(SEED, planned_at=str(time.time()), old_history=base_backup.history, target=target)
    record_phase(restore, RESTORING)
    start_with_restored_data(facts, restore)


def start_with_restored_data(facts: GaleraFacts, restore: Restore) -> None:
    """Move the restored data into the data directory, and start the member.

    Seeding is never rolled back, since there was no data before.
    """
    put_in_place(facts, restore)
    run_as_server_user(*NAMES.tool_argv("datadir", "seeded"))
    record_phase(restore, DONE)
    files.remove(SKIP_UNREACHABLE)
    start_server()
    run_as_server_user("rm", "-rf", "--", str(FORMER_DATA))


if __name__ == "__main__":
    try:
        main(read_facts_as_root(sys.argv[1]), *sys.argv[2:])
    except (HostError, OSError) as error:
        records.write(SEED_PROGRESS_FILE, dump_without_none(SeedingProgress(error=str(error))))
        sys.exit(str(error))
