"""The restore test: galera-tool restore_test FACTS weekly|now

weekly  restore a backup beside the database, read all of it, and remove it. A leader with replicas skips this
now     start the unit of the weekly test, so that its resource limits apply, and print the result
"""

import sys
import time
from dataclasses import replace
from functools import partial
from pathlib import Path

from holdfast.host import restore_tests
from holdfast.host.errors import HostError
from holdfast.host.restore_tests import RestoreTest
from holdfast.host.waiting import polls

from .accounts import grant_patterns
from .archive import archive_binlogs, read_last_transaction
from .archive_progress import read_progress, update_progress
from .catalog import CatalogEntry, choose_base_backup, has_gap_after, without_newest_backup
from .facts import COPIES, NAMES, USER, GaleraFacts, read_facts_as_root
from .peers import fetch_state
from .restored_copy import recover, restored_copy_at, run_sql
from .roles import WRITER
from .session import identifier
from .state import RecoveryTarget
from .store import read_catalog, run_as_server_user, upload

UNIT, READER_USER = NAMES.test_unit, "holdfast_reader"
# How long to wait for missing binlog to be uploaded. The archive timer runs three times in this period.
GAP_TIMEOUT_S = 90.0


def list_results() -> list[tuple[str, RestoreTest]]:
    """Return the last test result of every repository, each with a phrase that names what was tested."""
    return [(f"the backup on {repository}", result) for repository, result in read_progress().test_results.items()]


def run_restore_test(facts: GaleraFacts) -> None:
    """Test the repository that is next in turn, and record the result."""
    started_at, state = time.time(), fetch_state(facts, facts.host)
    if state.read_only:
        print("the site in charge makes the backups, and tests them")
    elif state.role == WRITER and len(facts.members) > 1:
        print(restore_tests.ON_LEADER_MESSAGE)
    else:
        # Forget repositories that are no longer configured. Otherwise their last failure would be reported forever.
        earlier_results = {
            name: result for name, result in read_progress().test_results.items() if name in facts.repositories
        }
        catalog, errors = read_catalog(facts)
        # A repository that cannot be listed may have backups, so it gets its turn too, and fails.
        testable_repositories = sorted({*errors, *(entry.repository for entry in catalog if entry.is_full)})
        test = partial(restore_and_read, facts, state.cluster)
        update_progress(test_results=restore_tests.run_next_test(testable_repositories, earlier_results, test))
    restore_tests.print_results(list_results(), started_at)


def restore_and_read(facts: GaleraFacts, history: str, repository: str) -> str:
    """Restore a repository's newest state, read all of it, and return a summary. Raises HostError.

    ``history`` is the cluster UUID of the running database.
    """
    if not history:
        raise HostError("the database does not run on this host")
    last_committed = read_last_transaction()
    archive_binlogs(facts, history, relist=True)
    catalog = wait_for_catalog(facts, history, repository)
    # Tests run soon after the daily backup, when there is little binlog to replay. So every other test starts from
    # the previous backup, and replays a whole day.
    replay_next = read_progress().replay_next
    if repository in replay_next:
        catalog = list(without_newest_backup(catalog, history))
        update_progress(replay_next=replay_next - {repository})
    target = RecoveryTarget(history)
    base = choose_base_backup(catalog, target)
    publish = partial(record_test_result, facts, base)
    with (
        restored_copy_at(COPIES / "proof").restoring_temporarily(base.data_bytes) as folder,
        restore_tests.publishing_result(publish),
    ):
        last_restored = recover(facts, folder, target, catalog)
        socket = folder / "socket"
        if last_restored < last_committed:
            raise HostError(
                f"the restored data ends at transaction {last_restored}, but the database was at {last_committed}"
            )
        table_count = check_tables(socket)
        for database, query in facts.check_queries.items():
            answer = query_as_reader(socket, database, query)
            first_line = next(iter(answer.splitlines()), "")
            if first_line in ("", "0", "NULL"):
                raise HostError(f"in {database}, the query `{query}` returns {answer or 'nothing'}")
    if repository not in replay_next:
        update_progress(replay_next=replay_next | {repository})
    return f"{table_count} tables read, up to transaction {last_restored}"


def record_test_result(facts: GaleraFacts, backup: CatalogEntry, passed: bool) -> None:
    """Store the result of a test beside the backup. Raises HostError."""
    tags = (f"passed={'yes' if passed else 'no'}",)
    upload(facts, backup.repository, "test", backup.id, tags, "echo")


def wait_for_catalog(facts: GaleraFacts, history: str, repository: str) -> list[CatalogEntry]:
    """Return a repository's catalog. If binlog is missing after its newest backup, first wait for its upload.

    After a full state transfer this member lacks the earlier binlog, and so cannot upload it. The member that makes
    the backups has that binlog, and uploads it in its next run. Raises HostError.
    """
    for _ in polls(GAP_TIMEOUT_S, 10.0):
        all_entries, errors = read_catalog(facts)
        if repository in errors:
            raise HostError(errors[repository])
        # `choose_base_backup` avoids a backup with a fault, such as a failed restore test. A test must try such a
        # backup again, so the faults are cleared.
        catalog = [replace(entry, fault="") for entry in all_entries if entry.repository == repository]
        if not has_gap_after(catalog, choose_base_backup(catalog, RecoveryTarget(history))):
            break
    return catalog


def query_as_reader(socket: Path, database: str, query: str) -> str:
    """Query a copy as a user who may read only one database. Raises HostError.

    The query may use the application's views, which are untrusted code.
    """
    user = f"{READER_USER}@localhost"
    grant = f"GRANT SELECT, EXECUTE, SHOW VIEW ON {identifier(grant_patterns(database).database)}.* TO {user}"
    run_sql(socket, f"CREATE OR REPLACE USER {user} IDENTIFIED VIA unix_socket AS '{USER}'; {grant}")
    return run_sql(socket, f"USE {identifier(database)}; {query}", user=READER_USER)


def check_tables(socket: Path) -> int:
    """Check all rows and indexes of every table, and return the number of tables. Raises HostError."""
    stdout = run_as_server_user(
        "mariadb-check", "--no-defaults", f"--socket={socket}", "--all-databases", "--extended"
    )
    # A table's line begins with DATABASE.TABLE. It ends with "OK", or with a note that the engine does not "support
    # check".
    lines = [line for line in stdout.splitlines() if "." in line.partition(" ")[0]]
    if failures := [line for line in lines if not line.endswith(("OK", "support check"))]:
        raise HostError("; ".join(failures[:3]))
    return len(lines)


if __name__ == "__main__":
    if sys.argv[2] == "now":
        sys.exit(0 if restore_tests.run_test_unit(UNIT, list_results) else 1)
    # A failed test does not fail the unit, because the health check reports the recorded result and its reason.
    # The unit fails only if there is no result at all.
    run_restore_test(read_facts_as_root(sys.argv[1]))
