"""Roles and databases: postgres-tool roles FACTS check|apply FILE

The leader makes them, replicas receive them. Passwords leave this process only as SCRAM verifiers, so neither the
server nor its log nor the process list ever sees one.

A role has one password. While that is replaced, its clients log in as a stand-in whose sessions act as the role.
"""

import base64
import hashlib
import hmac
import secrets
import sys
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from holdfast.host import commands, records
from holdfast.host.errors import Failed, TimedOut
from holdfast.host.waiting import retried

from .facts import Facts, read_facts
from .sessions import member_sql

# The minimum of RFC 7677. Fewer would do for random passwords, but some drivers (Go's lib/pq) refuse them.
ITERATIONS = 4096
SERVER_START_TIMEOUT_S, SQL_TIMEOUT_S = 60.0, 30.0
# What pg_rewind needs. Patroni grants it at the end of a bootstrap, but not after one that was interrupted.
REWINDER = "rewinder"
REWIND_FUNCTIONS = [
    "pg_ls_dir(text, boolean, boolean)",
    "pg_stat_file(text, boolean)",
    "pg_read_binary_file(text)",
    "pg_read_binary_file(text, bigint, bigint, boolean)",
]
CATALOGUE = f"""SELECT json_build_object(
    'replica', pg_is_in_recovery(),
    'roles', (SELECT json_object_agg(rolname, coalesce(rolpassword, '')) FROM pg_authid),
    'owners', (SELECT json_object_agg(datname, pg_get_userbyid(datdba)) FROM pg_database),
    'limits', (SELECT json_object_agg(rolname, rolconnlimit) FROM pg_authid),
    'may_rewind', (SELECT bool_and(has_function_privilege(to_regrole('{REWINDER}'), name, 'EXECUTE')) IS TRUE
        FROM unnest(ARRAY{REWIND_FUNCTIONS}) AS name),
    'closed', ARRAY(SELECT datname FROM pg_database WHERE NOT datallowconn),
    'open', ARRAY(SELECT datname FROM pg_database WHERE has_database_privilege('public', oid, 'CONNECT'))
);"""  # noqa: S608
# How the name of a stand-in ends.
STAND_IN = "-rotation"


@dataclass(frozen=True, slots=True)
class Role:
    """A role as it is wanted. ``database``: the one that it owns. ``acts_as``: the role that it stands in for.

    ``connection_limit``: -1 for none.
    """

    name: str
    password: str = field(repr=False)
    attributes: str
    database: str = ""
    acts_as: str = ""
    connection_limit: int = -1


@dataclass(frozen=True, slots=True)
class Catalogue:
    """What a server has: the verifier of each role, the owner of each database, and the databases ``open`` to all."""

    replica: bool
    roles: Mapping[str, str]
    owners: Mapping[str, str]
    open: Sequence[str]
    limits: Mapping[str, int] = field(default_factory=dict)
    closed: Sequence[str] = ()
    may_rewind: bool = True


def read_roles(path: str) -> list[Role]:
    """Return the roles in a file. Raises OSError, Malformed."""
    return records.read(dict[str, list[Role]], Path(path))["roles"]


def login(facts: Facts, address: str, role: str) -> tuple[str, dict[str, str]]:
    """Return the connection string and the environment by which a role reaches another member."""
    passwords = {known.name: known.password for known in read_roles(facts.roles)}
    # In that phase of a rotation, the role itself may still have the old password.
    user = role + STAND_IN if passwords.get(role + STAND_IN) == passwords[role] else role
    server = f"host={address} port={facts.port} dbname=postgres user={user} connect_timeout=10"
    tls = f"sslmode=verify-full sslrootcert={facts.tls}/ca.crt keepalives_idle=10 keepalives_interval=5"
    return f"{server} {tls}", {"PGPASSWORD": passwords[role]}


def sql(facts: Facts, text: str, options: str = "") -> str:
    """Return what statements print. Raises Failed."""
    return member_sql(facts, text, SQL_TIMEOUT_S, f"-c statement_timeout=20s {options}")


def verifier(password: str, salt: bytes, iterations: int = ITERATIONS) -> str:
    """Return what a server knows of a password (SCRAM-SHA-256)."""
    salted = hashlib.pbkdf2_hmac("sha256", password.encode(), salt, iterations)
    stored = hashlib.sha256(hmac.digest(salted, b"Client Key", "sha256")).digest()
    server = hmac.digest(salted, b"Server Key", "sha256")
    parts = [base64.b64encode(each).decode() for each in (salt, stored, server)]
    return f"SCRAM-SHA-256${iterations}:{parts[0]}${parts[1]}:{parts[2]}"


def matches(password: str, known: str) -> bool:
    """Tell whether a verifier is that of a password, with `ITERATIONS` rounds."""
    try:
        _, salt = known.split("$")[1].split(":")
        return hmac.compare_digest(verifier(password, base64.b64decode(salt)), known)
    except (IndexError, ValueError):
        return False


def literal(text: str) -> str:
    """Return a text as an SQL literal."""
    return "'" + text.replace("'", "''") + "'"


def name(text: str) -> str:
    """Return a name as an SQL identifier."""
    return '"' + text.replace('"', '""') + '"'


def read_catalogue(facts: Facts) -> Catalogue:
    """Return what this member has. Raises Failed."""
    return records.parse(Catalogue, sql(facts, CATALOGUE))


def has_password(role: Role, found: Catalogue) -> bool:
    """Tell whether a role exists, with its password."""
    return matches(role.password, found.roles.get(role.name, ""))


def has_database(role: Role, found: Catalogue) -> bool:
    """Tell whether a role owns its database, and it alone may connect to it."""
    if role.database in found.closed:
        return False
    return not role.database or (found.owners.get(role.database) == role.name and role.database not in found.open)


def has_limit(role: Role, found: Catalogue) -> bool:
    """Tell whether a role has its connection limit."""
    return found.limits.get(role.name, -1) == role.connection_limit


def retired(roles: Sequence[Role], found: Catalogue) -> list[str]:
    """Return the roles whose stand-in exists and is no longer wanted."""
    wanted = {each.name for each in roles}
    return sorted(each for each in wanted if each + STAND_IN in found.roles.keys() - wanted)


def is_right(roles: Sequence[Role], found: Catalogue) -> bool:
    """Tell whether nothing is left to do here."""
    return found.replica or not changes(roles, found)


def acting_as(stand_in: str, owner: str) -> str:
    """Return what gives a new role the rights and settings of an owner, who also owns all that it makes."""
    new, old = (f"{literal(name(each))}::regrole" for each in (stand_in, owner))
    # Settings such as search_path are not inherited, and no statement copies them.
    return f"""GRANT {name(owner)} TO {name(stand_in)};
        INSERT INTO pg_db_role_setting
            SELECT setdatabase, {new}, setconfig FROM pg_db_role_setting WHERE setrole = {old};
        ALTER ROLE {name(stand_in)} SET role = {literal(owner)};"""  # noqa: S608


def removal(owner: str, found: Catalogue) -> str:
    """Return what removes the stand-in of an owner, and ends its sessions."""
    role = owner + STAND_IN
    return f"""\\connect {name(owner if owner in found.owners else "postgres")}
        SET search_path = pg_catalog;
        SET ROLE NONE;
        SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = {literal(role)};
        REASSIGN OWNED BY {name(role)} TO {name(owner)};
        DROP OWNED BY {name(role)};
        DROP ROLE {name(role)};"""  # noqa: S608


def statements(role: Role, found: Catalogue) -> list[str]:
    """Return what makes a role and its database right."""
    made = []
    if not has_password(role, found):
        password = literal(verifier(role.password, secrets.token_bytes(16)))
        verb = "ALTER" if role.name in found.roles else "CREATE"
        text = f"{verb} ROLE {name(role.name)} {role.attributes} PASSWORD {password};"
        if verb == "CREATE" and role.acts_as:
            text = f"BEGIN; {text} {acting_as(role.name, role.acts_as)} COMMIT;"
        made.append(text)
    if role.name == REWINDER and not found.may_rewind:
        made.append(f"GRANT EXECUTE ON FUNCTION {', '.join(REWIND_FUNCTIONS)} TO {REWINDER};")
    if not has_limit(role, found):
        made.append(f"ALTER ROLE {name(role.name)} CONNECTION LIMIT {role.connection_limit};")
    if not has_database(role, found):
        database = name(role.database)
        verb, how = ("ALTER", "OWNER TO") if role.database in found.owners else ("CREATE", "OWNER")
        owned = f"{verb} DATABASE {database} {how} {name(role.name)};"
        made.append(f"{owned} REVOKE ALL ON DATABASE {database} FROM PUBLIC;")
    if role.database in found.closed:
        # Its owner can do that, and it keeps out the superuser too.
        made.append(f"ALTER DATABASE {name(role.database)} ALLOW_CONNECTIONS true;")
    return made


def changes(roles: Sequence[Role], found: Catalogue) -> list[tuple[str, bool]]:
    """Return all statements that are due, each with whether it must commit without a replica.

    Replicas log in by the roles that have no database. If such a role is missing or has another password, as after a
    restore, a commit that waited for them would never let them in.
    """
    owners = {role.name for role in roles if role.database}
    made = [
        (text, not (role.database or role.acts_as in owners)) for role in roles for text in statements(role, found)
    ]
    return made + [(removal(owner, found), False) for owner in retired(roles, found)]


def apply(facts: Facts, roles: Sequence[Role], alone: bool = False) -> None:
    """Create what is missing. ``alone``: commits do not wait for a replica. Raises Failed."""
    found = retried(lambda: read_catalogue(facts), (Failed,), SERVER_START_TIMEOUT_S, 0.5)
    if not found.replica:
        for text, is_local in changes(roles, found):
            sql(facts, text, "-c synchronous_commit=local" if alone or is_local else "")


def main(path: str, verb: str, file: str) -> None:
    """Run a verb; the exit code of `check` is its answer."""
    facts, roles = read_facts(path), read_roles(file)
    if verb == "apply":
        apply(facts, roles)
    else:
        sys.exit(0 if is_right(roles, read_catalogue(facts)) else 1)


if __name__ == "__main__":
    try:
        main(*sys.argv[1:])
    except (Failed, OSError) as error:
        print(error, file=sys.stderr)
        # A check that timed out has not said no.
        sys.exit(commands.TIMED_OUT if isinstance(error, TimedOut) or "statement timeout" in str(error) else 1)
