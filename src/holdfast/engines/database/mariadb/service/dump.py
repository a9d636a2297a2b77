"""Dump one database from the backups: galera-tool dump FACTS TARGET DATABASE

TARGET is a `state.RecoveryTarget` as JSON. The dump is taken from a temporary copy that is recovered to that target.
The running server is not used.
"""

import sys
from contextlib import redirect_stdout

from holdfast.core.contract.thresholds import DATA_TIMEOUT_S
from holdfast.host import commands, records
from holdfast.host.restored_copies import begin_dump

from .catalog import choose_base_backup
from .facts import COPIES, GaleraFacts, read_facts_as_root
from .restored_copy import build_dump_command, run_sql, temporary_copy
from .state import RecoveryTarget
from .store import read_catalog


def dump(facts: GaleraFacts, target: RecoveryTarget, database: str) -> None:
    """Recover a copy, and print a dump of one of its databases, without scheduled events. Raises HostError."""
    catalog, _ = read_catalog(facts, target.folder)
    begin_dump(COPIES, choose_base_backup(catalog, target).data_bytes)
    # Standard output is reserved for the dump, so progress messages go to standard error.
    dump_stream = sys.stdout
    with redirect_stdout(sys.stderr), temporary_copy(facts, "dump", target, catalog) as socket:
        # The dump must set the database's default collation, which an import may have changed. Otherwise tables that
        # are created later would get another collation, and could not be joined with the dumped ones.
        collation = run_sql(socket, f"USE `{database}`; SELECT @@collation_database")
        print(f"ALTER DATABASE `{database}` COLLATE {collation};", file=dump_stream, flush=True)
        argv = build_dump_command(socket, "--routines", "--skip-lock-tables", "--hex-blob", "--", database)
        commands.output(argv, DATA_TIMEOUT_S, stdout=dump_stream, cwd="/")


if __name__ == "__main__":
    dump(read_facts_as_root(sys.argv[1]), records.parse(RecoveryTarget, sys.argv[2]), sys.argv[3])
