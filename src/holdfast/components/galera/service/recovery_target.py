# Written by Holdfast. Changes made here are shown as drift and undone by the next apply.
"""Which moment a restore goes back to: galera-tool recovery_target FACTS latest|undo|before-drop|TIME (ISO 8601)

Prints notes as JSON: first that of a restore that was begun with the same words, then that of a new one.
"""

import json
import sys
import time
from datetime import UTC, datetime
from typing import Any

from .facts import SEED, Facts, facts_for_root
from .kept import NoBackupError, history_at
from .peers import states
from .store import Failed, ask, everything

PREPARED, DONE = "prepared", "done"
Note = dict[str, Any]


def choices(facts: Facts, wanted: str) -> list[Note]:
    """Return what can be gone back to, given the restores that were begun. Raises Failed, NoBackupError."""
    found = states(facts, facts.members)
    begun = [each["restore"] for each in found.values() if "restore" in each]
    last: Note = max(begun, key=lambda each: float(each["since"]), default={})
    history = next((each["cluster"] for each in found.values() if each.get("role")), "")
    if last and last["phase"] != DONE:
        if wanted == "undo":
            return [last | {"given_up": True}]
        if last["wanted"] == wanted:
            return [last]
        if last["phase"] != PREPARED:
            raise Failed(f"a restore has not ended ({last['wanted']}): give that again, or give it up with --undo")
        # Nobody has stopped for it yet; its data make room for others on the same host.
        return [note(facts, wanted, last.get("past", {}), history) | {"host": last["host"]}]
    if last.get("wanted") != wanted:
        return [note(facts, wanted, last, history)]
    try:
        return [last, note(facts, wanted, last, history)]
    except (Failed, NoBackupError):
        # What was begun can go on without a new one.
        return [last]


def note(facts: Facts, wanted: str, last: Note, history: str) -> Note:
    """Return the note of a restore; ``history``: the one that it leaves. Raises Failed, NoBackupError."""
    found: Note = {"wanted": wanted, "since": str(time.time()), "left": history, "what": "", "phase": ""}
    if wanted == "latest":
        return found | {"at": 0, "goal": {"history": history}}
    if wanted == "undo":
        if not last or last["wanted"] == SEED:
            raise Failed("nothing was restored here yet, so there is nothing to undo")
        return found | {"at": float(last["until"]), "goal": {"history": last["left"]}}
    if wanted == "before-drop":
        drop = ask("binlog_files", "drop")
        if not drop:
            raise Failed("the log that is still here has no dropped table or database: give the moment with --to")
        goal = {"history": history, "at": drop["at"], "before": drop["before"]}
        return found | {"at": drop["at"], "what": drop["what"], "goal": goal}
    at = datetime.fromisoformat(wanted).astimezone(UTC).timestamp()
    return found | {"at": at, "goal": {"history": history_at(everything(facts)[0], at), "at": at}}


if __name__ == "__main__":
    facts = facts_for_root(sys.argv[1])
    if not facts.store:
        sys.exit("nobody keeps backups of this database: add backup: {} under layers, and apply")
    try:
        print(json.dumps(choices(facts, sys.argv[2])))
    except (Failed, NoBackupError) as error:
        sys.exit(str(error))
