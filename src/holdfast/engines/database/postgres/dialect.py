"""The SQL that test clients run on PostgreSQL during a drill, which is a test that injects a fault under load."""

from holdfast.core.contract.sql import SqlDialect

_SCHEMA = "holdfast_drill"

DIALECT = SqlDialect(
    driver="psycopg",
    # Server-side timeouts, so that a disconnected client does not hold its locks for long. No timeout interrupts
    # a commit that waits for a synchronous standby.
    settings=(
        ("search_path", _SCHEMA),
        ("statement_timeout", "20s"),
        ("lock_timeout", "5s"),
        ("idle_in_transaction_session_timeout", "10s"),
    ),
    create=(f"CREATE SCHEMA {_SCHEMA}",),
    drop=(f"DROP SCHEMA IF EXISTS {_SCHEMA} CASCADE",),
    position="SELECT pg_current_wal_lsn()::text",
    has_replayed="SELECT NOT pg_is_in_recovery() OR pg_last_wal_replay_lsn() >= %s::pg_lsn",
    # The insert returns the server's timeline, taken from the name of the current WAL file, because the
    # control file lags behind after a promotion.
    insert="""
    INSERT INTO ledger VALUES (%s, %s, %s)
    RETURNING ('x' || substr(pg_walfile_name(pg_current_wal_lsn()), 1, 8))::bit(32)::int, host(inet_server_addr())
""",
    keys="""
    SELECT coalesce(string_agg(run || '/' || session || '/' || seq, ' '), ''), host(inet_server_addr()) FROM ledger
""",
    compare_and_set="UPDATE register SET v = %s, ver = ver + 1 WHERE k = %s AND v = %s RETURNING ver",
    begin_read="BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY",
    balances="SELECT balance, host(inet_server_addr()) FROM account ORDER BY id",
)
