"""restic-files: what is done with backups of applications' files on a server.

restic-files run            a backup of each application here into every place; fails when no place took it
restic-files upkeep         the same, unless there is a new one; fails when a place did not take it, so it is tried
                            again. In the places that this host keeps, what is too old goes, once a day
restic-files check          read those places once a week, as disks forget
restic-files mend           remove what dead processes and power cuts have left in the place that this host keeps
restic-files list           what every place has, as JSON
restic-files state          the cluster's sealed state goes to the storages that this host looks after, if it is new
restic-files first APP [--empty]   into its folders that are empty, bring back the files that they had; --empty: a
                            place that does not answer has none
restic-files restore APP MOMENT [--missing]   its files go back; MOMENT in ISO 8601, or latest, or undo

For databases that make backups by themselves:
restic-files keep PLACE OWNER full|log NAME [KEY=VALUE…] -- COMMAND…   what a command prints is kept, unless it fails
restic-files kept OWNER     what every place has of it, as JSON
restic-files bring PLACE ID NAME   print one of these
"""

import argparse
import json
import sys

from .backups import check, listed, pause, run, soon, upkeep
from .mending import mend
from .notes import alone, settings
from .places import Failed
from .restoring import first, restore
from .state import send_state
from .streams import bring, keep
from .streams import listed as streams_of


def main() -> None:
    """Do what the words ask for; what fails is said in one sentence."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    verbs = parser.add_subparsers(dest="verb", required=True)
    for name in ("run", "upkeep", "check", "mend", "list", "state"):
        verbs.add_parser(name)
    beginning = verbs.add_parser("first")
    beginning.add_argument("application")
    beginning.add_argument("--empty", action="store_true")
    restoring = verbs.add_parser("restore")
    restoring.add_argument("application")
    restoring.add_argument("moment")
    restoring.add_argument("--missing", action="store_true")
    verbs.add_parser("kept").add_argument("owner")
    for name, words in (("keep", ("place", "owner", "what", "name")), ("bring", ("place", "id", "name"))):
        verb = verbs.add_parser(name)
        for word in words:
            verb.add_argument(word)
    own, command = divided(sys.argv[1:])
    verbs.choices["keep"].add_argument("words", nargs="*")
    given = parser.parse_args(own)
    if given.verb in ("keep", "kept", "bring"):
        serve_database(given, command)
        return
    if given.verb == "list":
        print(json.dumps(listed()))
        return
    if chore := {"check": check, "mend": mend, "state": send_state}.get(given.verb):
        chore()
        return
    if given.verb == "restore":
        pause()
    try:
        with alone():
            if given.verb == "first":
                first(given.application, given.empty)
            elif given.verb == "restore":
                restore(given.application, given.moment, given.missing)
            elif given.verb == "upkeep":
                sys.exit(bool(upkeep()))
            elif wrong := run(settings()["places"]):
                print("; ".join(wrong.values()))
                soon()
                sys.exit(len(wrong) == len(settings()["places"]))
    except Failed as error:
        sys.exit(str(error))
    finally:
        if given.verb == "restore":
            soon()


def divided(words: list[str]) -> tuple[list[str], list[str]]:
    """Return what stands before ``--``, and the command behind it."""
    end = words.index("--") if "--" in words else len(words)
    return words[:end], words[end + 1 :]


def serve_database(given: argparse.Namespace, command: list[str]) -> None:
    """Keep, list or print what a database copies away."""
    try:
        if given.verb == "keep":
            keep(given.place, given.owner, given.what, given.name, given.words, command)
        elif given.verb == "kept":
            print(json.dumps(streams_of(given.owner)))
        else:
            bring(given.place, given.id, given.name)
    except Failed as error:
        sys.exit(str(error))


if __name__ == "__main__":
    main()
