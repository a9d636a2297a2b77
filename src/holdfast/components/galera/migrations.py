"""What a migration will cost: Galera makes a schema change on all members at once, and no write ends meanwhile."""

from holdfast.model.probes import Output, Probe, Reading, State

# ALTER TABLE … MODIFY copies so much of a table's file a second, on a small server with two processors.
COPIED_BYTES_PER_S = 10 * 2**20
MOST_NAMED = 3
_STOPS = "before_release: while it changes a table, all writes of all applications wait, and nothing aborts it"


def migration_stall(database: str) -> Probe:
    """Ask for the largest tables of a database, by their files: statistics lag behind."""
    largest = f"""SELECT SUBSTRING_INDEX(NAME, '/', -1), FILE_SIZE FROM information_schema.INNODB_SYS_TABLESPACES
        WHERE SUBSTRING_INDEX(NAME, '/', 1) = '{database}' ORDER BY FILE_SIZE DESC LIMIT {MOST_NAMED}"""  # noqa: S608
    return Probe("largest tables", ("mariadb", "--batch", "--skip-column-names", "--execute", largest), read_stall)


def read_stall(output: Output) -> Reading:
    """Read a name and a size (bytes) in each line; the reason says what changing those tables would take."""
    if output.exit_code:
        return Reading(State.UNKNOWN, reason=f"{_STOPS}. The sizes of the tables are unknown")
    sizes = [(name, int(size)) for name, size in (line.split("\t") for line in output.stdout.splitlines())]
    slow = [
        f"{size / COPIED_BYTES_PER_S:.0f} s for {name} ({size // 2**20} MB)"
        for name, size in sizes
        if size >= COPIED_BYTES_PER_S
    ]
    takes = f"about {', '.join(slow)}" if slow else "less than a second for any table"
    return Reading(State.OK, reason=f"{_STOPS}. A change that copies a table takes {takes}")
