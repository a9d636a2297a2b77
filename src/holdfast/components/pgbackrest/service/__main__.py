"""pgbackrest-tool: what is done with backups on a server.

pgbackrest-tool restore DATA_DIRECTORY latest|immediate [--repo N] [--timeline N] [--database NAME]
pgbackrest-tool restore DATA_DIRECTORY time|xid|lsn TARGET [--repo N] [--timeline N] [--database NAME]
pgbackrest-tool has-backup DATA_DIRECTORY    yes or no; fails while nobody can know
pgbackrest-tool prove             restore a backup beside each database that this host does not lead, and read it
pgbackrest-tool prove-now         the same, with the limits of the weekly unit; says what came of it
pgbackrest-tool open DATABASE latest|time|xid|lsn|immediate [TARGET] [--timeline N]   a copy for people to look into
pgbackrest-tool close DATABASE    remove that one
pgbackrest-tool give DATABASE latest|time|xid|lsn [TARGET] [--timeline N] --part WORD…   a part of that moment comes
                                  back into the running database; the words are those of its own program
pgbackrest-tool run               a full backup into the repository of this host, now
pgbackrest-tool upkeep HH:MM      the backup that is due there, if one is; HH:MM (UTC) is when the daily one begins
pgbackrest-tool refill            hand over again what repositories have missed of the log, until they have it
pgbackrest-tool list [--try]      what all repositories have that this host reaches, as JSON; --try: a leader hands
                                  over a segment of its log at once, and sees it arrive in each
"""

import argparse
import json
import os
import sys

from .backups import run, upkeep
from .copies import close_copy, give_back, open_copy, prove, prove_now
from .engine import FOLDER, Failed
from .listing import known
from .log import refill
from .restoring import is_backed_up, restore

# They start and stop units.
AS_ROOT = ("prove-now", "open", "close", "give")


def main() -> None:
    """Do what the words ask for; what fails is said in one sentence."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    verbs = parser.add_subparsers(dest="verb", required=True)
    verbs.add_parser("run")
    verbs.add_parser("list").add_argument("--try", action="store_true", dest="thorough")
    timed = verbs.add_parser("upkeep")
    timed.add_argument("schedule")
    timed.add_argument("term", nargs="?", default="")
    verbs.add_parser("refill")
    restoring = verbs.add_parser("restore")
    restoring.add_argument("data")
    restoring.add_argument("what", choices=("latest", "immediate", "time", "xid", "lsn"))
    restoring.add_argument("target", nargs="?", default="")
    restoring.add_argument("--repo", type=int)
    restoring.add_argument("--timeline", type=int)
    restoring.add_argument("--database", default="", help="whose backup, when the folder is not its own")
    verbs.add_parser("has-backup").add_argument("data")
    verbs.add_parser("prove")
    verbs.add_parser("prove-now")
    opening, giving = verbs.add_parser("open"), verbs.add_parser("give")
    for verb in (opening, giving):
        verb.add_argument("database")
        verb.add_argument("wanted", nargs="+")
        verb.add_argument("--timeline")
    giving.add_argument("--part", nargs="+", required=True)
    verbs.add_parser("close").add_argument("database")
    given = parser.parse_args()
    if given.verb not in AS_ROOT:
        become_owner()
    try:
        if given.verb == "restore":
            restore(given.data, given.what, given.target, given.repo, given.database, given.timeline)
        elif given.verb == "has-backup":
            print("yes" if is_backed_up(given.data) else "no")
        elif given.verb == "prove":
            sys.exit(not prove())
        elif given.verb == "prove-now":
            sys.exit(not prove_now())
        elif given.verb in ("open", "give"):
            wanted = (*given.wanted, *(("--timeline", given.timeline) if given.timeline else ()))
            if given.verb == "open":
                open_copy(given.database, wanted)
            else:
                give_back(given.database, wanted, tuple(given.part))
        elif given.verb == "close":
            close_copy(given.database)
        elif given.verb == "refill":
            refill()
        elif given.verb == "run":
            run()
        elif given.verb == "upkeep":
            upkeep(given.schedule, given.term)
        else:
            print(json.dumps(known(given.thorough)))
    except Failed as error:
        sys.exit(str(error))


def become_owner() -> None:
    """Go on as the user whom databases and repositories belong to."""
    owner = (FOLDER / "tls").stat()
    if os.getuid() != owner.st_uid:
        os.initgroups((FOLDER / "tls").owner(), owner.st_gid)
        os.setgid(owner.st_gid)
        os.setuid(owner.st_uid)
    os.chdir("/")


if __name__ == "__main__":
    main()
