"""The first data of a cluster: galera-tool seed FACTS [STANDBY [FOLDER]]

systemd runs it when no member has data, on the one that would bootstrap the cluster (`run.py`). If the database has
backups, all its servers were lost, and it goes on with the newest backup and the binlog since. It is a new, empty
database only when every repository says that it has nothing. Until then this program fails, and is run again.

STANDBY: a file that exists at a standby site, which gets its data from the other one. FOLDER: of the other
site's off-site backups.
"""

import sys
import time
from pathlib import Path

from holdfast.host import files, records
from holdfast.host.errors import Failed
from holdfast.host.restored_copies import refuse_outdated
from holdfast.model.backup_schedule import utc

from .catalog import binlogs_after, lacks_binlog, last_backup, restorable_until
from .decision import READY, RESTORES
from .facts import EMPTY, SEED_BEFORE, SEED_NOTE, SEED_WANTED, SEEDED, Facts, facts_for_root
from .peers import state_of
from .restore import FORMER, get_data, mark, put_in_place, start_server
from .restore_journal import last_restore
from .restored_copy import ReplayError
from .state import DONE, SEED, RecoveryTarget, Restore, Seeding, sparse
from .store import FACTS, TOOL, as_server, read_catalog

PAUSE_S = 1.0
# By this file an operator accepts the backups of the repositories that answer.
SKIP_UNREACHABLE = SEED_BEFORE.with_name("skip-unreachable")


def main(facts: Facts, standby: str = "", other_folder: str = "") -> None:
    """Take the member one step further. Raises Failed."""
    begun = last_restore()
    if (begun.wanted, begun.phase) == (SEED, RESTORES):
        start_with(facts, begun)
    elif not is_wanted(facts):
        # The member has not told it yet. systemd starts this program again for as long as the file is there.
        time.sleep(PAUSE_S)
    elif standby and Path(standby).exists():
        allow_empty()
    else:
        seed(facts, other_folder)


def is_wanted(facts: Facts) -> bool:
    """Tell whether this member waits for the first data."""
    state = state_of(facts, facts.own)
    return state.phase == READY and state.seed is not None


def allow_empty() -> None:
    """Answer the member's question, for this one start. Raises Failed when it does not ask any more."""
    as_server("mv", "--", str(SEED_WANTED), str(EMPTY))


def seed(facts: Facts, other_folder: str) -> None:
    """Have the member start with what the backups have, or empty if there are none. Raises Failed."""
    catalog, silent = read_catalog(facts)
    if silent and any(entry.full for entry in catalog) and not SKIP_UNREACHABLE.exists():
        way = f"to use the others, run this on {facts.own}: touch {SKIP_UNREACHABLE}"
        raise Failed(f"a repository that may have newer data cannot be read: {'; '.join(silent.values())}; {way}")
    base = last_backup(catalog, silent)
    if other_folder:
        theirs, unanswered = read_catalog(facts, other_folder)
        other_s = max((each.ended for each in theirs if each.full), default=0)
        own_s = max((entry.ended for entry in catalog if entry.full), default=0)
        refuse_outdated(own_s, other_s, other_folder, unanswered.values())
    if base is None:
        print("no repository has a backup: this is a new database")
        allow_empty()
        return
    records.write(SEED_NOTE, sparse(Seeding(restores=f"the backup of {utc(base.begun)} from {base.repository}")))
    # Up to a gap in the binlog, if there is one: nothing better is left, and nobody may be there to choose.
    usable = (base, *binlogs_after(catalog, base, base.after))
    gap = lacks_binlog(catalog, base, RecoveryTarget(base.history), max(base.after, usable[-1].upto))
    target = RecoveryTarget(base.history, before=records.read_or(int, SEED_BEFORE, 0))
    try:
        get_data(facts, target, usable if gap else catalog)
    except ReplayError as error:
        # Unlike a gap it may pass, as a full disk does. So only a person gives up the rest.
        way = f"to start without it and all later ones, run this on {facts.own}: echo {error.number} > {SEED_BEFORE}"
        raise Failed(f"{error}; {way}") from None
    if not is_wanted(facts):
        raise Failed("this member does not wait for data any more")
    until = f"it has all that was written until {utc(restorable_until(catalog, base))}"
    until += "; later changes are lost behind a gap in the binlog" if gap else ""
    if target.before:
        until = f"as you asked, it ends before transaction {target.before}"
    unheard = "".join(f"; {name} did not answer, and may have newer data" for name in silent)
    files.replace(SEEDED, f"the database comes from its backups: {until}{unheard}\n")
    job = Restore(SEED, since=str(time.time()), left=base.history, goal=target)
    mark(job, RESTORES)
    start_with(facts, job)


def start_with(facts: Facts, job: Restore) -> None:
    """Put the data in place, and start the member. Unlike a restore it is never rolled back: there were no data."""
    put_in_place(facts, job)
    as_server(TOOL, "datadir", FACTS, "seeded")
    mark(job, DONE)
    files.remove(SKIP_UNREACHABLE)
    start_server()
    as_server("rm", "-rf", "--", str(FORMER))


if __name__ == "__main__":
    try:
        main(facts_for_root(sys.argv[1]), *sys.argv[2:])
    except (Failed, OSError) as error:
        records.write(SEED_NOTE, sparse(Seeding(failed=str(error))))
        sys.exit(str(error))
