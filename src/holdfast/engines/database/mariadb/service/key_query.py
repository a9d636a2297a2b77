"""The query that finds the three AUTO_INCREMENT columns that are closest to running out of values."""

# Each row has a column's `name`, the used `share` of its range, and the number of values `left`, in the format that
# `database_inspection.py` reads. `last` is the largest value of the column's type: 2**7 - 1 for a tinyint, and so on,
# with one more bit if the type is unsigned. DISTINCT makes the server read each information_schema view only once.
KEYS_QUERY = """SELECT JSON_ARRAY('key', JSON_OBJECT('name', CONCAT_WS('.', TABLE_SCHEMA, TABLE_NAME, COLUMN_NAME),
        'share', (AUTO_INCREMENT - 1) / last, 'left', last - (AUTO_INCREMENT - 1)))
    FROM (SELECT DISTINCT TABLE_SCHEMA, TABLE_NAME, AUTO_INCREMENT FROM information_schema.TABLES
        WHERE TABLE_SCHEMA NOT IN ('mysql', 'sys', 'information_schema', 'performance_schema') AND AUTO_INCREMENT > 1
    ) AS counters JOIN (SELECT DISTINCT TABLE_SCHEMA, TABLE_NAME, COLUMN_NAME,
            POW(2, ELT(FIELD(DATA_TYPE, 'tinyint', 'smallint', 'mediumint', 'int', 'bigint'), 7, 15, 23, 31, 63)
                + (COLUMN_TYPE LIKE '%unsigned%')) - 1 AS last
        FROM information_schema.COLUMNS WHERE EXTRA LIKE '%auto_increment%'
            AND TABLE_SCHEMA NOT IN ('mysql', 'sys', 'information_schema', 'performance_schema')
    ) AS ranges USING (TABLE_SCHEMA, TABLE_NAME)
    WHERE last IS NOT NULL ORDER BY AUTO_INCREMENT / last DESC LIMIT 3"""
