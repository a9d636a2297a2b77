#!/usr/bin/python3 -Es
"""Records an application's releases in its database, and watches the locks of a migration there.

migrations ENVIRONMENT USER list NAME            as JSON: the releases of an application, and when they were noted
migrations ENVIRONMENT USER note NAME RELEASE
migrations ENVIRONMENT USER now
migrations ENVIRONMENT USER watch SINCE SECONDS  until standard input ends; see `watch`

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

PSQL = ("/usr/lib/postgresql/17/bin/psql", "-XqAt", "-vON_ERROR_STOP=1", "-f", "-")
# Connections and statements have shorter ones of their own.
QUERY_TIMEOUT_S = 120.0
# All later sessions queue behind one that waits for a table lock, so a migration is cancelled after this wait.
LOCK_WAIT_S = 2.0
POLL_S = 0.5
QUIET, GAVE_WAY, HELD_UP = 0, 3, 4
# Nothing of the application's may take the place of what is called here.
SESSION = "-c search_path=pg_catalog -c statement_timeout=10s -c lock_timeout=2s"
LIST = """SELECT to_regclass('holdfast.releases') IS NOT NULL AS known \\gset
\\if :known
SELECT coalesce(json_object_agg(release, extract(epoch FROM at)), '{}') FROM holdfast.releases
    WHERE application = :'name';
\\else
SELECT '{}';
\\endif
"""
NOTE = """BEGIN;
CREATE SCHEMA IF NOT EXISTS holdfast;
CREATE TABLE IF NOT EXISTS holdfast.releases (
    application text, release text, at timestamptz NOT NULL DEFAULT now(), PRIMARY KEY (application, release));
INSERT INTO holdfast.releases (application, release) VALUES (:'name', :'release') ON CONFLICT DO NOTHING;
COMMIT;
"""
# Sessions that began with the migration, on its host; locks by which others cannot write, or not even read; who waits
# for one, and who has one that customers wait for.
LOCKS = """
WITH own AS (
    SELECT pid FROM pg_stat_activity WHERE datname = current_database() AND usename = current_user
    AND client_addr IS NOT DISTINCT FROM inet_client_addr() AND backend_start >= :'since'
    AND pid <> pg_backend_pid()),
strong AS (
    SELECT * FROM pg_locks WHERE locktype = 'relation' AND pid IN (SELECT pid FROM own)
    AND mode IN ('ShareLock', 'ShareRowExclusiveLock', 'ExclusiveLock', 'AccessExclusiveLock')),
waits AS (
    SELECT pid, relation, coalesce(extract(epoch FROM clock_timestamp() - waitstart), 0) AS seconds
    FROM strong WHERE NOT granted),
holds AS (
    SELECT strong.pid, strong.relation, count(DISTINCT others.pid) AS customers,
        coalesce(extract(epoch FROM clock_timestamp() - min(others.waitstart)), 0) AS seconds
    FROM strong JOIN pg_locks AS others USING (database, relation)
    WHERE strong.granted AND NOT others.granted AND others.pid NOT IN (SELECT pid FROM own) GROUP BY 1, 2)
SELECT json_build_object(
    'waits', (SELECT json_agg(json_build_object('pid', pid, 'table', relation::regclass, 'seconds', seconds, 'behind',
        (SELECT json_agg(json_build_object('pid', other.pid, 'user', usename, 'application', application_name,
            'since', to_char(coalesce(xact_start, query_start) AT TIME ZONE 'UTC', 'HH24:MI:SS'),
            'state', state, 'query', query))
        FROM unnest(pg_blocking_pids(waits.pid)) AS other (pid) LEFT JOIN pg_stat_activity USING (pid)))) FROM waits),
    'holds', (SELECT json_agg(json_build_object('pid', pid, 'table', relation::regclass, 'seconds', seconds,
        'customers', customers)) FROM holds));
"""
Data = dict[str, Any]


def main(environment: str, user: str, verb: str, *rest: str) -> None:
    """Run a verb, as the application's user."""
    login = login_of(Path(environment).read_text())
    commands.become(user)
    os.chdir("/")
    if verb == "list":
        print(query(login, LIST, name=rest[0]))
    elif verb == "note":
        query(login, NOTE, name=rest[0], release=rest[1])
    elif verb == "now":
        print(query(login, "SELECT now();"))
    elif verb == "watch":
        with ExitStack() as processes:
            sys.exit(watch(Session(login, processes), rest[0], float(rest[1])))
    else:
        sys.exit(__doc__)


def login_of(environment: str) -> dict[str, str]:
    """Return the variables by which a client of this database logs in: a password is in no list of processes."""
    line = next(line for line in environment.splitlines() if line.startswith("DATABASE_URL="))
    url = urlsplit(line.partition("=")[2].strip('"'))
    known = {"PGHOST": url.hostname, "PGPORT": str(url.port), "PGUSER": url.username, "PGDATABASE": url.path[1:]}
    more = {f"PG{name.upper()}": value for name, value in parse_qsl(url.query)}
    found = {name: unquote(value) for name, value in known.items() if value}
    # Else it looks for certificates in the user's home, and gives up where that belongs to a container.
    found["HOME"] = "/nonexistent"
    return found | more | {"PGPASSWORD": unquote(url.password or ""), "PGOPTIONS": SESSION, "PGCONNECT_TIMEOUT": "5"}


def query(login: dict[str, str], text: str, **values: str) -> str:
    """Return what statements print; exits with the server's error if they fail."""
    given = [f"-v{name}={value}" for name, value in values.items()]
    done = commands.run((*PSQL, *given), QUERY_TIMEOUT_S, feed=text, env=login)
    if not done.ok:
        sys.exit(f"cannot query the database: {done.failure}")
    return done.stdout.strip()


class Session:
    """A session that is kept open, and reopened when its server is gone. It ends when ``processes`` is closed."""

    def __init__(self, login: dict[str, str], processes: ExitStack) -> None:
        self.login, self.processes = login, processes
        self.pipes: tuple[IO[bytes], IO[bytes]] | None = None

    def ask(self, text: str) -> str:
        """Return the one line that a statement prints; "" if there is no answer."""
        if self.pipes is None:
            # It lasts as long as the migration.
            started = commands.started(PSQL, FOREVER, stdin=commands.PIPE, stderr=commands.DEVNULL, env=self.login)
            psql = self.processes.enter_context(started)
            assert psql.stdin
            assert psql.stdout
            self.pipes = psql.stdin, psql.stdout
        (statements, answers), line = self.pipes, b""
        with suppress(BrokenPipeError):
            statements.write(text.encode())
            statements.flush()
            line = answers.readline()
        if not line:
            self.pipes = None
            self.processes.close()
        return line.decode(errors="replace").strip()


def watch(session: Session, since: str, longest_lock_s: float) -> int:
    """Watch over a migration that began on this host; return what had to be done. It ends with standard input.

    - It waits for a table: behind it wait all customers who come later. After `LOCK_WAIT_S` its statement is
      cancelled, and the blocking sessions are named.
    - Customers wait for what it has locked: after so many seconds it is cancelled, too.

    `lock_timeout` would do the first only for clients that take settings from outside. It also ends what harms nobody
    while it waits, such as CREATE INDEX CONCURRENTLY, which leaves an invalid index then.
    """
    ended, locks = QUIET, LOCKS.replace(":'since'", f"'{since}'")
    while not select.select([sys.stdin], [], [], POLL_S)[0]:
        # No answer: the leader moves, which the migration notices itself.
        found = json.loads(session.ask(locks) or "{}")
        for each in found.get("waits") or ():
            if each["seconds"] >= LOCK_WAIT_S and cancelled(session, each):
                say(f"it waited for table {each['table']} behind {behind(each['behind'] or [])}")
                ended = max(ended, GAVE_WAY)
        for each in found.get("holds") or ():
            if each["seconds"] >= longest_lock_s and cancelled(session, each):
                say(f"{each['customers']} sessions waited for table {each['table']}, which it had locked")
                ended = HELD_UP
    return ended


def cancelled(session: Session, found: Data) -> bool:
    """End what a session is at; return whether that could be done."""
    return session.ask(f"SELECT pg_cancel_backend({int(found['pid'])});\n") == "t"


def behind(sessions: list[Data]) -> str:
    """Say who is in the way."""
    return " and ".join(map(described, sessions)) or "a session that has just ended"


def described(session: Data) -> str:
    """Say who a session is, since when it is busy, and with what."""
    name = session["application"] or session["user"] or "a prepared transaction"
    statement = " ".join((session["query"] or "").split())[:200]
    state = f", {session['state']}" if session["state"] not in (None, "active") else ""
    since = f" since {session['since']} UTC" if session["since"] else ""
    return f"process {session['pid']} ({name}{since}{state}): {statement}".rstrip(": ")


def say(text: str) -> None:
    """Tell whoever follows the migration."""
    print(text, flush=True)


if __name__ == "__main__":
    main(*sys.argv[1:])
