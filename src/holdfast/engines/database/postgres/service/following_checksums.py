"""Compare a table on the old server with its replicated copy, without locks and while the table is being written to.

Rows are grouped by the hash of their key, and each group has a checksum. The table and its copy are read at almost
the same moment, so only a few groups differ because of changes that are not replicated yet. The differing groups are
split into smaller groups and compared again, until each group is a single row. A row counts as correct if both
servers agree on it, or if its copy changes between two passes, which shows that replication is updating it.
"""
# ruff: noqa: S608

from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass

from holdfast.engines.database.postgres.dump_schemas import RELATIONS
from holdfast.engines.database.postgres.quoting import quote_identifier

from .following_source import KEY_COLUMNS

# One bit mask for each pass. A row's group is the hash of its key ANDed with the mask, so more bits make smaller
# groups. With 63 bits, a group is a single row.
GROUP_MASKS = tuple(2**bits - 1 for bits in (10, 17, 63, 63, 63, 63))
# If more groups than this differ, replication lag cannot be the cause, and the comparison stops. This also limits
# the use of memory.
MAX_DIFFERING_GROUPS = 10_000
_COLUMNS = "SELECT attname FROM pg_attribute WHERE attrelid = relation.oid AND attnum > 0 AND NOT attisdropped"
TABLES_SQL = f"""SELECT coalesce(json_agg(json_build_object('name', name, 'columns', ARRAY({_COLUMNS}),
    'key', ARRAY({_COLUMNS} AND attnum = ANY ({KEY_COLUMNS}))) ORDER BY name), '[]')
FROM {RELATIONS} WHERE relkind = 'r';"""

# The checksum of each group, by group number.
Checksums = Mapping[int, str]


@dataclass(frozen=True, slots=True)
class Table:
    """A table's quoted and qualified name, its columns, and the columns of its key, if it has one."""

    name: str
    columns: Sequence[str]
    key: Sequence[str]


def _build_hash_sql(columns: Sequence[str]) -> str:
    row_text = f"ROW({', '.join(map(quote_identifier, columns))})::text"
    return f"('x' || left(md5(convert_to({row_text}, 'UTF8')), 16))::bit(64)::bigint"


def _build_checksums_sql(table: Table, mask: int, previous_mask: int, previous_groups: Collection[int]) -> str:
    """Return the query that computes a checksum for each group of rows. The order of the rows does not matter.

    Only the rows in ``previous_groups`` are read. In the first pass ``previous_mask`` is 0, and all rows are read.
    """
    key_hash = _build_hash_sql(table.key or table.columns)
    groups = ",".join(map(str, previous_groups))
    return f"""SELECT coalesce(json_object_agg(number, checksum), '{{}}') FROM (
        SELECT {key_hash} & {mask}, count(*) || ' ' || sum({_build_hash_sql(table.columns)}) FROM ONLY {table.name}
        WHERE {previous_mask} = 0 OR {key_hash} & {previous_mask} = ANY ('{{{groups}}}'::bigint[])
        GROUP BY 1) AS groups (number, checksum);"""


def count_differences(
    table: Table, read_both: Callable[[str], tuple[Checksums, Checksums]], catch_up: Callable[[], None]
) -> int:
    """Return a lower bound for the number of rows that differ; 0 if the table and its copy are equal.

    ``read_both`` runs a query on the old and the new server at the same time. ``catch_up`` waits until the new server
    has applied all changes that the old server has committed so far.
    """
    previous_mask = 0
    differing_groups: set[int] = set()
    previous_copy: Checksums = {}
    for mask in GROUP_MASKS:
        original, copy = read_both(_build_checksums_sql(table, mask, previous_mask, differing_groups))
        differing_groups = {group for group in {*original, *copy} if original.get(group) != copy.get(group)}
        if mask == previous_mask:
            # Disregard the rows that replication has updated since the previous pass.
            differing_groups = {group for group in differing_groups if copy.get(group) == previous_copy.get(group)}
        if not differing_groups or len(differing_groups) > MAX_DIFFERING_GROUPS:
            break
        previous_mask, previous_copy = mask, copy
        catch_up()
    return len(differing_groups)
