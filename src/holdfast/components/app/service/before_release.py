#!/usr/bin/python3 -Es
"""What is run once for each release, before it is live; and for which releases that was done.

before-release SETTINGS known RELEASE                  exit code 0 when it was done for that release
before-release SETTINGS run RELEASE FOLDER COMMAND     do it, with the files in FOLDER, and note that
before-release SETTINGS mark RELEASE                   another host has done it
before-release SETTINGS list                           as JSON: every release, and when (seconds since 1970)

The data themselves know it: a table in the application's database, or a file among its own files. So it goes back in
time with them when they are restored, and what is missing then is done again.
"""

import json
import os
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from holdfast.host import commands, records
from holdfast.host.errors import Failed, TimedOut
from holdfast.host.waiting import FOREVER, retried

# A migration that gave way to others is tried again after so many seconds.
PAUSES_S = (5, 10, 20, 30, 45, 60, 60, 60, 60)
# Exit codes of the watcher at the database: nothing to tell, it gave way, it kept customers waiting.
QUIET, GAVE_WAY, HELD_UP = 0, 3, 4
# How long the database may take to answer, and how long it may refuse the note.
QUERY_TIMEOUT_S, NOTE_TIMEOUT_S = 120.0, 60.0


@dataclass(frozen=True, slots=True)
class Settings:
    """``runner`` starts a command as the application, with the variables in the file ``environment``.

    ``database``: the program that keeps notes in its database; if that is "", they are in ``file``.
    """

    application: str
    user: str
    runner: str
    environment: str
    database: str
    file: str
    longest_lock_s: int


def main(path: str, verb: str, *rest: str) -> None:
    """Do what the words ask for."""
    settings = records.parse(Settings, Path(path).read_text())
    notes = Notes(settings) if settings.database else File(Path(settings.file))
    try:
        if verb == "known":
            sys.exit(0 if rest[0] in notes.read() else "not done yet")
        elif verb == "run":
            run(settings, notes, *rest)
        elif verb == "mark":
            notes.add(rest[0])
        elif verb == "list":
            print(json.dumps(notes.read()))
        else:
            sys.exit(__doc__)
    except Failed as error:
        print(error, file=sys.stderr)
        # A database that does not answer has not said "not done yet".
        sys.exit(commands.TIMED_OUT if isinstance(error, TimedOut) else 1)


class File:
    """Notes in a file, among what the application keeps, or beside its releases."""

    def __init__(self, path: Path) -> None:
        self.path = path

    def read(self) -> dict[str, float]:
        """Return when it was done, by release."""
        with as_owner(self.path.parent):
            try:
                descriptor = os.open(self.path, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK)
            except OSError:
                return {}
            with os.fdopen(descriptor, errors="replace") as file:
                lines = [line.split() for line in file]
        return {words[0]: float(words[1]) for words in lines if len(words) == 2}

    def add(self, release: str) -> None:
        """Note that it was done for a release now; not where the application has never run, and has no folder yet."""
        if release in self.read() or not self.path.parent.is_dir():
            return
        with as_owner(self.path.parent):
            flags = os.O_WRONLY | os.O_CREAT | os.O_APPEND | os.O_NOFOLLOW | os.O_NONBLOCK
            with os.fdopen(os.open(self.path, flags, 0o644), "w") as file:
                file.write(f"{release} {time.time():.0f}\n")
                file.flush()
                os.fsync(file.fileno())


@contextmanager
def as_owner(folder: Path) -> Iterator[None]:
    """Act with the rights of whom a folder belongs to: what lies in an application's folder is not to be trusted."""
    try:
        owner = folder.stat()
    except FileNotFoundError:
        yield
        return
    os.setegid(owner.st_gid)
    os.seteuid(owner.st_uid)
    try:
        yield
    finally:
        os.seteuid(os.getuid())
        os.setegid(os.getgid())


class Notes:
    """Notes in the application's database, kept there by a program that knows its engine."""

    def __init__(self, settings: Settings) -> None:
        self.argv = (settings.database, settings.environment, settings.user)
        self.name = settings.application

    def read(self) -> dict[str, float]:
        """Return when it was done, by release. Raises Failed when the database does not answer."""
        return records.parse(dict[str, float], self._ask("list", self.name))

    def add(self, release: str) -> None:
        """Note that it was done for a release now. Raises Failed."""
        self._ask("note", self.name, release)

    def now(self) -> str:
        """Return the time of the database's clock."""
        return self._ask("now").strip()

    def _ask(self, *words: str) -> str:
        return commands.run((*self.argv, *words), QUERY_TIMEOUT_S, stretch=True).checked()


def run(settings: Settings, notes: Notes | File, release: str, folder: str, command: str) -> None:
    """Run the command unless it was done, again when it gave way to others, and note its end. Raises Failed."""
    if release in notes.read():
        print("it was done already")
        return
    for pause_s in (*PAUSES_S, 0):
        code, watched = once(settings, notes, folder, command)
        if watched == HELD_UP:
            raise Failed("it kept customers waiting, so it was ended: take smaller steps, or raise longest_lock")
        # A program may go on, and end well, without the step that was ended.
        if watched == QUIET:
            break
        if not pause_s:
            raise Failed("others were in its way each time: end them, or release later")
        print(f"it gave way, so that nobody waits; it begins again in {pause_s} s", flush=True)
        time.sleep(pause_s)
    if code:
        raise Failed(f"it failed: exit code {code}. What it has changed stays, and the next attempt starts it again")
    retried(lambda: notes.add(release), (Failed,), NOTE_TIMEOUT_S, interval_s=1)


def once(settings: Settings, notes: Notes | File, folder: str, command: str) -> tuple[int, int]:
    """Run the command once; return its exit code, and that of who watches over it meanwhile."""
    environment = os.environ | {"HOLDFAST_ENVIRONMENT": settings.environment, "HOLDFAST_UNIT": own_unit()}
    argv = [settings.runner, folder, "sh", "-ec", command]
    # The timeout is that of the unit in which this runs.
    migrate = partial(commands.run, argv, FOREVER, env=environment, stdout=None, stderr=None)
    if isinstance(notes, File):
        return migrate().exit_code, QUIET
    # By the database's own clock: what begins there from now on may be the command's.
    watch = [*notes.argv, "watch", notes.now(), str(settings.longest_lock_s)]
    with commands.started(watch, FOREVER, stdin=commands.PIPE, stdout=None, stderr=None) as watcher:
        code = migrate().exit_code
        assert watcher.stdin
        watcher.stdin.close()
        return code, watcher.wait()


def own_unit() -> str:
    """Return the unit that this runs in: the command ends when that does. "" for none."""
    name = Path("/proc/self/cgroup").read_text().strip().rpartition("/")[2]
    return name if name.endswith(".service") else ""


if __name__ == "__main__":
    main(*sys.argv[1:])
