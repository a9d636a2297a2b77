"""Record an application's releases in its database, and watch the locks that its migrations take.

migrations ENVIRONMENT USER list NAME            prints as JSON the application's releases, and when each was recorded
migrations ENVIRONMENT USER note NAME RELEASE    records a release of the application
migrations ENVIRONMENT USER now                  prints the server's current time
migrations ENVIRONMENT USER watch SINCE SECONDS  watches a migration's locks until stdin closes; see `watch`

ENVIRONMENT is the file with DATABASE_URL. This program runs as USER, and logs in as the application does.
"""

import json
import os
import select
import sys
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import IO, Any
from urllib.parse import parse_qsl, unquote, urlsplit

from holdfast.host import commands
from holdfast.host.waiting import FOREVER

# The newest installed psql. It is called directly, because Debian's wrapper /usr/bin/psql starts slowly.
_CLIENT = max(map(str, Path("/usr/lib/postgresql").glob("*/bin/psql")), default="psql")
PSQL = (_CLIENT, "-XqAt", "-vON_ERROR_STOP=1", "-f", "-")
# The timeout of one whole run of psql. Its connection and its statements have their own, shorter timeouts.
QUERY_TIMEOUT_S = 120.0
# A migration's statement is cancelled when it has waited this long for a table lock, because all later sessions that
# need the table queue behind it.
LOCK_WAIT_S = 2.0
POLL_S = 0.5
# The exit codes of `watch`, in ascending order of severity.
NO_CONFLICT, CANCELLED_FOR_LOCK, BLOCKED_TOO_LONG = 0, 3, 4
# With this search_path, the application's objects cannot shadow the functions that are called here.
SESSION_OPTIONS = "-c search_path=pg_catalog -c statement_timeout=10s -c lock_timeout=2s"
LIST_RELEASES_SQL = """SELECT to_regclass('holdfast.releases') IS NOT NULL AS known \\gset
\\if :known
SELECT coalesce(json_object_agg(release, extract(epoch FROM at)), '{}') FROM holdfast.releases
    WHERE application = :'name';
\\else
SELECT '{}';
\\endif
"""
RECORD_RELEASE_SQL = """BEGIN;
CREATE SCHEMA IF NOT EXISTS holdfast;
CREATE TABLE IF NOT EXISTS holdfast.releases (
    application text, release text, at timestamptz NOT NULL DEFAULT now(), PRIMARY KEY (application, release));
INSERT INTO holdfast.releases (application, release) VALUES (:'name', :'release') ON CONFLICT DO NOTHING;
COMMIT;
"""
# The parts of the query:
# migrating: the migration's sessions, that is, those opened from this host since the migration started.
# strong_locks: those sessions' table locks, in modes that block writes or reads.
# waits: the strong locks that are not granted yet.
# holds: the strong locks that are granted, and that other clients wait for.
LOCKS_SQL = """
WITH migrating AS (
    SELECT pid FROM pg_stat_activity WHERE datname = current_database() AND usename = current_user
    AND client_addr IS NOT DISTINCT FROM inet_client_addr() AND backend_start >= :'since'
    AND pid <> pg_backend_pid()),
strong_locks AS (
    SELECT * FROM pg_locks WHERE locktype = 'relation' AND pid IN (SELECT pid FROM migrating)
    AND mode IN ('ShareLock', 'ShareRowExclusiveLock', 'ExclusiveLock', 'AccessExclusiveLock')),
waits AS (
    SELECT pid, relation, coalesce(extract(epoch FROM clock_timestamp() - waitstart), 0) AS seconds
    FROM strong_locks WHERE NOT granted),
holds AS (
    SELECT strong_locks.pid, strong_locks.relation, count(DISTINCT others.pid) AS client_count,
        coalesce(extract(epoch FROM clock_timestamp() - min(others.waitstart)), 0) AS seconds
    FROM strong_locks JOIN pg_locks AS others USING (database, relation)
    WHERE strong_locks.granted AND NOT others.granted AND others.pid NOT IN (SELECT pid FROM migrating) GROUP BY 1, 2)
SELECT json_build_object(
    'waits', (SELECT json_agg(json_build_object('pid', pid, 'table', relation::regclass, 'seconds', seconds, 'behind',
        (SELECT json_agg(json_build_object('pid', other.pid, 'user', usename, 'application', application_name,
            'since', to_char(coalesce(xact_start, query_start) AT TIME ZONE 'UTC', 'HH24:MI:SS'),
            'state', state, 'query', query))
        FROM unnest(pg_blocking_pids(waits.pid)) AS other (pid) LEFT JOIN pg_stat_activity USING (pid)))) FROM waits),
    'holds', (SELECT json_agg(json_build_object('pid', pid, 'table', relation::regclass, 'seconds', seconds,
        'client_count', client_count)) FROM holds));
"""
JsonObject = dict[str, Any]


def main(environment_path: str, user: str, verb: str, *args: str) -> None:
    """Run a verb, as the application's user."""
    login_env = build_login_env(Path(environment_path).read_text())
    commands.become_user(user)
    os.chdir("/")
    if verb == "list":
        print(query(login_env, LIST_RELEASES_SQL, name=args[0]))
    elif verb == "note":
        query(login_env, RECORD_RELEASE_SQL, name=args[0], release=args[1])
    elif verb == "now":
        print(query(login_env, "SELECT now();"))
    elif verb == "watch":
        with ExitStack() as processes:
            sys.exit(watch(Session(login_env, processes), args[0], float(args[1])))
    else:
        sys.exit(__doc__)


def build_login_env(env_file_text: str) -> dict[str, str]:
    """Convert DATABASE_URL to libpq's environment variables, which keep the password out of the process list."""
    line = next(line for line in env_file_text.splitlines() if line.startswith("DATABASE_URL="))
    url = urlsplit(line.partition("=")[2].strip('"'))
    url_variables = {
        "PGHOST": url.hostname,
        "PGPORT": str(url.port),
        "PGUSER": url.username,
        "PGDATABASE": url.path[1:],
    }
    option_variables = {f"PG{name.upper()}": value for name, value in parse_qsl(url.query)}
    variables = {name: unquote(value) for name, value in url_variables.items() if value}
    # psql looks for certificates in HOME, and would fail if the user's real home belongs to a container.
    variables["HOME"] = "/nonexistent"
    variables |= option_variables
    return variables | {
        "PGPASSWORD": unquote(url.password or ""),
        "PGOPTIONS": SESSION_OPTIONS,
        "PGCONNECT_TIMEOUT": "5",
    }


def query(login_env: dict[str, str], sql: str, **values: str) -> str:
    """Run SQL and return the output; exit with the server's error if it fails."""
    variables = [f"-v{name}={value}" for name, value in values.items()]
    result = commands.run((*PSQL, *variables), QUERY_TIMEOUT_S, stdin_data=sql, env=login_env)
    if not result.ok:
        sys.exit(f"cannot query the database: {result.failure}")
    return result.stdout.strip()


class Session:
    """A persistent psql session that reconnects after losing its server. It ends when ``processes`` is closed."""

    def __init__(self, login_env: dict[str, str], processes: ExitStack) -> None:
        self.login_env, self.processes = login_env, processes
        self.pipes: tuple[IO[bytes], IO[bytes]] | None = None

    def ask(self, sql: str) -> str:
        """Run a statement and return its one line of output; "" if the server does not answer."""
        if self.pipes is None:
            # No timeout: the session lasts as long as the migration.
            process = commands.spawn(PSQL, FOREVER, stdin=commands.PIPE, stderr=commands.DEVNULL, env=self.login_env)
            psql = self.processes.enter_context(process)
            assert psql.stdin
            assert psql.stdout
            self.pipes = psql.stdin, psql.stdout
        statements, output = self.pipes
        line = b""
        with suppress(BrokenPipeError):
            statements.write(sql.encode())
            statements.flush()
            line = output.readline()
        if not line:
            self.pipes = None
            self.processes.close()
        return line.decode(errors="replace").strip()


def watch(session: Session, started_at: str, longest_lock_s: float) -> int:
    """Watch the locks of a migration from this host until stdin closes.

    ``started_at`` is the server's time before the migration began. Sessions that are older do not belong to it.
    Returns `NO_CONFLICT`, `CANCELLED_FOR_LOCK` or `BLOCKED_TOO_LONG`.

    - `CANCELLED_FOR_LOCK`: the migration waited for a table lock, and later clients queued behind it. Its statement
      was cancelled after `LOCK_WAIT_S`, and the blocking sessions were printed.
    - `BLOCKED_TOO_LONG`: clients waited ``longest_lock_s`` for a lock that the migration held, so the migration's
      statement was cancelled.

    PostgreSQL's `lock_timeout` cannot replace this function. It would cover only the first case, and only if the
    migration's driver takes settings from its environment. It would also cancel harmless waits, for example in
    CREATE INDEX CONCURRENTLY, which then leaves an invalid index.
    """
    outcome, locks_sql = NO_CONFLICT, LOCKS_SQL.replace(":'since'", f"'{started_at}'")
    while not select.select([sys.stdin], [], [], POLL_S)[0]:
        # The server does not answer during a change of leader. That is ignored: the migration gets its own error.
        locks = json.loads(session.ask(locks_sql) or "{}")
        for lock in locks.get("waits") or ():
            if lock["seconds"] >= LOCK_WAIT_S and cancel_statement(session, lock):
                blockers = " and ".join(map(describe_session, lock["behind"] or ())) or "a session that has ended"
                print(f"the migration waited for table {lock['table']} behind {blockers}", flush=True)
                outcome = max(outcome, CANCELLED_FOR_LOCK)
        for lock in locks.get("holds") or ():
            if lock["seconds"] >= longest_lock_s and cancel_statement(session, lock):
                message = f"{lock['client_count']} sessions waited for table {lock['table']}, locked by the migration"
                print(message, flush=True)
                outcome = BLOCKED_TOO_LONG
    return outcome


def cancel_statement(session: Session, lock: JsonObject) -> bool:
    """Cancel the current statement of the backend that holds or awaits ``lock``; return whether that succeeded."""
    return session.ask(f"SELECT pg_cancel_backend({int(lock['pid'])});\n") == "t"


def describe_session(blocker: JsonObject) -> str:
    """Describe a blocking session: its process, client, start time, state and statement."""
    name = blocker["application"] or blocker["user"] or "a prepared transaction"
    statement = " ".join((blocker["query"] or "").split())[:200]
    state = f", {blocker['state']}" if blocker["state"] not in (None, "active") else ""
    start_text = f" since {blocker['since']} UTC" if blocker["since"] else ""
    return f"process {blocker['pid']} ({name}{start_text}{state}): {statement}".rstrip(": ")


if __name__ == "__main__":
    main(*sys.argv[1:])
