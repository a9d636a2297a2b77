"""The parameters that a hot standby must not set lower than its primary. pg_control records their values."""

# The values are PostgreSQL's defaults.
STANDBY_LIMITS = {
    "max_connections": 100,
    "max_locks_per_transaction": 64,
    "max_prepared_transactions": 0,
    "max_wal_senders": 10,
    "max_worker_processes": 8,
}
