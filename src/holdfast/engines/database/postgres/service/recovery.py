"""Point-in-time recovery of one data directory: a backup is put in place, and WAL is replayed up to the target.

Steps whose duration grows with the data have no fixed timeout here; the enclosing systemd unit limits them. The
recovering server is also killed if it stalls.
"""

import re
import signal
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path

from holdfast.host import commands
from holdfast.host.activity import DATA_STALL
from holdfast.host.counters import Counter
from holdfast.host.errors import HostError
from holdfast.host.waiting import FOREVER, holds_within

from .counters import RunSql, advance_all, read_all_counters
from .limits import STANDBY_LIMITS
from .lineage import check_lineage
from .postmaster import describe_exit
from .replay import (
    ENDED_TOO_EARLY,
    describe_missing_wal,
    describe_replay_failure,
    increase_prepared_limit,
    replay_to_target,
    take_archive_end,
)
from .restore_note import RestoreRecord
from .sessions import CONNECTABLE, SUPERUSER, as_postgres, psql, run, session_env
from .wal import SEGMENT

# The outcome of a replay is parsed from the server's log, so these settings override the backup's logging parameters.
LOG_SETTINGS = {
    "logging_collector": "off",
    "log_destination": "stderr",
    "log_min_messages": "warning",
    "log_error_verbosity": "default",
    "log_timezone": "UTC",
    "lc_messages": "C",
}
# The settings of a server that recovers without clients. hot_standby is off, because a hot standby pauses its replay
# if the WAL was written with a higher value of a parameter such as max_connections.
ISOLATED_SETTINGS = {"listen_addresses": "", "synchronous_standby_names": "", "hot_standby": "off", **LOG_SETTINGS}
# Nothing is archived until the recovery is verified. Otherwise a later recovery could find the new timeline in the
# archive, and follow it.
NO_ARCHIVE_SETTINGS = {"archive_command": ""}
RECOVERY_END = re.compile(r"LOG:  (recovery stopping .*|last completed transaction .*)")
RECOVERY_MARKER_FILES = ("standby.signal", "recovery.signal", "backup_label")
SHUT_DOWN = re.compile(r"^Database cluster state: +shut down$", re.MULTILINE)
# The timeout for fetching one WAL file. The archive program has its own, shorter timeouts.
FETCH_TIMEOUT_S = 3600.0
# The port only names the Unix socket. It cannot conflict with another server, because the socket's folder is private.
PORT = "1"


def read_newest_timeline(data: Path) -> int:
    """Return the timeline of the newest WAL in a data directory. Raises OSError."""
    return max(int(path.name[:8], 16) for path in (data / "pg_wal").iterdir() if SEGMENT.fullmatch(path.name))


def refuse_used_timeline(new_timeline: int, last_segment: str) -> None:
    """Raise HostError unless ``new_timeline`` is higher than the timeline of the archive's ``last_segment``.

    Without an explicit target timeline, PostgreSQL takes the first number that has no history file in the archive.
    With two sites, that may be a number that the other site has already used.
    """
    # The first eight hexadecimal digits of a segment's name are its timeline.
    if f"{new_timeline:08X}" <= last_segment[:8]:
        remedy = "run holdfast restore --latest first, and then restore to the time that you want"
        raise HostError(f"the restored data would reuse timeline {new_timeline}: {remedy}")


def recovery_limits(parameters: Mapping[str, object]) -> dict[str, str]:
    """Return the current values of the limits that must be at least as high on a standby as on its primary.

    An example is max_connections. The recovery uses these values instead of those in the backup. If it ran with
    higher values, all members would need a restart afterwards. A max_prepared_transactions of 0 is left out, because
    older WAL may still contain prepared transactions.
    """
    limits = {name: str(parameters.get(name, default)) for name, default in STANDBY_LIMITS.items()}
    return {name: limit for name, limit in limits.items() if limit != "0"}


def read_fork_line(history_file: Path) -> str:
    """Return the last line of a history file, which records where its timeline began; "" if there is none."""
    return run("cat", history_file).stdout.strip().rpartition("\n")[2]


@dataclass(frozen=True)
class Recovery:
    """The recovery of one data directory.

    - ``bin_dir``: the folder of PostgreSQL's binaries.
    - ``private_dir``: a folder of the server's user, for its socket and log.
    - ``archive_program``: the program that restores backups.
    - ``parameters``: server parameters that override those in the data directory.
    - ``advance_counters``: advances the recovered sequences, before any client can connect. By default nothing is
      known about the ids that were lost.
    """

    bin_dir: str
    data: Path
    private_dir: Path
    archive_program: str
    parameters: Mapping[str, str] = field(default_factory=dict)
    advance_counters: Callable[[RunSql], object] = field(default=partial(advance_all, marks={}, is_isolated=True))

    def run(self, *target: str, up_to_gap: bool = False, record: RestoreRecord | None = None) -> str:
        """Restore a backup, replay WAL up to a recovery target, and check that every database opens.

        ``target``: arguments for the archive program. ``up_to_gap``: accept that missing WAL ends the replay.
        ``record``: the record of the restore, when a running cluster is restored.
        Returns what the server logged about the last transaction that it replayed. Raises HostError.
        """
        result = commands.run((self.archive_program, "restore", self.data, *target), FOREVER)
        if not result.ok:
            raise HostError(f"the backup cannot be restored: {(result.stderr or result.stdout).strip()}")
        print(result.stdout.strip(), flush=True)
        archive_end = take_archive_end(self.data)
        if record and record.timeline:
            self._reserve_timeline_numbers(record)
        log = replay_to_target(partial(self._replay, archive_end.lineage), self._read_log, archive_end, up_to_gap)
        if ENDED_TOO_EARLY in log:
            print("all WAL was replayed, because nothing was written after the recovery target")
        if record and not record.timeline:
            refuse_used_timeline(read_newest_timeline(self.data), archive_end.segment)
        self._fetch_histories()
        try:
            self.archive_wal()
        except HostError as error:
            # The data is good, and the server will retry the archiving.
            print(error)
        end_description = "; ".join(RECOVERY_END.findall(log)) or "the end of the newest backup"
        return end_description + (", where the archive has a gap" if describe_missing_wal(log, archive_end) else "")

    def promote(self, timelines: tuple[str, ...]) -> None:
        """Replay WAL along the first of ``timelines`` that the data can follow, and begin a new timeline.

        Each element is a value for recovery_target_timeline. Raises HostError.
        """
        if not any(self._replay("", recovery_target_timeline=timeline) for timeline in timelines):
            raise HostError(f"the WAL cannot be replayed: {describe_replay_failure(self._read_log())}")
        self._fetch_histories()

    def read_counters(self) -> list[Counter]:
        """Return the sequences of a stopped primary. Raises HostError."""
        if not self._is_primary():
            raise HostError("this member has not been the leader")
        with self._server() as is_up:
            if not is_up:
                raise HostError(f"the server does not start: {describe_exit(self._read_log())}")
            return read_all_counters(self._sql)

    def _is_primary(self) -> bool:
        is_in_recovery = any((self.data / name).exists() for name in RECOVERY_MARKER_FILES)
        return not is_in_recovery and (self.data / "global/pg_control").exists()

    def archive_wal(self) -> None:
        """Archive the WAL that a crash or a recovery has left on a stopped primary. Raises HostError."""
        if not self._is_primary():
            return
        control = run(f"{self.bin_dir}/pg_controldata", self.data, env={"LC_ALL": "C"}).stdout_or_raise()
        if not SHUT_DOWN.search(control) or any(self.data.glob("pg_wal/archive_status/*.ready")):
            print("starting the server once more, to archive its last WAL")
            with self._server() as is_up:
                if not is_up:
                    raise HostError(f"crash recovery has failed: {describe_exit(self._read_log())}")
        if ready_files := list(self.data.glob("pg_wal/archive_status/*.ready")):
            raise HostError(f"no repository has accepted {min(ready_files).stem} and the WAL after it")

    def _reserve_timeline_numbers(self, record: RestoreRecord) -> None:
        """Ensure that no timeline number is reused in this cluster. Raises HostError.

        For the new timeline, PostgreSQL takes the first number after the target timeline that has no history file in
        the archive or in pg_wal. The archive lacks the other site's history files, so empty files are created in
        their place. The empty files are kept after the recovery, because replicas request them.
        """
        numbers = range(record.timeline, max(record.timeline, record.former_timeline or 0) + 1)
        target_file, *later_files = (self.data / "pg_wal" / f"{number:08X}.history" for number in numbers)
        if record.fork_line:
            self._fetch(target_file.name, target_file)
            if read_fork_line(target_file) not in ("", record.fork_line):
                raise HostError(
                    f"timeline {record.timeline} in the other site's backups differs from this site's timeline "
                    "of that number: choose an earlier time"
                )
        for path in later_files:
            # Fetch the real file only when restoring from this site's own backups; fork_line is None in that case.
            if record.fork_line is None:
                self._fetch(path.name, path)
            run("touch", path).stdout_or_raise()

    def _replay(self, lineage: str, /, **settings: str) -> bool:
        """Run the recovery, open every database, and advance the sequences; return False if the server exits instead.

        ``lineage`` is the history that the recovered data must have (see `lineage.py`); "" skips that check.
        """
        with self._server(**NO_ARCHIVE_SETTINGS, **settings) as is_up:
            if is_up:
                self._open_databases()
                check_lineage(lineage, partial(self._sql, "postgres"))
                self.advance_counters(self._sql)
        if not is_up and (higher_limit := increase_prepared_limit(self._read_log())):
            return self._replay(lineage, **(settings | higher_limit))
        return is_up

    @contextmanager
    def _server(self, **settings: str) -> Iterator[bool]:
        """Run PostgreSQL on a private socket; once recovery has ended, yield whether the server is up.

        Patroni is bypassed, because it would write its own recovery settings and replay past the target.
        """
        socket_settings = {"unix_socket_directories": str(self.private_dir), "port": PORT}
        server_settings = ISOLATED_SETTINGS | socket_settings | settings
        options = [f"-c{name}={value}" for name, value in {**self.parameters, **server_settings}.items()]
        argv = as_postgres(f"{self.bin_dir}/postgres", "-D", self.data, *options)
        (self.private_dir / "log").unlink(missing_ok=True)
        with (
            # Exclusive creation: root must not write to an existing path in a folder of the server's user.
            (self.private_dir / "log").open("x") as log,
            commands.spawn(argv, DATA_STALL, stdout=log, stderr=log, cwd="/") as process,
        ):
            try:
                holds_within(lambda: process.poll() is not None or self._is_ready(), FOREVER, 0.25)
                yield process.poll() is None
            finally:
                # A fast shutdown: it ends when its checkpoint is written and its WAL is archived.
                process.send_signal(signal.SIGINT)
                process.wait()

    def _is_ready(self) -> bool:
        return run(f"{self.bin_dir}/pg_isready", "-q", "-h", self.private_dir, "-p", PORT).ok

    def _fetch_histories(self) -> None:
        """Fetch the history files of all timelines: a replica asks its leader for each, even for abandoned ones."""
        folder = self.data / "pg_wal"
        for number in range(2, read_newest_timeline(self.data)):
            name = f"{number:08X}.history"
            if not (folder / name).exists():
                self._fetch(name, folder / name)
                # If the archive lacks the file, an empty one takes its place, as in `_reserve_timeline_numbers`.
                run("touch", folder / name).stdout_or_raise()

    def _fetch(self, name: str, path: Path) -> None:
        """Fetch a file from the archive with the server's restore_command. A missing file is not an error."""
        command = run(f"{self.bin_dir}/postgres", "-D", self.data, "-C", "restore_command").stdout_or_raise().strip()
        argv = as_postgres("sh", "-c", command.replace("%f", name).replace("%p", str(path)))
        commands.run(argv, FETCH_TIMEOUT_S, stdout=None, stderr=None, cwd=self.data)

    def _open_databases(self) -> None:
        """Open every database, and read its list of tables."""
        names = self._sql("postgres", f"SELECT datname FROM pg_database WHERE {CONNECTABLE}").splitlines()  # noqa: S608
        for name in names:
            self._sql(name, "SELECT count(relname) FROM pg_class")
        print(f"opened {len(names)} databases")

    def _sql(self, database: str, statement: str) -> str:
        connection_args = ("-h", str(self.private_dir), "-p", PORT, "-d", database)
        return psql(self.bin_dir, connection_args, statement, FOREVER, session_env(SUPERUSER))

    def _read_log(self) -> str:
        return run("cat", self.private_dir / "log").stdout_or_raise()
