"""postgres-copy: runs a second PostgreSQL server, the *copy*, on a backup that was restored into FOLDER.

postgres-copy check FOLDER [DATABASE QUERY]...   the restore test: reads everything, and prints a summary as JSON
postgres-copy start FOLDER                       starts the copy for users on this host, and prints its URL
postgres-copy stop FOLDER                        stops the copy
postgres-copy dump FOLDER DATABASE               prints a database as SQL, for a staging copy
postgres-copy give FOLDER DATABASE [TABLE]       restores a database or table into this host's production server,
                                                 which must be the leader
postgres-copy give FOLDER "" TABLE               restores a table, from the only database that has it
"""

import os
import pwd
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import NamedTuple

from holdfast.common.stored_keys import stored_keys
from holdfast.engines.database.postgres.database_settings import COPY_SETTINGS_QUERY, LOCALE_OPTIONS_QUERY
from holdfast.host import commands, records
from holdfast.host.errors import HostError
from holdfast.host.waiting import FOREVER, polls

from .lineage import check_lineage
from .partial_restore import build_dump_command, find_database_with_table, restore_database, restore_table
from .postmaster import remove_stale_pid_file
from .recovery import ISOLATED_SETTINGS
from .replay import increase_prepared_limit, parse_last_commit_time, replay_to_target, take_archive_end
from .sessions import (
    CONNECTABLE,
    SUPERUSER,
    connection_options,
    dump_options,
    find_bin_dir,
    query_database_owner,
    run,
    run_pg_tool,
    session_env,
    sql,
)

RUNTIME_DIR = Path("/run/postgresql")
# These settings override the copy's own configuration files. They keep the copy from replicating from any server, and
# keep its WAL out of production's archive.
COPY_SETTINGS = {
    **ISOLATED_SETTINGS,
    "port": "5432",
    "archive_mode": "off",
    "archive_command": "/bin/false",
    "primary_conninfo": "",
    "ssl": "off",
    # The copy must not run subscriptions or the jobs of extensions, because production runs them.
    "max_worker_processes": "0",
}
# The copy uses little memory. It needs no fsync, because it can be restored again after a power cut.
LOW_RESOURCE_SETTINGS = {
    "shared_buffers": "32MB",
    "huge_pages": "off",
    "max_connections": "20",
    "fsync": "off",
    "jit": "off",
    # Override the next three, because their values in the backup are sized for the leader's host.
    "work_mem": "4MB",
    "maintenance_work_mem": "64MB",
    "max_wal_size": "1GB",
}
# pg_hba for interactive use: the superuser needs no password, all other roles need their production password.
HBA_INTERACTIVE = "local all postgres peer\nlocal all all scram-sha-256\n"
# pg_hba and pg_ident for all other uses: only this program can connect, and it may do so as any role.
HBA_PRIVATE, IDENT_MAP = "local all all peer map=anybody\n", "anybody postgres all\n"
STOP_TIMEOUT_S = 300
# A user's query fails the restore test if its first line of output is one of these.
FALSE_OUTPUTS = ("", "0", "f")
# The role that runs the user's queries if the database's owner cannot log in or is a superuser.
READER_ROLE = "holdfast_reader"
# The dump is for a staging database, which runs no scheduled jobs and cannot create pg_cron.
EXCLUDE_CRON = "--exclude-extension=pg_cron"
# Allows connections to all databases again. An owner can disallow them, and the restore test would then skip that
# database, or fail. A connection limit of -2 marks a database whose DROP was interrupted.
REOPEN_DATABASES_SQL = r"""SET synchronous_commit = local;
SELECT format('ALTER DATABASE %I ALLOW_CONNECTIONS true CONNECTION LIMIT -1', datname) FROM pg_database
WHERE datname <> 'template0' AND datconnlimit <> -2 AND (NOT datallowconn OR datconnlimit >= 0) \gexec"""


@stored_keys(last_commit_s="until", table_count="tables")
class VerificationResult(NamedTuple):
    """The result of a restore test: the number of tables, and the Unix time of the last commit (0 for none)."""

    table_count: int
    last_commit_s: float


def main(verb: str, folder: str, *args: str) -> None:
    """Run a verb, as the user who owns the folder."""
    data = Path(folder)
    become_data_owner(data)
    if verb == "check":
        query_by_database = dict(zip(args[::2], args[1::2], strict=True))
        print(records.to_json(verify(data, query_by_database)))
    elif verb == "start":
        start(data)
        print(f"postgresql:///postgres?host={socket_folder(data)}")
    elif verb == "stop":
        stop(data)
    elif verb == "dump":
        print_dump(data, *args)
    elif verb == "give":
        print(restore_into_production(data, *args))
    else:
        sys.exit(__doc__)


def become_data_owner(data: Path) -> None:
    """Switch to the user who owns the data; a server refuses to run as root."""
    if not (owner_uid := data.lstat().st_uid):
        sys.exit(f"{data} belongs to root: it is not a restored copy of a database")
    commands.become_user(pwd.getpwuid(owner_uid).pw_name)
    os.chdir("/")


def socket_folder(data: Path) -> Path:
    """Return the folder of the copy's socket."""
    return RUNTIME_DIR / data.name


# The server


@contextmanager
def running_copy(data: Path) -> Iterator[None]:
    """Run the copy for the duration of the block, accessible only to this program. Raises HostError."""
    start(data, HBA_PRIVATE)
    try:
        sql(data, "postgres", REOPEN_DATABASES_SQL)
        yield
    finally:
        stop(data)


def start(data: Path, hba: str = HBA_INTERACTIVE) -> None:
    """Start the copy, and wait until it has replayed its WAL. Raises HostError."""
    folder = socket_folder(data)
    folder.mkdir(mode=0o755, exist_ok=True)
    hba_file, ident_file, log_file = folder / "entry.conf", folder / "names.conf", folder / "log"
    hba_file.write_text(hba)
    ident_file.write_text(IDENT_MAP)
    paths = {"unix_socket_directories": str(folder), "hba_file": str(hba_file), "ident_file": str(ident_file)}
    settings = COPY_SETTINGS | LOW_RESOURCE_SETTINGS | paths
    archive_end = take_archive_end(data)
    start_server = partial(try_start, data, log_file, **settings)
    try:
        replay_to_target(start_server, lambda: log_file.read_text(errors="replace"), archive_end)
        check_lineage(archive_end.lineage, partial(sql, data, "postgres"))
    except HostError:
        stop(data)
        raise


def try_start(data: Path, log_file: Path, /, **settings: str) -> bool:
    """Start the server with these settings; return True once it accepts connections, False if it exits.

    If the server exits because max_prepared_transactions is too low, it is started again with a higher value.
    """
    # pg_ctl passes the options through a shell, so an empty value needs quotes.
    options = " ".join(f"-c {name}=" + (value or "''") for name, value in settings.items())
    log_file.unlink(missing_ok=True)
    # The exit code is ignored: pg_ctl stops waiting when the replay begins, or after a minute.
    run(f"{find_bin_dir(data)}/pg_ctl", "start", "-s", "-D", data, "-l", log_file, "-o", options, timeout_s=FOREVER)
    # No timeout: the duration of the replay depends on the amount of WAL.
    for _ in polls(FOREVER, 0.5):
        if run(f"{find_bin_dir(data)}/pg_isready", "-q", "-h", socket_folder(data)).ok:
            return True
        if not (data / "postmaster.pid").exists():
            break
    higher_limit = increase_prepared_limit(log_file.read_text(errors="replace"))
    return bool(higher_limit) and try_start(data, log_file, **(settings | higher_limit))


def stop(data: Path) -> None:
    """Stop the copy cleanly, if it runs. Raises HostError."""
    # After a power cut, the PID in postmaster.pid may belong to a production process.
    remove_stale_pid_file(data)
    if (data / "postmaster.pid").exists():
        run_pg_tool(data, "pg_ctl", "stop", "-s", "-m", "fast", "-t", str(STOP_TIMEOUT_S), "-D", str(data))


# The restore test


def verify(data: Path, queries: dict[str, str]) -> VerificationResult:
    """Read every row, index and page, and run the user's queries. Raises HostError if any check fails.

    ``queries`` maps the name of a database to the query that checks it.
    """
    with running_copy(data):
        names = sql(data, "postgres", f"SELECT datname FROM pg_database WHERE {CONNECTABLE} ORDER BY datname")  # noqa: S608
        table_count = sum(read_tables(data, name) for name in names.split("\n"))
        run_pg_tool(data, "pg_amcheck", *connection_options(data), "--all", "--install-missing")
        for name, query in queries.items():
            output = sql(data, name, query, choose_query_role(data, name))
            if output.partition("\n")[0] in FALSE_OUTPUTS:
                raise HostError(f"the test query for database {name} returned {output or 'nothing'!r}: {query}")
        log = (socket_folder(data) / "log").read_text(errors="replace")
    run_pg_tool(data, "pg_checksums", "--check", "-D", str(data))
    return VerificationResult(table_count, parse_last_commit_time(log))


def choose_query_role(data: Path, database: str) -> str:
    """Return the role for the user's queries: the database's owner or a new read-only role, never a superuser."""
    owner = query_database_owner(data, database)
    is_usable_sql = "SELECT rolcanlogin AND NOT rolsuper FROM pg_roles WHERE rolname = :'name'"
    if sql(data, "postgres", is_usable_sql, name=owner) == "t":
        return owner
    # The copy is disposable, so the role needs no cleanup.
    create_sql = f"DROP ROLE IF EXISTS {READER_ROLE}; CREATE ROLE {READER_ROLE} LOGIN IN ROLE pg_read_all_data;"
    sql(data, database, f'{create_sql} GRANT CONNECT ON DATABASE :"name" TO {READER_ROLE}', name=database)
    return READER_ROLE


def read_tables(data: Path, database: str) -> int:
    """Read every row of a database, as a dump does; return how many tables it has."""
    run_pg_tool(data, "pg_dump", *dump_options(data, database), "-f", "/dev/null")
    return int(sql(data, database, "SELECT count(*) FROM pg_stat_user_tables"))


def print_dump(data: Path, database: str) -> None:
    """Print a psql script that creates a copy of a database, named after the user who runs it. Raises HostError.

    The script has no references to production's other roles and servers.
    """
    with running_copy(data):
        locale_options = sql(data, "postgres", LOCALE_OPTIONS_QUERY, name=database)
        print(f'CREATE DATABASE :"USER" TEMPLATE template0 {locale_options};\n\\connect :"USER"')
        print(sql(data, database, COPY_SETTINGS_QUERY), flush=True)
        exclusions = ("--no-privileges", "--no-subscriptions", "--no-publications", EXCLUDE_CRON)
        argv = build_dump_command(data, database, *exclusions)
        commands.output(argv, FOREVER, stdout=None, env=os.environ | session_env(SUPERUSER))


# The partial restore


def restore_into_production(copy_data: Path, database: str, table: str = "") -> str:
    """Restore a table or a database into production; return a message that says where it is. Raises HostError."""
    # The copy's folder has the name of production's folder, followed by a hyphen and a suffix.
    production = copy_data.with_name(copy_data.name.rpartition("-")[0])
    is_running = (production / "postmaster.pid").exists()
    if not is_running or sql(production, "postgres", "SELECT pg_is_in_recovery()") == "t":
        raise HostError("this server is no longer the leader: run the same command again")
    with running_copy(copy_data):
        if table:
            return restore_table(copy_data, production, database or find_database_with_table(copy_data, table), table)
        return restore_database(copy_data, production, database)


if __name__ == "__main__":
    main(*sys.argv[1:])
