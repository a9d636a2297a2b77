"""Whether a replay of WAL was complete, by the server's log. PostgreSQL takes a missing segment for the end."""

import re
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path

from holdfast.host import records
from holdfast.host.errors import Failed

from .postmaster import why_it_ended
from .sessions import run

# The archive's program leaves an `ArchiveEnd` under this name in a data directory that it has restored.
ARCHIVE_END = "archive_end.json"
ENDED_TOO_EARLY = "recovery ended before configured recovery target was reached"
LAST_COMMIT = re.compile(r"last completed transaction was at log time (.+)")
LAST_RECORD = re.compile(r"redo done at ([0-9A-F]+/[0-9A-F]+)")
FETCHED = re.compile(r'restored log file "([0-9A-F]{24})" from archive')
TARGET_TIME = re.compile(r"starting point-in-time recovery to (\d{4}-.+)")
TOO_MANY_PREPARED = re.compile(r'HINT:  Increase "?max_prepared_transactions"? \(currently (\d+)\)')
UNREADABLE = re.compile(r'FATAL:  could not restore file "(.+)" from archive')


@dataclass(frozen=True, slots=True)
class ArchiveEnd:
    """``segment``: the newest that any repository had on the target's timeline before the replay, "" if unknown.

    ``backup_s``: the earliest Unix time to which the backup can be restored. ``lineage``: for `check_lineage`.
    """

    segment: str = ""
    backup_s: float = 0.0
    lineage: str = ""


def take_archive_end(data: Path) -> ArchiveEnd:
    """Read and remove what the archive's program has left; it holds for one recovery. Raises Failed."""
    path = data / ARCHIVE_END
    if not path.exists():
        return ArchiveEnd()
    end = records.parse(ArchiveEnd, run("cat", path).checked())
    path.unlink()
    return end


def missing_wal(log: str, end: ArchiveEnd) -> str:
    """Return why a replay that ran out of WAL lacks commits, and what can be had instead; "" if it lacks none."""
    if "LOG:  recovery stopping " in log:
        return ""
    last, until_s = max(FETCHED.findall(log), default=""), max(last_commit(log), end.backup_s)
    if target := TARGET_TIME.search(log):
        # A time may well lie after the last commit. A transaction or an LSN is in the WAL, or the WAL is incomplete.
        is_complete = last >= end.segment or datetime.fromisoformat(target[1]).timestamp() <= until_s
    else:
        is_complete = last >= end.segment and ENDED_TOO_EARLY not in log
    if is_complete:
        return ""
    way = f"--to '{datetime.fromtimestamp(until_s, UTC)}' restores all that came before"
    return f"no repository that answers has the WAL after segment {last}: {way}"


def stop_at_last_record(log: str) -> dict[str, str]:
    """Return the settings that end a second replay where the first ran out of WAL. Raises Failed.

    Without any target it would go on into WAL that has arrived since, or end early.
    """
    if not (found := LAST_RECORD.search(log)):
        raise Failed(f"no WAL was replayed: {why_it_ended(log)}")
    # The server refuses even an empty target after another one, and Patroni's settings of a replica have them all.
    others = dict.fromkeys((f"recovery_target{kind}" for kind in ("", "_name", "_time", "_xid")), "")
    return others | {"recovery_target_lsn": found[1]}


def room_for_prepared(log: str) -> dict[str, str]:
    """Return the settings for another replay if this one had no room for a prepared transaction; else none.

    The limit may have been higher in between than both in the backup and today.
    """
    found = TOO_MANY_PREPARED.search(log)
    return {"max_prepared_transactions": str(2 * int(found[1]) or 1)} if found else {}


def why_it_failed(log: str) -> str:
    """Return why a replay has failed."""
    if not (found := UNREADABLE.search(log)):
        return why_it_ended(log)
    said = "".join(re.findall(r"ERROR: (.+)", log[: found.start()])[-1:])
    way = "try again, or remove that file from the repository if it is damaged"
    return f"a repository failed to deliver {found[1]} ({said or 'it gave no reason'}): {way}"


def last_commit(log: str) -> float:
    """Return the Unix time of the last commit that was replayed; 0 for none."""
    found = LAST_COMMIT.findall(log)
    return datetime.fromisoformat(found[-1]).timestamp() if found else 0.0
