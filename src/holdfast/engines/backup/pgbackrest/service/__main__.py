"""pgbackrest-tool: make, test and restore backups on a server.

pgbackrest-tool restore DATA_DIRECTORY latest|immediate [--repo N] [--timeline N] [--database NAME]
pgbackrest-tool restore DATA_DIRECTORY time|xid|lsn TARGET [--repo N] [--timeline N] [--database NAME]
pgbackrest-tool has-backup DATA_DIRECTORY    prints yes or no; fails if that cannot be determined
pgbackrest-tool archive-end DATA_DIRECTORY   the newest archived WAL segment, and how to fetch WAL, as JSON
pgbackrest-tool timelines DATA_DIRECTORY --from FOLDER   the timelines for which another site has archived WAL
pgbackrest-tool prove             test a restore of each local database; skip it if this host is its leader and it
                                  has replicas
pgbackrest-tool prove-now         run those tests now in the weekly test's systemd unit, and print the results
pgbackrest-tool open DATABASE latest|time|xid|lsn|immediate [TARGET] [--timeline N]   start a copy for inspection
pgbackrest-tool give DATABASE latest|time|xid|lsn [TARGET] [--timeline N] --part WORD…   restore one database or
                                  table, named by the WORDs, into the running server
pgbackrest-tool dump DATABASE latest|time|xid|lsn [TARGET] [--timeline N] --part NAME   prints one database as SQL
pgbackrest-tool run               make a full backup now, in every repository that this host serves
pgbackrest-tool upkeep [HH:MM]    forget outdated restore tests; make a backup if the daily one (HH:MM UTC) is due
pgbackrest-tool refill            resend the WAL that repositories have missed, until all have caught up
pgbackrest-tool sftp N            pass the SFTP session on stdin and stdout on to repository N, and keep it busy
pgbackrest-tool list [--try]      the contents of all repositories that this host reaches, as JSON; with --try, a
                                  leader also archives a WAL segment, and checks that it arrives in each repository

With --from FOLDER, restore, open, give, dump and list read another site's folder in the off-site storages.
With --require-all, restore and has-backup fail unless every repository answers.
"""

import argparse
import os
import sys

from holdfast.host import commands, records, restore_tests
from holdfast.host.errors import HostError
from holdfast.host.restored_copies import OutdatedError

from .backups import back_up_now, run_due_backups
from .engine import CONFIG_FOLDER, REPOSITORY_CONFIG, repository_options
from .listing import list_repositories
from .restore_test import UNIT, forget_superseded_tests, last_test_results, run_restore_tests
from .restored_copy import open_copy, partial_restore, print_dump, read_copy_settings
from .restoring import archive_end, is_backed_up, restore, stanza_of, timelines_in
from .sftp import forward_session
from .wal import refill_repositories

# These verbs restore a copy beside the running database.
COPY_VERBS = ("open", "give", "dump")
# These verbs run as root, because they start and stop units.
ROOT_VERBS = ("prove-now", *COPY_VERBS)
# These verbs run as the owner of the databases and repositories.
OWNER_VERBS = (
    "restore",
    "has-backup",
    "archive-end",
    "timelines",
    "prove",
    "run",
    "upkeep",
    "refill",
    "list",
    "sftp",
)


def parse_arguments() -> argparse.Namespace:
    """Parse the command line."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    subparsers = parser.add_subparsers(dest="verb", required=True)
    verbs = {verb: subparsers.add_parser(verb) for verb in (*ROOT_VERBS, *OWNER_VERBS)}
    verbs["list"].add_argument("--try", action="store_true", dest="thorough")
    verbs["sftp"].add_argument("repo", type=int)
    verbs["upkeep"].add_argument("schedule", nargs="?")
    verbs["upkeep"].add_argument("term", nargs="?", default="", help="the file that is modified at each site switch")
    for verb in ("restore", "has-backup", "archive-end", "timelines"):
        verbs[verb].add_argument("data")
    verbs["restore"].add_argument("target_type", choices=("latest", "immediate", "time", "xid", "lsn"))
    verbs["restore"].add_argument("target", nargs="?", default="")
    verbs["restore"].add_argument("--repo", type=int)
    verbs["restore"].add_argument("--database", default="", help="needed if DATA_DIRECTORY belongs to no database")
    for verb in COPY_VERBS:
        verbs[verb].add_argument("database")
        verbs[verb].add_argument("target", nargs="+")
    for verb in ("give", "dump"):
        verbs[verb].add_argument("--part", nargs="+", required=True)
    for verb in ("restore", "list", "timelines", *COPY_VERBS):
        verbs[verb].add_argument("--from", dest="folder", default="")
    for verb in ("restore", *COPY_VERBS):
        verbs[verb].add_argument("--timeline", type=int)
        verbs[verb].add_argument("--lineage", default="", help="the history that the restored data must have (JSON)")
    for verb in ("restore", "has-backup"):
        verbs[verb].add_argument("--require-all", action="store_true")
    return parser.parse_args()


def main() -> None:
    """Run the verb on the command line; on failure, print the error and exit with a non-zero code."""
    arguments = parse_arguments()
    if arguments.verb in OWNER_VERBS:
        commands.become_user((CONFIG_FOLDER / "tls").owner())
        os.chdir("/")
    try:
        if arguments.verb == "restore":
            restore(
                arguments.data,
                arguments.target_type,
                arguments.target,
                repository=arguments.repo,
                database=arguments.database,
                timeline=arguments.timeline,
                folder=arguments.folder,
                require_all=arguments.require_all,
                lineage=arguments.lineage,
            )
        elif arguments.verb == "has-backup":
            other_folder = read_copy_settings()[stanza_of(arguments.data)].other_site_folder
            print("yes" if is_backed_up(arguments.data, other_folder, require_all=arguments.require_all) else "no")
        elif arguments.verb == "archive-end":
            print(records.to_json(archive_end(arguments.data)))
        elif arguments.verb == "timelines":
            print(*timelines_in(arguments.data, arguments.folder))
        elif arguments.verb == "prove":
            run_restore_tests()
        elif arguments.verb == "prove-now":
            has_passed = restore_tests.run_test_unit(UNIT, last_test_results)
            sys.exit(0 if has_passed else 1)
        elif arguments.verb in COPY_VERBS:
            recovery_arguments = (
                *arguments.target,
                f"--from={arguments.folder}",
                f"--lineage={arguments.lineage}",
                *(("--timeline", str(arguments.timeline)) if arguments.timeline else ()),
            )
            if arguments.verb == "open":
                open_copy(arguments.database, recovery_arguments)
            elif arguments.verb == "dump":
                print_dump(arguments.database, recovery_arguments, arguments.part[0])
            else:
                partial_restore(arguments.database, recovery_arguments, tuple(arguments.part))
        elif arguments.verb == "refill":
            refill_repositories()
        elif arguments.verb == "sftp":
            forward_session(repository_options(REPOSITORY_CONFIG, arguments.repo))
        elif arguments.verb == "run":
            back_up_now()
        elif arguments.verb == "upkeep":
            if arguments.schedule:
                run_due_backups(arguments.schedule, arguments.term)
            forget_superseded_tests()
        else:
            print(records.to_json(list_repositories(arguments.thorough, arguments.folder)))
    except HostError as error:
        print(error, file=sys.stderr)
        sys.exit(error.EXIT_CODE if isinstance(error, OutdatedError) else 1)


if __name__ == "__main__":
    main()
