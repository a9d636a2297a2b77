"""The parameters that pg_control records, because a server in hot standby cannot have less of them."""

# With the value of each when no file names it.
LIMITS = {
    "max_connections": 100,
    "max_locks_per_transaction": 64,
    "max_prepared_transactions": 0,
    "max_wal_senders": 10,
    "max_worker_processes": 8,
}
