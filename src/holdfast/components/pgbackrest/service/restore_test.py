"""The restore test of a database: its backup and WAL must reach the last commit, and every table must be readable."""

import json
import time
from functools import partial

from holdfast.host import records, restore_tests
from holdfast.host.errors import Failed
from holdfast.host.restore_tests import RestoreTest
from holdfast.host.restored_copies import run
from holdfast.host.waiting import polls
from holdfast.model.backup_schedule import utc

from .engine import DATABASES, RESTORE_TESTS, Info, identity, leads, newest_end, read_restore_tests, settings
from .flags import record_test_result
from .listing import EMPTY, Listing, list_repositories, list_repository
from .restored_copy import copy_of, databases, restore_into

UNIT = "pgbackrest-proof.service"
# The WAL of what was committed before a test began must be in the repository after this time.
ARCHIVE_TIMEOUT_S = 180.0
SQL_TIMEOUT_S = 300.0


def results() -> list[tuple[str, RestoreTest]]:
    """Return the last test of every repository, each with its stanza."""
    return [(stanza, each) for stanza, tests in read_restore_tests().items() for each in tests.values()]


def run_restore_tests() -> None:
    """Test one repository of each database that this host does not lead, and record the result."""
    begun, tests = time.time(), read_restore_tests()
    for stanza, database in databases().items():
        if database.hosts > 1 and leads(stanza):
            print(f"{stanza}: {restore_tests.ON_LEADER}")
            continue
        found = [each for each in list_repositories() if each.stanza == stanza]
        tests[stanza] = run_next(stanza, found, tests.get(stanza, {}))
        records.write(RESTORE_TESTS, tests)
    restore_tests.report(results(), begun)


def run_next(stanza: str, found: list[Listing], earlier: dict[str, RestoreTest]) -> dict[str, RestoreTest]:
    """Test the repository whose turn it is; return the last test of each, by its `identity`."""
    numbers = {identity(DATABASES, each.repository): each.repository for each in found}
    # The failure of a repository that has left the cluster file would be reported for ever.
    kept = {name: each for name, each in earlier.items() if name in numbers}
    names = [name for name, number in numbers.items() if number in testable(found)]
    return restore_tests.run_next(names, kept, lambda name: restore_and_read(stanza, numbers[name]))


def testable(found: list[Listing]) -> list[int]:
    """Return the repositories that take turns. One that cannot be listed does too, and fails: it may have backups."""
    return [each.repository for each in found if each.backups or each.error not in EMPTY]


def restore_and_read(stanza: str, number: int) -> str:
    """Restore a repository's newest state, read all of it, and say what was there. Raises Failed."""
    committed = last_commit(stanza)
    backups = wait_for_wal(stanza, number, committed).backups
    database = databases()[stanza]
    questions = [word for pair in database.questions.items() for word in pair]
    publish = partial(record_test_result, stanza, number, backups[-1]["label"])
    copy = copy_of(stanza, "proof")
    with copy.temporary(backups[-1]["info"]["size"]) as folder, restore_tests.publishing_result(publish):
        restore_into(folder, stanza, "latest", "--repo", str(number))
        found = json.loads(run(database.program, "check", str(folder), *questions))
    until = restored_until(found["until"], backups)
    if until < committed:
        raise Failed(f"the restored data end at {utc(until)}, but there was a commit at {utc(committed)}")
    return f"{found['tables']} tables read, up to {utc(until)}"


def restored_until(last_replayed: float, backups: list[Info]) -> float:
    """Return up to when a copy is complete: its last commit, or the end of its backup when nobody wrote since."""
    return max(last_replayed, newest_end(backups))


def last_commit(stanza: str) -> float:
    """Return the time of the last commit that this replica has replayed; 0 if unknown. Raises Failed."""
    found = settings(DATABASES)[stanza]
    where = ("-h", found["pg1-socket-path"], "-p", found["pg1-port"], "-d", "template1")
    question = "SELECT coalesce(extract(epoch FROM pg_last_xact_replay_timestamp()), 0)"
    return float(run("psql", "-XqAt", *where, "-c", question, timeout_s=SQL_TIMEOUT_S))


def wait_for_wal(stanza: str, number: int, committed: float) -> Listing:
    """Wait until a repository has a backup, and the WAL up to a time; return what it has. Raises Failed."""
    for _ in polls(ARCHIVE_TIMEOUT_S, 5.0):
        found = list_repository(DATABASES, stanza, number)
        if found.backups and found.newest >= committed:
            return found
    why = found.error or f"it ends at {utc(found.newest)}, but there was a commit at {utc(committed)}"
    raise Failed(f"WAL does not reach the repository: {why}")
