"""List the contents of all repositories that this host can reach."""

from collections import defaultdict
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field, replace
from itertools import product
from pathlib import Path
from threading import Lock

from holdfast.common.stored_keys import stored_keys
from holdfast.host.errors import HostError
from holdfast.host.restore_tests import RestoreTest

from .engine import (
    CONFIG_FOLDER,
    DATABASE_CONFIG,
    QUERY_TIMEOUT_S,
    REPOSITORY_CONFIG,
    STANZA_TIMEOUT_S,
    Info,
    config_for_site_folder,
    current_backups,
    is_leader,
    newest_backup_end,
    pgbackrest,
    query_info,
    read_config,
    read_repo_numbers,
    read_restore_tests,
    read_stanzas,
    repository_identity,
)
from .flags import newest_fault, read_test_results
from .wal import find_gaps, list_segments

# The errors of a repository that is reachable but has no backup.
NO_BACKUP_ERRORS = ("no backup yet", "missing stanza path", "missing stanza data", "no valid backups")
# These locks allow one `pgbackrest check` per database at a time. A check closes the current WAL segment, and waits
# until it is archived. On an idle database, a concurrent check would wait for a segment that is never closed.
CHECK_LOCKS = defaultdict[str, Lock](Lock)


@stored_keys(tested_at="proven", archived_until="newest")
@dataclass(frozen=True, slots=True)
class Listing:
    """One database's backups in one repository. Times are Unix times.

    - ``repository``: the repository's number.
    - ``tested_at``: when a restore test of these backups last passed on this host.
    - ``archived_until``: the time up to which the repository has every commit.
    - ``gaps``: the periods for which WAL is missing; see `unrestorable_periods`.
    - ``error``: why the repository could not be listed, or has no backup.
    - ``fault``: why its newest backup cannot be relied on, or "".
    """

    stanza: str
    repository: int
    tested_at: float
    backups: list[Info] = field(default_factory=list)
    archived_until: float = 0
    gaps: list[tuple[float, float]] = field(default_factory=list)
    error: str = ""
    fault: str = ""


def list_repositories(thorough: bool = False, folder: str = "") -> list[Listing]:
    """List the backups in every repository. The queries run in parallel, because a failing one is slow.

    ``folder`` selects another site's off-site backups. With ``thorough``, a leader also tests WAL archiving.
    """
    config_path = config_for_site_folder(folder, DATABASE_CONFIG if DATABASE_CONFIG.exists() else REPOSITORY_CONFIG)
    pairs = list(product(read_stanzas(config_path), read_repo_numbers(config_path)))
    with ThreadPoolExecutor(max(len(pairs), 1)) as pool:
        futures = [pool.submit(list_repository, config_path, stanza, number, thorough) for stanza, number in pairs]
        return [future.result() for future in futures]


def list_repository(config_path: Path, stanza: str, repo_number: int, thorough: bool = False) -> Listing:
    """List one database's backups in one repository. With ``thorough``, a leader also tests WAL archiving."""
    is_own_site = config_path in (DATABASE_CONFIG, REPOSITORY_CONFIG)
    tests = read_restore_tests().get(stanza, {}) if is_own_site else {}
    last_test = tests.get(repository_identity(config_path, repo_number), RestoreTest())
    listing = Listing(stanza, repo_number, last_test.last_passed_at)
    try:
        stanza_infos = query_info(config_path, stanza, repo_number)
        backups = current_backups(stanza_infos)
        if not backups:
            return replace(listing, error=no_backup_reason(stanza_infos))
        arrival_times = list_segments(config_path, stanza, repo_number)
        archive_end = find_archived_until(config_path, stanza, backups, arrival_times)
        fault = newest_fault(backups, read_test_results(config_path, stanza, repo_number))
        gaps = unrestorable_periods(backups, arrival_times)
        listing = replace(listing, backups=backups, archived_until=archive_end, gaps=gaps, fault=fault)
        if thorough and is_leader(stanza):
            check_arguments = (f"--archive-timeout={QUERY_TIMEOUT_S}", "check")
            push_config = CONFIG_FOLDER / f"push-{repo_number}.conf"
            with CHECK_LOCKS[stanza]:
                pgbackrest(push_config, stanza, *check_arguments, timeout_s=STANZA_TIMEOUT_S)
    except HostError as error:
        return replace(listing, error=str(error))
    return listing


def no_backup_reason(stanza_infos: list[Info]) -> str:
    """Return why a repository has no backup.

    `pgbackrest info` reports one status for the repository and one for the stanza. The repository's status is
    preferred, because it is more specific.
    """
    if not stanza_infos:
        return NO_BACKUP_ERRORS[0]
    statuses = (repository["status"] for repository in stanza_infos[0].get("repo", ()))
    repository_errors = [status["message"] for status in statuses if status["code"]]
    message: str = repository_errors[0] if repository_errors else stanza_infos[0]["status"]["message"]
    return message.partition("\n")[0]


def find_archived_until(
    config_path: Path, stanza: str, backups: list[Info], arrival_times: dict[str, float]
) -> float:
    """Return the time up to which a repository has every commit. Raises HostError if it has no WAL at all.

    The result is the time at which the last archived segment was closed: the mtime of that segment in the database's
    pg_wal. That file is not available on a host without the database, or for the other site's backups. Then the time
    at which the segment arrived in the repository is used, which is about a second later.
    """
    if not arrival_times:
        raise HostError("its WAL is missing, so its backups cannot be restored")
    last_segment = max(arrival_times)
    local_segment = Path(read_config(config_path)[stanza]["pg1-path"], "pg_wal", last_segment)
    is_local = config_path in (DATABASE_CONFIG, REPOSITORY_CONFIG) and local_segment.exists()
    closed_at = local_segment.stat().st_mtime if is_local else arrival_times[last_segment]
    return max(newest_backup_end(backups), closed_at)


def unrestorable_periods(backups: list[Info], arrival_times: dict[str, float]) -> list[tuple[float, float]]:
    """Return the periods to which the database cannot be restored because WAL is missing, as (start, end).

    A period ends when the first backup after the gap is complete. If there is no such backup yet, the end is 0.
    """
    periods = []
    needed_segments = (name for name in arrival_times if name >= backups[0]["archive"]["start"])
    for segment_before, segment_after in find_gaps(needed_segments):
        later_ends = [
            backup["timestamp"]["stop"] for backup in backups if backup["archive"]["start"] >= segment_after
        ]
        # A backup's recorded end is slightly later than the arrival of its last segment, and the backup can be
        # restored up to that end. So the period must not start before the end of a backup that precedes the gap.
        earlier_ends = [
            backup["timestamp"]["stop"] for backup in backups if backup["archive"]["stop"] <= segment_before
        ]
        period_start = max([arrival_times[segment_before], *earlier_ends])
        period_end = min(later_ends, default=0.0)
        periods.append((period_start, period_end))
    return periods
