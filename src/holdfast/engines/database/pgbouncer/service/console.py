"""Run a command of a pooler's console: pooler-console SETTINGS COMMAND

The command `renew` is Holdfast's own: see `PooledSqlTerms`. This module also runs psql with the login of the
pooler's application.
"""

import csv
import os
import sys
from dataclasses import dataclass, field
from pathlib import Path

from holdfast.host import commands, records
from holdfast.host.errors import HostError

TIMEOUT_S = 5.0
STALE_MESSAGE = "a prepared statement has other columns now"
# Fails with `STALE_MESSAGE` if a statement of this session would now return other columns. It runs none of them.
FIND_STALE_SQL = """
DO $$ DECLARE kept record; types regtype[]; BEGIN
    SET LOCAL lock_timeout = '1s';
    FOR kept IN SELECT * FROM pg_catalog.pg_prepared_statements WHERE NOT from_sql AND result_types IS NOT NULL LOOP
        BEGIN
            EXECUTE format('PREPARE holdfast_trial %s AS %s',
                '(' || nullif(array_to_string(kept.parameter_types, ','), '') || ')', kept.statement);
        EXCEPTION WHEN OTHERS THEN CONTINUE;
        END;
        SELECT result_types INTO types FROM pg_catalog.pg_prepared_statements WHERE name = 'holdfast_trial';
        EXECUTE 'DEALLOCATE holdfast_trial';
        IF types IS DISTINCT FROM kept.result_types THEN RAISE 'a prepared statement has other columns now'; END IF;
    END LOOP;
END $$;
"""


@dataclass(frozen=True, slots=True)
class PoolerSettings:
    """The settings of one pooler.

    - ``port``, ``router_port``: the pooler's port, and that of the route to the leader.
    - ``database``, ``login``, ``password``: the application's account.
    """

    psql: str
    system_user: str
    config_dir: str
    run_dir: str
    port: int
    router_port: int
    database: str
    login: str
    password: str = field(repr=False)


def console_argv(settings: PoolerSettings) -> tuple[str, ...]:
    """Return the command that runs its input in PgBouncer's console. The output is CSV with a header."""
    conninfo = f"host={settings.run_dir} port={settings.port} user=pgbouncer dbname=pgbouncer"
    return _psql_argv(settings, "--csv", "-d", conninfo)


def ask_console(settings: PoolerSettings, command: str, timeout_s: float) -> commands.Result:
    """Run one command in PgBouncer's console."""
    return commands.run(console_argv(settings), timeout_s, stdin_data=command, env={}, cwd="/")


def query_as_application(settings: PoolerSettings, port: int, text: str, timeout_s: float) -> commands.Result:
    """Run statements through a local port. The output has one line for each row."""
    tls = f"sslmode=verify-full sslrootcert={settings.config_dir}/servers.crt"
    conninfo = f"host=127.0.0.1 port={port} user={settings.login} dbname={settings.database} {tls}"
    argv = _psql_argv(settings, "-At", "-d", conninfo)
    return commands.run(argv, timeout_s, stdin_data=text, env={"PGPASSWORD": settings.password}, cwd="/")


def renew(settings: PoolerSettings) -> bool:
    """Replace all sessions, and return whether a stale statement was found in them. Raises HostError."""
    servers = csv.DictReader(ask_console(settings, "SHOW SERVERS;", TIMEOUT_S).stdout_or_raise().splitlines())
    idle_count = sum(server["state"] in ("idle", "used") for server in servers)
    # The pooler uses its idle sessions in turn. A busy one has none, and gives whichever is free first.
    search = query_as_application(settings, settings.port, FIND_STALE_SQL * max(idle_count, 1), 2 * TIMEOUT_S)
    ask_console(settings, "RECONNECT;", TIMEOUT_S).stdout_or_raise()
    if STALE_MESSAGE in search.stderr:
        return True
    search.stdout_or_raise()
    return False


def _psql_argv(settings: PoolerSettings, *options: str) -> tuple[str, ...]:
    user = settings.system_user
    as_pooler = ("/usr/bin/setpriv", f"--reuid={user}", f"--regid={user}", "--clear-groups")
    return (*(as_pooler if os.geteuid() == 0 else ()), settings.psql, "-Xqw", "-vON_ERROR_STOP=1", *options)


if __name__ == "__main__":
    pooler_settings = records.read(PoolerSettings, Path(sys.argv[1]))
    try:
        if sys.argv[2] == "renew":
            print("stale" if renew(pooler_settings) else "current")
        else:
            sys.stdout.write(ask_console(pooler_settings, f"{sys.argv[2]};", TIMEOUT_S).stdout_or_raise())
    except HostError as error:
        sys.exit(str(error))
