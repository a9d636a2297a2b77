# Written by Holdfast. Changes made here are shown as drift and undone by the next apply.
"""The first data of a cluster: postgres-tool bootstrap FACTS OPTION…, options as `initdb` takes them.

Patroni has one member run it when there is no database yet. If one of this name was backed up, all its servers are
gone, and the cluster goes on with what the backups have. Only when every repository says that it has none, the
database is a new, empty one. Until all are heard this program waits, and says for what: the answer of a storage that
was not asked would be an empty shop.
"""

import json
import subprocess
import sys
import time
from collections.abc import Sequence
from pathlib import Path

from holdfast.host import files

from .facts import Facts, read_facts
from .recovery import Failed, Recovery, as_postgres

AGAIN_S = 10.0


def main(path: str, *options: str) -> None:
    """Go on until the data are there."""
    facts = read_facts(path)
    while True:
        try:
            begin(facts, options)
            return
        except (Failed, OSError, subprocess.SubprocessError) as error:
            print(error, flush=True)
            say(facts, waits_for_backups=str(error))
            time.sleep(AGAIN_S)


def empty(facts: Facts) -> Path:
    """Return what a person makes who knows that there was no backup, when a repository will not answer any more."""
    return Path(f"{facts.data}.empty")


def begin(facts: Facts, options: Sequence[str]) -> None:
    """Make the data. Raises Failed."""
    is_known = not empty(facts).exists() and is_backed_up(facts)
    # There while the data are not whole: a power cut may come (`start.py`).
    unfinished, data = Path(facts.unfinished), Path(facts.data)
    files.replace(unfinished, "")
    data.mkdir(mode=0o700, exist_ok=True)
    if is_known:
        print("this database was backed up: it goes on with what the backups have", flush=True)
        say(facts, restored_to="")
        told = Recovery(facts.programs, data, Path(facts.run), facts.archive).run("latest")
        print(told)
        say(facts, restored_to=told.rpartition("at log time ")[2] or "the end of the newest backup")
    else:
        as_postgres(f"{facts.programs}/initdb", "-D", facts.data, "--username=postgres", *options)
        Path(facts.bootstrap_note).unlink(missing_ok=True)
        files.remove(empty(facts))
    # A mark that came back would have the data removed, with all that was committed since.
    files.flush(data)
    files.remove(unfinished)


def is_backed_up(facts: Facts) -> bool:
    """Tell whether there is a backup. Raises Failed while nobody can know."""
    argv = (facts.archive, "has-backup", facts.data)
    done = subprocess.run(argv, capture_output=True, text=True, errors="replace")
    if done.returncode:
        why = (done.stderr or done.stdout).strip()
        way = f"if it never had any, run this on {facts.name}: touch {empty(facts)}"
        raise Failed(f"nobody knows whether there are backups: {why}; {way}")
    return done.stdout.strip() == "yes"


def say(facts: Facts, **note: str) -> None:
    """Tell the probe what this program is at; the note is there until Patroni stops."""
    files.replace(Path(facts.bootstrap_note), json.dumps(note) + "\n")


if __name__ == "__main__":
    main(*sys.argv[1:])
