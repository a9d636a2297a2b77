#!/usr/bin/python3 -Es
"""put-aside UNIT USER FOLDER SAID TEST NAME…: run before an engine starts that is worth more than all of its data.

When it ended the last time with words that match SAID, what they name in FOLDER goes to FOLDER.damaged. When they
name nothing there, all does for which the program TEST fails (it gets the path; "": there is none). When that is
nothing, NAME… do. So each start finds less that is damaged, until one succeeds.
"""

import json
import os
import pwd
import re
import shutil
import sys
import time
from pathlib import Path

from holdfast.host import commands

# Data are well, and may not be read or written now.
NOT_DAMAGED = re.compile("no space left|permission denied|temporarily unavailable|too many open files", re.IGNORECASE)
LINES = 300
# A test reads the data, however much that is.
JOURNAL_TIMEOUT_S, TEST_TIMEOUT_S = 120.0, 86400.0


def last_words(unit: str) -> list[str]:
    """Return what the unit's own programs wrote the last time that it ran."""
    argv = ["journalctl", f"--unit={unit}", "--output=json", "--quiet", f"--lines={LINES}"]
    journal = commands.run(argv, JOURNAL_TIMEOUT_S).stdout
    runs = [
        (each.get("_SYSTEMD_INVOCATION_ID"), each.get("MESSAGE")) for each in map(json.loads, journal.splitlines())
    ]
    own = [(run, text) for run, text in runs if run and run != os.environ.get("INVOCATION_ID")]
    return [str(text) for run, text in own if run == own[-1][0]]


def complaints(words: list[str], said: str) -> list[str]:
    """Return the words by which the engine says that something is damaged."""
    return [text for text in words if re.search(said, text) and not NOT_DAMAGED.search(text)]


def named(words: list[str], there: list[str]) -> list[str]:
    """Return what is named of what is there."""
    return [name for name in there if any(re.search(rf"(?<![\w-]){re.escape(name)}\b", each) for each in words)]


def fails(test: str, path: Path) -> bool:
    """Tell whether data fail a test. Raises TimedOut, and OSError if it cannot start: that says nothing of them."""
    with commands.started((test, path), TEST_TIMEOUT_S, stdout=commands.DEVNULL, stderr=commands.DEVNULL) as process:
        return process.wait() != 0


def become(user: str, aside: Path) -> None:
    """Have no more rights from now on than the engine has, whose own these folders are."""
    found = pwd.getpwnam(user)
    if not aside.exists():
        aside.mkdir(mode=0o700)
        os.chown(aside, found.pw_uid, found.pw_gid, follow_symlinks=False)
    os.setgroups([])
    os.setgid(found.pw_gid)
    os.setuid(found.pw_uid)


def main(unit: str, user: str, path: str, said: str, test: str, *names: str) -> None:
    """Put aside what is damaged, if anything is."""
    folder, aside = Path(path), Path(f"{path}.damaged")
    words = complaints(last_words(unit), said)
    if not words or not folder.is_dir():
        return
    become(user, aside)
    there = sorted(each.name for each in folder.iterdir())
    damaged = named(words, there) or [each for each in there if test and fails(test, folder / each)]
    for name in damaged or [each for each in names if each in there]:
        for old in aside.glob(f"{name}.*"):
            # One of each is enough to look into, and an engine that damages its data each time fills no disk.
            shutil.rmtree(old) if old.is_dir() else old.unlink()
        # It may be a mount of its own.
        shutil.move(folder / name, aside / f"{name}.{time.time_ns()}")
        print(f"{folder / name} is damaged: it was put aside in {aside}")


if __name__ == "__main__":
    main(*sys.argv[1:])
