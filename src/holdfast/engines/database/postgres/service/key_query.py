"""The psql script that measures how close each sequence of a database is to running out of values."""

# Table expressions that end with `columns`: the columns that each sequence fills, and the foreign keys to them.
SEQUENCE_COLUMNS = """filled (sequence, relation, attnum) AS (
    SELECT objid, refobjid, refobjsubid FROM pg_depend WHERE classid = 'pg_class'::regclass AND deptype = 'i'
    UNION ALL
    SELECT refobjid, adrelid, adnum FROM pg_depend JOIN pg_attrdef ON oid = objid
    WHERE classid = 'pg_attrdef'::regclass AND refclassid = 'pg_class'::regclass AND refobjsubid = 0
), columns AS (
    SELECT *, false AS is_reference FROM filled
    UNION ALL
    SELECT sequence, conrelid, conkey[array_position(confkey, attnum::int2)], true
    FROM filled JOIN pg_constraint ON confrelid = relation AND attnum = ANY (confkey)
)"""
# Prints a JSON row ["key", {"name": …, "share": …, "left": …}] for each of the sequences that are closest to their
# end. "share" is the used fraction of the sequence's range, and "left" is the number of remaining values.
#
# The range is limited by the sequence's own maximum, and by the type of every column that stores its values. Those
# are the columns that the sequence fills, and the foreign keys that refer to them.
#
# Reading a sequence locks it until the end of the transaction. The sequences are therefore read in batches of 200,
# so that the server's lock table cannot overflow.
KEYS_SCRIPT = rf"""
WITH {SEQUENCE_COLUMNS}, ranges AS (
    SELECT DISTINCT ON (seqrelid) seqrelid, seqstart, seqincrement,
        coalesce(relation::regclass || '.' || attname, seqrelid::regclass::text) AS name,
        CASE WHEN seqincrement > 0 THEN least(seqmax, type_max) ELSE greatest(seqmin, -type_max - 1) END AS last
    FROM pg_sequence JOIN pg_class ON oid = seqrelid LEFT JOIN columns ON sequence = seqrelid
        LEFT JOIN pg_attribute ON attrelid = relation AND pg_attribute.attnum = columns.attnum
        LEFT JOIN (VALUES ('int2'::regtype, 32767), ('int4', 2147483647)) AS types (type, type_max) ON type = atttypid
    WHERE NOT seqcycle AND relpersistence <> 't' ORDER BY seqrelid, type_max, is_reference
)
SELECT format($$SELECT jsonb_build_array('key', jsonb_build_object(
        'name', current_database() || '.' || name, 'share', share, 'left', floor((last - value) / step)))
    FROM (VALUES %s) AS ranges (sequence, name, first, last, step), pg_sequence_last_value(sequence) AS value,
        round((value - first) / nullif(last - first, 0), 9) AS share
    WHERE share IS NOT NULL ORDER BY share DESC LIMIT 3$$,
    string_agg(format('(%s::oid, %L, %s::numeric, %s::numeric, %s)',
        seqrelid, regexp_replace(name, '^public\.', ''), seqstart, last, seqincrement), ', '))
FROM (SELECT *, row_number() OVER () / 200 AS batch FROM ranges) AS numbered GROUP BY batch \gexec
"""  # noqa: S608
