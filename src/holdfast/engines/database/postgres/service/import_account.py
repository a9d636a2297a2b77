"""Manage the temporary role for a trial import: postgres-tool import_account FACTS create|drop NAME

A trial import tests a dump by loading it into a temporary database. The role owns that database, has the same name,
and cannot connect to any other database. `create` reads the password from stdin.
"""

import secrets
import sys
from dataclasses import replace
from pathlib import Path

from holdfast.engines.database.postgres.database_settings import LOCALE_OPTIONS_QUERY
from holdfast.engines.database.postgres.quoting import quote_literal
from holdfast.host import records
from holdfast.host.errors import HostError

from . import extensions
from .dropped_tables import TRIAL_SUFFIX
from .facts import MemberFacts, read_facts
from .roles import make_verifier
from .sessions import member_sql

TIMEOUT_S = 120.0
CREATE_SQL = """
CREATE ROLE :"name" LOGIN PASSWORD {};
CREATE DATABASE :"name" OWNER :"name" TEMPLATE template0 :locale_options;
REVOKE ALL ON DATABASE :"name" FROM PUBLIC;
"""
# The owner may have marked its database as a template. That mark is removed first, because it would prevent the drop.
DROP_SQL = r"""
SELECT pg_terminate_backend(pid, 10000) FROM pg_stat_activity WHERE usename = :'name';
SELECT format('ALTER DATABASE %I IS_TEMPLATE false', datname) FROM pg_database
    WHERE datname = :'name' AND datistemplate \gexec
DROP DATABASE IF EXISTS :"name" WITH (FORCE);
DROP ROLE IF EXISTS :"name";
"""


def create(facts: MemberFacts, name: str, password: str) -> None:
    """Create the role and its database, with the extensions listed in the cluster file. Raises HostError, OSError."""
    drop(facts, name)
    verifier = make_verifier(password, secrets.token_bytes(16))
    locale_options = member_sql(facts, LOCALE_OPTIONS_QUERY, TIMEOUT_S, name=name.removesuffix(TRIAL_SUFFIX))
    member_sql(facts, CREATE_SQL.format(quote_literal(verifier)), TIMEOUT_S, name=name, locale_options=locale_options)
    if (file := Path(facts.roles_file).with_name("extensions.json")).exists():
        listed_extensions = records.read(list[extensions.RequiredExtension], file)
        # pg_cron can exist in only one database.
        usable_extensions = (extension for extension in listed_extensions if extension.name != "pg_cron")
        extensions.apply(facts, [replace(extension, databases=[name]) for extension in usable_extensions])


def drop(facts: MemberFacts, name: str) -> None:
    """Remove the role and its database, if this server is the leader. Raises HostError."""
    if not name.endswith(TRIAL_SUFFIX):
        raise HostError(f"{name} is not a trial database")
    if not extensions.read_server_state(facts).is_replica:
        member_sql(facts, DROP_SQL, TIMEOUT_S, name=name)


def main(facts_path: str, verb: str, name: str) -> None:
    """Run `create` or `drop`, as ``verb`` says. Raises HostError, OSError."""
    if verb == "create":
        create(read_facts(facts_path), name, sys.stdin.read())
    else:
        drop(read_facts(facts_path), name)


if __name__ == "__main__":
    try:
        main(*sys.argv[1:])
    except (HostError, OSError) as error:
        sys.exit(str(error))
