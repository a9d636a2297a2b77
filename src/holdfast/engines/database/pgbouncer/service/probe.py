"""Ask a pooler for its sessions, and look for state that transactions have left in them."""

import csv
from pathlib import Path

from holdfast.host import records
from holdfast.host.collectors import Data
from holdfast.host.waiting import FOREVER

from .console import PoolerSettings, ask_console, query_as_application

# Each use of this statement is a new transaction, so whatever it finds has outlived an earlier one. Only a session
# itself can see most of this. PgBouncer restores the first six settings for each client; the others change no result.
SESSION_STATE_SQL = """
SELECT 'advisory locks' FROM pg_catalog.pg_locks WHERE locktype = 'advisory' AND pid = pg_catalog.pg_backend_pid()
UNION SELECT 'LISTEN' FROM pg_catalog.pg_listening_channels()
UNION SELECT 'temporary tables' FROM pg_catalog.pg_depend
    WHERE refclassid = 'pg_catalog.pg_namespace'::regclass AND refobjid = pg_catalog.pg_my_temp_schema()
UNION SELECT 'held cursors' FROM pg_catalog.pg_cursors WHERE is_holdable
UNION SELECT 'PREPARE' FROM pg_catalog.pg_prepared_statements WHERE from_sql
UNION SELECT 'SET ROLE' WHERE current_user <> current_catalog
UNION SELECT 'SET ' || name FROM pg_catalog.pg_settings WHERE source = 'session' AND setting <> reset_val
    AND name NOT IN ('application_name', 'client_encoding', 'DateStyle', 'IntervalStyle', 'TimeZone',
        'standard_conforming_strings', 'client_min_messages', 'extra_float_digits');
"""


def collect(settings_file: str) -> Data:
    """Return the numbers of clients and of waiting ones, and the kinds of state in the idle sessions."""
    settings = records.read(PoolerSettings, Path(settings_file))
    result = ask_console(settings, "SHOW POOLS;", FOREVER)
    if not result.ok:
        return {"error": result.failure}
    pools = [pool for pool in csv.DictReader(result.stdout.splitlines()) if pool["database"] == settings.database]
    session_state = []
    own_pools = (pool for pool in pools if pool["user"] == settings.login)
    # The pooler uses its idle sessions in turn. It has none while it is paused or busy, so the probe does not queue.
    if idle_count := sum(int(pool["sv_idle"]) + int(pool["sv_used"]) for pool in own_pools):
        found = query_as_application(settings, settings.port, SESSION_STATE_SQL * idle_count, FOREVER)
        session_state = sorted(set(found.stdout.splitlines()))
    return {
        "clients": sum(int(pool["cl_active"]) for pool in pools),
        "waiting": sum(int(pool["cl_waiting"]) for pool in pools),
        "session_state": session_state,
    }
