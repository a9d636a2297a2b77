"""restic-files: back up and restore the files of the applications on a server.

restic-files run [--shared] back up this host's applications to every repository; fails if all repositories fail.
                            --shared: include the shared folders that another host usually backs up
restic-files upkeep         back up to each repository whose hourly backup is due; fails if any repository fails.
                            Also expires old backups in the repositories that this host maintains
restic-files check          verify the repositories that this host maintains, once a week
restic-files mend FOLDER    repair a repository on this host after a killed process or a power cut
restic-files serve FOLDER -- COMMAND…   run the REST server, and tell its clients when the disk is nearly full
restic-files list           the backups in every repository, as JSON
restic-files state          upload the cluster's encrypted state, if it has changed, to the off-site storages that
                            this host maintains
restic-files first APP [--empty]   on a new server, restore those folders of an application that are empty.
                            --empty: ignore repositories that do not answer
restic-files restore APP TARGET [--missing]   restore the files of an application. TARGET is a time in ISO 8601,
                            or latest, or undo. --missing: leave existing files untouched

For databases that make their own backups (OWNER is the name of the database):
restic-files keep REPOSITORY OWNER full|log NAME [KEY=VALUE…] -- COMMAND…   store its output if COMMAND succeeds
restic-files keep REPOSITORY OWNER test ID passed=yes|no -- echo   record the restore test of a full backup
restic-files kept OWNER     list the stored outputs (streams) of a database in every repository, as JSON
restic-files bring REPOSITORY ID NAME   print the contents of one stream
restic-files adopt REPOSITORY   trust the streams that a version before 1.0 stored among the files
These use the repositories of the first database layer. To select another layer, add --layer=NAME.

To read another site's folder in the off-site storages, add --from FOLDER to `list`, `kept` or `bring`, or give
`restore` the target as TARGET@FOLDER.
"""

import argparse
import sys
from pathlib import Path

from holdfast.core.contract.thresholds import DATA_TIMEOUT_S
from holdfast.host import locks, records

from .backups import start_upkeep, stop_upkeep, verify_if_due
from .cluster_state import upload_state
from .inventory import list_backups
from .progress import application_lock, host_lock
from .repair import repair
from .restoring import restore, restore_initial_files
from .room import serve
from .rounds import OVERDUE_AFTER_S, back_up_all, run_maintenance
from .settings import read_settings
from .streams import adopt, download, list_streams, upload

# The positional arguments of each subcommand.
ARGUMENTS = {
    **dict.fromkeys(("run", "upkeep", "check", "list", "state"), ()),
    **dict.fromkeys(("mend", "serve"), ("folder",)),
    "first": ("application",),
    "restore": ("application", "target"),
    "keep": ("repository", "owner", "kind", "name"),
    "kept": ("owner",),
    "adopt": ("repository",),
    "bring": ("repository", "id", "name"),
}


def parse_arguments(argv: list[str]) -> argparse.Namespace:
    """Parse the command line. ``command`` in the result holds everything after ``--``."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    subparsers = parser.add_subparsers(dest="verb", required=True)
    for name, arguments in ARGUMENTS.items():
        subparser = subparsers.add_parser(name)
        for argument in arguments:
            subparser.add_argument(argument)
    subparsers.choices["run"].add_argument("--shared", action="store_true")
    subparsers.choices["first"].add_argument("--empty", action="store_true")
    subparsers.choices["restore"].add_argument("--missing", action="store_true")
    subparsers.choices["keep"].add_argument("tags", nargs="*")
    for name in ("list", "kept", "bring"):
        subparsers.choices[name].add_argument("--from", dest="folder", default="")
    for name in ("keep", "kept", "bring"):
        subparsers.choices[name].add_argument("--layer", default="")
    separator_index = argv.index("--") if "--" in argv else len(argv)
    return parser.parse_args(argv[:separator_index], argparse.Namespace(command=argv[separator_index + 1 :]))


def main(args: argparse.Namespace) -> None:
    """Run the subcommand. Raises HostError."""
    if args.verb == "keep":
        upload(args.repository, args.owner, args.kind, args.name, args.tags, args.command, args.layer)
    elif args.verb == "kept":
        print(records.to_json(list_streams(args.owner, args.folder, args.layer)))
    elif args.verb == "bring":
        download(args.repository, args.id, args.name, args.folder, args.layer)
    elif args.verb == "adopt":
        adopt(args.repository)
    elif args.verb == "serve":
        sys.exit(serve(Path(args.folder), args.command))
    elif args.verb == "list":
        print(records.to_json(list_backups(args.folder)))
    elif args.verb == "mend":
        repair(args.folder)
    elif args.verb == "check":
        verify_if_due()
    elif args.verb == "state":
        upload_state()
    elif args.verb == "restore":
        stop_upkeep()
        try:
            with locks.hold_lock(application_lock(args.application), DATA_TIMEOUT_S), host_lock():
                restore(args.application, args.target, args.missing)
        finally:
            start_upkeep()
    elif args.verb == "first":
        with host_lock():
            restore_initial_files(args.application, args.empty)
    elif args.verb == "upkeep":
        sys.exit(0 if run_maintenance() else 1)
    else:
        back_up_now(include_shared=args.shared)


def back_up_now(*, include_shared: bool) -> None:
    """Back up to every repository (the subcommand `run`). Exits with 1 if all repositories fail."""
    overdue_after_s = 0 if include_shared else OVERDUE_AFTER_S
    if failures := back_up_all(read_settings().file_repositories, overdue_after_s):
        print("; ".join(failures.values()))
        start_upkeep()
        sys.exit(1 if len(failures) == len(read_settings().file_repositories) else 0)


if __name__ == "__main__":
    main(parse_arguments(sys.argv[1:]))
