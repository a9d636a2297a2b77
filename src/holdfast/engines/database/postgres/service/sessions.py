"""Run psql and PostgreSQL's other programs on this host, as the server's system user.

A database's owner controls the code in its tables, views, defaults and checks. Such code must never run as the
superuser. So a session that runs a user's query, or loads data, logs in as the owner and cannot switch to another
role. The superuser calls only PostgreSQL's own functions and operators.
"""

import os
from collections.abc import Mapping
from pathlib import Path

from holdfast.host import commands
from holdfast.host.waiting import FOREVER

from .facts import MemberFacts
from .pinned import AS_POSTGRES, OWNER_SESSION, SUPERUSER_SESSION

SUPERUSER = "postgres"
PSQL_OPTIONS = ("-XqAt", "-vON_ERROR_STOP=1")
# Selects the databases that accept connections. An interrupted DROP DATABASE leaves a connection limit of -2.
CONNECTABLE = "datallowconn AND datconnlimit <> -2"
# Excludes the template databases. They are recognised by name, because any database's owner can set datistemplate.
NO_TEMPLATE = "datname NOT IN ('template0', 'template1')"
# The timeout of a command whose work does not grow with the data. It allows for a busy host.
COMMAND_TIMEOUT_S = 120.0


def as_postgres(*argv: str | Path) -> tuple[str | Path, ...]:
    """Return a command line that runs as the server's system user. The caller must be root or that user."""
    return (*AS_POSTGRES, *argv) if os.geteuid() == 0 else argv


def run(
    *argv: str | Path,
    timeout_s: float = COMMAND_TIMEOUT_S,
    stdin_text: str = "",
    env: Mapping[str, str] | None = None,
) -> commands.Result:
    """Run a command as the server's system user; ``env`` is added to the current environment."""
    # The command runs in /, because that user may not have access to the current directory.
    result = commands.run(
        as_postgres(*argv), timeout_s, stdin_data=stdin_text, env={**os.environ, **(env or {})}, cwd="/"
    )
    return result._replace(program=Path(argv[0]).name)


def psql(
    bin_dir: str,
    connection_args: tuple[str, ...],
    text: str,
    timeout_s: float,
    env: Mapping[str, str],
    **values: str,
) -> str:
    """Run statements with psql and return the output. Raises HostError.

    ``values`` become psql variables, which the statements use as :'literal', :"identifier" or :verbatim.
    """
    variables = [f"-v{name}={value}" for name, value in values.items()]
    # Avoid /usr/bin/psql, which is Debian's wrapper script and takes ten times as long to start.
    argv = (f"{bin_dir}/psql", *PSQL_OPTIONS, *connection_args, *variables, "-f", "-")
    return run(*argv, timeout_s=timeout_s, stdin_text=text, env=env).stdout_or_raise().strip()


def member_sql(facts: MemberFacts, text: str, timeout_s: float, options: str = "", **values: str) -> str:
    """Run statements as the superuser on this member; ``options`` as in PGOPTIONS. Raises HostError."""
    env = {"PGOPTIONS": f"{SUPERUSER_SESSION} {options}"}
    return psql(facts.bin_dir, ("-d", facts.conninfo), text, timeout_s, env, **values)


# The functions below work with any server on this host, including a restored copy. ``data`` is its data directory.


def find_bin_dir(data: Path) -> str:
    """Return the folder of the binaries that match the version of a data directory."""
    return f"/usr/lib/postgresql/{(data / 'PG_VERSION').read_text().strip()}/bin"


def run_pg_tool(data: Path, name: str, *args: str) -> str:
    """Run one of PostgreSQL's programs and return its stdout. Raises HostError."""
    # No timeout here, because dumps and checks take longer with more data. The calling systemd unit limits them.
    result = run(f"{find_bin_dir(data)}/{name}", *args, timeout_s=FOREVER, env=session_env(SUPERUSER))
    return result.stdout_or_raise().strip()


def sql(data: Path, database: str, text: str, role: str = SUPERUSER, **values: str) -> str:
    """Run statements as a role and return the output. There is no timeout. See `psql`. Raises HostError."""
    connection_args = (*connection_options(data, role), "-d", database)
    return psql(find_bin_dir(data), connection_args, text, FOREVER, session_env(role), **values)


def session_env(role: str) -> dict[str, str]:
    """Return the environment variables for a session of a role."""
    return {"PGOPTIONS": SUPERUSER_SESSION if role == SUPERUSER else OWNER_SESSION}


def connection_options(data: Path, role: str = SUPERUSER) -> tuple[str, ...]:
    """Return the options by which a role connects to the server. Raises OSError if the server is not running."""
    _, _, _, port, socket_folder, *_ = (data / "postmaster.pid").read_text().splitlines()
    return "-h", socket_folder, "-p", port, "-U", role


def list_databases(data: Path) -> list[str]:
    """Return the names of the databases, without templates."""
    query = f"SELECT datname FROM pg_database WHERE {CONNECTABLE} AND {NO_TEMPLATE} ORDER BY datname"  # noqa: S608
    return sql(data, "postgres", query).splitlines()


def dump_options(data: Path, database: str) -> tuple[str, ...]:
    """Return the options by which pg_dump reads a database in that database's own encoding.

    Converting to UTF8 could fail, because a SQL_ASCII database may hold any bytes. Using the database's encoding does
    not allow SQL injection: the owner cannot change it, and no server encoding uses the byte of a quote as part of
    a multibyte character.
    """
    return *connection_options(data), "-d", database, f"--encoding={sql(data, database, 'SHOW server_encoding')}"


def query_database_owner(data: Path, database: str) -> str:
    """Return the role that owns a database."""
    query = "SELECT pg_get_userbyid(datdba) FROM pg_database WHERE datname = :'name'"
    return sql(data, "postgres", query, name=database)
