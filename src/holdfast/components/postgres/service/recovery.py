# Written by Holdfast. Changes made here are shown as drift and undone by the next apply.
"""The data of an earlier moment, as the archive has them: they are put in place, and their log is replayed."""

import os
import re
import signal
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from .facts import AS_POSTGRES

ENDED_TOO_EARLY = "recovery ended before configured recovery target was reached"
NO_TARGET = ("-crecovery_target_time=", "-crecovery_target_xid=", "-crecovery_target_lsn=", "-crecovery_target=")
TOLD = re.compile(r"LOG:  (recovery stopping .*|last completed transaction .*)")
NO_PRIMARY = ("standby.signal", "recovery.signal", "backup_label")
SHUT_DOWN = re.compile(r"^Database cluster state: +shut down$", re.MULTILINE)
STOP_S = 600.0
# Any will do: nobody else has a socket in that folder.
PORT = "1"


class Failed(Exception):
    """The data cannot be had; the message says why."""


def as_postgres(*argv: str) -> str:
    """Run a command as the server's own user; return what it prints. Raises Failed."""
    done = subprocess.run([*_prefix(), *argv], capture_output=True, text=True, errors="replace", cwd="/")
    if done.returncode:
        raise Failed(f"{Path(argv[0]).name}: {done.stderr.strip() or done.stdout.strip()}")
    return done.stdout.strip()


def _prefix() -> tuple[str, ...]:
    return AS_POSTGRES if os.geteuid() == 0 else ()


@dataclass(frozen=True)
class Recovery:
    """Where data are brought to an earlier moment, and with what.

    ``programs``: the folder of the server's programs. ``apart``: a folder of the server's user, for socket and log.
    ``archive``: its program.
    """

    programs: str
    data: Path
    apart: Path
    archive: str

    def run(self, *moment: str) -> str:
        """Have the archive put the data there, replay the log up to a moment, and look at what came of it.

        ``moment``: as the archive takes it. Returns what the server said of the last that it replayed. Raises Failed.
        """
        argv = (self.archive, "restore", str(self.data), *moment)
        done = subprocess.run(argv, capture_output=True, text=True, errors="replace")
        if done.returncode:
            raise Failed(f"the archive does not give the data: {(done.stderr or done.stdout).strip()}")
        with self._server() as died:
            if not died:
                self._look()
        if died:
            if ENDED_TOO_EARLY not in self._log():
                raise Failed(f"the log cannot be replayed: {self._last_words()}")
            print("nothing was written after that moment: all of the log is replayed")
            with self._server(*NO_TARGET) as died:
                if died:
                    raise Failed(f"the log cannot be replayed: {self._last_words()}")
                self._look()
        self._get_histories()
        return "; ".join(TOLD.findall(self._log()))

    def archive_wal(self) -> None:
        """Have a stopped primary archive the WAL that a crash has left behind. Raises Failed."""
        if any((self.data / name).exists() for name in NO_PRIMARY) or not (self.data / "global/pg_control").exists():
            return
        control = as_postgres("env", "LC_ALL=C", f"{self.programs}/pg_controldata", str(self.data))
        if not SHUT_DOWN.search(control) or any(self.data.glob("pg_wal/archive_status/*.ready")):
            print("the server was not shut down cleanly: it runs once more, and archives its last WAL")
            with self._server() as died:
                if died:
                    raise Failed(f"crash recovery has failed: {self._last_words()}")

    @contextmanager
    def _server(self, *options: str) -> Iterator[bool]:
        """Run PostgreSQL where nobody but this program can reach it, to the end of recovery.

        Yields whether it ended by itself before. Patroni would write recovery settings of its own, and replay what is
        to be left out.
        """
        apart = {
            "listen_addresses": "",
            "unix_socket_directories": self.apart,
            "port": PORT,
            "synchronous_standby_names": "",
            # Without it no parameter of the past can hold recovery up.
            "hot_standby": "off",
        }
        own = [f"-c{name}={value}" for name, value in apart.items()]
        argv = [*_prefix(), f"{self.programs}/postgres", "-D", str(self.data), *own, *options]
        (self.apart / "log").unlink(missing_ok=True)
        with (
            # Made anew: in a folder of the server's user root writes to nothing that is there.
            (self.apart / "log").open("x") as log,
            subprocess.Popen(argv, stdout=log, stderr=log, cwd="/") as process,
        ):
            try:
                while process.poll() is None and not self._answers():
                    time.sleep(0.25)
                yield process.poll() is not None
            finally:
                # Fast: it ends when its log is in the archive.
                if process.poll() is None:
                    process.send_signal(signal.SIGINT)
                    process.wait(STOP_S)
        self._refuse_silence()

    def _answers(self) -> bool:
        argv = [f"{self.programs}/pg_isready", "-q", "-h", str(self.apart), "-p", PORT]
        return subprocess.run(argv).returncode == 0

    def _refuse_silence(self) -> None:
        """Ask the archive once more for the last that it gave: to PostgreSQL one that is silent has no more log."""
        given = re.findall('restored log file "([0-9A-F]{24})" from archive', self._log())
        again = self.data / "pg_wal" / "again"
        if given and not self._fetched(given[-1], again):
            raise Failed("the archive does not answer any more, so some of the log may be missing")
        again.unlink(missing_ok=True)

    def _get_histories(self) -> None:
        """Get those of all timelines: a replica asks its leader for each, also for those that were left behind."""
        folder = self.data / "pg_wal"
        newest = max(int(path.name[:8], 16) for path in folder.iterdir() if len(path.name) == 24)
        for number in range(2, newest):
            name = f"{number:08X}.history"
            if not (folder / name).exists():
                self._fetched(name, folder / name)

    def _fetched(self, name: str, path: Path) -> bool:
        """Get a file of the log, as the server did; return whether it could be had."""
        command = as_postgres(f"{self.programs}/postgres", "-D", str(self.data), "-C", "restore_command")
        command = command.replace("%f", name).replace("%p", str(path))
        return subprocess.run([*_prefix(), "sh", "-c", command], cwd=self.data).returncode == 0

    def _look(self) -> None:
        """Open every database, and read its list of tables."""
        names = self._sql("postgres", "SELECT datname FROM pg_database WHERE datallowconn").splitlines()
        for name in names:
            self._sql(name, "SELECT count(relname) FROM pg_class")
        print(f"{len(names)} databases open")

    def _sql(self, database: str, text: str) -> str:
        where = ("-h", str(self.apart), "-p", PORT, "-d", database)
        # Whoever owns the database may have a function that would be taken in the place of PostgreSQL's own.
        own = ("-c", "SET search_path = ''")
        return as_postgres(f"{self.programs}/psql", "-XqAt", "-v", "ON_ERROR_STOP=1", *where, *own, "-c", text)

    def _log(self) -> str:
        return as_postgres("cat", str(self.apart / "log"))

    def _last_words(self) -> str:
        lines = self._log().splitlines()
        told = [line for line in lines if any(word in line for word in ("FATAL", "PANIC", "HINT", "ERROR"))]
        return " / ".join(told[-4:] or lines[-4:]) or "PostgreSQL said nothing"
