"""Manage the account that loads a dump: galera-tool import_account FACTS create|drop NAME

The account can log in only on this member, and can use only the database that has the account's name. `create` reads
the password from stdin.

A trial loads a dump only to test it, so the dump must not change any other database. Other members apply replicated
statements without checking privileges, so a trial must not be replicated. Its database therefore has a procedure that
switches the session's replication off. Only a superuser can switch replication on again.

For a real import, this program only unlocks an account that `accounts.py` has created. That account is the definer
of the dump's functions, so it must exist on every member, including those of a standby site. A member without the
account could not create a view that calls such a function.
"""

import sys
from contextlib import closing

from holdfast.host.errors import HostError

from .accounts import grant_patterns, hash_password
from .session import Session, identifier, quoted

TRIAL_SUFFIX = "-trial"
TIMEOUT_S = 120.0
LOCAL_ONLY = "SET SESSION wsrep_on = OFF, sql_log_bin = OFF"


def create(session: Session, name: str, password: str) -> None:
    """Create the account and its database, replacing the remains of an interrupted import. Raises HostError."""
    user, database = f"{quoted(name)}@'%'", identifier(name)
    credentials = f"{user} IDENTIFIED BY PASSWORD {quoted(hash_password(password))}"
    if name.endswith(TRIAL_SUFFIX):
        if session.query("SELECT @@event_scheduler", TIMEOUT_S) == ["ON"]:
            raise HostError("event_scheduler is on, and would run the dump's events outside of the trial")
        statements = [
            f"CREATE USER {credentials}",
            f"GRANT ALL ON {identifier(grant_patterns(name).database)}.* TO {user}",
            f"CREATE DATABASE {database}",
            f"CREATE PROCEDURE {database}.stop_replicating() {LOCAL_ONLY}",
        ]
    else:
        session.query(f"CREATE DATABASE IF NOT EXISTS {database}", TIMEOUT_S)
        statements = [f"ALTER USER {credentials} ACCOUNT UNLOCK"]
    # `drop` also switches off this session's replication, so the statements below affect only this member.
    drop(session, name)
    for statement in statements:
        session.query(statement, TIMEOUT_S)


def drop(session: Session, name: str) -> None:
    """Lock or remove the account, end its sessions, and drop a trial's database. Raises HostError.

    Afterwards, the statements of ``session`` are no longer replicated.
    """
    user = f"{quoted(name)}@'%'"
    statements = [LOCAL_ONLY, f"ALTER USER IF EXISTS {user} ACCOUNT LOCK", f"KILL USER {quoted(name)}"]
    if name.endswith(TRIAL_SUFFIX):
        statements += [f"DROP USER IF EXISTS {user}", f"DROP DATABASE IF EXISTS {identifier(name)}"]
    for statement in statements:
        session.query(statement, TIMEOUT_S)


def main(_facts: str, verb: str, name: str) -> None:
    """Create or drop the account, depending on ``verb``. Raises HostError."""
    with closing(Session()) as session:
        if verb == "create":
            create(session, name, sys.stdin.read())
        else:
            drop(session, name)


if __name__ == "__main__":
    main(*sys.argv[1:])
