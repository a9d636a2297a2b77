"""Retention: decide which file backups and database streams have expired.

A stream is a snapshot that holds a database's full backup or one of its binlog files; see `streams.py`.

A snapshot expires only when newer ones supersede it. Two kinds of snapshot never supersede another:

- An *implausible* snapshot has a timestamp that differs from the time of its arrival in the repository. The host that
  made the backup sets the timestamp, so an intruder on that host could forge it.
- A snapshot with a *fault* is unsigned, incomplete or repaired, or has failed a restore test. A snapshot without a
  fault is called *clean*.
"""

import time
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace
from pathlib import Path

from holdfast.engines.backup.schedule import DAY_S, SKEW_S, is_due, retention_start
from holdfast.host.restore_tests import RestoreTest

from .backups import read_checks
from .progress import read_progress, update_progress
from .pruning import prune
from .repository import RETENTION_LOCK_WAIT, Listing, Snapshot, list_snapshots, restic
from .room import refusal_reason
from .settings import Repository, read_settings
from .streams import FULL, record_adopted, repositories_of

# Every backup of files is kept for this long, and then one a day for the rest of the retention.
KEEP_ALL_S = 2 * DAY_S


def expire(repository: Repository) -> None:
    """Remove expired snapshots; prune once a day, and whenever disk space is short. Raises HostError."""
    now, prune_times = time.time(), read_progress().pruned_at
    # An application's backups in its own repository and in the common one supersede each other.
    name = repository.application
    repositories = read_settings().repositories_of(name, repository.label) if name else (repository,)
    listings = [
        Listing(each, [snapshot for snapshot in list_snapshots(each) if name in ("", snapshot.application)])
        for each in repositories
    ]
    all_snapshots = [snapshot for listing in listings for snapshot in listing.snapshots]
    # `retention_start` extends the retention by the long gaps between ``clean_times``, so that an outage expires no
    # backups. If the repository is out of space, skip that extension: new backups need the space of the old ones.
    clean_times = [snapshot.ended_at for snapshot in all_snapshots if not snapshot.fault]
    if refusal_reason(repository):
        clean_times = []
    keep_s = now - retention_start(clean_times, now, read_settings().retention_days * DAY_S)
    arrived_at = arrival_times(repositories)
    expired_ids = find_expired(all_snapshots, arrived_at, now, keep_s, holds_databases=repository.holds_databases)
    if not repository.holds_databases and not name:
        expired_ids += give_up_adopted(repository.label, all_snapshots, now - keep_s)
    # Remove no snapshot while a repository is damaged, because an old backup may be the only intact one.
    if not any(read_checks().get(each.name, RestoreTest()).failure_reason for each in repositories):
        for listing in listings:
            forget(listing, expired_ids)
    if refusal_reason(repository):
        # The disk is nearly full. Delete only wholly unused packs, because repacking would need free space first.
        prune(repository, "--max-repack-size=0")
    elif is_due(now, prune_times.get(repository.name, 0), DAY_S):
        prune(repository)
        update_progress(pruned_at=prune_times | {repository.name: now})


def give_up_adopted(label: str, file_snapshots: Iterable[Snapshot], cutoff: float) -> list[str]:
    """Return the ids of the streams among the files, once the database's own repository reaches back to ``cutoff``.

    From then on they no longer count as adopted; see `streams.py`. Raises HostError.
    """
    stream_ids = [snapshot.id for snapshot in file_snapshots if snapshot.database]
    for repository in repositories_of(layer="", folder="") if stream_ids else ():
        if repository.label == label:
            arrived_at = arrival_times([repository])
            own_streams = (
                stream
                for stream in list_snapshots(repository)
                if has_plausible_times(stream, arrived_at.get(stream.id, stream.ended_at))
            )
            if find_base_backup_times(own_streams, cutoff):
                record_adopted(label, [])
                return stream_ids
    return []


def forget(listing: Listing, expired_ids: Sequence[str]) -> None:
    """Remove the expired snapshots of a repository, with their receipts and test results. Raises HostError."""
    expired = (snapshot for snapshot in listing.snapshots if snapshot.id in expired_ids)
    if ids := [each for snapshot in expired for each in (snapshot.id, *snapshot.attachments)]:
        restic(listing.repository, RETENTION_LOCK_WAIT, "forget", "--quiet", *ids)


def arrival_times(repositories: Iterable[Repository]) -> dict[str, float]:
    """Return the arrival time of every snapshot by its short id, for the repositories that are on this host."""
    folders = (Path(repository.location, "snapshots") for repository in repositories if repository.is_local)
    return {path.name[:8]: path.stat().st_mtime for folder in folders for path in folder.glob("*")}


def find_expired(
    all_snapshots: Sequence[Snapshot],
    arrived_at: Mapping[str, float],
    now: float,
    keep_s: float,
    *,
    holds_databases: bool,
) -> list[str]:
    """Return the ids of all snapshots that have expired.

    ``arrived_at`` is the result of `arrival_times`, and ``keep_s`` is the retention period.
    """
    cutoff = now - keep_s
    plausible_snapshots = [
        snapshot
        for snapshot in all_snapshots
        if has_plausible_times(snapshot, min(arrived_at.get(snapshot.id, snapshot.ended_at), now))
    ]
    # A snapshot with implausible times is kept until there is a plausible one that is newer than its arrival. That
    # protects a repository that was copied to a new host, where all arrival times are wrong.
    if holds_databases:
        base_times = find_base_backup_times(plausible_snapshots, cutoff)
        implausible_streams = (stream for stream in all_snapshots if stream not in plausible_snapshots)
        expired_unreliable_ids = [
            stream.id
            for stream in implausible_streams
            if arrived_at.get(stream.id, now) < base_times.get(stream.database, 0)
        ]
        return [*expired_streams(plausible_snapshots, cutoff), *expired_unreliable_ids]
    clean_snapshots = [snapshot for snapshot in plausible_snapshots if not snapshot.fault]
    newest_by_series = {
        series_key(snapshot): snapshot.ended_at
        for snapshot in sorted(clean_snapshots, key=lambda snapshot: snapshot.ended_at)
    }
    expired_unreliable_ids = [
        snapshot.id
        for snapshot in all_snapshots
        if snapshot.application and snapshot not in clean_snapshots
        if arrived_at.get(snapshot.id, snapshot.ended_at) < min(cutoff, newest_by_series.get(series_key(snapshot), 0))
    ]
    return [*expired_files(clean_snapshots, keep_s), *expired_unreliable_ids]


def has_plausible_times(snapshot: Snapshot, arrived_at: float) -> bool:
    """Return whether the times of a snapshot match the time of its arrival."""
    return snapshot.started_at <= snapshot.ended_at + SKEW_S and abs(snapshot.ended_at - arrived_at) <= SKEW_S


def series_key(snapshot: Snapshot) -> tuple[str, ...]:
    """Return the key of a snapshot's series. Within a series, newer snapshots supersede older ones.

    A series holds the streams of one database, or the file backups of one application on one host. The backups that
    are made just before a restore (``is_undo``) form a separate series.
    """
    if snapshot.database:
        return (snapshot.database,)
    return (snapshot.application, snapshot.host, str(snapshot.is_undo))


def expired_files(all_snapshots: Iterable[Snapshot], keep_s: float) -> list[str]:
    """Return the ids of expired file backups.

    A backup's age is measured from the newest backup of its series, which therefore never expires. The exception is a
    fallback backup, which a second host makes of shared folders while their usual host makes none. Its age is
    measured from the newest backup of the same folders on any host. And a backup that was made before a restore
    expires at the latest when the regular backups of its time do.
    """
    backups = sorted((backup for backup in all_snapshots if backup.application), key=lambda backup: backup.ended_at)
    newest_by_series = {series_key(backup): backup.ended_at for backup in backups}
    newest_by_folder = {path: backup.ended_at for backup in backups if not backup.is_undo for path in backup.paths}
    newest_by_series |= {
        series_key(backup): min(newest_by_folder.get(path, 0) for path in backup.paths)
        for backup in backups
        if backup.is_fallback_backup
    }
    last_of_day = {(series_key(backup), backup.ended_at // DAY_S): backup.id for backup in backups}
    expired_ids = []
    for backup in backups:
        age_s = newest_by_series[series_key(backup)] - backup.ended_at
        is_last_of_day = last_of_day[series_key(backup), backup.ended_at // DAY_S] == backup.id
        regular_age_s = newest_by_series.get(series_key(replace(backup, is_undo=False)), 0) - backup.ended_at
        if max(age_s, regular_age_s) > max(keep_s, KEEP_ALL_S) or (age_s > KEEP_ALL_S and not is_last_of_day):
            expired_ids.append(backup.id)
    return expired_ids


def find_base_backup_times(streams: Iterable[Snapshot], cutoff: float) -> dict[str, float]:
    """Return, by database, the start of the newest clean full backup that ended by ``cutoff``.

    A database whose last restore test failed is left out, because its untested backups may be damaged too.
    """
    full_backups = sorted((stream for stream in streams if stream.kind == FULL), key=lambda backup: backup.started_at)
    last_test_faults = {
        backup.database: backup.fault
        for backup in sorted(full_backups, key=lambda backup: backup.tested_at)
        if backup.tested_at
    }
    return {
        backup.database: backup.started_at
        for backup in full_backups
        if backup.ended_at <= cutoff and not (backup.fault or last_test_faults.get(backup.database))
    }


def expired_streams(all_snapshots: Iterable[Snapshot], cutoff: float) -> list[str]:
    """Return the ids of the streams that are not needed to recover to any time after ``cutoff``.

    Recovery needs the full backup that `find_base_backup_times` names, and the binlog since its start. A binlog
    file is uploaded again as it grows, and only its last upload counts.
    """
    streams = sorted((stream for stream in all_snapshots if stream.database), key=lambda stream: stream.started_at)
    base_times = find_base_backup_times(streams, cutoff)
    last_uploads = {
        (stream.database, stream.host, stream.name): stream.id
        for stream in streams
        if stream.kind != FULL and not stream.fault
    }
    expired_ids = []
    for stream in streams:
        precedes_base_backup = stream.started_at < base_times.get(stream.database, 0)
        last_upload_id = last_uploads.get((stream.database, stream.host, stream.name), stream.id)
        if precedes_base_backup or stream.id != last_upload_id:
            expired_ids.append(stream.id)
    return expired_ids
