"""Restore tests, for every engine: whose turn it is, what is recorded, and what `holdfast backup prove` prints."""

import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass

from holdfast.host import commands
from holdfast.host.errors import Failed
from holdfast.model.backup_schedule import DATA_TIMEOUT_S

# The key of a test that found no backup to restore.
NO_REPOSITORY = "0"
ON_LEADER = "this host takes the writes, so a replica tests the backups"
NO_BACKUP_YET = "there is no backup to test yet"
# Completes "backup LABEL …", as every fault of a backup does.
FAILED_TEST = "failed its restore test"


@dataclass(frozen=True, slots=True)
class RestoreTest:
    """The last test of one repository: ``at`` when it began, ``why`` it failed, or in ``words`` what it read.

    ``proven``: when the last test began that passed; 0 if none did.
    """

    at: float = 0
    why: str = ""
    proven: float = 0
    words: str = ""


def least_recently_tested(repositories: Iterable[str], earlier: Mapping[str, RestoreTest]) -> str:
    """Return the repository whose last test is the oldest, or that was never tested."""
    return min(repositories, key=lambda each: earlier.get(each, RestoreTest()).at)


def attempt(test: Callable[[], str], previous: RestoreTest) -> RestoreTest:
    """Run a test, which returns what it read or raises Failed or OSError, and return its record."""
    begun = time.time()
    try:
        words = test()
    except (Failed, OSError) as error:
        return RestoreTest(begun, str(error) or repr(error), previous.proven)
    return RestoreTest(begun, "", begun, f"{words} in {time.time() - begun:.0f} s")


@contextmanager
def publishing_result(publish: Callable[[bool], None]) -> Iterator[None]:
    """Tell ``publish`` whether the block has passed, so that retention and restores on other hosts learn of it."""
    try:
        yield
    except Failed:
        # The failure of the test is the one to report.
        with suppress(Failed):
            publish(False)
        raise
    publish(True)


def repository_fault(label: str, fault: str, tests: Sequence[bool] = ()) -> str:
    """Return why the newest backup in a repository cannot be relied on, or "". Nothing expires meanwhile.

    ``label`` and ``fault`` are that backup's. ``tests``: whether each restore test there passed, oldest first.
    """
    if fault:
        return f"backup {label} {fault}"
    return "its last restore test failed: run holdfast backup prove" if tests and not tests[-1] else ""


def run_next(
    repositories: Sequence[str], earlier: Mapping[str, RestoreTest], test: Callable[[str], str]
) -> dict[str, RestoreTest]:
    """Test the one of the ``repositories`` whose turn it is; return the last test of every repository.

    The weekly timer may fire before the first backup has ended. That is no failure: it would stand for a week.
    """
    if not repositories and earlier.keys() <= {NO_REPOSITORY}:
        print(NO_BACKUP_YET)
        return {}
    if not repositories:
        return {**earlier, NO_REPOSITORY: RestoreTest(time.time(), "no repository has a backup")}
    chosen = least_recently_tested(repositories, earlier)
    result = attempt(lambda: test(chosen), earlier.get(chosen, RestoreTest()))
    return {name: each for name, each in earlier.items() if name != NO_REPOSITORY} | {chosen: result}


def report(results: Iterable[tuple[str, RestoreTest]], since: float) -> bool:
    """Print the tests that began since a time, each with its subject; return whether none of them failed."""
    new = [(subject, each) for subject, each in results if each.at >= since]
    for subject, each in new:
        print(f"{subject}: {each.why or each.words}")
    return not any(each.why for _, each in new)


def run_now(unit: str, read_results: Callable[[], Iterable[tuple[str, RestoreTest]]]) -> bool:
    """Run the weekly unit now, within its resource limits, and `report`. Raises Failed if it tested nothing."""
    begun = time.time()
    commands.systemctl("start", unit, timeout_s=DATA_TIMEOUT_S)
    results = list(read_results())
    if not any(each.at >= begun for _, each in results):
        raise Failed(f"no backup was tested: if there is one, see journalctl -u {unit}")
    return report(results, begun)
