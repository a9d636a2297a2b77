"""Create and update extensions: postgres-tool extensions FACTS check|apply FILE

The leader creates and updates the extensions listed in FILE, and replication carries the changes to the replicas.
No extension is ever dropped, moved or downgraded, and extensions that FILE does not name are left alone.
"""

import re
import sys
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple

from holdfast.common.stored_keys import stored_keys
from holdfast.engines.database.postgres.quoting import quote_identifier
from holdfast.host import commands, records
from holdfast.host.errors import HostError, TimedOutError
from holdfast.host.waiting import retry_call

from .clean_schema import in_clean_schema
from .facts import MemberFacts, read_facts
from .pinned import SUPERUSER_SESSION
from .roles import SERVER_START_TIMEOUT_S, SQL_TIMEOUT_S
from .sessions import CONNECTABLE, NO_TEMPLATE, SUPERUSER, psql

CHANGE_TIMEOUT_S = 300.0
BLOCKED_REMEDY = "If the application blocks this step, stop the application, end its sessions, and apply again"
SERVER_STATE_SQL = f"""SELECT json_build_object('replica', pg_is_in_recovery(),
    'restarts', (SELECT pending_restart FROM pg_settings WHERE name = 'shared_preload_libraries'),
    'owners', (SELECT json_object_agg(datname, pg_get_userbyid(datdba)) FROM pg_database
        WHERE {CONNECTABLE} AND {NO_TEMPLATE}));"""  # noqa: S608
# Returns an `ExtensionStatus` for each extension. If the superuser has created an extension, the database's owner
# needs privileges to use it and to dump its configuration tables. The query lists the missing privileges. Write
# access to the tables is safe only if no code reads them as the superuser, so it is granted only for PostGIS.
EXTENSION_STATUS_SQL = """
WITH member AS (SELECT extname, extnamespace, classid, objid, objid = ANY (extconfig) AS is_config FROM pg_extension
    JOIN pg_depend ON refclassid = 'pg_extension'::regclass AND refobjid = pg_extension.oid AND deptype = 'e'),
missing (extname, privilege) AS (
    SELECT extname, format('USAGE ON SCHEMA %I', nspname) FROM member JOIN pg_namespace
        ON pg_namespace.oid = extnamespace OR classid = pg_namespace.tableoid AND pg_namespace.oid = objid
    WHERE NOT has_schema_privilege(:'owner', pg_namespace.oid, 'USAGE')
    UNION SELECT extname, format('%s ON %s', verb, objid::regclass) FROM member
    JOIN pg_class ON classid = pg_class.tableoid AND pg_class.oid = objid,
        unnest('{SELECT,UPDATE,INSERT,DELETE}'::text[]) AS verb
    WHERE is_config AND (verb = 'SELECT' OR extname ~ '^postgis' AND (relkind = 'r' OR verb = 'UPDATE'))
        AND NOT has_table_privilege(:'owner', objid, verb))
SELECT json_object_agg(name, json_build_object('offered', coalesce(default_version, ''),
    'installed', coalesce(extversion, ''), 'creator', coalesce(pg_get_userbyid(extowner), ''),
    'lacking', ARRAY(SELECT privilege FROM missing WHERE extname = name)))
FROM pg_available_extensions LEFT JOIN pg_extension ON extname = name;"""
UNAVAILABLE_SQL = "SELECT extname FROM pg_extension EXCEPT SELECT name FROM pg_available_extensions ORDER BY 1;"


@stored_keys(owner_can_create="by_owner")
@dataclass(frozen=True, slots=True)
class RequiredExtension:
    """An extension and the databases that must have it.

    - ``owner_can_create``: a database's owner can create it without a superuser.
    - ``is_preloaded``: the server must load its library at startup.
    """

    name: str
    databases: Sequence[str]
    owner_can_create: bool = False
    is_preloaded: bool = False


@stored_keys(is_replica="replica", is_restart_pending="restarts", database_owners="owners")
@dataclass(frozen=True, slots=True)
class ServerState:
    """The state of this member's server.

    - ``is_restart_pending``: ``shared_preload_libraries`` has changed, and waits for a restart.
    - ``database_owners``: the owner of each database.
    """

    is_replica: bool
    is_restart_pending: bool
    database_owners: Mapping[str, str]


@stored_keys(packaged_version="offered", installed_version="installed", missing_privileges="lacking")
@dataclass(frozen=True, slots=True)
class ExtensionStatus:
    """The state of an extension in one database.

    - ``packaged_version``: the version that the Debian package provides.
    - ``installed_version``: the version in the database; "" if the extension has not been created there.
    - ``creator``: the role that owns the extension.
    - ``missing_privileges``: the privileges on the extension's objects that the database's owner still needs.
    """

    packaged_version: str
    installed_version: str = ""
    creator: str = ""
    missing_privileges: Sequence[str] = ()


class Change(NamedTuple):
    """SQL statements, the role that must run them, and a description for the operator."""

    description: str
    role: str
    sql: str


def query_as_superuser(facts: MemberFacts, database: str, sql: str, **values: str) -> str:
    """Run SQL as the superuser and return the output. Raises HostError."""
    # The database is not passed with -d, because psql would read a name that contains = as a connection string.
    env = {"PGDATABASE": database, "PGOPTIONS": SUPERUSER_SESSION}
    return psql(facts.bin_dir, ("-p", str(facts.port), "-U", SUPERUSER), sql, SQL_TIMEOUT_S, env, **values)


def apply_change(facts: MemberFacts, database: str, change: Change) -> None:
    """Run the statements of a change in a database. Raises HostError."""
    # Extensions go into the schema `public` by default. The lock timeout is short, because a change that waits for
    # a lock blocks other sessions.
    env = {"PGDATABASE": database, "PGOPTIONS": f"{SUPERUSER_SESSION} -c search_path=public -c lock_timeout=10s"}
    try:
        psql(facts.bin_dir, ("-p", str(facts.port), "-U", change.role), change.sql, CHANGE_TIMEOUT_S, env)
    except HostError as error:
        raise HostError(f"cannot {change.description} in database {database}: {error}. {BLOCKED_REMEDY}") from None


def parse_version_numbers(version: str) -> list[int]:
    """Return the numbers in a version string, for comparison."""
    return [int(number) for number in re.findall(r"\d+", version)]


def build_script_change(extension: RequiredExtension, description: str, role: str, statement: str) -> Change:
    """Return the change for a statement that runs an extension's script.

    If ``role`` is the superuser, the statement runs in an empty schema. `clean_schema.py` explains why.
    """
    return Change(description, role, in_clean_schema(extension.name, statement) if role == SUPERUSER else statement)


def plan_next_change(extension: RequiredExtension, status: ExtensionStatus, owner: str) -> Change | None:
    """Return the next change that an extension needs in a database; None if it is up to date."""
    if not status.installed_version:
        create_sql = f"CREATE EXTENSION IF NOT EXISTS {quote_identifier(extension.name)};"
        role = owner if extension.owner_can_create else SUPERUSER
        return build_script_change(extension, f"create {extension.name} {status.packaged_version}", role, create_sql)
    if parse_version_numbers(status.packaged_version) > parse_version_numbers(status.installed_version):
        description = f"update {extension.name} from {status.installed_version} to {status.packaged_version}"
        update_sql = f"ALTER EXTENSION {quote_identifier(extension.name)} UPDATE;"
        return build_script_change(extension, description, status.creator, update_sql)
    if status.missing_privileges:
        grantee = quote_identifier(owner)
        grants = " ".join(f"GRANT {privilege} TO {grantee};" for privilege in status.missing_privileges)
        return Change(f"let {owner} use {extension.name}", SUPERUSER, grants)
    return None


def plan_changes(
    facts: MemberFacts, server: ServerState, extensions: Sequence[RequiredExtension]
) -> Iterator[tuple[str, Change]]:
    """Yield (database, next change) for each extension that needs a change. Raises HostError."""
    # A preloaded extension cannot be created until a restart has loaded its library. `holdfast apply` runs this
    # program again after it has restarted the members.
    if server.is_replica or (server.is_restart_pending and any(extension.is_preloaded for extension in extensions)):
        return
    for database in dict.fromkeys(database for extension in extensions for database in extension.databases):
        if database not in server.database_owners:
            raise HostError(f"there is no database {database}")
        owner = server.database_owners[database]
        try:
            statuses_json = query_as_superuser(facts, database, EXTENSION_STATUS_SQL, owner=owner)
            statuses = records.parse(dict[str, ExtensionStatus], statuses_json)
        except HostError as error:
            error_type = TimedOutError if isinstance(error, TimedOutError) else HostError
            raise error_type(
                f"cannot read the extensions of database {database}: {error}. {BLOCKED_REMEDY}"
            ) from None
        for extension in extensions:
            if database not in extension.databases:
                continue
            if extension.name not in statuses:
                raise HostError(f"the package of {extension.name} is not installed")
            if change := plan_next_change(extension, statuses[extension.name], owner):
                yield database, change


def read_server_state(facts: MemberFacts) -> ServerState:
    """Return the state of the PostgreSQL server on this host. Raises HostError."""
    return records.parse(ServerState, query_as_superuser(facts, "postgres", SERVER_STATE_SQL))


def list_unavailable_extensions(facts: MemberFacts) -> list[str]:
    """Return the extensions that are installed in a database but have no package on this host. Raises HostError."""
    extensions: set[str] = set()
    for database in read_server_state(facts).database_owners:
        extensions.update(query_as_superuser(facts, database, UNAVAILABLE_SQL).splitlines())
    return sorted(extensions)


def apply(facts: MemberFacts, extensions: Sequence[RequiredExtension]) -> None:
    """Create and update the extensions, and grant the missing privileges. Raises HostError."""
    server = retry_call(lambda: read_server_state(facts), (HostError,), SERVER_START_TIMEOUT_S, 0.5)
    # Two passes: the missing privileges can be determined only after the extension exists.
    for _ in range(2):
        for database, change in plan_changes(facts, server, extensions):
            apply_change(facts, database, change)
            print(f"{database}: {change.description}")


def main(facts_path: str, verb: str, file: str) -> None:
    """Run `apply` or `check`. `check` prints the pending changes, and exits non-zero if there are any."""
    if not Path(file).exists():
        sys.exit(1)
    facts, extensions = read_facts(facts_path), records.read(list[RequiredExtension], Path(file))
    if verb == "apply":
        apply(facts, extensions)
    else:
        changes = plan_changes(facts, read_server_state(facts), extensions)
        sys.exit("; ".join(f"{database}: {change.description}" for database, change in changes) or 0)


if __name__ == "__main__":
    try:
        main(*sys.argv[1:])
    except (HostError, OSError) as error:
        print(error, file=sys.stderr)
        # Exit code 1 of `check` means that changes are pending, so a timeout needs another exit code.
        sys.exit(commands.TIMED_OUT if isinstance(error, TimedOutError) else 1)
