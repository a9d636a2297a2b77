"""Databases, their owners, and the tables of time zones: galera-tool accounts FACTS apply|check"""

import os
import re
import sys
from contextlib import closing
from hashlib import sha1

from holdfast.host import commands, records
from holdfast.host.errors import Failed, TimedOut
from holdfast.host.waiting import polls

from .decision import READY, RUNS
from .facts import SOCKET, Facts, read_facts
from .peers import state_of, states
from .roles import SYNCED
from .session import TRANSIENT, Session, SqlError, quoted
from .state import Seeding

TIMEOUT_S = 60.0
# A synced member refuses statements for a moment when it becomes a donor, which it does once for each new member. And
# all members of a new cluster make the same accounts at once.
ATTEMPTS = 5
# The other site reads the binlog, and makes dumps.
REPLICATOR = "holdfast_site"
REPLICATION = "REPLICATION SLAVE, BINLOG MONITOR, RELOAD, SELECT, SHOW VIEW, TRIGGER, EVENT"
# Each member loads its own: these tables are not replicated.
TIME_ZONES = ("mariadb-tzinfo-to-sql", "--skip-write-binlog", "/usr/share/zoneinfo")


def hashed(password: str) -> str:
    """Return a password as the server keeps it (mysql_native_password: PHP's own client knows no better one)."""
    return "*" + sha1(sha1(password.encode()).digest()).hexdigest().upper()  # noqa: S324


def statements(name: str, *passwords: str) -> tuple[str, ...]:
    """Return what gives a user a database of the same name, and two beside it for imports."""
    user, importer = (f"{quoted(account)}@'%'" for account in (name, f"{name}-import"))
    # Two during a rotation.
    proof = "IDENTIFIED VIA " + " OR ".join(
        f"mysql_native_password USING {quoted(hashed(each))}" for each in passwords
    )
    # See `import_account.py`.
    for_imports = (
        f"CREATE USER IF NOT EXISTS {importer} IDENTIFIED VIA mysql_native_password USING 'invalid' ACCOUNT LOCK",
        f"GRANT ALL PRIVILEGES ON `{patterns(name)[1]}`.* TO {importer}",
    )
    return (
        f"CREATE DATABASE IF NOT EXISTS `{name}`",
        f"CREATE USER IF NOT EXISTS {user} {proof}",
        f"ALTER USER {user} {proof}",
        *((f"GRANT {REPLICATION} ON *.* TO {user}",) if name == REPLICATOR else for_imports),
        *(f"GRANT ALL PRIVILEGES ON `{each}`.* TO {user}" for each in patterns(name)),
    )


def patterns(name: str) -> tuple[str, ...]:
    """Return the databases of a user as grants have them: there, _ stands for any letter."""
    own = name.replace("_", r"\_")
    return own, f"{own}-import", f"{own}-replaced"


def missing(session: Session, wanted: dict[str, list[str]]) -> list[str]:
    """Return the accounts that are not as they should be. Raises Failed."""
    proof = "JSON_EXTRACT(Priv, '$.authentication_string', '$.auth_or')"
    rows = session.query(f"SELECT CONCAT(User, ' ', {proof}) FROM mysql.global_priv WHERE Host = '%'", TIMEOUT_S)  # noqa: S608
    databases = session.query("SELECT SCHEMA_NAME FROM information_schema.SCHEMATA", TIMEOUT_S)
    grants = session.query("SELECT CONCAT(User, ' ', Db) FROM mysql.db WHERE Host = '%'", TIMEOUT_S)
    known = {
        user: set(re.findall(r"\*[0-9A-F]{40}", proof)) for user, _, proof in (row.partition(" ") for row in rows)
    }
    return [
        name
        for name, each in wanted.items()
        if known.get(name) != set(map(hashed, each))
        or name not in databases
        or not {f"{name} {pattern}" for pattern in patterns(name)} <= {*grants}
        or (name != REPLICATOR and f"{name}-import {patterns(name)[1]}" not in grants)
    ]


def has_stale_replicator(session: Session, wanted: dict[str, list[str]]) -> bool:
    """Return whether a restore has brought back the account of a second site that is gone. Raises Failed."""
    question = f"SELECT 1 FROM mysql.global_priv WHERE User = '{REPLICATOR}' AND Host = '%'"  # noqa: S608
    return REPLICATOR not in wanted and bool(session.query(question, TIMEOUT_S))


def has_time_zones(session: Session) -> bool:
    """Tell whether the server knows zones by name; without them CONVERT_TZ answers NULL. Raises Failed."""
    return bool(session.query("SELECT 1 FROM mysql.time_zone_name WHERE Name = 'UTC'", TIMEOUT_S))


def wait_for_server(facts: Facts) -> None:
    """Wait until the server is synced. Raises SystemExit: "try again" while a state transfer or a restore runs."""
    seed = Seeding()
    for _ in polls(TIMEOUT_S, 0.5):
        state = state_of(facts, facts.own)
        if state.phase == RUNS and state.state == SYNCED:
            return
        if state.phase == READY:
            seed = next((each.seed for each in states(facts, facts.members).values() if each.seed), seed)
    print(state.why or "the server does not answer")
    sys.exit(os.EX_TEMPFAIL if state.phase != READY or seed.restores else 1)


def main(facts: Facts, session: Session, act: str) -> None:
    """Make the accounts, or check them and exit with 1 if one is missing."""
    wanted = records.read(dict[str, list[str]], facts.accounts)
    if act == "check":
        is_due = missing(session, wanted) or has_stale_replicator(session, wanted) or not has_time_zones(session)
        sys.exit(1 if is_due else 0)
    for attempt in reversed(range(ATTEMPTS)):
        wait_for_server(facts)
        try:
            provide(session, wanted)
            break
        except SqlError as error:
            if error.code not in TRANSIENT or not attempt:
                raise


def provide(session: Session, wanted: dict[str, list[str]]) -> None:
    """Make what is missing. Raises Failed."""
    if not has_time_zones(session):
        commands.pipe(TIME_ZONES, ("mariadb", "--no-defaults", f"--socket={SOCKET}", "mysql"), TIMEOUT_S).checked()
    if has_stale_replicator(session, wanted):
        session.query(f"DROP USER IF EXISTS {REPLICATOR}", timeout_s=20.0)
    for name in missing(session, wanted):
        for statement in statements(name, *wanted[name]):
            session.query(statement, timeout_s=20.0)


if __name__ == "__main__":
    try:
        with closing(Session()) as own:
            main(read_facts(sys.argv[1]), own, sys.argv[2])
    except (Failed, OSError) as error:
        print(error, file=sys.stderr)
        # A check that has timed out has not said no.
        sys.exit(commands.TIMED_OUT if isinstance(error, TimedOut) else 1)
