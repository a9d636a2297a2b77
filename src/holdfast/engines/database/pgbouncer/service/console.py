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


def ask_console(settings: PoolerSettings, command: str, timeout_s: float) -> commands.Result:
    """Run a command of PgBouncer's console. The output is CSV with a header."""
    conninfo = f"host={settings.run_dir} port={settings.port} user=pgbouncer dbname=pgbouncer"
    return _run_psql(settings, ("--csv", "-d", conninfo), command, timeout_s, {})


def query_as_application(settings: PoolerSettings, port: int, text: str, timeout_s: float) -> commands.Result:
    """Run statements through a local port. The output has one line for each row."""
    tls = f"sslmode=verify-full sslrootcert={settings.config_dir}/servers.crt"
    conninfo = f"host=127.0.0.1 port={port} user={settings.login} dbname={settings.database} {tls}"
    return _run_psql(settings, ("-At", "-d", conninfo), text, timeout_s, {"PGPASSWORD": settings.password})


def _run_psql(
    settings: PoolerSettings, options: tuple[str, ...], text: str, timeout_s: float, env: dict[str, str]
) -> commands.Result:
    user = settings.system_user
    as_pooler = ("/usr/bin/setpriv", f"--reuid={user}", f"--regid={user}", "--clear-groups")
    argv = (*(as_pooler if os.geteuid() == 0 else ()), settings.psql, "-Xqw", "-vON_ERROR_STOP=1", *options)
    return commands.run(argv, timeout_s, stdin_data=text, env=env, cwd="/")


if __name__ == "__main__":
    pooler_settings = records.read(PoolerSettings, Path(sys.argv[1]))
    sys.stdout.write(ask_console(pooler_settings, f"{sys.argv[2]};", TIMEOUT_S).stdout_or_raise())
