"""put-aside UNIT USER FOLDER PATTERN TEST NAME…: quarantine damaged data before an engine starts.

This is for engines whose availability matters more than their data. If the previous run of UNIT exited with an error
and its last output matches PATTERN, damaged entries of FOLDER are moved to FOLDER.damaged. They are chosen by the
first of these rules that finds any:

1. the entries that the output mentions;
2. the entries for which the program TEST fails when it is given their path ("" means that there is no such program);
3. the entries called NAME.

Each failed start thus removes some of the damage, until a start succeeds. The entries are moved with the privileges
of USER, the engine's user.
"""

import os
import pwd
import re
import shutil
import sys
from pathlib import Path

from holdfast.host import commands, crashes, quarantine
from holdfast.host.activity import DATA_STALL

# These errors mean that the data is intact, but cannot be read or written right now.
DISK_FULL = re.compile("no space left|quota exceeded", re.IGNORECASE)
# These excuse only their own line: an engine may also log them about its connections, beside a report of real damage.
NOT_DAMAGED = re.compile("permission denied|temporarily unavailable|too many open files", re.IGNORECASE)


def find_damage_reports(lines: list[str], pattern: str) -> list[str]:
    """Return the lines in which the engine reports damage. There are none if any line mentions a full disk."""
    # An engine may log the cause on one line, and the failure that follows from it on another.
    if any(DISK_FULL.search(line) for line in lines):
        return []
    return [line for line in lines if re.search(pattern, line) and not NOT_DAMAGED.search(line)]


def find_mentioned(lines: list[str], entries: list[str]) -> list[str]:
    """Return the ``entries`` that are mentioned in ``lines``."""
    return [name for name in entries if any(re.search(rf"(?<![\w-]){re.escape(name)}\b", line) for line in lines)]


def fails_test(test_program: str, path: Path) -> bool:
    """Return whether the test program fails for a path.

    Raises TimedOutError if the program hangs, and OSError if it cannot start. Neither shows that the path is damaged.
    """
    with commands.spawn(
        (test_program, path), DATA_STALL, stdout=commands.DEVNULL, stderr=commands.DEVNULL
    ) as process:
        return process.wait() != 0


def drop_privileges(user: str, quarantine_folder: Path) -> None:
    """Create the quarantine folder, then switch to the engine's user, who owns that folder and the data."""
    account = pwd.getpwnam(user)
    if not quarantine_folder.exists():
        quarantine_folder.mkdir(mode=0o700)
        os.chown(quarantine_folder, account.pw_uid, account.pw_gid, follow_symlinks=False)
    os.setgroups([])
    os.setgid(account.pw_gid)
    os.setuid(account.pw_uid)


def main(unit: str, user: str, path: str, pattern: str, test_program: str, *fallback_names: str) -> None:
    """Move damaged entries to the quarantine, if there are any."""
    folder, quarantine_folder = Path(path), Path(f"{path}.damaged")
    lines = find_damage_reports(crashes.read_fatal_output(unit), pattern)
    if not lines or not folder.is_dir():
        return
    drop_privileges(user, quarantine_folder)
    entries = sorted(child.name for child in folder.iterdir())
    damaged_names = find_mentioned(lines, entries)
    if not damaged_names and test_program:
        damaged_names = [name for name in entries if fails_test(test_program, folder / name)]
    if not damaged_names:
        damaged_names = [name for name in fallback_names if name in entries]
    if not damaged_names:
        return
    destination = quarantine.add_entry(quarantine_folder)
    for name in damaged_names:
        # A plain rename is not enough, because the data folder may be on another mount than the quarantine.
        shutil.move(folder / name, destination / name)
        print(f"{folder / name} is damaged: it was put aside in {destination}")
    quarantine.trim(quarantine_folder)


if __name__ == "__main__":
    main(*sys.argv[1:])
