"""Engine-independent restore tests: their order, their records, and the output of `holdfast backup prove`."""

import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass

from holdfast.host import commands
from holdfast.host.errors import HostError
from holdfast.model.backup_schedule import DATA_TIMEOUT_S

# The key of a test that found no backup to restore.
NO_REPOSITORY = "0"
ON_LEADER_MESSAGE = "this host is the leader, so a replica tests the backups"
NO_BACKUP_YET = "there is no backup to test yet"
# Like every backup fault, this completes the sentence "backup LABEL …".
FAILED_TEST = "failed its restore test"


@dataclass(frozen=True, slots=True)
class RestoreTest:
    """The last restore test of one repository.

    ``at`` is its start time, ``why`` the reason if it failed, and ``words`` a summary of the data read if it passed.
    ``proven`` is the start time of the last test that passed, or 0 if none has.
    """

    at: float = 0
    why: str = ""
    proven: float = 0
    words: str = ""


def least_recently_tested(repositories: Iterable[str], last_tests: Mapping[str, RestoreTest]) -> str:
    """Return the repository whose last test is the oldest, or that was never tested."""
    return min(repositories, key=lambda name: last_tests.get(name, RestoreTest()).at)


def record_attempt(test: Callable[[], str], previous: RestoreTest) -> RestoreTest:
    """Run a test and return its record.

    ``test`` returns a summary of the data read, or raises HostError or OSError.
    """
    started_at = time.time()
    try:
        summary = test()
    except (HostError, OSError) as error:
        return RestoreTest(started_at, str(error) or repr(error), previous.proven)
    return RestoreTest(started_at, "", started_at, f"{summary} in {time.time() - started_at:.0f} s")


@contextmanager
def publishing_result(publish: Callable[[bool], None]) -> Iterator[None]:
    """Call ``publish`` with whether the block passed, for retention and restores on other hosts."""
    try:
        yield
    except HostError:
        # The failure of the test is the one to report.
        with suppress(HostError):
            publish(False)
        raise
    publish(True)


def repository_fault(label: str, fault: str, tests: Sequence[bool] = ()) -> str:
    """Return why the newest backup in a repository cannot be relied on, or "". Nothing expires meanwhile.

    ``label`` and ``fault`` describe that backup. ``tests`` lists whether each restore test passed, oldest first.
    """
    if fault:
        return f"backup {label} {fault}"
    return "its last restore test failed: run holdfast backup prove" if tests and not tests[-1] else ""


def run_next(
    repositories: Sequence[str], last_tests: Mapping[str, RestoreTest], test: Callable[[str], str]
) -> dict[str, RestoreTest]:
    """Test the least recently tested of ``repositories``; return the last test of every repository.

    The weekly timer may fire before the first backup has finished. That is not a failure, which would last a week.
    """
    if not repositories and last_tests.keys() <= {NO_REPOSITORY}:
        print(NO_BACKUP_YET)
        return {}
    if not repositories:
        return {**last_tests, NO_REPOSITORY: RestoreTest(time.time(), "no repository has a backup")}
    chosen = least_recently_tested(repositories, last_tests)
    result = record_attempt(lambda: test(chosen), last_tests.get(chosen, RestoreTest()))
    return {name: record for name, record in last_tests.items() if name != NO_REPOSITORY} | {chosen: result}


def print_results(results: Iterable[tuple[str, RestoreTest]], since: float) -> bool:
    """Print the subject and result of each test started at or after ``since``; return whether none failed."""
    new_results = [(subject, result) for subject, result in results if result.at >= since]
    for subject, result in new_results:
        print(f"{subject}: {result.why or result.words}")
    return not any(result.why for _, result in new_results)


def run_now(unit: str, read_results: Callable[[], Iterable[tuple[str, RestoreTest]]]) -> bool:
    """Run the weekly unit now, within its resource limits, and `print_results`.

    Raises HostError if it tested nothing.
    """
    started_at = time.time()
    commands.systemctl("start", unit, timeout_s=DATA_TIMEOUT_S)
    results = list(read_results())
    if not any(result.at >= started_at for _, result in results):
        raise HostError(f"no backup was tested: if there is one, see journalctl -u {unit}")
    return print_results(results, started_at)
