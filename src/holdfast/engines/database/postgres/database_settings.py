"""Queries for the properties of a database that pg_dump omits, although they change the answers to queries."""
# ruff: noqa: S608

# The value of the option `collation` that means the cluster's own sort order.
CODE_POINT_ORDER = "C.UTF-8"
# The settings that go with the data. Others concern speed or safety, and are the cluster's own.
PORTABLE_SETTINGS = (
    "search_path|timezone|timezone_abbreviations|datestyle|intervalstyle|client_encoding|bytea_output|"
    "extra_float_digits|default_text_search_config|standard_conforming_strings|backslash_quote|array_nulls|"
    "transform_null_equals|xmloption|xmlbinary|default_transaction_isolation"
)
# Converts the setting ``name`` with the text ``value`` to the literals that follow TO in a SET statement.
VALUE_AS_SQL = """CASE WHEN lower(name) <> 'search_path' THEN quote_literal(value) ELSE coalesce((
    SELECT string_agg(quote_literal(coalesce(replace(item[1], '""', '"'), lower(item[2]))), ', ')
    FROM regexp_matches(value, '"((?:[^"]|"")*)"|([^,[:space:]]+)', 'g') AS item), quote_literal('')) END"""
# The settings that ALTER DATABASE and ALTER ROLE have made for sessions in this database.
STORED_SETTINGS = """pg_db_role_setting JOIN pg_database ON datname = current_database()
    AND setdatabase IN (0, pg_database.oid), unnest(setconfig) AS setting,
    split_part(setting, '=', 1) AS name, substr(setting, length(name) + 2) AS value"""
# Generates the psql statements that give another database the settings which this database's owner has here.
COPY_SETTINGS_QUERY = f"""SELECT format('ALTER DATABASE :"DBNAME" SET %I TO %s;', name, {VALUE_AS_SQL})
    FROM {STORED_SETTINGS} WHERE setrole IN (0, datdba) AND name ~* '^({PORTABLE_SETTINGS})$'
    ORDER BY setrole, setdatabase"""
# The CREATE DATABASE options for a copy of the database :'name'; no row if the defaults will do. The text of a
# SQL_ASCII database cannot be converted.
LOCALE_OPTIONS_QUERY = """
SELECT CASE WHEN datlocprovider = 'i' THEN format('LOCALE_PROVIDER icu ICU_LOCALE %L', datlocale)
    ELSE format('ENCODING SQL_ASCII LOCALE_PROVIDER libc LC_COLLATE %L LC_CTYPE %L', datcollate, datctype) END
FROM pg_database WHERE datname = :'name' AND (datlocprovider = 'i' OR pg_encoding_to_char(encoding) = 'SQL_ASCII');
"""
