"""The settings that our sessions start with, as PGOPTIONS. They win over ALTER DATABASE and ALTER ROLE … SET.

The owner of a database can give every session in it any setting that a user may change. SET comes too late.
"""

_FOR_ALL = (
    # Where a quoted text ends, for psql and for the server.
    "client_encoding=UTF8",
    "standard_conforming_strings=on",
    "backslash_quote=safe_encoding",
    # Whether a session begins, and may do its work.
    "local_preload_libraries=",
    "exit_on_error=off",
    "restrict_nonsystem_relation_kind=",
    "client_min_messages=notice",
    "statement_timeout=0",
    "lock_timeout=0",
    "transaction_timeout=0",
    "idle_session_timeout=0",
    "idle_in_transaction_session_timeout=0",
    "default_transaction_read_only=off",
    r"default_transaction_isolation=read\ committed",
    "default_tablespace=",
    "temp_tablespaces=",
    "default_table_access_method=heap",
)
_FOR_SUPERUSER = (
    # Otherwise a user's function of the same name wins where its arguments fit better.
    "search_path=",
    "role=none",
    # What a statement means, and how its answer is written.
    "array_nulls=on",
    "transform_null_equals=off",
    "quote_all_identifiers=off",
    "xmloption=content",
    "plpgsql.extra_errors=none",
    "DateStyle=ISO,MDY",
    "IntervalStyle=postgres",
    "extra_float_digits=1",
    "bytea_output=hex",
    # With low costs for these, a look at the catalogue is slow.
    "jit=off",
    "debug_parallel_query=off",
)
OWNER_SESSION = " ".join(f"-c {each}" for each in _FOR_ALL)
SAFE_SESSION = " ".join(f"-c {each}" for each in (*_FOR_ALL, *_FOR_SUPERUSER))
