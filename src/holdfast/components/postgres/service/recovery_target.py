# Written by Holdfast. Changes made here are shown as drift and undone by the next apply.
"""Which moment a restore goes back to: postgres-tool recovery_target FACTS latest|undo|before-drop|TIME (ISO 8601)

Prints notes as JSON: first that of a restore that was begun with the same words, then that of a new one. A note has
what the archive's program is told (`to`), the moment (`at`) and what happened then.
"""

import json
import subprocess
import sys
from collections.abc import Iterable
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

from holdfast.host.dcs import DcsError

from .dcs import RESTORES, dcs_of
from .dropped_tables import last_drop
from .facts import AS_POSTGRES, Facts, read_facts

Note = dict[str, Any]


def main(path: str, wanted: str) -> None:
    """Print the notes."""
    facts = read_facts(path)
    if not facts.archive:
        sys.exit("this database has no archive: add backup: {} under layers, and apply")
    dcs = dcs_of(facts)
    pending, past = dcs.note(), json.loads(dcs.texts(RESTORES).get(RESTORES, "[]"))
    print(json.dumps(choices(facts, wanted, pending, past)))


def choices(facts: Facts, wanted: str, pending: Note, past: list[Note]) -> list[Note]:
    """Return what can be gone back to, given the restore that has not ended and those that have."""
    if pending and not pending["leads"] and wanted == "undo":
        return [pending | {"given_up": True}]
    if pending and not pending["leads"]:
        # What is there now is half restored: who led before, and how far, is known from the first time only.
        kept = {key: pending[key] for key in ("host", "former", "before")}
        return [pending] if pending["wanted"] == wanted else [note(facts, wanted, past) | kept]
    begun = [each for each in past[-1:] if each["wanted"] == wanted]
    return begun + new(facts, wanted, past, optional=bool(begun))


def new(facts: Facts, wanted: str, past: list[Note], *, optional: bool) -> list[Note]:
    """Return the note of a new restore; what was begun can go on without one."""
    try:
        return [note(facts, wanted, past)]
    except SystemExit:
        if optional:
            return []
        raise


def note(facts: Facts, wanted: str, past: list[Note]) -> Note:
    """Return the note of a restore; ends the program when there is no such moment."""
    found: Note = {"wanted": wanted, "leads": "", "timeline": 0, "what": "", "at": "", "since": now()}
    if wanted == "latest":
        return found | {"to": ["latest"]}
    if wanted == "before-drop":
        # The rows that had the names must be in the files.
        sql(facts, "postgres", "CHECKPOINT")
        drop = last_drop(Path(facts.data), f"{facts.programs}/pg_waldump", lambda *of: names(facts, *of))
        if drop is None:
            sys.exit("the log that is still here has no dropped table or database: give the moment with --to")
        return found | {"to": ["lsn", drop.before], "at": f"{drop.at}+00:00", "what": drop.what}
    if wanted == "undo":
        if not past:
            sys.exit("nothing was restored here yet, so there is nothing to undo")
        wanted = past[-1]["until"]
    at = datetime.fromisoformat(wanted).astimezone(UTC)
    # What was left behind by a restore is on a timeline of its own.
    left = next((each["before"] for each in past if datetime.fromisoformat(each["until"]) >= at), 0)
    return found | {"to": ["time", f"{at:%Y-%m-%d %H:%M:%S.%f}+00"], "at": at.isoformat(), "timeline": left}


def now() -> str:
    """Return the present."""
    return datetime.now(UTC).isoformat()


def names(facts: Facts, database: str, tables: Iterable[str]) -> list[str]:
    """Return the names of those that are tables, and no indexes, as the server knows them; none when it is down."""
    # What the log names by is numbers.
    base = sql(facts, "postgres", f"SELECT datname FROM pg_database WHERE oid = {database}")  # noqa: S608
    among = f"oid IN ({', '.join(tables)})"
    question = f"SELECT relname FROM pg_class WHERE relkind = 'r' AND relname !~ '^pg_' AND {among}"  # noqa: S608
    return sql(facts, base, question).splitlines()


def sql(facts: Facts, database: str, text: str) -> str:
    """Return what a statement of the superuser's prints; nothing when it fails."""
    where = ("-p", str(facts.port), "-d", database or "postgres")
    # Whoever owns the database may have an operator that would be taken in the place of PostgreSQL's own.
    argv = [*AS_POSTGRES, f"{facts.programs}/psql", "-XqAt", *where, "-c", "SET search_path = ''", "-c", text]
    return subprocess.run(argv, capture_output=True, text=True, cwd="/").stdout.strip()


if __name__ == "__main__":
    try:
        main(*sys.argv[1:])
    except DcsError as error:
        sys.exit(str(error))
