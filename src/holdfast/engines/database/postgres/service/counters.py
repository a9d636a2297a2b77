"""Read and advance the sequences of a server, after rows were lost. `host/counters.py` has the rules."""

import base64
import zlib
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace

from holdfast.host import records
from holdfast.host.counters import Counter, Mark, Marks, choose_used, describe_unreachable, merge_marks

from .key_query import SEQUENCE_COLUMNS
from .sessions import CONNECTABLE, NO_TEMPLATE

# Runs a psql script as the superuser, given a database's name and the script, and returns the output.
RunSql = Callable[[str, str], str]
# A sequence stays locked until the end of the transaction, and the server's lock table is small.
BATCH_SIZE = 200
# The dcs refuses a request above 1.5 MB. This limit is enough for about 50,000 sequences.
MAX_SAVED_BYTES = 700_000
# Prints a line for each sequence: its name in hexadecimal, OID, file, step, last possible value, whether it cycles,
# its current value, and whether that value was given out. A restart gives a sequence a new file. An unlogged one is
# printed without its file, because a crash restarts it in place.
#
# Only a query by name shows the value of an unused sequence. If the owner puts a view in its place meanwhile, the
# server refuses to run the view. It does run the functions in a table's indexes, so where clients can connect, the
# script must run as the owner. The names stay in the database's own encoding, which may have no conversion.
BY_NAME_QUERY = "SELECT %L, last_value, is_called FROM %s"
READ_SCRIPT = rf"""
SET restrict_nonsystem_relation_kind = 'view, foreign-table'; SET lock_timeout = '30s';
SET search_path = ''; SET quote_all_identifiers = off;
SELECT set_config('client_encoding', getdatabaseencoding(), false) \gset
WITH {SEQUENCE_COLUMNS}, column_limits (sequence, highest) AS (
    SELECT sequence, CASE coalesce(nullif(typbasetype, 0), atttypid)
        WHEN 'int2'::regtype THEN 32767 WHEN 'int4'::regtype THEN 2147483647
        -- The modifier of a numeric column holds its precision and its scale.
        WHEN 'numeric'::regtype THEN floor(10.0 ^ ((modifier >> 16) - (((modifier & 2047) # 1024) - 1024))) - 1 END
    FROM columns JOIN pg_attribute ON attrelid = relation AND pg_attribute.attnum = columns.attnum
        JOIN pg_type ON pg_type.oid = atttypid, LATERAL (SELECT nullif(greatest(atttypmod, typtypmod), -1) - 4) AS
        modifiers (modifier)
    UNION ALL
    -- A table that is partitioned by ranges of its id refuses ids beyond its last partition.
    SELECT sequence, CASE WHEN count(bound) = count(*) THEN max(bound::numeric) - 1 END
    FROM columns JOIN pg_partitioned_table ON partrelid = relation AND partstrat = 'r' AND partattrs[0] = attnum
        JOIN pg_inherits ON inhparent = relation JOIN pg_class ON pg_class.oid = inhrelid,
        substring(pg_get_expr(relpartbound, inhrelid) FROM $$ TO \('?(\d+)'?\)$$) AS bound
    GROUP BY sequence, relation
), limits AS (SELECT sequence, min(highest) AS highest FROM column_limits GROUP BY sequence)
SELECT format('{BY_NAME_QUERY}', concat_ws('|',
    encode(convert_to(seqrelid::regclass::text, getdatabaseencoding()), 'hex'), seqrelid,
    CASE relpersistence WHEN 'p' THEN relfilenode::text ELSE '' END, seqincrement,
    CASE WHEN seqincrement > 0 THEN least(seqmax, highest) ELSE greatest(seqmin, -highest) END, seqcycle),
    seqrelid::regclass, seqrelid)
FROM pg_sequence JOIN pg_class ON oid = seqrelid LEFT JOIN limits ON sequence = seqrelid
WHERE relpersistence <> 't' AND has_schema_privilege(relnamespace, 'USAGE')
    AND has_sequence_privilege(seqrelid, 'SELECT') \gexec
"""  # noqa: S608
# No replica is waited for: one that gets any later commit gets this one first.
SET_PREFIX = "SET synchronous_commit = local; SET lock_timeout = '30s';\n"
# The superuser's script where clients can connect. It reads by OID, which uses up one value of an unused sequence.
LIVE_READ_SCRIPT = SET_PREFIX + READ_SCRIPT.replace(
    BY_NAME_QUERY, "SELECT %L, coalesce(pg_sequence_last_value(%3$L), nextval(%3$L)), true"
)
SET_SQL = """SELECT count(setval(seqrelid, least(greatest(used, seqmin), seqmax)))
FROM (VALUES {}) AS counters (sequence, used) JOIN pg_sequence ON seqrelid = sequence::oid;
"""


@dataclass(frozen=True, slots=True)
class SavedMarks:
    """The marks of all sequences, which the dcs keeps from one restore to the next.

    ``restore`` identifies the restore for which they were read. Only for that one can they be exact.
    """

    restore: str = ""
    marks: dict[str, tuple[int, str]] = field(default_factory=dict)


def encode_marks(marks: Marks, restore: str = "") -> str:
    """Return the marks as a value for the dcs; "" if they are too many, so that every sequence gets the margin."""
    saved = SavedMarks(restore, {name: (mark.used, mark.generation) for name, mark in marks.items()})
    text = base64.b64encode(zlib.compress(records.to_json(saved).encode())).decode()
    return text if len(text) <= MAX_SAVED_BYTES else ""


def decode_marks(text: str, restore: str) -> Marks:
    """Return the marks in a value of `encode_marks`; none if it is empty or damaged."""
    try:
        saved = records.parse(SavedMarks, zlib.decompress(base64.b64decode(text)).decode())
    except (ValueError, zlib.error, records.MalformedError):
        return {}
    marks = {name: Mark(*values) for name, values in saved.marks.items()}
    return marks if saved.restore == restore else merge_marks(marks, ())


def list_databases(run_sql: RunSql) -> list[str]:
    """Return the databases that may have sequences. Raises HostError."""
    return run_sql("postgres", f"SELECT datname FROM pg_database WHERE {CONNECTABLE} AND {NO_TEMPLATE}").splitlines()  # noqa: S608


def read_counters(run_sql: RunSql, database: str, script: str = READ_SCRIPT) -> dict[int, Counter]:
    """Return a database's sequences, by OID. Raises HostError."""
    counters = {}
    for line in run_sql(database, script).splitlines():
        hex_name, oid, file, step, last, cycles, value, is_called = line.split("|")
        name = f"{database}.{bytes.fromhex(hex_name).decode(errors='backslashreplace')}"
        used = int(value) if is_called == "t" else int(value) - int(step)
        counters[int(oid)] = Counter(name, used, int(step), int(last), file, cycles == "t")
    return counters


def read_all_counters(run_sql: RunSql) -> list[Counter]:
    """Return the sequences of all databases. Raises HostError."""
    return [counter for name in list_databases(run_sql) for counter in read_counters(run_sql, name).values()]


def advance(
    run_sql: RunSql, database: str, counters: Mapping[int, Counter], marks: Marks, margin_count: int = 1
) -> list[Counter]:
    """Advance these sequences of a database past the lost ids, and return them as they are then. Raises HostError."""
    for warning in describe_unreachable(counters.values(), marks):
        print(warning)
    advanced = {
        oid: replace(counter, used=choose_used(counter, marks.get(counter.name), margin_count))
        for oid, counter in counters.items()
    }
    if rows := [f"({oid}, '{new.used}'::bigint)" for oid, new in advanced.items() if new != counters[oid]]:
        batches = (rows[start : start + BATCH_SIZE] for start in range(0, len(rows), BATCH_SIZE))
        statements = (SET_SQL.format(", ".join(batch)) for batch in batches)
        run_sql(database, SET_PREFIX + "".join(statements))
    return list(advanced.values())


def advance_all(run_sql: RunSql, marks: Marks, margin_count: int = 1, *, is_isolated: bool = False) -> Marks:
    """Advance the sequences of all databases past the lost ids, and return the new marks. Raises HostError.

    ``is_isolated`` means that no client can connect, so that it is safe to read the sequences by name.
    """
    read_script = READ_SCRIPT if is_isolated else LIVE_READ_SCRIPT
    counters: list[Counter] = []
    for database in list_databases(run_sql):
        counters += advance(run_sql, database, read_counters(run_sql, database, read_script), marks, margin_count)
    print(f"{len(counters)} sequences continue after the ids that were given out", flush=True)
    return merge_marks(marks, counters)
