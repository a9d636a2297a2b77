"""restic-files: what is done with backups of applications' files on a server.

restic-files run [--shared] a backup of each application here into every repository; fails when none took it.
                            --shared: also of the shared folders that another host usually backs up
restic-files upkeep         the same where one is due; fails when a repository did not take it, and is retried.
                            Applies the retention to the repositories that this host keeps
restic-files check          verify those repositories, once a week
restic-files mend FOLDER    repair what dead processes and power cuts have left in a repository on this host
restic-files serve FOLDER -- COMMAND…   run the REST server, and tell its clients when the disk is nearly full
restic-files list           the backups in every repository, as JSON
restic-files state          upload the cluster's sealed state to the storages that this host keeps, if it is new
restic-files first APP [--empty]   restore the folders of an application that are empty; --empty: do without
                            repositories that do not answer
restic-files restore APP TARGET [--missing]   restore its files; TARGET is a time in ISO 8601, or latest, or undo

For databases that make their own backups:
restic-files keep REPOSITORY OWNER full|log NAME [KEY=VALUE…] -- COMMAND…   store a command's output, unless it fails
restic-files keep REPOSITORY OWNER test ID passed=yes|no -- echo   record the restore test of a full backup
restic-files kept OWNER     its streams in every repository, as JSON
restic-files bring REPOSITORY ID NAME   print one of these

Another site's folder in the storages is read by list, kept and bring with --from FOLDER, and by TARGET@FOLDER.
"""

import argparse
import sys
from pathlib import Path

from holdfast.host import locks, records
from holdfast.host.errors import Failed
from holdfast.model.backup_schedule import DATA_TIMEOUT_S

from .backups import list_backups, start_upkeep, stop_upkeep, verify_if_due
from .cluster_state import upload_state
from .progress import exclusive, lock_of
from .repair import repair
from .restoring import first, restore
from .room import serve
from .rounds import LATE_S, back_up_all, upkeep
from .settings import settings
from .streams import download, list_streams, upload

ARGUMENTS = {
    **dict.fromkeys(("run", "upkeep", "check", "list", "state"), ()),
    **dict.fromkeys(("mend", "serve"), ("folder",)),
    "first": ("application",),
    "restore": ("application", "target"),
    "keep": ("repository", "owner", "what", "name"),
    "kept": ("owner",),
    "bring": ("repository", "id", "name"),
}


def parse(words: list[str]) -> argparse.Namespace:
    """Return the arguments; ``command`` is what stands behind ``--``."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    verbs = parser.add_subparsers(dest="verb", required=True)
    for name, arguments in ARGUMENTS.items():
        verb = verbs.add_parser(name)
        for argument in arguments:
            verb.add_argument(argument)
    verbs.choices["run"].add_argument("--shared", action="store_true")
    verbs.choices["first"].add_argument("--empty", action="store_true")
    verbs.choices["restore"].add_argument("--missing", action="store_true")
    verbs.choices["keep"].add_argument("words", nargs="*")
    for name in ("list", "kept", "bring"):
        verbs.choices[name].add_argument("--from", dest="folder", default="")
    end = words.index("--") if "--" in words else len(words)
    return parser.parse_args(words[:end], argparse.Namespace(command=words[end + 1 :]))


def main(given: argparse.Namespace) -> None:
    """Do what the arguments ask for. Raises Failed."""
    if given.verb == "keep":
        upload(given.repository, given.owner, given.what, given.name, given.words, given.command)
    elif given.verb == "kept":
        print(records.text(list_streams(given.owner, given.folder)))
    elif given.verb == "bring":
        download(given.repository, given.id, given.name, given.folder)
    elif given.verb == "serve":
        sys.exit(serve(Path(given.folder), given.command))
    elif given.verb == "list":
        print(records.text(list_backups(given.folder)))
    elif given.verb == "mend":
        repair(given.folder)
    elif chore := {"check": verify_if_due, "state": upload_state}.get(given.verb):
        chore()
    elif given.verb == "restore":
        stop_upkeep()
        try:
            with locks.locked(lock_of(given.application), DATA_TIMEOUT_S), exclusive():
                restore(given.application, given.target, given.missing)
        finally:
            start_upkeep()
    elif given.verb == "first":
        with exclusive():
            first(given.application, given.empty)
    elif given.verb == "upkeep":
        sys.exit(not upkeep())
    elif failures := back_up_all(settings().places, 0 if given.shared else LATE_S):
        print("; ".join(failures.values()))
        start_upkeep()
        sys.exit(len(failures) == len(settings().places))


if __name__ == "__main__":
    try:
        main(parse(sys.argv[1:]))
    except Failed as error:
        sys.exit(str(error))
