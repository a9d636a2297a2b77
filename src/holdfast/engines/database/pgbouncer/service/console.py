"""Run a command of a pooler's console: pooler-console SETTINGS COMMAND

This module also runs psql with the login of the pooler's application.
"""

import os
import sys
from dataclasses import dataclass, field
from pathlib import Path

from holdfast.host import commands, records

TIMEOUT_S = 5.0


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


def _psql_argv(settings: PoolerSettings, *options: str) -> tuple[str, ...]:
    user = settings.system_user
    as_pooler = ("/usr/bin/setpriv", f"--reuid={user}", f"--regid={user}", "--clear-groups")
    return (*(as_pooler if os.geteuid() == 0 else ()), settings.psql, "-Xqw", "-vON_ERROR_STOP=1", *options)


if __name__ == "__main__":
    pooler_settings = records.read(PoolerSettings, Path(sys.argv[1]))
    sys.stdout.write(ask_console(pooler_settings, f"{sys.argv[2]};", TIMEOUT_S).stdout_or_raise())
