# Written by Holdfast. Changes made here are shown as drift and undone by the next apply.
"""Databases and their owners: galera-tool accounts FACTS apply|check"""

import re
import sys
import time
from hashlib import sha1

from .decision import READY, RUNS
from .facts import SEED, Facts, read_facts, read_json
from .peers import state_of, states
from .roles import SYNCED
from .session import Session, SilentError, StatementError, quoted

# What a program ends with that is to be asked again later (sysexits.h).
EX_TEMPFAIL = 75
# As timeout(1) ends: a check that ends so has not said no.
TIMED_OUT = 124
LIMIT_S = 60.0
# The other site reads the log, and makes dumps.
REPLICATOR = "holdfast_site"
REPLICATION = "REPLICATION SLAVE, BINLOG MONITOR, RELOAD, SELECT, SHOW VIEW, TRIGGER, EVENT"


def hashed(password: str) -> str:
    """Return a password as the server keeps it (mysql_native_password: PHP's own client knows no better one)."""
    return "*" + sha1(sha1(password.encode()).digest()).hexdigest().upper()  # noqa: S324


def statements(name: str, *passwords: str) -> tuple[str, ...]:
    """Return what gives a user a database of the same name, and one beside it into which dumps are loaded."""
    user = f"{quoted(name)}@'%'"
    # Two during a rotation.
    proof = "IDENTIFIED VIA " + " OR ".join(
        f"mysql_native_password USING {quoted(hashed(each))}" for each in passwords
    )
    return (
        f"CREATE DATABASE IF NOT EXISTS `{name}`",
        f"CREATE USER IF NOT EXISTS {user} {proof}",
        f"ALTER USER {user} {proof}",
        *((f"GRANT {REPLICATION} ON *.* TO {user}",) if name == REPLICATOR else ()),
        *(f"GRANT ALL PRIVILEGES ON `{each}`.* TO {user}" for each in patterns(name)),
    )


def patterns(name: str) -> tuple[str, str]:
    """Return the databases of a user as grants have them: there, _ stands for any letter."""
    own = name.replace("_", r"\_")
    return own, f"{own}-import"


def missing(session: Session, wanted: dict[str, list[str]]) -> list[str]:
    """Return the accounts that are not as they should be. Raises SilentError, StatementError."""
    proof = "JSON_EXTRACT(Priv, '$.authentication_string', '$.auth_or')"
    rows = session.ask(f"SELECT CONCAT(User, ' ', {proof}) FROM mysql.global_priv WHERE Host = '%'", LIMIT_S)  # noqa: S608
    databases = session.ask("SELECT SCHEMA_NAME FROM information_schema.SCHEMATA", LIMIT_S)
    grants = session.ask("SELECT CONCAT(User, ' ', Db) FROM mysql.db WHERE Host = '%'", LIMIT_S)
    known = {
        user: set(re.findall(r"\*[0-9A-F]{40}", proof)) for user, _, proof in (row.partition(" ") for row in rows)
    }
    return [
        name
        for name, each in wanted.items()
        if known.get(name) != set(map(hashed, each))
        or name not in databases
        or not {f"{name} {pattern}" for pattern in patterns(name)} <= {*grants}
    ]


def wait_for_server(facts: Facts) -> None:
    """Wait until the server serves. Raises SystemExit: with EX_TEMPFAIL while it or the first one gets all data."""
    end = time.monotonic() + LIMIT_S
    seed: dict[str, str] = {}
    while True:
        state = state_of(facts, facts.own)
        if state.get("phase") == RUNS and state.get("state") == SYNCED:
            return
        if state.get("phase") == READY:
            seed = next((each[SEED] for each in states(facts, facts.members).values() if SEED in each), seed)
        if time.monotonic() > end:
            print(state.get("why") or "the server does not answer")
            sys.exit(EX_TEMPFAIL if state.get("phase") != READY or "restores" in seed else 1)
        time.sleep(0.5)


def main(facts: Facts, act: str) -> None:
    """Make the accounts, or end with 1 when one is missing."""
    wanted, session = read_json(facts.accounts), Session()
    if act == "check":
        sys.exit(1 if missing(session, wanted) else 0)
    wait_for_server(facts)
    for name in missing(session, wanted):
        for statement in statements(name, *wanted[name]):
            session.ask(statement, timeout_s=20.0)


if __name__ == "__main__":
    try:
        main(read_facts(sys.argv[1]), sys.argv[2])
    except (SilentError, StatementError) as error:
        print(error, file=sys.stderr)
        sys.exit(TIMED_OUT if isinstance(error.__cause__, TimeoutError) else 1)
