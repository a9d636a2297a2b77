"""Read and advance AUTO_INCREMENT counters and sequences, after rows were lost. `host/counters.py` has the rules.

MariaDB does not record that a table was truncated, which restarts its counter. So no mark is exact, and every counter
also skips the margin.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace

from holdfast.core.contract.thresholds import DATA_TIMEOUT_S
from holdfast.host.counters import Counter, Marks, choose_used, describe_unreachable

from .session import TRANSIENT_ERRORS, Session, SqlError, identifier, quoted

# The binary digits of the largest whole number up to which a signed column can count.
_BITS = {"tinyint": 7, "smallint": 15, "mediumint": 23, "int": 31, "bigint": 63, "float": 24, "double": 53}
_NOT_SYSTEM = "TABLE_SCHEMA NOT IN ('mysql', 'sys', 'information_schema', 'performance_schema')"
# These views are joined in Python, because the server would ignore the case of names.
_TABLES = """SELECT TABLE_SCHEMA, TABLE_NAME, TABLE_TYPE, AUTO_INCREMENT FROM information_schema.TABLES
    WHERE {} AND (TABLE_TYPE = 'SEQUENCE' OR AUTO_INCREMENT IS NOT NULL)"""
_COLUMNS = """SELECT TABLE_SCHEMA, TABLE_NAME, COLUMN_NAME, DATA_TYPE, COLUMN_TYPE LIKE '%unsigned%',
    NUMERIC_PRECISION - NUMERIC_SCALE, IF(EXTRA LIKE '%auto_increment%', '', COLUMN_DEFAULT)
    FROM information_schema.COLUMNS WHERE {} AND (EXTRA LIKE '%auto_increment%' OR COLUMN_DEFAULT LIKE 'nextval(%')"""
_PARTITIONS = """SELECT TABLE_SCHEMA, TABLE_NAME, PARTITION_EXPRESSION, PARTITION_DESCRIPTION
    FROM information_schema.PARTITIONS WHERE {} AND PARTITION_METHOD LIKE 'RANGE%'
    ORDER BY PARTITION_ORDINAL_POSITION"""
_SEQUENCE = "SELECT next_not_cached_value, increment, minimum_value, maximum_value FROM {}"


@dataclass(frozen=True, slots=True)
class AlterableCounter(Counter):
    """A counter that is named as in SQL. Followed by a number, ``statement`` makes that its next value."""

    statement: str = ""


def read_counters(
    session: Session, database: str = "", table: str = "", *, is_live: bool = False
) -> list[AlterableCounter]:
    """Return the counters of a table, of a database, or of all databases. Raises HostError.

    While applications can change the schema (``is_live``), sequences are left out. They must be read by name, so an
    application could make this session run its view instead.
    """
    condition = f"TABLE_SCHEMA = {quoted(database)}" if database else _NOT_SYSTEM
    highest_values = read_highest_values(session, condition)
    counters = []
    for schema, table_name, kind, next_value in session.rows(_TABLES.format(condition), DATA_TIMEOUT_S):
        name = identifier(schema, table_name)
        if table not in ("", table_name):
            continue
        if kind == "SEQUENCE" and not is_live:
            try:
                counters.append(read_sequence(session, name, highest_values.get(f"nextval({name})")))
            except SqlError as error:
                if error.code in TRANSIENT_ERRORS:
                    raise
                print(f"ids may be given twice, because {name} cannot be read: {error}")
        elif kind != "SEQUENCE" and name in highest_values:
            used, statement = max(int(next_value) - 1, 0), f"ALTER TABLE {name} AUTO_INCREMENT ="
            counters.append(AlterableCounter(name, used, 1, highest_values[name], statement=statement))
    return counters


def read_highest_values(session: Session, condition: str) -> Mapping[str, int]:
    """Return the highest id that columns can store, by their table, or by the default that calls their sequence."""
    # The last partition comes last, so the dictionary keeps its bound.
    partitions = session.rows(_PARTITIONS.format(condition), DATA_TIMEOUT_S)
    bounds = {(schema, table, expression): bound for schema, table, expression, bound in partitions}
    highest_values: dict[str, int] = {}
    for row in session.rows(_COLUMNS.format(condition), DATA_TIMEOUT_S):
        schema, table, column, data_type, is_unsigned, digits, default = row
        if data_type == "decimal":
            highest = 10 ** int(digits) - 1
        elif data_type in _BITS:
            highest = 2 ** (_BITS[data_type] + (is_unsigned == "1" and data_type.endswith("int"))) - 1
        else:
            continue
        # A table that is partitioned by ranges of its id refuses ids beyond its last partition.
        if (bound := bounds.get((schema, table, identifier(column)), "")).isdecimal():
            highest = min(highest, int(bound) - 1)
        source = default or identifier(schema, table)
        highest_values[source] = min(highest, highest_values.get(source, highest))
    return highest_values


def read_sequence(session: Session, name: str, column_limit: int | None) -> AlterableCounter:
    """Return a sequence, whose columns store values up to ``column_limit``. Raises HostError."""
    (row,) = session.rows(_SEQUENCE.format(name), DATA_TIMEOUT_S)
    next_value, increment, lowest, highest = map(int, row)
    if column_limit is not None:
        lowest, highest = max(lowest, -column_limit), min(highest, column_limit)
    # With an increment of 0, each member of the cluster takes its own values, counting up.
    step = increment or 1
    # Galera refuses the statement unless it repeats one of these clauses, of which every sequence there has one.
    statement = f"ALTER SEQUENCE {name} {'NOCACHE' if increment else 'INCREMENT BY 0'} RESTART WITH"
    return AlterableCounter(name, next_value - step, step, highest if step > 0 else lowest, statement=statement)


def advance(
    session: Session, counters: Sequence[AlterableCounter], marks: Marks, margin_count: int = 1
) -> list[Counter]:
    """Advance counters past the lost ids, and return them as they are then. Raises HostError."""
    for warning in describe_unreachable(counters, marks):
        print(warning)
    session.query("SET system_versioning_alter_history = KEEP")
    advanced: list[Counter] = []
    for counter in counters:
        used = choose_used(counter, marks.get(counter.name), margin_count)
        if used != counter.used:
            run_unless_damaged(session, f"{counter.statement} {used + counter.step}")
        advanced.append(replace(counter, used=used))
    return advanced


def run_unless_damaged(session: Session, statement: str) -> None:
    """Run a statement; only report it if the server refuses the table. One table must not keep the database down."""
    try:
        session.query(statement, DATA_TIMEOUT_S)
    except SqlError as error:
        if error.code in TRANSIENT_ERRORS:
            raise
        print(f"ids may be given twice, because this statement has failed: {statement}: {error}")


def advance_all(session: Session, marks: Marks, margin_count: int = 1) -> list[Counter]:
    """Advance all counters of a server that no application can change. See `advance`."""
    counters = advance(session, read_counters(session), marks, margin_count)
    print(f"{len(counters)} counters continue after the ids that were given out", flush=True)
    return counters
