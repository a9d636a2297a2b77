"""Code that the restore tests of all engines share: choose a repository, record the result, and print it.

A restore test restores a backup beside production and verifies it. It runs weekly, and on `holdfast backup prove`.
"""

import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass

from holdfast.common.stored_keys import stored_keys
from holdfast.core.contract.thresholds import DATA_TIMEOUT_S
from holdfast.host import commands
from holdfast.host.errors import HostError

# Each test is recorded under the name of its repository. If no repository had a backup to test, the failure is
# recorded under this name instead.
NO_REPOSITORY = "0"
ON_LEADER_MESSAGE = "this host is the leader, so the backups are tested on a replica instead"
NO_BACKUP_YET = "there is no backup to test yet"
# A value for the ``fault`` argument of `repository_fault`. The text completes the sentence "backup LABEL …".
FAILED_TEST = "failed its restore test"


@stored_keys(started_at="at", failure_reason="why", last_passed_at="proven", summary="words")
@dataclass(frozen=True, slots=True)
class RestoreTest:
    """The last restore test of one repository. Times are Unix times.

    - ``started_at``: when the test started.
    - ``failure_reason``: why the test failed, or "" if it passed.
    - ``last_passed_at``: the start of the last test that passed, or 0 if none has.
    - ``summary``: a description of the data that the test read, if it passed.
    """

    started_at: float = 0
    failure_reason: str = ""
    last_passed_at: float = 0
    summary: str = ""


def least_recently_tested(repositories: Iterable[str], last_tests: Mapping[str, RestoreTest]) -> str:
    """Return the repository whose last test is the oldest. Untested repositories come first."""
    return min(repositories, key=lambda name: last_tests.get(name, RestoreTest()).started_at)


def record_attempt(test: Callable[[], str], previous: RestoreTest) -> RestoreTest:
    """Run a test and return its record.

    ``test`` returns a summary of the data read, or raises HostError or OSError.
    """
    started_at = time.time()
    try:
        summary = test()
    except (HostError, OSError) as error:
        return RestoreTest(started_at, str(error) or repr(error), previous.last_passed_at)
    return RestoreTest(started_at, "", started_at, f"{summary} in {time.time() - started_at:.0f} s")


@contextmanager
def publishing_result(publish: Callable[[bool], None]) -> Iterator[None]:
    """Call ``publish`` after the block: with True if it succeeded, and with False if it raised HostError.

    Other hosts need the result of a test to decide which backups to restore or to expire.
    """
    try:
        yield
    except HostError:
        # If publishing fails too, still raise the test's own error.
        with suppress(HostError):
            publish(False)
        raise
    publish(True)


def repository_fault(label: str, fault: str, tests: Sequence[bool] = ()) -> str:
    """Return why the newest backup in a repository cannot be relied on, or "" if it can.

    While there is such a reason, no older backup is expired. ``label`` names the newest backup, and ``fault`` is its
    known fault or "". ``tests`` lists whether each restore test passed, oldest first.
    """
    if fault:
        return f"backup {label} {fault}"
    has_last_test_failed = bool(tests) and not tests[-1]
    return "its last restore test failed: run holdfast backup prove" if has_last_test_failed else ""


def run_next_test(
    repositories: Sequence[str], last_tests: Mapping[str, RestoreTest], test: Callable[[str], str]
) -> dict[str, RestoreTest]:
    """Test the least recently tested of ``repositories``; return the last test of every repository.

    ``repositories`` are those that may have a backup. If there are none, a failure is recorded, unless no repository
    has ever been tested. In that case the first backup may still be running, and a recorded failure would be a false
    alarm that lasts until the next weekly test.
    """
    previous_tests = {name: record for name, record in last_tests.items() if name != NO_REPOSITORY}
    if not repositories and not previous_tests:
        print(NO_BACKUP_YET)
        return {}
    if not repositories:
        return {**last_tests, NO_REPOSITORY: RestoreTest(time.time(), "no repository has a backup")}
    repository = least_recently_tested(repositories, last_tests)
    result = record_attempt(lambda: test(repository), last_tests.get(repository, RestoreTest()))
    return previous_tests | {repository: result}


def print_results(results: Iterable[tuple[str, RestoreTest]], since_s: float) -> bool:
    """Print the result of each test started at or after ``since_s``; return whether none failed.

    Each entry of ``results`` is a pair: a description of what was tested, and the test's record.
    """
    new_results = [(subject, result) for subject, result in results if result.started_at >= since_s]
    for subject, result in new_results:
        print(f"{subject}: {result.failure_reason or result.summary}")
    return not any(result.failure_reason for _, result in new_results)


def run_test_unit(unit: str, read_results: Callable[[], Iterable[tuple[str, RestoreTest]]]) -> bool:
    """Run the systemd unit of the weekly test now, print the new results, and return whether all tests passed.

    Going through the unit keeps the test within the unit's resource limits. Raises HostError if nothing was tested.
    """
    started_at = time.time()
    commands.systemctl("start", unit, timeout_s=DATA_TIMEOUT_S)
    results = list(read_results())
    if not any(result.started_at >= started_at for _, result in results):
        raise HostError(f"no backup was tested: if a backup exists, see journalctl -u {unit}")
    return print_results(results, started_at)
