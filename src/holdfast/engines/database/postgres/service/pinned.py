"""The system user and the settings (PGOPTIONS) with which Holdfast opens its sessions.

With ALTER DATABASE or ALTER ROLE, a database's owner can preset parameters for all sessions in that database.
A malicious or careless owner could thereby break or subvert Holdfast's sessions, so PGOPTIONS overrides those values.
A SET statement would come too late, because some parameters affect how a session starts and how its statements
are parsed.
"""

# A command prefix that runs the command as the server's system user.
AS_POSTGRES = ("setpriv", "--reuid=postgres", "--regid=postgres", "--init-groups")
_COMMON_SETTINGS = (
    # These determine where a quoted string ends, for psql and for the server.
    "client_encoding=UTF8",
    "standard_conforming_strings=on",
    "backslash_quote=safe_encoding",
    # Other values of these parameters could keep a session from starting or from doing its work.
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
_SUPERUSER_SETTINGS = (
    # The search path is empty. Otherwise a user's function could be called instead of a built-in one of the same
    # name, because PostgreSQL picks the function whose argument types match best.
    "search_path=",
    "role=none",
    # These affect the meaning of statements and the format of results.
    "array_nulls=on",
    "transform_null_equals=off",
    "quote_all_identifiers=off",
    "xmloption=content",
    "plpgsql.extra_errors=none",
    "DateStyle=ISO,MDY",
    "IntervalStyle=postgres",
    "extra_float_digits=1",
    "bytea_output=hex",
    # If the owner has lowered the planner's cost thresholds, these features make catalogue queries slow.
    "jit=off",
    "debug_parallel_query=off",
)
OWNER_SESSION = " ".join(f"-c {setting}" for setting in _COMMON_SETTINGS)
SUPERUSER_SESSION = " ".join(f"-c {setting}" for setting in (*_COMMON_SETTINGS, *_SUPERUSER_SETTINGS))
