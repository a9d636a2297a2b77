"""Build and run the cluster's SQL for a live import, which copies an old server's database by logical replication.

The old server is untrusted. Its schema is loaded by the database's owner, and the subscription runs as that owner
too. The superuser only creates, watches and drops the subscription.
"""
# ruff: noqa: S608

import re
import secrets
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from hashlib import sha256

from holdfast.core.contract.hooks.dumps import DumpError
from holdfast.core.contract.hooks.live_import import Command, FollowJob, Shell
from holdfast.engines.database.postgres.dump_schemas import (
    CLEAR_SCHEMAS_QUERY,
    EXTENSION_OWNED_SCHEMAS_QUERY,
    RELATIONS,
)
from holdfast.engines.database.postgres.dump_text import split_statements
from holdfast.engines.database.postgres.import_traps import END_SESSIONS_SQL, build_settings_sql
from holdfast.engines.database.postgres.quoting import quote_identifier, quote_literal
from holdfast.host.errors import HostError

from .following_source import SOURCE_SESSION, TEXT_SETTINGS, import_name
from .pinned import SUPERUSER_SESSION
from .sessions import PSQL_OPTIONS, SUPERUSER

# Statements that the database's owner may not be allowed to run, and whose errors are ignored. `following_traps.py`
# has refused the old database if such a policy matters, and has warned of event triggers.
_OPTIONAL_STATEMENT = re.compile(r"SET |COMMENT ON |CREATE POLICY |(CREATE|ALTER) EVENT TRIGGER ")
_SKIPPED_STATEMENT = re.compile(r"--|\\|ALTER TABLE ONLY .* REPLICA IDENTITY FULL$")


@dataclass(frozen=True, slots=True)
class Target:
    """The application's database in the cluster, reached through a database host's shell."""

    job: FollowJob
    shell: Shell

    def run_as_superuser(self, sql: str) -> str:
        """Run statements that touch none of the application's objects, and return the output. Raises HostError."""
        return self._run(SUPERUSER, sql, 60.0)

    def run_as_owner(self, sql: str, timeout_s: float = 60.0) -> str:
        """Run statements as the database's owner, and return the output. Raises HostError."""
        return self._run(self.job.database, sql, timeout_s)

    def run_on_source(self, sql: str, timeout_s: float) -> str:
        """Run statements on the old database, as the import's role, and return the output. Raises HostError.

        The application's tables must be read this way and never as the superuser, because even planning a query on
        them can run the application's functions.
        """
        escaped_conninfo = "".join(f"\\{byte:03o}" for byte in _build_conninfo(self.job).encode())
        return self._run(self.job.database, sql, timeout_s, f"\\connect -reuse-previous=off '{escaped_conninfo}'\n")

    def _run(self, role: str, sql: str, timeout_s: float, preamble: str = "") -> str:
        options = f"{SUPERUSER_SESSION} {TEXT_SETTINGS} -c synchronous_commit=on -c client_min_messages=error"
        environment = ("env", f"PGDATABASE={self.job.database}", f"PGOPTIONS={options}")
        psql = (f"{self.job.settings['bin_dir']}/psql", *PSQL_OPTIONS, "-vVERBOSITY=terse", "-f", "-")
        argv = (*environment, *psql, "-p", self.job.settings["port"], "-U", role)
        # \restrict disables psql's meta-commands, which could start programs.
        script = f"{preamble}\\restrict {secrets.token_hex()}\n{sql}"
        return self.shell.run(Command(argv, script, SUPERUSER, timeout_s)).strip()


def _build_conninfo(job: FollowJob) -> str:
    """Return the connection string that leads through the tunnel to the old database. It contains the password."""
    # wal_sender_timeout is short because, if the cluster's leader dies, its session on the old server blocks the
    # replication slot for that long.
    parameters = {
        "host": "127.0.0.1", "port": str(job.tunnel_port), "dbname": job.source_database, "user": import_name(job),
        "password": job.password, "options": f"{SOURCE_SESSION} -c wal_sender_timeout=30s",
    }  # fmt: skip
    escaped = {key: re.sub(r"(['\\])", r"\\\1", value) for key, value in parameters.items()}
    return " ".join(f"{key}='{value}'" for key, value in escaped.items())


def parse_schema(dump: str) -> list[str]:
    """Return the statements to load from the output of pg_dump --schema-only. Raises HostError."""
    try:
        statements = [statement.text.decode() for statement in split_statements((dump.encode(),))]
    except DumpError as error:
        raise HostError(f"cannot read the old database's schema: {error}") from None
    return [statement for statement in statements if not _SKIPPED_STATEMENT.match(statement)]


def digest_schema(statements: Sequence[str]) -> str:
    """Return a digest of the result of `parse_schema`."""
    return sha256("\0".join(statements).encode()).hexdigest()


def build_for_each_sql(query: str) -> str:
    r"""Return a DO block that executes each row of a query's result as SQL, like psql's meta-command \gexec."""
    return f"DO $each$ DECLARE sql text; BEGIN FOR sql IN {query} LOOP EXECUTE sql; END LOOP; END $each$;"


_DROP_SCHEMAS_QUERY = f"""SELECT format('DROP SCHEMA %I CASCADE', nspname) FROM pg_namespace
    WHERE nspname !~ '^(pg_|information_schema$)' AND oid NOT IN ({EXTENSION_OWNED_SCHEMAS_QUERY})"""
# Drops everything but extensions.
CLEAR_SQL = f"""{build_for_each_sql(CLEAR_SCHEMAS_QUERY)}
{build_for_each_sql(_DROP_SCHEMAS_QUERY)}
CREATE SCHEMA IF NOT EXISTS public;
GRANT USAGE ON SCHEMA public TO PUBLIC;
"""


def _confine_to_transaction(statements: Sequence[str]) -> Iterator[str]:
    """Wrap each statement in a DO block, so that a COMMIT hidden in its text cannot end the transaction."""
    for statement in statements:
        text = re.sub("^CREATE SCHEMA ", "CREATE SCHEMA IF NOT EXISTS ", statement)
        # Unlogged sequences are created as logged ones, because a switchover would reset them.
        text = re.sub("^CREATE UNLOGGED ", "CREATE ", text)
        # A statement cannot contain its own hash, so it cannot close dollar quotes that are tagged with that hash.
        tag = sha256(text.encode()).hexdigest()[:24]
        handler = "EXCEPTION WHEN OTHERS THEN NULL;" if _OPTIONAL_STATEMENT.match(text) else ""
        yield f"DO $a{tag}$BEGIN EXECUTE $b{tag}${text}\n$b{tag}$; {handler} END$a{tag}$;\n"


def build_load_sql(name: str, statements: Sequence[str]) -> str:
    """Return the transaction that replaces the database's contents with empty tables that refuse writes.

    Triggers refuse the writes until the procedure `set_open(true)` is called. Replication can still write, because it
    does not fire triggers. However, replication fails under FORCE ROW LEVEL SECURITY, so `set_open(false)` also turns
    that option off, and `set_open(true)` turns it on again.
    """
    create_triggers = f"""SELECT format('CREATE TRIGGER {name} BEFORE INSERT OR UPDATE OR DELETE OR TRUNCATE ON %s
        EXECUTE FUNCTION {name}.refuse_write()', name) FROM {RELATIONS} WHERE relkind IN ('r', 'p')"""
    return f"""BEGIN; {CLEAR_SQL} {"".join(_confine_to_transaction(statements))}
CREATE SCHEMA {name};
CREATE TABLE {name}.marker (number bigint, written_s float8);
CREATE TABLE {name}.state AS SELECT true AS is_open, '{digest_schema(statements)}'::text AS schema_digest,
    ''::text AS compared_timeline, ARRAY(SELECT name FROM {RELATIONS} WHERE relforcerowsecurity) AS forced_tables;
CREATE FUNCTION {name}.refuse_write() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
    IF NOT (SELECT is_open FROM {name}.state) THEN
        RAISE read_only_sql_transaction USING MESSAGE = 'this database follows the old server until the cutover';
    END IF;
    RETURN NULL;
END $$;
CREATE PROCEDURE {name}.set_open(wanted boolean) LANGUAGE plpgsql AS $$ DECLARE tables text[]; item text; BEGIN
    UPDATE {name}.state SET is_open = wanted WHERE is_open <> wanted RETURNING forced_tables INTO tables;
    FOR item IN SELECT unnest(tables) LOOP
        EXECUTE format('ALTER TABLE %s %s FORCE ROW LEVEL SECURITY', item, CASE WHEN NOT wanted THEN 'NO' END);
    END LOOP;
END $$;
{build_for_each_sql(create_triggers)}
CALL {name}.set_open(false);
COMMIT;"""


def build_configure_sql(settings: Mapping[str, str], database: str) -> str:
    """Return the statements that store settings in the database, and make the application's sessions use them."""
    statements = "".join(_confine_to_transaction(build_settings_sql(settings, database)))
    return f"{statements} {END_SESSIONS_SQL};" if settings else ""


def build_subscribe_sql(job: FollowJob) -> str:
    """Return the superuser's transaction that starts the subscription on an existing slot.

    The reasons for the subscription's options are:

    - synchronous_commit: without it, the old server would discard changes that the cluster could lose in a failover.
    - streaming: a large transaction is buffered on the cluster's disk instead of the old server's.
    - password_required = false: with this value, only a superuser can alter the subscription.
    """
    name = import_name(job)
    return f"""
-- The password must not reach the log.
SET log_statement = none; SET log_min_error_statement = panic; SET log_min_duration_statement = -1;
SET statement_timeout = '45s';
BEGIN;
CREATE SUBSCRIPTION {name} CONNECTION {quote_literal(_build_conninfo(job))} PUBLICATION {name}
    WITH (create_slot = false, synchronous_commit = on, streaming = on, password_required = false);
ALTER SUBSCRIPTION {name} OWNER TO {quote_identifier(job.database)};
COMMIT;"""


def build_unsubscribe_sql(name: str) -> str:
    """Return the superuser's statements that drop an existing subscription without contacting the old server."""
    return f"""
ALTER SUBSCRIPTION {name} DISABLE;
ALTER SUBSCRIPTION {name} SET (slot_name = NONE);
ALTER SUBSCRIPTION {name} CONNECTION 'host=/nonexistent';
DROP SUBSCRIPTION {name};"""


def build_cleanup_sql(name: str) -> str:
    """Return the statements that remove an import's triggers and schema while the application is running.

    If the old server was lost before the import could finish, the values of its sequences were never copied. In that
    case, each sequence is first set to the highest value in its column.
    """
    set_sequences = f"""SELECT format('SELECT setval(%L, max(%2$I)) FROM %3$s HAVING max(%2$I) > 0',
            pg_get_serial_sequence(name, attname), attname, name)
        FROM (SELECT name, oid FROM {RELATIONS} WHERE relkind IN ('r', 'p')) AS tables
        JOIN pg_attribute ON attrelid = oid AND attnum > 0 AND NOT attisdropped
        WHERE NOT (SELECT is_open FROM {name}.state) AND atttypid::regtype::text ~ '^(smallint|integer|bigint)$'
            AND CASE WHEN attisdropped THEN false ELSE pg_get_serial_sequence(name, attname) IS NOT NULL END"""
    # One table is locked at a time, and never for long.
    return f"""{build_for_each_sql(set_sequences)}
CALL {name}.set_open(true);
SET lock_timeout = '200ms';
DO $$ DECLARE table_name text; BEGIN
    FOR table_name IN SELECT tgrelid::regclass FROM pg_trigger WHERE tgname = '{name}' LOOP
        EXECUTE format('DROP TRIGGER {name} ON %s', table_name);
        COMMIT;
    END LOOP;
END $$;
DROP SCHEMA {name} CASCADE;"""
