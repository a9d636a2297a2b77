"""Estimate how long a migration blocks writes. All writes wait while Galera changes a schema on its members."""

from holdfast.core.contract.context import Context
from holdfast.core.contract.probes import Output, Probe, Reading, State, command
from holdfast.engines.database.mariadb.names import own_names

# The rate at which ALTER TABLE … MODIFY copies a table's file on a small server with two processors.
COPIED_BYTES_PER_S = 10 * 2**20
MAX_LISTED_TABLES = 3
_STALL_WARNING = (
    "while `before_release` changes a table, all writes of all applications wait, however long the change takes"
)


def migration_stall(context: Context, database: str) -> Probe:
    """Return a probe for a database's largest tables. It reads file sizes, because statistics are often stale."""
    query = f"""SELECT SUBSTRING_INDEX(NAME, '/', -1), FILE_SIZE FROM information_schema.INNODB_SYS_TABLESPACES
        WHERE SUBSTRING_INDEX(NAME, '/', 1) = '{database}' ORDER BY FILE_SIZE DESC LIMIT {MAX_LISTED_TABLES}"""  # noqa: S608
    return Probe(
        "largest tables",
        command(*own_names(context).client_argv("mariadb", "--batch", "--skip-column-names", "--execute", query)),
        read_stall_estimate,
    )


def read_stall_estimate(output: Output) -> Reading:
    """Parse lines of table name and size in bytes. The reading's reason estimates the time to alter each table."""
    if output.exit_code:
        return Reading(State.UNKNOWN, reason=f"{_STALL_WARNING}. The sizes of the tables are unknown")
    rows = (line.split("\t") for line in output.stdout.splitlines())
    sizes = [(name, int(size)) for name, size in rows]
    estimates = [
        f"{size / COPIED_BYTES_PER_S:.0f} s for {name} ({size // 2**20} MB)"
        for name, size in sizes
        if size >= COPIED_BYTES_PER_S
    ]
    duration = f"about {', '.join(estimates)}" if estimates else "less than a second for any table"
    return Reading(State.OK, reason=f"{_STALL_WARNING}. A change that copies a table takes {duration}")
