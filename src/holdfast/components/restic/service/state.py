"""The cluster's own state, sealed by its operators, goes to every storage elsewhere: a fire takes all servers.

It holds the key of the backups, so it has a repository of its own beside theirs, without a password.
"""

import json
from contextlib import suppress
from pathlib import Path

from .notes import SENT, Data, alone, note, noted, settings
from .places import ANSWER_S, Failed, NotMadeError, ready, restic

STATE = Path("/var/lib/holdfast/state")


def send_state() -> None:
    """Bring the copy up to date in every storage that this host looks after, and note what came of it."""
    if not (STATE / "current").exists():
        return
    # Whatever changes in the folder is renamed into it, or removed.
    version = STATE.stat().st_mtime
    for place in settings()["places"]:
        last = noted(SENT).get(place["place"], {})
        if "state" not in place or last == {"version": version, "to": place["state"]}:
            continue
        try:
            check_key(place)
            send(place | {"repository": place["state"], "sealed": True})
            last = {"version": version, "to": place["state"]}
        except Failed as error:
            last |= {"why": str(error), "foreign": "wrong password" in str(error)}
        note(SENT, **{place["place"]: last})


def check_key(place: Data) -> None:
    """Raise Failed unless our key opens the backups of a place: the state there may have the only one that does."""
    try:
        restic(place, "cat", "config", "--no-lock", timeout_s=ANSWER_S)
    except NotMadeError:
        with alone():
            ready(place)


def send(place: Data) -> None:
    """Put the state into a repository, and then remove all others: a stolen recovery key may open them.

    Raises Failed.
    """
    with suppress(NotMadeError):
        # No other host writes here, so every lock is a dead one's.
        restic(place, "unlock", "--remove-all", timeout_s=ANSWER_S)
    backup = ("backup", "--json", "--quiet", str(STATE))
    try:
        said = restic(place, *backup)
    except NotMadeError:
        restic(place, "init")
        said = restic(place, *backup)
    new = json.loads(said.splitlines()[-1])["snapshot_id"]
    every = json.loads(restic(place, "snapshots", "--json"))
    if old := [each["id"] for each in every if each["id"] != new]:
        restic(place, "forget", "--quiet", "--prune", "--max-unused=0", *old)
