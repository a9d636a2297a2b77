"""Run a command, usually a database migration, once before each release goes live, and record that it ran.

before-release SETTINGS known RELEASE                  exit with 0 if the command has run for that release
before-release SETTINGS run RELEASE FOLDER COMMAND     run the command in FOLDER, and record the release
before-release SETTINGS mark RELEASE                   record that another host has run the command
before-release SETTINGS list                           print, as JSON, when the command ran for each release
before-release SETTINGS adopt                          move the history from this host's file into the database

The history of releases is part of the application's data: a table in the database, or a file in a data folder.
Restoring a backup therefore restores the history too. The command then runs again if the release is missing from it.

For an application that is a Debian package, each installed version is a release of its own.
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

from holdfast.common.stored_keys import stored_keys
from holdfast.core.contract.hooks.site_state import STANDBY
from holdfast.host import commands, records
from holdfast.host.errors import HostError, TimedOutError
from holdfast.host.waiting import FOREVER, retry_call

# A migration may be cancelled so that it does not block other sessions. These are the pauses before its retries.
PAUSES_S = (5, 10, 20, 30, 45, 60, 60, 60, 60)
# The exit codes of the watcher, a program that observes the migration's locks in the database. They mean: there was
# no conflict; a statement was cancelled while it waited for a lock; the migration blocked other sessions too long.
NO_LOCK_CONFLICT, CANCELLED_FOR_LOCK, BLOCKED_TOO_LONG = 0, 3, 4
# How long a query may take, and how long recording a release is retried.
QUERY_TIMEOUT_S, RECORD_TIMEOUT_S = 120.0, 60.0


@stored_keys(environment_file="environment", database_program="database", history_file="file")
@dataclass(frozen=True, slots=True)
class BeforeReleaseSettings:
    """The settings of this program.

    - ``runner``: the program that starts a command as the application.
    - ``environment_file``: the file with the command's environment variables.
    - ``database_program``: the program that records releases in the database, or "" if there is none.
    - ``history_file``: the file that records releases if there is no such program.
    - ``longest_lock_s``: how long a migration may block other sessions.
    - ``watches_locks``: whether ``database_program`` can enforce that.
    - ``replaces_file``: whether ``history_file`` may still have releases that belong into the database.
    - ``login_file``: the file with the DATABASE_URL for ``database_program``, if it is not ``environment_file``.
    - ``package``: the Debian package that the application is, or "".
    """

    application: str
    user: str
    runner: str
    environment_file: str
    database_program: str
    history_file: str
    longest_lock_s: int
    watches_locks: bool = True
    replaces_file: bool = False
    login_file: str = ""
    package: str = ""


def main(path: str, verb: str, *arguments: str) -> None:
    """Run the subcommand ``verb`` with the settings in ``path``."""
    settings = records.parse(BeforeReleaseSettings, Path(path).read_text())
    history = DatabaseHistory(settings) if settings.database_program else FileHistory(Path(settings.history_file))
    try:
        if settings.package and verb in ("known", "run", "mark"):
            if settings.database_program and Path(STANDBY).exists():
                print("the site in charge runs the command, when it gets this version")
                return
            arguments = (f"{arguments[0]}-{read_installed_version(settings.package)}", *arguments[1:])
        if verb == "known":
            sys.exit(0 if arguments[0] in history.read() else "not done yet")
        elif verb == "run":
            run(settings, history, *arguments)
        elif verb == "mark":
            history.add(arguments[0])
        elif verb == "list":
            print(json.dumps(history.read()))
        elif verb == "adopt" and isinstance(history, DatabaseHistory):
            history.adopt()
        else:
            sys.exit(__doc__)
    except HostError as error:
        print(error, file=sys.stderr)
        # A timeout of the database gets its own exit code, because exit code 1 would mean "not done yet".
        sys.exit(commands.TIMED_OUT if isinstance(error, TimedOutError) else 1)


def read_installed_version(package: str) -> str:
    """Return the version of a Debian package on this host. Raises HostError."""
    return commands.output(("dpkg-query", "--show", "--showformat=${Version}", "--", package), QUERY_TIMEOUT_S)


class FileHistory:
    """The history of releases in a file, among the application's data or beside its releases."""

    def __init__(self, path: Path) -> None:
        self.path = path

    def read(self) -> dict[str, float]:
        """Return the Unix time at which the command ran, by release."""
        with as_owner(self.path.parent):
            try:
                descriptor = os.open(self.path, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK)
            except OSError:
                return {}
            with os.fdopen(descriptor, errors="replace") as file:
                lines = [line.split() for line in file]
        return {fields[0]: float(fields[1]) for fields in lines if len(fields) == 2}

    def add(self, release: str) -> None:
        """Record that the command ran for a release now, unless the application has no folder on this host yet."""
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
    """Act as the owner of a folder instead of as root, because an application's files are untrusted."""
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


class DatabaseHistory:
    """The history of releases in the application's database, accessed through a program of its engine."""

    def __init__(self, settings: BeforeReleaseSettings) -> None:
        self.argv = (settings.database_program, settings.login_file or settings.environment_file, settings.user)
        self.name = settings.application
        self.former_file = FileHistory(Path(settings.history_file)) if settings.replaces_file else None

    def read(self) -> dict[str, float]:
        """Return the Unix time at which the command ran, by release. Raises HostError if the query fails."""
        # An apply runs the command before it adopts the file.
        former_releases = self.former_file.read() if self.former_file else {}
        return former_releases | records.parse(dict[str, float], self._query("list", self.name))

    def add(self, release: str) -> None:
        """Record that the command ran for a release now. Raises HostError."""
        self._query("note", self.name, release)

    def adopt(self) -> None:
        """Take over the releases in this host's file, with their times, and delete the file. Raises HostError."""
        if file := self.former_file:
            for release, recorded_at in file.read().items():
                self._query("note", self.name, release, str(recorded_at))
            with as_owner(file.path.parent):
                file.path.unlink(missing_ok=True)

    def now(self) -> str:
        """Return the time of the database's clock."""
        return self._query("now").strip()

    def _query(self, *arguments: str) -> str:
        return commands.run((*self.argv, *arguments), QUERY_TIMEOUT_S, scale_timeout=True).stdout_or_raise()


def run(
    settings: BeforeReleaseSettings, history: DatabaseHistory | FileHistory, release: str, folder: str, command: str
) -> None:
    """Run the command unless it has already run for this release, and record its success.

    The command is retried if the watcher cancelled it because of a lock conflict. Raises HostError.
    """
    if release in history.read():
        print("the command has already run for this release")
        return
    # The last attempt is not followed by a pause.
    for pause_s in (*PAUSES_S, None):
        exit_code, watcher_code = run_once(settings, history, folder, command)
        if watcher_code == BLOCKED_TOO_LONG:
            raise HostError("the migration blocked customers and was aborted: split it up, or raise `longest_lock`")
        # Only the watcher's exit code shows whether to retry: the command may skip a cancelled step and exit with 0.
        if watcher_code == NO_LOCK_CONFLICT:
            break
        if pause_s is None:
            raise HostError("other sessions blocked every attempt to migrate: end those sessions, or release later")
        print(f"the migration was cancelled to avoid blocking other sessions; retrying in {pause_s} s", flush=True)
        time.sleep(pause_s)
    if exit_code:
        raise HostError(
            f"the command failed: exit code {exit_code}. Its changes remain, and the next attempt runs it again"
        )
    retry_call(lambda: history.add(release), (HostError,), RECORD_TIMEOUT_S, interval_s=1)


def run_once(
    settings: BeforeReleaseSettings, history: DatabaseHistory | FileHistory, folder: str, command: str
) -> tuple[int, int]:
    """Run the command once. Return its exit code and that of the database's watcher."""
    environment = os.environ | {
        "HOLDFAST_ENVIRONMENT": settings.environment_file,
        "HOLDFAST_UNIT": read_current_unit(),
    }
    argv = [settings.runner, folder, "sh", "-ec", command]
    # No timeout is needed here: the systemd unit that runs this program has one.
    migrate = partial(commands.run, argv, FOREVER, env=environment, stdout=None, stderr=None)
    if isinstance(history, FileHistory) or not settings.watches_locks:
        return migrate().exit_code, NO_LOCK_CONFLICT
    # The watcher is given the current time, because anything that starts in the database from now on may belong to
    # the command. The time comes from the database's own clock.
    watch_argv = [*history.argv, "watch", history.now(), str(settings.longest_lock_s)]
    with commands.spawn(watch_argv, FOREVER, stdin=commands.PIPE, stdout=None, stderr=None) as watcher:
        exit_code = migrate().exit_code
        assert watcher.stdin
        # Closing its standard input tells the watcher to exit.
        watcher.stdin.close()
        return exit_code, watcher.wait()


def read_current_unit() -> str:
    """Return the systemd service that this process runs in, or "".

    `BeforeReleaseSettings.runner` needs this name in order to stop the command when the service stops.
    """
    name = Path("/proc/self/cgroup").read_text().strip().rpartition("/")[2]
    return name if name.endswith(".service") else ""


if __name__ == "__main__":
    main(*sys.argv[1:])
