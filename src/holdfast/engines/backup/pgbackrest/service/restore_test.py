"""Test a restore: the backup and its WAL must reach the last commit, and every table must be readable."""

import json
import time
from contextlib import suppress
from dataclasses import replace
from functools import partial
from itertools import product

from holdfast.engines.backup.schedule import format_utc_second
from holdfast.host import records, restore_tests
from holdfast.host.errors import HostError
from holdfast.host.restore_tests import RestoreTest
from holdfast.host.restored_copies import run
from holdfast.host.waiting import polls

from .engine import (
    DATABASE_CONFIG,
    RESTORE_TESTS_FILE,
    Info,
    is_leader,
    newest_backup_end,
    read_config,
    read_repo_numbers,
    read_restore_tests,
    repository_identity,
)
from .flags import list_test_results, record_test_result
from .listing import NO_BACKUP_ERRORS, Listing, list_repositories, list_repository
from .restored_copy import copy_of, read_copy_settings, restore_into

UNIT = "pgbackrest-proof.service"
# How long a test waits for the repository to receive the WAL of all earlier commits.
ARCHIVE_TIMEOUT_S = 180.0
ARCHIVE_POLL_S = 5.0
SQL_TIMEOUT_S = 300.0
# How far the clock of a storage may be ahead.
STORAGE_SKEW_S = 5


def last_test_results() -> list[tuple[str, RestoreTest]]:
    """Return the last test of every repository, each with its stanza."""
    return [(stanza, test) for stanza, tests in read_restore_tests().items() for test in tests.values()]


def run_restore_tests() -> None:
    """Test one repository of each database on this host, and record the result.

    A database is skipped if this host is its leader and it has replicas, because a replica then runs the test.
    """
    started_at, tests = time.time(), read_restore_tests()
    for stanza, settings in read_copy_settings().items():
        if settings.host_count > 1 and is_leader(stanza):
            print(f"{stanza}: {restore_tests.ON_LEADER_MESSAGE}")
            continue
        listings = [listing for listing in list_repositories() if listing.stanza == stanza]
        tests[stanza] = test_next_repository(stanza, listings, tests.get(stanza, {}))
        records.write(RESTORE_TESTS_FILE, tests)
    restore_tests.print_results(last_test_results(), started_at)


def forget_superseded_tests() -> None:
    """Forget this host's failed test of each repository whose latest test, on another host, has passed."""
    recorded, tests = read_restore_tests(), read_restore_tests()
    for stanza, number in product(tests, read_repo_numbers(DATABASE_CONFIG)):
        names = (repository_identity(DATABASE_CONFIG, number), restore_tests.NO_REPOSITORY)
        if failed := [name for name in names if tests[stanza].get(name, RestoreTest()).failure_reason]:
            with suppress(HostError):
                ended_at, _, has_passed = max(list_test_results(DATABASE_CONFIG, stanza, number), default=(0, "", 0))
                # Not the test's start: a test can still fail after it has published that the backup is readable.
                if has_passed and ended_at > RESTORE_TESTS_FILE.stat().st_mtime + STORAGE_SKEW_S:
                    tests[stanza] |= {name: replace(tests[stanza][name], failure_reason="") for name in failed}
    # A test may have ended meanwhile.
    if tests != recorded == read_restore_tests():
        records.write(RESTORE_TESTS_FILE, tests)


def test_next_repository(
    stanza: str, listings: list[Listing], previous_tests: dict[str, RestoreTest]
) -> dict[str, RestoreTest]:
    """Test the least recently tested repository; return each repository's last test, by `repository_identity`."""
    number_by_identity = {
        repository_identity(DATABASE_CONFIG, listing.repository): listing.repository for listing in listings
    }
    # Forget the tests of repositories that were removed from the cluster file, or their failures would stay forever.
    current_tests = {identity: test for identity, test in previous_tests.items() if identity in number_by_identity}
    testable_numbers = testable_repositories(listings)
    candidates = [identity for identity, number in number_by_identity.items() if number in testable_numbers]
    return restore_tests.run_next_test(
        candidates, current_tests, lambda identity: restore_and_read(stanza, number_by_identity[identity])
    )


def testable_repositories(listings: list[Listing]) -> list[int]:
    """Return the numbers of the repositories that have backups, or that may have some but could not be listed."""
    return [listing.repository for listing in listings if listing.backups or listing.error not in NO_BACKUP_ERRORS]


def restore_and_read(stanza: str, number: int) -> str:
    """Restore a repository's newest state, read all tables, and return a summary. Raises HostError."""
    committed_at = last_commit_time(stanza)
    backups = wait_for_wal(stanza, number, committed_at).backups
    settings = read_copy_settings()[stanza]
    check_arguments = [argument for pair in settings.check_queries.items() for argument in pair]
    publish_result = partial(record_test_result, stanza, number, backups[-1]["label"])
    copy = copy_of(stanza, purpose="proof")
    with (
        copy.restoring_temporarily(backups[-1]["info"]["size"]) as folder,
        restore_tests.publishing_result(publish_result),
    ):
        restore_into(folder, stanza, "latest", "--repo", str(number))
        report = json.loads(run(settings.program, "check", str(folder), *check_arguments))
    data_end = restored_until(report["until"], backups)
    if data_end < committed_at:
        raise HostError(
            f"the restored data end at {format_utc_second(data_end)}, "
            f"but there was a commit at {format_utc_second(committed_at)}"
        )
    return f"{report['tables']} tables read, up to {format_utc_second(data_end)}"


def restored_until(last_replayed_at: float, backups: list[Info]) -> float:
    """Return the time up to which a copy is complete: the later of its last commit and the end of its backup."""
    return max(last_replayed_at, newest_backup_end(backups))


def last_commit_time(stanza: str) -> float:
    """Return the time of the last commit that this replica has replayed; 0 if unknown. Raises HostError."""
    options = read_config(DATABASE_CONFIG)[stanza]
    connection_options = ("-h", options["pg1-socket-path"], "-p", options["pg1-port"], "-d", "template1")
    query = "SELECT coalesce(extract(epoch FROM pg_last_xact_replay_timestamp()), 0)"
    return float(run("psql", "-XqAt", *connection_options, "-c", query, timeout_s=SQL_TIMEOUT_S))


def wait_for_wal(stanza: str, number: int, committed_at: float) -> Listing:
    """Return a repository's listing once it has a backup and WAL up to the time ``committed_at``.

    Raises HostError.
    """
    for _ in polls(ARCHIVE_TIMEOUT_S, ARCHIVE_POLL_S):
        listing = list_repository(DATABASE_CONFIG, stanza, number)
        if listing.backups and listing.archived_until >= committed_at:
            return listing
    archive_end, commit_time = format_utc_second(listing.archived_until), format_utc_second(committed_at)
    reason = listing.error or f"the archive ends at {archive_end}, but there was a commit at {commit_time}"
    raise HostError(f"WAL does not reach the repository: {reason}")
