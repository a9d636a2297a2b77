"""pgbackrest-tool: what is done with backups on a server.

pgbackrest-tool restore DATA_DIRECTORY latest|immediate [--repo N] [--timeline N] [--database NAME]
pgbackrest-tool restore DATA_DIRECTORY time|xid|lsn TARGET [--repo N] [--timeline N] [--database NAME]
pgbackrest-tool has-backup DATA_DIRECTORY    yes or no; fails while nobody can know
pgbackrest-tool archive-end DATA_DIRECTORY   the newest archived WAL segment, and how to fetch WAL, as JSON
pgbackrest-tool timelines DATA_DIRECTORY --from FOLDER   those of which another site has archived WAL
pgbackrest-tool prove             a restore test of each database that this host does not lead
pgbackrest-tool prove-now         the same, within the limits of the weekly unit; prints the results
pgbackrest-tool open DATABASE latest|time|xid|lsn|immediate [TARGET] [--timeline N]   a copy for people to look into
pgbackrest-tool give DATABASE latest|time|xid|lsn [TARGET] [--timeline N] --part WORD…   a partial restore into the
                                  running database; the words are those of its own program
pgbackrest-tool dump DATABASE latest|time|xid|lsn [TARGET] [--timeline N] --part NAME   prints one database as SQL
pgbackrest-tool run               a full backup into the repository of this host, now
pgbackrest-tool upkeep HH:MM      the backup that is due there, if one is; HH:MM (UTC) is when the daily one begins
pgbackrest-tool refill            archive again the WAL that repositories have missed, until they have it
pgbackrest-tool list [--try]      the contents of all repositories that this host reaches, as JSON; --try: a leader
                                  archives a WAL segment at once, and checks that it arrives in each

With --from FOLDER, restore, open, give, dump and list read another site's folder in the storages elsewhere.
With --require-all, restore and has-backup fail unless every repository answers.
"""

import argparse
import os
import sys

from holdfast.host import commands, records, restore_tests
from holdfast.host.errors import Failed
from holdfast.host.restored_copies import OutdatedError

from .backups import back_up_now, upkeep
from .engine import FOLDER
from .listing import list_repositories
from .restore_test import UNIT, results, run_restore_tests
from .restored_copy import databases, open_copy, partial_restore, print_dump
from .restoring import archive_end, is_backed_up, restore, stanza_of, timelines_in
from .wal import refill

# They start and stop units. All others run as the user of the databases and repositories.
AS_ROOT = ("prove-now", "open", "give", "dump")


def parse_arguments() -> argparse.Namespace:
    """Return the arguments of the command line."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    verbs = parser.add_subparsers(dest="verb", required=True)
    for name in ("run", "refill", "prove", "prove-now"):
        verbs.add_parser(name)
    verbs.add_parser("list").add_argument("--try", action="store_true", dest="thorough")
    timed = verbs.add_parser("upkeep")
    timed.add_argument("schedule")
    timed.add_argument("term", nargs="?", default="")
    restoring = verbs.add_parser("restore")
    restoring.add_argument("data")
    restoring.add_argument("what", choices=("latest", "immediate", "time", "xid", "lsn"))
    restoring.add_argument("target", nargs="?", default="")
    restoring.add_argument("--repo", type=int)
    restoring.add_argument("--timeline", type=int)
    restoring.add_argument("--database", default="", help="whose backup, when the folder is not its own")
    for name in ("has-backup", "archive-end", "timelines"):
        verbs.add_parser(name).add_argument("data")
    opening, partial = verbs.add_parser("open"), verbs.add_parser("give", aliases=["dump"])
    for verb in (opening, partial):
        verb.add_argument("database")
        verb.add_argument("wanted", nargs="+")
        verb.add_argument("--timeline")
    partial.add_argument("--part", nargs="+", required=True)
    for verb in (restoring, opening, partial, verbs.choices["list"], verbs.choices["timelines"]):
        verb.add_argument("--from", dest="folder", default="")
    for verb in (restoring, opening, partial):
        verb.add_argument("--lineage", default="", help="what the database's own program checks after the replay")
    for verb in (restoring, verbs.choices["has-backup"]):
        verb.add_argument("--require-all", action="store_true")
    return parser.parse_args()


def main() -> None:
    """Do what the words ask for; what fails is said in one sentence."""
    given = parse_arguments()
    if given.verb not in AS_ROOT:
        commands.become((FOLDER / "tls").owner())
        os.chdir("/")
    try:
        if given.verb == "restore":
            target = (given.what, given.target, given.repo, given.database, given.timeline, given.folder)
            restore(given.data, *target, require_all=given.require_all, lineage=given.lineage)
        elif given.verb == "has-backup":
            other_folder = databases()[stanza_of(given.data)].other_folder
            print("yes" if is_backed_up(given.data, other_folder, require_all=given.require_all) else "no")
        elif given.verb == "archive-end":
            print(records.text(archive_end(given.data)))
        elif given.verb == "timelines":
            print(*timelines_in(given.data, given.folder))
        elif given.verb == "prove":
            run_restore_tests()
        elif given.verb == "prove-now":
            sys.exit(not restore_tests.run_now(UNIT, results))
        elif given.verb in ("open", "give", "dump"):
            wanted = (
                *given.wanted,
                f"--from={given.folder}",
                f"--lineage={given.lineage}",
                *(("--timeline", given.timeline) if given.timeline else ()),
            )
            if given.verb == "open":
                open_copy(given.database, wanted)
            elif given.verb == "dump":
                print_dump(given.database, wanted, given.part[0])
            else:
                partial_restore(given.database, wanted, tuple(given.part))
        elif given.verb == "refill":
            refill()
        elif given.verb == "run":
            back_up_now()
        elif given.verb == "upkeep":
            upkeep(given.schedule, given.term)
        else:
            print(records.text(list_repositories(given.thorough, given.folder)))
    except Failed as error:
        print(error, file=sys.stderr)
        sys.exit(error.EXIT_CODE if isinstance(error, OutdatedError) else 1)


if __name__ == "__main__":
    main()
