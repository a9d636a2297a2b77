# Written by Holdfast. Changes made here are shown as drift and undone by the next apply.
"""The first data of a cluster: galera-tool seed FACTS [STANDBY]

systemd runs it when no member has data, on the one that would start the cluster (`run.py`). If the database was
backed up, all its servers are gone, and it goes on with the newest backup and the log since. Only when every place
says that it has nothing, the database is a new, empty one. Until then this program fails, and is run again.

STANDBY: a file that exists at a standby site, which gets its data from the other one.
"""

import subprocess
import sys
import time
from pathlib import Path

from holdfast.host import files

from .copies import moment
from .decision import READY, RESTORES
from .facts import EMPTY, RESTORE, SEED, SEED_NOTE, SEED_WANTED, SEEDED, Facts, facts_for_root, read_json, write_json
from .kept import NoBackupError, RecoveryTarget, covered, last_backup
from .peers import state_of
from .restore import DONE, FORMER, UNIT, Note, get_data, mark, put_in_place
from .store import Failed, as_server, everything, run

PAUSE_S = 1.0


def main(facts: Facts, standby: str = "") -> None:
    """Take the member one step further. Raises Failed, NoBackupError."""
    begun = read_json(RESTORE)
    if (begun.get("wanted"), begun.get("phase")) == (SEED, RESTORES):
        start_with(facts, begun)
    elif not is_wanted(facts):
        # The member has not told it yet. systemd starts this program again for as long as the file is there.
        time.sleep(PAUSE_S)
    elif standby and Path(standby).exists():
        allow_empty()
    else:
        seed(facts)


def is_wanted(facts: Facts) -> bool:
    """Tell whether this member waits for the first data."""
    state = state_of(facts, facts.own)
    return state.get("phase") == READY and SEED in state


def allow_empty() -> None:
    """Answer the member's question, for this one start. Raises Failed when it does not ask any more."""
    as_server("mv", "--", str(SEED_WANTED), str(EMPTY))


def seed(facts: Facts) -> None:
    """Have the member start with what the backups have, or empty if there are none. Raises Failed, NoBackupError."""
    kept, silent = everything(facts)
    base = last_backup(kept, silent)
    if base is None:
        print("no place has a backup: this is a new database")
        allow_empty()
        return
    write_json(SEED_NOTE, {"restores": f"the backup of {moment(base.begun)} from {base.place}"})
    get_data(facts, RecoveryTarget(base.history), kept)
    if not is_wanted(facts):
        raise Failed("this member does not wait for data any more")
    until = f"it has all that was written until {moment(covered(kept, base))}"
    unheard = "".join(f"; {place} was not heard, and may have more" for place in silent)
    files.replace(SEEDED, f"the database comes from its backups: {until}{unheard}\n")
    goal = {"history": base.history}
    note = {"wanted": SEED, "since": str(time.time()), "left": base.history, "what": "", "at": 0, "goal": goal}
    mark(note, RESTORES)
    start_with(facts, note)


def start_with(facts: Facts, note: Note) -> None:
    """Put the data in place, and start the member. Unlike a restore it is never given up: there were no others."""
    put_in_place(facts, note)
    mark(note, DONE, until=str(time.time()))
    run("systemctl", "start", "--no-block", UNIT)
    as_server("rm", "-rf", "--", str(FORMER))


if __name__ == "__main__":
    try:
        main(facts_for_root(sys.argv[1]), *sys.argv[2:])
    except (Failed, NoBackupError, OSError, subprocess.SubprocessError) as error:
        write_json(SEED_NOTE, {"failed": str(error)})
        sys.exit(str(error))
