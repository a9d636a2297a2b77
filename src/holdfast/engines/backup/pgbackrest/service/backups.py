"""Schedule, make and verify backups.

Throughout this module, ``stanza`` is pgBackRest's name for a database, and ``number`` identifies a repository.
"""

import re
import shutil
import time
from contextlib import suppress
from dataclasses import dataclass, field, replace
from math import inf
from pathlib import Path
from tempfile import NamedTemporaryFile

from holdfast.common.stored_keys import stored_keys
from holdfast.core.contract.thresholds import BACKUPS_REFUSED_PERCENT, DATA_TIMEOUT_S, DISK_NEARLY_FULL_PERCENT
from holdfast.engines.backup.schedule import DAY_S, SKEW_S, WEEK_S, is_backup_due, is_due, retention_start, retry_at
from holdfast.host import disks, locks, records
from holdfast.host.activity import DATA_STALL
from holdfast.host.errors import HostError

from .cluster_state import upload_state
from .engine import (
    REPOSITORY_CONFIG,
    SPOOL,
    STANZA_TIMEOUT_S,
    Info,
    base_argv,
    checked_stdout,
    current_backups,
    damaged_page_options,
    newest_backup_end,
    pgbackrest,
    query_info,
    read_config,
    read_repo_numbers,
    read_stanzas,
)
from .flags import faults_of, flag_backup, newest_fault, read_test_results
from .restoring import history_of
from .sftp_relay import sftp_relay
from .sources import is_known_uncorrupted, mark_corrupt_sources, reachable_sources, write_settings
from .wal import find_gaps, list_segments, set_archive_writable

# LOCK allows one backup at a time. LAST_RUN_FILE holds the `LastRun` record that the probe reads.
LOCK, LAST_RUN_FILE = SPOOL / "upkeep.lock", SPOOL / "note.json"
# WAL that is still missing after this time counts as lost, because a repository needs only a minute to catch up.
WAL_LOST_AFTER_S = 600.0
# After this long without a backup, a backup may fill the disk beyond BACKUPS_REFUSED_PERCENT, up to the level at
# which the repository refuses WAL (DISK_NEARLY_FULL_PERCENT).
URGENT_AFTER_S = 2 * DAY_S
# A backup that is flagged as bad is followed by a full backup, but at most this many times in a row. No backup
# expires while the newest one is bad, so further full backups would fill the repository.
MAX_FLAGGED_FULLS = 3
INVALID_BACKUP = re.compile(r"backup: (\S+), status: invalid")
WAL_CHECKED = re.compile(r"total WAL checked: (\d+), total valid WAL: (\d+)")
# Until a new leader's first checkpoint, a backup fails with this error. The failed attempt forces that checkpoint,
# so a retry works.
OLD_TIMELINE = "does not match pg_control timeline"
LABEL_TOO_EARLY = "is not later than latest backup label"
NO_PRIMARY = "unable to find primary cluster"
# These errors do not count as failed backups. Either the database is down or still being created, which its own
# probes report, or incoming WAL has briefly locked the repository.
IGNORED_ERRORS = (NO_PRIMARY, "archive_mode must be enabled", "unable to acquire lock", OLD_TIMELINE)


@stored_keys(
    error="why",
    newest_end="newest",
    retry_at="again",
    gaps_checked_at="looked",
    verified_at="verified",
    damaged_label="damaged",
    damaged_segments="damaged_wal",
    fault="flagged",
)
@dataclass(frozen=True, slots=True)
class BackupState:
    """The backup state of one database in one repository. Times are Unix times.

    - ``error``: why the last attempt failed, or "".
    - ``newest_end``: when the newest backup without a fault ended.
    - ``retry_at``: the earliest time for the next attempt after a failure.
    - ``gaps_checked_at``, ``verified_at``: the last search for gaps in the WAL, and the last check of all files.
    - ``damaged_label``: the label of a backup in which the last check of all files found damage.
    - ``damaged_segments``: the number of damaged WAL segments that the same check found.
    - ``fault``: why the newest backup cannot be relied on, or "".
    """

    error: str = ""
    newest_end: float = 0
    retry_at: float = 0
    gaps_checked_at: float = 0
    verified_at: float = 0
    damaged_label: str = ""
    damaged_segments: int = 0
    fault: str = ""


@stored_keys(ended_at="at", states="kept")
@dataclass(frozen=True, slots=True)
class LastRun:
    """The time and the results of the last run. The keys of ``states`` have the form "STANZA NUMBER"."""

    ended_at: float = 0
    states: dict[str, BackupState] = field(default_factory=dict)


def back_up_now() -> None:
    """Wait for a running backup, then make a full backup of every database in every repository. Raises HostError."""
    with locks.hold_lock(LOCK, DATA_TIMEOUT_S):
        previous_states = records.read_or(LastRun, LAST_RUN_FILE, LastRun()).states
        # A new backup does not repair older ones, so their damage stays on record.
        initial_states = {
            name: BackupState(damaged_label=state.damaged_label, damaged_segments=state.damaged_segments)
            for name, state in previous_states.items()
        }
        results = {
            name: try_backup(*target, "full", initial_states.get(name, BackupState()))
            for name, target in backup_targets().items()
        }
        records.write(LAST_RUN_FILE, LastRun(time.time(), results))
    if failures := [f"{name}: {reason}" for name, state in results.items() if (reason := state.error or state.fault)]:
        raise HostError("; ".join(failures))


def run_due_backups(schedule: str, term_file: str = "") -> None:
    """Make the backups that are due, unless one is running. ``term_file`` is modified at each site switch."""
    switched_at = Path(term_file).stat().st_mtime if Path(term_file).is_file() else 0.0
    limit_archives()
    with suppress(locks.LockBusyError), locks.hold_lock(LOCK, 0):
        upload_state()
        previous_states = states_since_switch(records.read_or(LastRun, LAST_RUN_FILE, LastRun()), switched_at)
        results = {
            name: back_up_if_due(*target, schedule, previous_states.get(name, BackupState()), switched_at)
            for name, target in backup_targets().items()
        }
        records.write(LAST_RUN_FILE, LastRun(time.time(), results))


def states_since_switch(last_run: LastRun, switched_at: float) -> dict[str, BackupState]:
    """Return the last run's states. Errors from before a site switch are cleared: the switch may have caused them."""
    return {
        name: replace(state, error="", retry_at=0) if last_run.ended_at < switched_at else state
        for name, state in last_run.states.items()
    }


def backup_targets() -> dict[str, tuple[str, int]]:
    """Return the (stanza, repository number) pairs that this host backs up, by their key in `LastRun`."""
    return {
        f"{stanza} {number}": (stanza, number)
        for stanza in read_stanzas(REPOSITORY_CONFIG)
        for number in read_repo_numbers(REPOSITORY_CONFIG)
    }


def local_folders() -> dict[int, Path]:
    """Return the repositories on this host's own disk, by their number."""
    options = read_config(REPOSITORY_CONFIG)["global"]
    return {
        number: Path(options[f"repo{number}-path"])
        for number in read_repo_numbers(REPOSITORY_CONFIG)
        if f"repo{number}-type" not in options
    }


def limit_archives() -> None:
    """Make local repositories refuse WAL while their disk is nearly full.

    All repositories receive the same WAL, which would otherwise fill the disks of all their hosts at once.
    """
    for folder in local_folders().values():
        set_archive_writable(folder, is_writable=disks.used_percent(folder) < DISK_NEARLY_FULL_PERCENT)


def back_up_if_due(
    stanza: str, number: int, schedule: str, state: BackupState, switched_at: float = 0.0
) -> BackupState:
    """Make a backup of a database if one is due, and return the updated state."""
    now = time.time()
    # A later time comes from a wrong clock.
    if now < state.retry_at <= now + DAY_S:
        return state
    try:
        stanza_infos = query_info(REPOSITORY_CONFIG, stanza, number)
        backups = current_backups(stanza_infos)
        # After a site switch a full backup is needed, because the other site's WAL is not in this archive.
        kind = "full" if newest_backup_end(backups) < switched_at else choose_backup_kind(backups, now, schedule)
        if kind == "incr" and needs_full_backup(backups, read_test_results(REPOSITORY_CONFIG, stanza, number)):
            kind = "full"
        if state.damaged_label not in [backup["label"] for backup in backups]:
            state = replace(state, damaged_label="")
        if not kind and abs(now - state.gaps_checked_at) > WAL_LOST_AFTER_S:
            state = replace(state, gaps_checked_at=now)
            # A full backup is needed if no WAL leads from the newest backup to the present. That happens when WAL
            # is lost, or when the database was restored to a point before that backup.
            history = history_of(stanza, number, stanza_infos[0], None, REPOSITORY_CONFIG)
            first_segment = backups[-1]["archive"]["start"]
            if history.rules_out(backups[-1]) or has_lost_wal(stanza, number, first_segment, now):
                kind = "full"
    except HostError as error:
        return replace(state, error=str(error))
    if not kind:
        return with_newest_backup(state, backups)
    result = try_backup(stanza, number, kind, state)
    if any(message in result.error for message in IGNORED_ERRORS):
        # Let the next run retry without the usual delay. In a site switch, this attempt may have come just before the
        # database was promoted, and `holdfast site switch` is waiting for the backup.
        return replace(result, error="", retry_at=0)
    return result if result.error else verify_if_due(stanza, number, result)


def with_newest_backup(state: BackupState, backups: list[Info]) -> BackupState:
    """Return ``state`` updated from a repository's ``backups``, after a run without errors."""
    faults = faults_of(backups, {})
    clean_backups = [backup for backup in backups if backup["label"] not in faults]
    return replace(state, error="", newest_end=newest_backup_end(clean_backups), fault=newest_fault(backups, {}))


def needs_full_backup(backups: list[Info], tests: dict[str, bool]) -> bool:
    """Return whether the next backup should be a full one, because an incremental one would inherit a fault.

    ``tests`` is the result of `read_test_results`.
    """
    faults = faults_of(backups, tests)
    full_labels = [backup["label"] for backup in backups if backup["type"] == "full"]
    flagged_count = sum(label in faults for label in full_labels[-MAX_FLAGGED_FULLS:])
    return backups[-1]["label"] in faults and flagged_count < MAX_FLAGGED_FULLS


def choose_backup_kind(backups: list[Info], now: float, schedule: str) -> str:
    """Return the kind of backup that is due: "full" once a week, "incr" on other days, or "" for none."""
    if backups and backups[-1]["timestamp"]["start"] > now + SKEW_S:
        # A clock is or was wrong. pgBackRest may refuse, which is better than silently making no backups.
        return "full"
    if backups and not is_backup_due(now, schedule, backups[-1]["timestamp"]["start"]):
        return ""
    last_full = max((backup["timestamp"]["start"] for backup in backups if backup["type"] == "full"), default=0)
    return "full" if is_due(now, last_full, WEEK_S) else "incr"


def has_lost_wal(stanza: str, number: int, first_segment: str, now: float) -> bool:
    """Return whether a segment after ``first_segment`` has been missing for so long that it will not arrive."""
    arrival_times = list_segments(REPOSITORY_CONFIG, stanza, number, first_segment)
    return any(now - arrival_times[next_segment] > WAL_LOST_AFTER_S for _, next_segment in find_gaps(arrival_times))


def verify_if_due(stanza: str, number: int, state: BackupState) -> BackupState:
    """Verify every file of a local repository once a week. Off-site ones are skipped: reading may cost money."""
    now = time.time()
    # While damaged WAL is on record, verify after every backup: only that shows when the damaged WAL has expired.
    has_damaged_wal = state.damaged_segments and not state.damaged_label
    if number not in local_folders() or not (has_damaged_wal or is_due(now, state.verified_at, WEEK_S)):
        return state
    try:
        # verify exits with 0 even if it finds damage.
        stdout = pgbackrest(
            REPOSITORY_CONFIG, stanza, f"--repo={number}", "--output=text", "verify", timeout_s=DATA_STALL
        )
        damaged_labels = INVALID_BACKUP.findall(stdout)
        for label in damaged_labels:
            # A backup without a readable manifest cannot be annotated, but cannot be restored either.
            with suppress(HostError):
                flag_backup(stanza, number, label, "has damaged files in the repository")
    except HostError as error:
        print(f"{stanza}: the backups cannot be verified: {error}", flush=True)
        return state
    damaged_label = damaged_labels[0] if damaged_labels else ""
    state = replace(state, verified_at=now, damaged_label=damaged_label, damaged_segments=count_invalid_wal(stdout))
    # An incremental backup on top of a damaged one is useless.
    return try_backup(stanza, number, "full", state) if state.damaged_label else state


def count_invalid_wal(stdout: str) -> int:
    """Return the number of damaged WAL segments in the output of `verify`."""
    return sum(int(total) - int(valid) for total, valid in WAL_CHECKED.findall(stdout))


def try_backup(stanza: str, number: int, kind: str, state: BackupState) -> BackupState:
    """Make a backup and expire old ones. A failure is recorded in the returned state, not raised."""
    started_at = time.time()
    try:
        back_up(stanza, number, kind)
        expire(stanza, number)
        backups = current_backups(query_info(REPOSITORY_CONFIG, stanza, number))
    except HostError as error:
        print(f"{stanza}: {error}", flush=True)
        next_attempt_at = retry_at(started_at, time.time(), was_retry=bool(state.error))
        return replace(state, error=str(error), retry_at=next_attempt_at)
    if newest_backup_end(backups) > time.time() + SKEW_S:
        # Such a backup makes the next one due at once, which would fill the repository.
        reason = "it is dated in the future: correct the clock of the leader or of this host; holdfast backup run"
        return replace(state, error=reason, retry_at=started_at + DAY_S)
    return with_newest_backup(state, backups)


def expire(stanza: str, number: int, *, is_disk_full: bool = False) -> None:
    """Remove the backups and WAL that precede the oldest full backup needed for the retention. Raises HostError."""
    backups = [
        backup for stanza_info in query_info(REPOSITORY_CONFIG, stanza, number) for backup in stanza_info["backup"]
    ]
    tests = read_test_results(REPOSITORY_CONFIG, stanza, number)
    if newest_fault(backups, tests):
        return
    faults = faults_of(backups, tests)
    clean_ends = {backup["label"]: backup["timestamp"]["stop"] for backup in backups if backup["label"] not in faults}
    option = f"repo{number}-retention-full"
    keep_s = read_config(REPOSITORY_CONFIG).getint("global", option) * DAY_S
    # Normally a long pause between backups extends the retention period. On a full disk it must not, because backups
    # can resume only after old ones have expired.
    cutoff = retention_start(() if is_disk_full else clean_ends.values(), time.time(), keep_s)
    full_labels = [backup["label"] for backup in backups if backup["type"] == "full"]
    # The oldest backup to keep is the last full one without a fault that ended before the retention period began.
    old_indexes = [index for index, label in enumerate(full_labels) if clean_ends.get(label, inf) < cutoff]
    # If there is no such backup, keep all. pgBackRest then removes only the leftovers of aborted backups.
    keep_count = len(full_labels) - old_indexes[-1] if old_indexes else len(full_labels) + 1
    retention = (f"--{option}-type=count", f"--{option}={keep_count}")
    with sftp_relay(number) as relay_options:
        arguments = (f"--repo={number}", *retention, *damaged_page_options(), *relay_options, "expire")
        pgbackrest(REPOSITORY_CONFIG, stanza, *arguments, timeout_s=DATA_STALL)


def run_within_disk_limit(config_path: Path, stanza: str, number: int, *arguments: str) -> str:
    """Run a backup and return its warnings. Abort and remove it if it would fill the disk. Raises HostError."""
    folder = local_folders().get(number)
    argv = (*base_argv(config_path), f"--stanza={stanza}", *arguments)
    limit_percent = BACKUPS_REFUSED_PERCENT
    if folder and disks.find_backup_obstacle(folder):
        set_archive_writable(folder, is_writable=True)
        try:
            expire(stanza, number, is_disk_full=True)
        finally:
            limit_archives()
        # Allow an overdue backup more disk space. Without a new backup no WAL can expire, so the disk would fill up.
        backups = current_backups(query_info(REPOSITORY_CONFIG, stanza, number))
        if time.time() - newest_backup_end(backups) > URGENT_AFTER_S:
            limit_percent = DISK_NEARLY_FULL_PERCENT

    def check_disk() -> str:
        # `limit_archives` normally runs from a timer, but that timer does not fire during a backup.
        limit_archives()
        return disks.find_backup_obstacle(folder, limit_percent) if folder else ""

    try:
        return checked_stdout(disks.run_backup(argv, DATA_STALL, check_disk))
    except disks.BackupSpaceError:
        # The manifest is written last, and LOCK excludes other backups. So a folder without a manifest is a leftover.
        if folder:
            for backup_dir in folder.glob(f"backup/{stanza}/[0-9]*-*[FDI]"):
                if not (backup_dir / "backup.manifest").exists():
                    shutil.rmtree(backup_dir, ignore_errors=True)
        raise


def back_up(stanza: str, number: int, kind: str) -> None:
    """Make one backup. If the repository lacks the stanza, create the stanza first. Raises HostError."""
    if not any(stanza_info["archive"] for stanza_info in query_info(REPOSITORY_CONFIG, stanza, number)):
        pgbackrest(REPOSITORY_CONFIG, stanza, "stanza-create", timeout_s=STANZA_TIMEOUT_S)
    started_at = time.monotonic()
    # A source is a member of the database from which the backup can read.
    sources = reachable_sources(stanza)
    if not sources:
        raise HostError(NO_PRIMARY)
    healthy_sources = [source for source in sources if is_known_uncorrupted(stanza, source)]
    suspect_sources = [source for source in sources if source not in healthy_sources]
    # A resumed backup does not recheck the pages already copied, which may have come from a corrupt member.
    argv = (f"--repo={number}", f"--type={kind}", *(("--no-resume",) if suspect_sources else ()), "backup")
    with NamedTemporaryFile("w", dir=SPOOL) as file, sftp_relay(number) as relay_options:
        config_path, argv = Path(file.name), (*relay_options, *argv)
        write_settings(config_path, stanza, healthy_sources or suspect_sources)
        try:
            output = run_backup(config_path, stanza, number, argv)
        except HostError as error:
            if NO_PRIMARY not in str(error) or not (healthy_sources and suspect_sources):
                raise
            # The leader must take part even if it is corrupt. The tables are still read from a healthy replica.
            write_settings(config_path, stanza, [*healthy_sources, *suspect_sources])
            output = run_backup(config_path, stanza, number, argv)
    if damage := mark_corrupt_sources(stanza, sources, output):
        label = current_backups(query_info(REPOSITORY_CONFIG, stanza, number))[-1]["label"]
        flag_backup(stanza, number, label, f"has {damage}")
        print(f"{stanza}: backup {label} has {damage}", flush=True)
    else:
        print(f"{stanza}: {kind} backup made in {time.monotonic() - started_at:.0f} s", flush=True)


def run_backup(config_path: Path, stanza: str, number: int, argv: tuple[str, ...]) -> str:
    """Run a backup and return its warnings; retry once after errors that have a known remedy. Raises HostError."""
    try:
        return run_within_disk_limit(config_path, stanza, number, *argv)
    except HostError as error:
        if "do not match stanza" in str(error):
            # The database was initialised again. The backups of the old one expire like any others.
            pgbackrest(REPOSITORY_CONFIG, stanza, "stanza-upgrade", timeout_s=STANZA_TIMEOUT_S)
        elif "timeout before standby" in str(error):
            # `backup-standby=prefer` falls back to the leader when no replica answers, but not when one lags.
            argv = ("--backup-standby=n", *argv)
        elif LABEL_TOO_EARLY in str(error):
            # Never remove that backup: if the clocks have been set back, all good ones look like it.
            raise HostError(
                "an existing backup is dated later than the leader's clock, and blocks new ones: "
                "see 'The clock is wrong' in holdfast runbook"
            ) from error
        elif OLD_TIMELINE not in str(error):
            raise
        return run_within_disk_limit(config_path, stanza, number, *argv)
