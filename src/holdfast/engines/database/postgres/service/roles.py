"""Create roles and databases: postgres-tool roles FACTS check|apply FILE

The leader creates them, and replicas receive them. Passwords are set as SCRAM verifiers, so their plain text
never reaches the server, its log or the process list.

A role can have only one password. So while its password is being rotated, its clients log in as a second role, the
*stand-in*. The sessions of a stand-in act as the *original* role.
"""

import base64
import hashlib
import hmac
import secrets
import sys
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from holdfast.common.stored_keys import stored_keys
from holdfast.engines.database.postgres.quoting import quote_identifier, quote_literal
from holdfast.host import commands, records
from holdfast.host.errors import HostError, TimedOutError
from holdfast.host.waiting import retry_call

from .facts import MemberFacts, read_facts
from .sessions import member_sql

# The number of SCRAM iterations, the minimum of RFC 7677. Fewer would do for random passwords, but some drivers (such
# as lib/pq for Go) refuse fewer.
ITERATIONS = 4096
SERVER_START_TIMEOUT_S, SQL_TIMEOUT_S = 60.0, 30.0
# The role and the functions that pg_rewind uses. This program grants the role access to the functions, because
# Patroni does so only if its bootstrap completes.
REWINDER = "rewinder"
REWIND_FUNCTIONS = [
    "pg_ls_dir(text, boolean, boolean)",
    "pg_stat_file(text, boolean)",
    "pg_read_binary_file(text)",
    "pg_read_binary_file(text, bigint, bigint, boolean)",
]
CATALOGUE_SQL = f"""SELECT json_build_object(
    'replica', pg_is_in_recovery(),
    'roles', (SELECT json_object_agg(rolname, coalesce(rolpassword, '')) FROM pg_authid),
    'owners', (SELECT json_object_agg(datname, pg_get_userbyid(datdba)) FROM pg_database),
    'limits', (SELECT json_object_agg(rolname, rolconnlimit) FROM pg_authid),
    'may_rewind', (SELECT bool_and(has_function_privilege(to_regrole('{REWINDER}'), name, 'EXECUTE')) IS TRUE
        FROM unnest(ARRAY{REWIND_FUNCTIONS}) AS name),
    'closed', ARRAY(SELECT datname FROM pg_database WHERE NOT datallowconn),
    'open', ARRAY(SELECT datname FROM pg_database WHERE has_database_privilege('public', oid, 'CONNECT'))
);"""  # noqa: S608
# The name suffix of a stand-in role.
STAND_IN_SUFFIX = "-rotation"


@dataclass(frozen=True, slots=True)
class Role:
    """The desired state of a role.

    - ``attributes``: the options of CREATE ROLE, such as LOGIN.
    - ``database``: the database that the role owns; "" for none.
    - ``acts_as``: for a stand-in, the role that its sessions act as.
    - ``connection_limit``: the maximum number of its sessions; -1 for no limit.
    - ``icu_locale``: the collation with which its database is created; "" to sort by code point.
    """

    name: str
    password: str = field(repr=False)
    attributes: str
    database: str = ""
    acts_as: str = ""
    connection_limit: int = -1
    icu_locale: str = ""


@stored_keys(
    is_replica="replica",
    verifiers="roles",
    database_owners="owners",
    public_databases="open",
    connection_limits="limits",
    closed_databases="closed",
)
@dataclass(frozen=True, slots=True)
class Catalogue:
    """The roles and databases that a server has.

    - ``verifiers``: the SCRAM verifier of each role.
    - ``database_owners``: the owner of each database.
    - ``public_databases``: the databases to which every role may connect.
    - ``connection_limits``: the connection limit of each role.
    - ``closed_databases``: the databases that allow no connections at all.
    - ``may_rewind``: the role `REWINDER` has the privileges that pg_rewind needs.
    """

    is_replica: bool
    verifiers: Mapping[str, str]
    database_owners: Mapping[str, str]
    public_databases: Sequence[str]
    connection_limits: Mapping[str, int] = field(default_factory=dict)
    closed_databases: Sequence[str] = ()
    may_rewind: bool = True


def read_roles(path: str) -> list[Role]:
    """Return the roles in a file. Raises OSError, MalformedError."""
    return records.read(dict[str, list[Role]], Path(path))["roles"]


def build_login(facts: MemberFacts, address: str, role: str) -> tuple[str, dict[str, str]]:
    """Return the connection string and the environment with which a role connects to another member."""
    passwords = {account.name: account.password for account in read_roles(facts.roles_file)}
    # If the roles file gives the role and its stand-in the same password, a rotation is switching to that password.
    # The role itself may then still have the old password on the server, so log in as the stand-in.
    user = role + STAND_IN_SUFFIX if passwords.get(role + STAND_IN_SUFFIX) == passwords[role] else role
    server = f"host={address} port={facts.port} dbname=postgres user={user} connect_timeout=10"
    tls = f"sslmode=verify-full sslrootcert={facts.tls}/ca.crt keepalives_idle=10 keepalives_interval=5"
    return f"{server} {tls}", {"PGPASSWORD": passwords[role]}


def run_sql(facts: MemberFacts, text: str, options: str = "") -> str:
    """Run statements as the superuser and return the output. Raises HostError."""
    return member_sql(facts, text, SQL_TIMEOUT_S, f"-c statement_timeout=20s {options}")


def make_verifier(password: str, salt: bytes, iterations: int = ITERATIONS) -> str:
    """Return the SCRAM-SHA-256 verifier that a server stores for a password."""
    salted_password = hashlib.pbkdf2_hmac("sha256", password.encode(), salt, iterations)
    stored_key = hashlib.sha256(hmac.digest(salted_password, b"Client Key", "sha256")).digest()
    server_key = hmac.digest(salted_password, b"Server Key", "sha256")
    salt_b64, stored_b64, server_b64 = (base64.b64encode(part).decode() for part in (salt, stored_key, server_key))
    return f"SCRAM-SHA-256${iterations}:{salt_b64}${stored_b64}:{server_b64}"


def matches_verifier(password: str, stored_verifier: str) -> bool:
    """Return whether a verifier belongs to a password and uses the iteration count `ITERATIONS`."""
    try:
        _, salt = stored_verifier.split("$")[1].split(":")
        return hmac.compare_digest(make_verifier(password, base64.b64decode(salt)), stored_verifier)
    except (IndexError, ValueError):
        return False


def read_catalogue(facts: MemberFacts) -> Catalogue:
    """Return this member's roles and databases. Raises HostError."""
    return records.parse(Catalogue, run_sql(facts, CATALOGUE_SQL))


def has_password(role: Role, catalogue: Catalogue) -> bool:
    """Return whether a role exists and has the desired password."""
    return matches_verifier(role.password, catalogue.verifiers.get(role.name, ""))


def has_database(role: Role, catalogue: Catalogue) -> bool:
    """Return whether a role's database is in the desired state; True for a role that needs no database.

    The role must own the database, the database must allow connections, and PUBLIC must have no right to connect.
    """
    if role.database in catalogue.closed_databases:
        return False
    return not role.database or (
        catalogue.database_owners.get(role.database) == role.name and role.database not in catalogue.public_databases
    )


def has_limit(role: Role, catalogue: Catalogue) -> bool:
    """Return whether a role has the desired connection limit."""
    return catalogue.connection_limits.get(role.name, -1) == role.connection_limit


def list_roles_with_obsolete_stand_in(roles: Sequence[Role], catalogue: Catalogue) -> list[str]:
    """Return the roles whose stand-in exists but is no longer configured."""
    configured_names = {role.name for role in roles}
    obsolete_names = catalogue.verifiers.keys() - configured_names
    return sorted(name for name in configured_names if name + STAND_IN_SUFFIX in obsolete_names)


def is_up_to_date(roles: Sequence[Role], catalogue: Catalogue) -> bool:
    """Return whether this member needs no changes. For a replica the result is always True."""
    return catalogue.is_replica or not plan_changes(roles, catalogue)


def build_stand_in_sql(stand_in: str, original: str) -> str:
    """Return SQL that gives a stand-in the privileges and settings of the role ``original``.

    Everything that the stand-in creates belongs to that role.
    """
    stand_in_oid, original_oid = (
        f"{quote_literal(quote_identifier(role_name))}::regrole" for role_name in (stand_in, original)
    )
    # A role's settings, such as search_path, are not inherited. SQL has no command to copy them, so their rows in the
    # system catalogue are copied.
    return f"""GRANT {quote_identifier(original)} TO {quote_identifier(stand_in)};
        INSERT INTO pg_db_role_setting
            SELECT setdatabase, {stand_in_oid}, setconfig FROM pg_db_role_setting WHERE setrole = {original_oid};
        ALTER ROLE {quote_identifier(stand_in)} SET role = {quote_literal(original)};"""  # noqa: S608


def build_stand_in_removal_sql(original: str, catalogue: Catalogue) -> str:
    """Return SQL that drops the stand-in of the role ``original``, after ending the stand-in's sessions."""
    stand_in = original + STAND_IN_SUFFIX
    # An application's database has the same name as its role.
    database = original if original in catalogue.database_owners else "postgres"
    return f"""\\connect {quote_identifier(database)}
        SET search_path = pg_catalog;
        SET ROLE NONE;
        SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = {quote_literal(stand_in)};
        REASSIGN OWNED BY {quote_identifier(stand_in)} TO {quote_identifier(original)};
        DROP OWNED BY {quote_identifier(stand_in)};
        DROP ROLE {quote_identifier(stand_in)};"""  # noqa: S608


def plan_role_statements(role: Role, catalogue: Catalogue) -> list[str]:
    """Return the statements that bring a role and its database to the desired state."""
    statements = []
    if not has_password(role, catalogue):
        password = quote_literal(make_verifier(role.password, secrets.token_bytes(16)))
        verb = "ALTER" if role.name in catalogue.verifiers else "CREATE"
        text = f"{verb} ROLE {quote_identifier(role.name)} {role.attributes} PASSWORD {password};"
        if verb == "CREATE" and role.acts_as:
            text = f"BEGIN; {text} {build_stand_in_sql(role.name, role.acts_as)} COMMIT;"
        statements.append(text)
    if role.name == REWINDER and not catalogue.may_rewind:
        statements.append(f"GRANT EXECUTE ON FUNCTION {', '.join(REWIND_FUNCTIONS)} TO {REWINDER};")
    if not has_limit(role, catalogue):
        statements.append(f"ALTER ROLE {quote_identifier(role.name)} CONNECTION LIMIT {role.connection_limit};")
    if not has_database(role, catalogue):
        database = quote_identifier(role.database)
        if role.database in catalogue.database_owners:
            owner_sql = f"ALTER DATABASE {database} OWNER TO {quote_identifier(role.name)};"
        else:
            icu_options = f" TEMPLATE template0 LOCALE_PROVIDER icu ICU_LOCALE {quote_literal(role.icu_locale)}"
            options = icu_options if role.icu_locale else ""
            owner_sql = f"CREATE DATABASE {database} OWNER {quote_identifier(role.name)}{options};"
        statements.append(f"{owner_sql} REVOKE ALL ON DATABASE {database} FROM PUBLIC;")
    if role.database in catalogue.closed_databases:
        # A database's owner can disallow connections, which locks out the superuser too.
        statements.append(f"ALTER DATABASE {quote_identifier(role.database)} ALLOW_CONNECTIONS true;")
    return statements


def plan_changes(roles: Sequence[Role], catalogue: Catalogue) -> list[tuple[str, bool]]:
    """Return all pending statements, each with a flag that is True if its commit must not wait for a replica.

    The flag is set for the roles that replicas log in as, which are those without a database. While such a role is
    missing or has an outdated password, no replica can connect, so the commit would wait forever.
    """
    owner_names = {role.name for role in roles if role.database}
    changes = []
    for role in roles:
        is_used_by_replicas = not role.database and role.acts_as not in owner_names
        changes += [(statement, is_used_by_replicas) for statement in plan_role_statements(role, catalogue)]
    for original in list_roles_with_obsolete_stand_in(roles, catalogue):
        changes.append((build_stand_in_removal_sql(original, catalogue), False))
    return changes


def apply(facts: MemberFacts, roles: Sequence[Role], local_commit: bool = False) -> None:
    """Apply all pending changes on a leader.

    ``local_commit``: commits do not wait for a replica. Raises HostError.
    """
    catalogue = retry_call(lambda: read_catalogue(facts), (HostError,), SERVER_START_TIMEOUT_S, 0.5)
    if not catalogue.is_replica:
        for text, is_local in plan_changes(roles, catalogue):
            run_sql(facts, text, "-c synchronous_commit=local" if local_commit or is_local else "")


def main(facts_path: str, verb: str, file: str) -> None:
    """Run the subcommand `apply` or `check`. `check` exits with 1 if changes are pending."""
    facts, roles = read_facts(facts_path), read_roles(file)
    if verb == "apply":
        apply(facts, roles)
    else:
        sys.exit(0 if is_up_to_date(roles, read_catalogue(facts)) else 1)


if __name__ == "__main__":
    try:
        main(*sys.argv[1:])
    except (HostError, OSError) as error:
        print(error, file=sys.stderr)
        # The caller must be able to distinguish a timeout from a negative result.
        sys.exit(commands.TIMED_OUT if isinstance(error, TimedOutError) or "statement timeout" in str(error) else 1)
