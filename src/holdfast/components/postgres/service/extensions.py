"""Extensions: postgres-tool extensions FACTS check|apply FILE

The leader creates and updates those in FILE, replicas receive them. None is ever dropped, moved or downgraded, and
those that FILE does not name are left alone.
"""

import re
import sys
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple

from holdfast.host import commands, records
from holdfast.host.errors import Failed, TimedOut
from holdfast.host.waiting import retried

from .clean_schema import in_clean_schema
from .facts import Facts, read_facts
from .pinned import SAFE_SESSION
from .roles import SERVER_START_TIMEOUT_S, SQL_TIMEOUT_S, name
from .sessions import CONNECTABLE, NO_TEMPLATE, SUPERUSER, psql

CHANGE_TIMEOUT_S = 300.0
REMEDY = "If its application is in the way, stop that and end its sessions, then apply again"
SERVER = f"""SELECT json_build_object('replica', pg_is_in_recovery(),
    'restarts', (SELECT pending_restart FROM pg_settings WHERE name = 'shared_preload_libraries'),
    'owners', (SELECT json_object_agg(datname, pg_get_userbyid(datdba)) FROM pg_database
        WHERE {CONNECTABLE} AND {NO_TEMPLATE}));"""  # noqa: S608
# What an owner needs to use an extension of the superuser's, and to dump its settings. Writing those is safe only
# where no code reads them as the superuser, so it is allowed for PostGIS alone.
DATABASE = """
WITH member AS (SELECT extname, extnamespace, classid, objid, objid = ANY (extconfig) AS is_setting FROM pg_extension
    JOIN pg_depend ON refclassid = 'pg_extension'::regclass AND refobjid = pg_extension.oid AND deptype = 'e'),
lacking (extname, what) AS (
    SELECT extname, format('USAGE ON SCHEMA %I', nspname) FROM member JOIN pg_namespace AS place
        ON place.oid = extnamespace OR classid = place.tableoid AND place.oid = objid
    WHERE NOT has_schema_privilege(:'owner', place.oid, 'USAGE')
    UNION SELECT extname, format('%s ON %s', verb, objid::regclass) FROM member
    JOIN pg_class ON classid = pg_class.tableoid AND pg_class.oid = objid,
        unnest('{SELECT,UPDATE,INSERT,DELETE}'::text[]) AS verb
    WHERE is_setting AND (verb = 'SELECT' OR extname ~ '^postgis' AND (relkind = 'r' OR verb = 'UPDATE'))
        AND NOT has_table_privilege(:'owner', objid, verb))
SELECT json_object_agg(name, json_build_object('offered', coalesce(default_version, ''),
    'installed', coalesce(extversion, ''), 'creator', coalesce(pg_get_userbyid(extowner), ''),
    'lacking', ARRAY(SELECT what FROM lacking WHERE extname = name)))
FROM pg_available_extensions LEFT JOIN pg_extension ON extname = name;"""
UNAVAILABLE = "SELECT extname FROM pg_extension EXCEPT SELECT name FROM pg_available_extensions ORDER BY 1;"


@dataclass(frozen=True, slots=True)
class Wanted:
    """An extension, and the databases that must have it. ``by_owner``: creating it takes no superuser."""

    name: str
    databases: Sequence[str]
    by_owner: bool = False
    is_preloaded: bool = False


@dataclass(frozen=True, slots=True)
class Server:
    """``restarts``: it waits for a restart to load other libraries. ``owners``: by database."""

    replica: bool
    restarts: bool
    owners: Mapping[str, str]


@dataclass(frozen=True, slots=True)
class Found:
    """An extension in one database: the versions of its package and there ("" for none), and the role it belongs to.

    ``lacking``: the privileges on it that the database's owner needs, and does not have.
    """

    offered: str
    installed: str = ""
    creator: str = ""
    lacking: Sequence[str] = ()


class Change(NamedTuple):
    """Statements, the role that runs them, and what they do in words."""

    what: str
    role: str
    text: str


def sql(facts: Facts, database: str, text: str, **values: str) -> str:
    """Return what a query of the superuser prints. Raises Failed."""
    # Not as -d, which would read a name with = in it as options.
    env = {"PGDATABASE": database, "PGOPTIONS": SAFE_SESSION}
    return psql(facts.programs, ("-p", str(facts.port), "-U", SUPERUSER), text, SQL_TIMEOUT_S, env, **values)


def make(facts: Facts, database: str, change: Change) -> None:
    """Make a change. Raises Failed."""
    # Extensions go into public unless they name a schema. While a change waits for a lock, it holds up others.
    env = {"PGDATABASE": database, "PGOPTIONS": f"{SAFE_SESSION} -c search_path=public -c lock_timeout=10s"}
    try:
        psql(facts.programs, ("-p", str(facts.port), "-U", change.role), change.text, CHANGE_TIMEOUT_S, env)
    except Failed as error:
        raise Failed(f"cannot {change.what} in database {database}: {error}. {REMEDY}") from None


def numbers(version: str) -> list[int]:
    """Return a version in a form that sorts."""
    return [int(each) for each in re.findall(r"\d+", version)]


def script(wanted: Wanted, what: str, role: str, statement: str) -> Change:
    """Return the change by a statement that runs a script of an extension."""
    return Change(what, role, in_clean_schema(wanted.name, statement) if role == SUPERUSER else statement)


def change_of(wanted: Wanted, found: Found, owner: str) -> Change | None:
    """Return what comes next for an extension in a database; None when all is right."""
    if not found.installed:
        create = f"CREATE EXTENSION IF NOT EXISTS {name(wanted.name)};"
        role = owner if wanted.by_owner else SUPERUSER
        return script(wanted, f"create {wanted.name} {found.offered}", role, create)
    if numbers(found.offered) > numbers(found.installed):
        what = f"update {wanted.name} from {found.installed} to {found.offered}"
        return script(wanted, what, found.creator, f"ALTER EXTENSION {name(wanted.name)} UPDATE;")
    if found.lacking:
        grants = " ".join(f"GRANT {each} TO {name(owner)};" for each in found.lacking)
        return Change(f"let {owner} use {wanted.name}", SUPERUSER, grants)
    return None


def changes(facts: Facts, server: Server, every: Sequence[Wanted]) -> Iterator[tuple[str, Change]]:
    """Yield the next change of each extension in each database, with that database. Raises Failed."""
    # After the restarts, which `apply` does in their turn, this step is due again.
    if server.replica or (server.restarts and any(each.is_preloaded for each in every)):
        return
    for database in dict.fromkeys(each for wanted in every for each in wanted.databases):
        if database not in server.owners:
            raise Failed(f"there is no database {database}")
        owner = server.owners[database]
        try:
            found = records.parse(dict[str, Found], sql(facts, database, DATABASE, owner=owner))
        except Failed as error:
            kind = TimedOut if isinstance(error, TimedOut) else Failed
            raise kind(f"cannot read the extensions of database {database}: {error}. {REMEDY}") from None
        for wanted in (each for each in every if database in each.databases):
            if wanted.name not in found:
                raise Failed(f"the package of {wanted.name} is not installed")
            if change := change_of(wanted, found[wanted.name], owner):
                yield database, change


def read_server(facts: Facts) -> Server:
    """Return the state of this member. Raises Failed."""
    return records.parse(Server, sql(facts, "postgres", SERVER))


def unavailable(facts: Facts) -> list[str]:
    """Return the extensions that a database has, and whose packages this host lacks. Raises Failed."""
    return sorted({each for one in read_server(facts).owners for each in sql(facts, one, UNAVAILABLE).splitlines()})


def apply(facts: Facts, every: Sequence[Wanted]) -> None:
    """Make all changes. Raises Failed."""
    server = retried(lambda: read_server(facts), (Failed,), SERVER_START_TIMEOUT_S, 0.5)
    # Twice: which privileges an extension takes shows only when it is there.
    for _ in range(2):
        for database, change in changes(facts, server, every):
            make(facts, database, change)
            print(f"{database}: {change.what}")


def main(path: str, verb: str, file: str) -> None:
    """Run a verb; the exit code of `check` is its answer, and it prints what is due."""
    if not Path(file).exists():
        sys.exit(1)
    facts, every = read_facts(path), records.read(list[Wanted], Path(file))
    if verb == "apply":
        apply(facts, every)
    else:
        due = [f"{database}: {change.what}" for database, change in changes(facts, read_server(facts), every)]
        sys.exit("; ".join(due) or 0)


if __name__ == "__main__":
    try:
        main(*sys.argv[1:])
    except (Failed, OSError) as error:
        print(error, file=sys.stderr)
        # A check that timed out has not said no.
        sys.exit(commands.TIMED_OUT if isinstance(error, TimedOut) else 1)
