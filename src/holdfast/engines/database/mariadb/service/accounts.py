"""Create databases, their owners, and the time zone tables: galera-tool accounts FACTS apply|check"""

import os
import re
import sys
from contextlib import closing
from hashlib import sha1
from typing import NamedTuple

from holdfast.host import commands, records
from holdfast.host.errors import HostError, TimedOutError
from holdfast.host.waiting import polls

from .decision import READY, RUNS
from .facts import SOCKET, GaleraFacts, read_facts
from .peers import fetch_state, fetch_states
from .roles import SYNCED
from .session import TRANSIENT_ERRORS, Session, SqlError, quoted
from .state import SeedingProgress

TIMEOUT_S = 60.0
# Statements are retried for two reasons. A synced member briefly refuses them when it becomes a donor, which happens
# when another joins. Also, all members of a new cluster create the same accounts at once, which causes conflicts.
ATTEMPTS = 5
# The account with which the other site reads the binlog and makes dumps.
REPLICATION_ACCOUNT = "holdfast_site"
REPLICATION_PRIVILEGES = "REPLICATION SLAVE, BINLOG MONITOR, RELOAD, SELECT, SHOW VIEW, TRIGGER, EVENT"
# The time zone tables are not replicated, so every member loads them itself.
TIME_ZONES_COMMAND = ("mariadb-tzinfo-to-sql", "--skip-write-binlog", "/usr/share/zoneinfo")


class GrantPatterns(NamedTuple):
    """The names of an account's databases, escaped for GRANT, which treats an unescaped _ as a wildcard."""

    database: str
    import_database: str
    replaced_database: str


def hash_password(password: str) -> str:
    """Return a password's hash for mysql_native_password, the best method that PHP's own client supports."""
    return "*" + sha1(sha1(password.encode()).digest()).hexdigest().upper()  # noqa: S324


def account_statements(name: str, *passwords: str) -> tuple[str, ...]:
    """Return the SQL that creates an account and a database of the same name.

    The account may also access the two temporary databases of an import, NAME-import and NAME-replaced.
    """
    user, importer = (f"{quoted(account)}@'%'" for account in (name, f"{name}-import"))
    # There are two passwords during a rotation.
    authentication = "IDENTIFIED VIA " + " OR ".join(
        f"mysql_native_password USING {quoted(hash_password(password))}" for password in passwords
    )
    if name == REPLICATION_ACCOUNT:
        extra_statements = [f"GRANT {REPLICATION_PRIVILEGES} ON *.* TO {user}"]
    else:
        # This locked account loads dumps; see `import_account.py`.
        extra_statements = [
            f"CREATE USER IF NOT EXISTS {importer} IDENTIFIED VIA mysql_native_password USING 'invalid' ACCOUNT LOCK",
            f"GRANT ALL PRIVILEGES ON `{grant_patterns(name).import_database}`.* TO {importer}",
        ]
    return (
        f"CREATE DATABASE IF NOT EXISTS `{name}`",
        f"CREATE USER IF NOT EXISTS {user} {authentication}",
        f"ALTER USER {user} {authentication}",
        *extra_statements,
        *(f"GRANT ALL PRIVILEGES ON `{pattern}`.* TO {user}" for pattern in grant_patterns(name)),
    )


def grant_patterns(name: str) -> GrantPatterns:
    """Return the patterns that match exactly the databases of the account ``name``."""
    escaped = name.replace("_", r"\_")
    return GrantPatterns(escaped, f"{escaped}-import", f"{escaped}-replaced")


def find_outdated_accounts(session: Session, passwords: dict[str, list[str]]) -> list[str]:
    """Return the accounts whose passwords, database or grants are missing or wrong. Raises HostError."""
    methods = "JSON_EXTRACT(Priv, '$.authentication_string', '$.auth_or')"
    rows = session.query(f"SELECT CONCAT(User, ' ', {methods}) FROM mysql.global_priv WHERE Host = '%'", TIMEOUT_S)  # noqa: S608
    databases = session.query("SELECT SCHEMA_NAME FROM information_schema.SCHEMATA", TIMEOUT_S)
    grants = session.query("SELECT CONCAT(User, ' ', Db) FROM mysql.db WHERE Host = '%'", TIMEOUT_S)
    actual_hashes = {
        user: set(re.findall(r"\*[0-9A-F]{40}", authentication))
        for user, _, authentication in (row.partition(" ") for row in rows)
    }
    outdated = []
    for name, user_passwords in passwords.items():
        expected_grants = {f"{name} {pattern}" for pattern in grant_patterns(name)}
        if name != REPLICATION_ACCOUNT:
            expected_grants.add(f"{name}-import {grant_patterns(name).import_database}")
        has_passwords = actual_hashes.get(name) == set(map(hash_password, user_passwords))
        if not (has_passwords and name in databases and expected_grants.issubset(grants)):
            outdated.append(name)
    return outdated


def has_stale_replication_account(session: Session, passwords: dict[str, list[str]]) -> bool:
    """Return whether the replication account exists although there is no second site. Raises HostError.

    This happens after restoring a backup that was made while the cluster had two sites.
    """
    query = f"SELECT 1 FROM mysql.global_priv WHERE User = '{REPLICATION_ACCOUNT}' AND Host = '%'"  # noqa: S608
    return REPLICATION_ACCOUNT not in passwords and bool(session.query(query, TIMEOUT_S))


def has_time_zones(session: Session) -> bool:
    """Return whether the server has named time zones, without which CONVERT_TZ returns NULL. Raises HostError."""
    return bool(session.query("SELECT 1 FROM mysql.time_zone_name WHERE Name = 'UTC'", TIMEOUT_S))


def wait_for_server(facts: GaleraFacts) -> None:
    """Wait until the server is synced. Raises SystemExit after `TIMEOUT_S`.

    The exit code is EX_TEMPFAIL if waiting longer may help, as during a state transfer or a restore.
    """
    seed = SeedingProgress()
    for _ in polls(TIMEOUT_S, 0.5):
        state = fetch_state(facts, facts.host)
        if state.phase == RUNS and state.wsrep_state == SYNCED:
            return
        if state.phase == READY:
            seed = next((peer.seed for peer in fetch_states(facts, facts.members).values() if peer.seed), seed)
    print(state.reason or "the server does not answer")
    # A member in the phase READY waits for other members. That is temporary only if a backup is being restored.
    may_succeed_later = state.phase != READY or seed.backup_description
    sys.exit(os.EX_TEMPFAIL if may_succeed_later else 1)


def main(facts: GaleraFacts, session: Session, action: str) -> None:
    """Create the accounts, or check them and exit with 1 if any is missing."""
    passwords = records.read(dict[str, list[str]], facts.accounts_file)
    if action == "check":
        needs_apply = (
            find_outdated_accounts(session, passwords)
            or has_stale_replication_account(session, passwords)
            or not has_time_zones(session)
        )
        sys.exit(1 if needs_apply else 0)
    for retries_left in reversed(range(ATTEMPTS)):
        wait_for_server(facts)
        try:
            create_missing(session, passwords)
            break
        except SqlError as error:
            if error.code not in TRANSIENT_ERRORS or not retries_left:
                raise


def create_missing(session: Session, passwords: dict[str, list[str]]) -> None:
    """Create missing time zones and accounts, and drop a stale replication account. Raises HostError."""
    if not has_time_zones(session):
        commands.pipe(
            TIME_ZONES_COMMAND, ("mariadb", "--no-defaults", f"--socket={SOCKET}", "mysql"), TIMEOUT_S
        ).stdout_or_raise()
    if has_stale_replication_account(session, passwords):
        session.query(f"DROP USER IF EXISTS {REPLICATION_ACCOUNT}", timeout_s=20.0)
    for name in find_outdated_accounts(session, passwords):
        for statement in account_statements(name, *passwords[name]):
            session.query(statement, timeout_s=20.0)


if __name__ == "__main__":
    try:
        with closing(Session()) as local_session:
            main(read_facts(sys.argv[1]), local_session, sys.argv[2])
    except (HostError, OSError) as error:
        print(error, file=sys.stderr)
        # A timeout must not be mistaken for a failed check.
        sys.exit(commands.TIMED_OUT if isinstance(error, TimedOutError) else 1)
