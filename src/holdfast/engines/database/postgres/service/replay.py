"""Replay WAL to a recovery target, and check in the server's log that the replay was complete.

The check is needed because PostgreSQL treats a missing segment as the end of the WAL.
"""

import re
from collections.abc import Callable
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path

from holdfast.host import records
from holdfast.host.errors import HostError

from .postmaster import describe_exit
from .sessions import run

# The program that restores a backup writes an `ArchiveEnd` to this file in the restored data directory.
ARCHIVE_END = "archive_end.json"
ENDED_TOO_EARLY = "recovery ended before configured recovery target was reached"
LAST_COMMIT = re.compile(r"last completed transaction was at log time (.+)")
LAST_RECORD = re.compile(r"redo done at ([0-9A-F]+/[0-9A-F]+)")
FETCHED_SEGMENT = re.compile(r'restored log file "([0-9A-F]{24})" from archive')
TARGET_TIME = re.compile(r"starting point-in-time recovery to (\d{4}-.+)")
TOO_MANY_PREPARED = re.compile(r'HINT:  Increase "?max_prepared_transactions"? \(currently (\d+)\)')
UNREADABLE_FILE = re.compile(r'FATAL:  could not restore file "(.+)" from archive')


@dataclass(frozen=True, slots=True)
class ArchiveEnd:
    """The state of the WAL archive before a replay, against which the result of the replay is checked.

    - ``segment``: the newest segment of the target's timeline in any repository; "" if it is unknown.
    - ``backup_s``: the earliest Unix time to which the backup can be restored.
    - ``lineage``: the history that the restored data must have, as JSON (see `lineage.py`); "" for no check.
    """

    segment: str = ""
    backup_s: float = 0.0
    lineage: str = ""


def take_archive_end(data: Path) -> ArchiveEnd:
    """Read and remove the `ARCHIVE_END` file, which is valid for one recovery only. Raises HostError."""
    path = data / ARCHIVE_END
    if not path.exists():
        return ArchiveEnd()
    end = records.parse(ArchiveEnd, run("cat", path).stdout_or_raise())
    path.unlink()
    return end


def replay_to_target(
    start_server: Callable[..., bool], read_log: Callable[[], str], archive_end: ArchiveEnd, up_to_gap: bool = False
) -> str:
    """Replay WAL up to the recovery target, and return the server's log of the first attempt. Raises HostError.

    ``start_server`` takes server parameters as keyword arguments, and returns whether the server has come up.
    ``up_to_gap``: accept that missing WAL ends the replay.
    """
    is_up, log = start_server(), read_log()
    if not is_up and ENDED_TOO_EARLY not in log:
        raise HostError(f"the WAL cannot be replayed: {describe_replay_failure(log)}")
    if (gap_message := describe_missing_wal(log, archive_end)) and not up_to_gap:
        raise HostError(gap_message)
    # PostgreSQL exits if it finds no commit after the target. That happens when nothing has been written since.
    # In that case, replay again, with the last WAL record as the target.
    if not is_up and not start_server(**last_record_target_settings(log)):
        raise HostError(f"the WAL cannot be replayed: {describe_replay_failure(read_log())}")
    return log


def describe_missing_wal(log: str, archive_end: ArchiveEnd) -> str:
    """Return an error message if a replay ran out of WAL and lacks commits; otherwise "".

    The message suggests a recovery target that can be reached.
    """
    if "LOG:  recovery stopping " in log:
        return ""
    last_segment = max(FETCHED_SEGMENT.findall(log), default="")
    reached_s = max(parse_last_commit_time(log), archive_end.backup_s)
    has_reached_archive_end = last_segment >= archive_end.segment
    if target := TARGET_TIME.search(log):
        # A target time may lie after the last commit, so failing to reach that time is not an error by itself.
        is_complete = has_reached_archive_end or datetime.fromisoformat(target[1]).timestamp() <= reached_s
    else:
        # A target transaction or LSN must be in the WAL. If the replay does not reach it, WAL is missing.
        is_complete = has_reached_archive_end and ENDED_TOO_EARLY not in log
    if is_complete:
        return ""
    remedy = f"--to '{datetime.fromtimestamp(reached_s, UTC)}' restores everything before the gap"
    return f"no reachable repository has the WAL after segment {last_segment}: {remedy}"


def last_record_target_settings(log: str) -> dict[str, str]:
    """Return the settings that end a second replay where the first ran out of WAL. Raises HostError.

    ``log`` is the log of the first replay. Without a recovery target, the second replay could end at another point,
    such as in WAL that was archived in the meantime.
    """
    if not (match := LAST_RECORD.search(log)):
        raise HostError(f"no WAL was replayed: {describe_exit(log)}")
    # Patroni writes all recovery_target parameters into a replica's configuration, so they must be overridden. The
    # order matters: once the LSN is set, the server rejects any other of these parameters, even with an empty value.
    empty_targets = dict.fromkeys((f"recovery_target{kind}" for kind in ("", "_name", "_time", "_xid")), "")
    return empty_targets | {"recovery_target_lsn": match[1]}


def increase_prepared_limit(log: str) -> dict[str, str]:
    """Return settings with a higher max_prepared_transactions if ``log`` shows that it was too low; otherwise {}.

    The limit may have been raised after the backup and lowered again since. Both the value in the backup and the
    current value are then too low for the WAL in between.
    """
    match = TOO_MANY_PREPARED.search(log)
    return {"max_prepared_transactions": str(max(2 * int(match[1]), 1))} if match else {}


def describe_replay_failure(log: str) -> str:
    """Return why a replay has failed."""
    if not (match := UNREADABLE_FILE.search(log)):
        return describe_exit(log)
    earlier_errors = re.findall(r"ERROR: (.+)", log[: match.start()])
    last_error = earlier_errors[-1] if earlier_errors else "it gave no reason"
    remedy = "try again, or remove that file from the repository if it is damaged"
    return f"a repository failed to deliver {match[1]} ({last_error}): {remedy}"


def parse_last_commit_time(log: str) -> float:
    """Return the Unix time of the last replayed commit; 0 if there was none."""
    commit_times = LAST_COMMIT.findall(log)
    return datetime.fromisoformat(commit_times[-1]).timestamp() if commit_times else 0.0
