#!/usr/bin/python3 -Es
"""put-aside UNIT USER FOLDER SAID TEST NAME…: run before an engine starts that is worth more than all of its data.

If its previous run exited with an error, and its last output matches the pattern SAID, the entries of FOLDER that the
output names go to the quarantine FOLDER.damaged. If it names none, those go for which the program TEST fails (it gets
the path; "": there is no test). If none fails, NAME… go. So each start finds less damage, until one succeeds.
"""

import os
import pwd
import re
import shutil
import sys
from pathlib import Path

from holdfast.host import commands, crashes, quarantine
from holdfast.host.activity import DATA_STALL

# Data are well, and may not be read or written now.
NOT_DAMAGED = re.compile("no space left|permission denied|temporarily unavailable|too many open files", re.IGNORECASE)


def complaints(words: list[str], said: str) -> list[str]:
    """Return the words by which the engine says that something is damaged."""
    return [text for text in words if re.search(said, text) and not NOT_DAMAGED.search(text)]


def named(words: list[str], there: list[str]) -> list[str]:
    """Return what is named of what is there."""
    return [name for name in there if any(re.search(rf"(?<![\w-]){re.escape(name)}\b", each) for each in words)]


def fails(test: str, path: Path) -> bool:
    """Tell whether data fail a test. Raises TimedOut, and OSError if it cannot start: that says nothing of them."""
    with commands.started((test, path), DATA_STALL, stdout=commands.DEVNULL, stderr=commands.DEVNULL) as process:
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
    words = complaints(crashes.read_fatal_output(unit), said)
    if not words or not folder.is_dir():
        return
    become(user, aside)
    there = sorted(each.name for each in folder.iterdir())
    damaged = named(words, there) or [each for each in there if test and fails(test, folder / each)]
    damaged = damaged or [name for name in names if name in there]
    if not damaged:
        return
    entry = quarantine.add_entry(aside)
    for name in damaged:
        # It may be a mount of its own.
        shutil.move(folder / name, entry / name)
        print(f"{folder / name} is damaged: it was put aside in {entry}")
    quarantine.trim(aside)


if __name__ == "__main__":
    main(*sys.argv[1:])
