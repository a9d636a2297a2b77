"""Build the commands that run on the old server during a live import, which copies a database by logical replication.

The commands publish the database, undo the publishing, and set up the *fence*, which refuses the application's logins
once the cluster takes over. Everything that an import creates, on either server, is named by `import_name`.
"""
# ruff: noqa: S608

from dataclasses import dataclass

from holdfast.core.contract.hooks.live_import import Command, Fence, FollowJob, SourceChange
from holdfast.engines.database.postgres.dump_schemas import NAME_PREFIX, RELATIONS
from holdfast.engines.database.postgres.quoting import quote_identifier, quote_literal

from .roles import make_verifier
from .sessions import PSQL_OPTIONS, SUPERUSER

# With these settings, every server converts a given value to the same text.
TEXT_SETTINGS = "-c TimeZone=UTC -c lc_monetary=C"
# The equivalent of `pinned.SUPERUSER_SESSION` for the old server, whose version may be as low as 14.
_SESSION_SETTINGS = (
    "client_encoding=UTF8", "standard_conforming_strings=on", "search_path=", "role=none", "jit=off",
    "DateStyle=ISO,MDY", "IntervalStyle=postgres", "extra_float_digits=1", "bytea_output=hex", "row_security=off",
    "quote_all_identifiers=off", "statement_timeout=0", "lock_timeout=0", "synchronous_commit=on",
    "default_transaction_read_only=off", r"default_transaction_isolation=read\ committed",
    "local_preload_libraries=", "idle_in_transaction_session_timeout=0", "idle_session_timeout=0",
)  # fmt: skip
SOURCE_SESSION = " ".join((*(f"-c {setting}" for setting in _SESSION_SETTINGS), TEXT_SETTINGS))
# The fence sets session_preload_libraries to a library that does not exist, so every new session fails. The library's
# name is a sentence, because clients see it in their error message. The obvious alternatives do not work:
# - CONNECTION LIMIT 0 does not apply to an application that logs in as a superuser.
# - ALLOW_CONNECTIONS false would shut out the cluster too.
# - A session can override default_transaction_read_only.
FENCE_LIBRARY = "this database has moved to a Holdfast cluster"

# The columns of the key by which replication finds a row of ``relation``; NULL if there is none.
KEY_COLUMNS = """(SELECT indkey FROM pg_index WHERE indrelid = relation.oid AND indisvalid AND indimmediate
    AND CASE relreplident WHEN 'd' THEN indisprimary WHEN 'i' THEN indisreplident END)::int2[]"""
_LACKS_IDENTITY = f"(relreplident <> 'f' AND {KEY_COLUMNS} IS NULL)"
IDENTITY_IS_GENERATED = f"""EXISTS (SELECT FROM pg_attribute WHERE attrelid = relation.oid AND attgenerated <> ''
    AND NOT attisdropped AND coalesce(attnum = ANY ({KEY_COLUMNS}), true))"""
# True for a table whose rows replication cannot identify. Publishing it would make its UPDATEs and DELETEs fail.
_UNPUBLISHABLE = f"({_LACKS_IDENTITY} OR {IDENTITY_IS_GENERATED})"
# The lock timeout is short, because a statement that waits for an exclusive lock blocks the application's queries.
# deadlock_timeout is shorter still, because autovacuum gives up a conflicting lock only after that time.
_SHORT_LOCK_WAITS = "SET lock_timeout = '500ms'; SET deadlock_timeout = '100ms';"


def import_name(job: FollowJob) -> str:
    """Return the name of an import's role, schema, publication, slot, subscription and triggers."""
    return NAME_PREFIX + job.token


@dataclass(frozen=True, slots=True)
class Source:
    """A database on the old server. A ``port`` of 0 means the default port, and an empty ``bin_dir`` means PATH."""

    database: str
    port: int = 0
    bin_dir: str = ""

    def command(self, program: str, *args: str, stdin: str = "", timeout_s: float = 60.0) -> Command:
        """Return the command that runs a client program as the superuser, bypassing the fence."""
        options = f"{SOURCE_SESSION} -c lock_timeout=5s -c session_preload_libraries="
        environment = ("env", f"PGDATABASE={self.database}", f"PGOPTIONS={options}")
        path = f"{self.bin_dir}/{program}" if self.bin_dir else program
        port_args = (f"--port={self.port}",) if self.port else ()
        return Command((*environment, path, *port_args, *args), stdin, SUPERUSER, timeout_s)

    def sql(self, text: str, timeout_s: float = 60.0) -> Command:
        """Return the command that runs a psql script."""
        return self.command("psql", *PSQL_OPTIONS, "-f", "-", stdin=text, timeout_s=timeout_s)


def build_setting_undo(source: Source, parameter: str, former_value: str | None) -> Command:
    """Return the command that undoes the import's ALTER SYSTEM for a parameter.

    ``former_value`` is the value that postgresql.auto.conf had before, if any. The command does nothing while another
    import has a replication slot. It does not lower wal_level while any logical slot exists, because the server would
    then fail to start.
    """
    slot_prefix = "" if parameter == "wal_level" else NAME_PREFIX
    action = f"RESET {parameter}" if former_value is None else f"SET {parameter} = {quote_literal(former_value)}"
    return source.sql(f"""
        SELECT {quote_literal(f"ALTER SYSTEM {action}")} WHERE NOT EXISTS (
            SELECT FROM pg_replication_slots WHERE slot_type = 'logical' AND slot_name ^@ '{slot_prefix}') \\gexec
        SELECT pg_reload_conf();""")


def build_publication_change(source: Source, job: FollowJob, system_identifier: str) -> SourceChange:
    """Return the change that publishes the database. ``system_identifier`` identifies the new cluster."""
    name = import_name(job)
    return SourceChange(
        f"create a role, a schema, a publication, event triggers and a replication slot, all named {name}, "
        "and set REPLICA IDENTITY FULL on tables without a key",
        apply=(source.sql(_build_bookkeeping_sql(name, job.password) + _build_publication_sql(name)),),
        undo=(source.sql(_build_removal_sql(name, system_identifier)),),
    )


def _build_bookkeeping_sql(name: str, password: str) -> str:
    """Return the script that creates the role, the schema and an empty publication, unless they exist.

    The script also creates event triggers, which record schema changes. If a table loses its key, they remove the
    table from the publication, because its UPDATE statements would otherwise fail.
    """
    return f"""
SELECT to_regrole('{name}') IS NULL AS is_new \\gset
\\if :is_new
BEGIN;
CREATE ROLE {name} LOGIN REPLICATION BYPASSRLS IN ROLE pg_read_all_data;
SELECT format('GRANT CONNECT ON DATABASE %I TO {name}', current_database())
    WHERE NOT has_database_privilege('{name}', current_database(), 'CONNECT') \\gexec
-- This role bypasses the fence, because its own setting overrides the database's. Any existing library would do.
ALTER ROLE {name} SET session_preload_libraries = plpgsql;
CREATE SCHEMA {name};
CREATE TABLE {name}.marker AS SELECT 0::bigint AS number, 0::float8 AS written_s;
ALTER TABLE {name}.marker REPLICA IDENTITY FULL;
CREATE TABLE {name}.former_identities (relid oid PRIMARY KEY, identity "char");
CREATE TABLE {name}.schema_changes (id uuid PRIMARY KEY DEFAULT gen_random_uuid(), tag text);
-- The site's own backups must be able to read every table.
GRANT USAGE ON SCHEMA {name} TO PUBLIC;
GRANT SELECT ON ALL TABLES IN SCHEMA {name} TO PUBLIC;
CREATE PUBLICATION {name} FOR TABLE {name}.marker;
CREATE FUNCTION {name}.note_change() RETURNS event_trigger LANGUAGE plpgsql
SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off AS $$
DECLARE tables text;
BEGIN
    IF tg_event = 'sql_drop' THEN
        PERFORM FROM pg_event_trigger_dropped_objects() WHERE NOT is_temporary;
    ELSE
        PERFORM FROM pg_event_trigger_ddl_commands() WHERE schema_name IS DISTINCT FROM 'pg_temp';
    END IF;
    IF FOUND THEN
        INSERT INTO {name}.schema_changes (tag) VALUES (tg_tag);
        SELECT string_agg('ONLY ' || name, ', ') INTO tables FROM {RELATIONS}
            WHERE {build_is_published_sql(name)} AND {_UNPUBLISHABLE};
        EXECUTE coalesce('ALTER PUBLICATION {name} DROP TABLE ' || tables, '');
    END IF;
END $$;
CREATE EVENT TRIGGER {name}_drop ON sql_drop EXECUTE FUNCTION {name}.note_change();
CREATE EVENT TRIGGER {name} ON ddl_command_end EXECUTE FUNCTION {name}.note_change();
ALTER EVENT TRIGGER {name}_drop ENABLE ALWAYS;
ALTER EVENT TRIGGER {name} ENABLE ALWAYS;
COMMIT;
\\endif
ALTER ROLE {name} PASSWORD '{make_verifier(password, name.encode())}';
"""


def build_is_published_sql(name: str) -> str:
    """Return the condition that ``relation`` is in an import's publication."""
    return f"""relation.oid IN (SELECT prrelid FROM pg_publication_rel
        JOIN pg_publication ON pg_publication.oid = prpubid WHERE pubname = '{name}')"""


def _build_publication_sql(name: str) -> str:
    # Tables and partitions are added one by one. FOR ALL TABLES would also publish tables that are created later,
    # even if they have no key.
    tables = f"{RELATIONS} WHERE relkind = 'r' AND relpersistence = 'p'"
    return f"""{_SHORT_LOCK_WAITS}
INSERT INTO {name}.former_identities SELECT oid, relreplident FROM {tables} AND {_LACKS_IDENTITY}
    ON CONFLICT DO NOTHING;
SELECT format('ALTER TABLE ONLY %s REPLICA IDENTITY FULL', name) FROM {tables} AND {_LACKS_IDENTITY} \\gexec
RESET lock_timeout;
SELECT 'ALTER PUBLICATION {name} ADD TABLE ' || string_agg('ONLY ' || name, ', ') FROM {tables}
    AND NOT {_UNPUBLISHABLE} AND NOT {build_is_published_sql(name)} \\gexec
"""


def _build_removal_sql(name: str, system_identifier: str) -> str:
    # The slots are dropped first, because a leftover slot can fill the disk. Besides the main slot, PostgreSQL
    # creates one slot (pg_…_sync_…) for the initial copy of each table.
    return f"""
SELECT to_regrole('{name}') IS NOT NULL AS is_prepared \\gset
\\if :is_prepared
ALTER ROLE {name} NOLOGIN;
SELECT pg_terminate_backend(pid, 10000) FROM pg_stat_activity WHERE usename = '{name}';
SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots
    WHERE database = current_database() AND slot_name ~ '^({name}|pg_\\d+_sync_\\d+_{system_identifier})$';
DROP EVENT TRIGGER IF EXISTS {name}, {name}_drop;
DROP PUBLICATION IF EXISTS {name};
{_SHORT_LOCK_WAITS}
SELECT format('ALTER TABLE ONLY %s REPLICA IDENTITY %s', oid::regclass,
    CASE identity WHEN 'd' THEN 'DEFAULT' ELSE 'NOTHING' END)
    FROM {name}.former_identities JOIN pg_class ON oid = relid WHERE relreplident = 'f' \\gexec
BEGIN;
DROP SCHEMA {name} CASCADE;
DROP OWNED BY {name};
DROP ROLE {name};
COMMIT;
\\endif
"""


def build_fence_bypass_sql(name: str) -> str:
    """Return the query for the roles that would bypass the fence, because they set session_preload_libraries.

    A setting that applies to all roles is reported as "all".
    """
    return f"""SELECT coalesce(rolname, 'all') FROM pg_db_role_setting LEFT JOIN pg_roles ON oid = setrole,
        unnest(setconfig) AS setting WHERE setting ^@ 'session_preload_libraries='
        AND rolname IS DISTINCT FROM '{name}'
        AND setdatabase IN (0, (SELECT oid FROM pg_database WHERE datname = current_database()))
        AND strpos(setting, '{FENCE_LIBRARY}') = 0"""


IS_FENCED = f"""EXISTS (SELECT FROM pg_db_role_setting JOIN pg_database ON oid = setdatabase
    WHERE datname = current_database() AND strpos(setconfig::text, '{FENCE_LIBRARY}') > 0)"""


def build_fence(source: Source, name: str) -> Fence:
    """Return the fence's commands: one refuses logins and ends all sessions, and the other allows logins again."""
    alter_database = f"ALTER DATABASE {quote_identifier(source.database)}"
    close = f"""
DO $$ BEGIN
    IF EXISTS ({build_fence_bypass_sql(name)}) THEN
        RAISE 'a role or the database has set session_preload_libraries, which the fence needs: reset it';
    END IF;
END $$;
{alter_database} SET session_preload_libraries = '{FENCE_LIBRARY}';
DO $$
DECLARE
    database_oid oid := (SELECT oid FROM pg_database WHERE datname = current_database());
    -- A session that is just starting may have missed the fence. It is in pg_locks, but not yet in pg_stat_activity.
    pids int[] := ARRAY(SELECT pid FROM pg_locks WHERE classid = 'pg_database'::regclass AND objid = database_oid);
BEGIN
    pids := pids || ARRAY(SELECT pid FROM pg_stat_activity WHERE datid = database_oid
        AND pid <> pg_backend_pid() AND usename IS DISTINCT FROM '{name}');
    PERFORM pg_terminate_backend(pid) FROM unnest(pids) AS pid;
    WHILE EXISTS (SELECT FROM pg_locks WHERE pid = ANY (pids))
        OR EXISTS (SELECT FROM pg_stat_activity WHERE pid = ANY (pids))
    LOOP
        PERFORM pg_sleep(0.005), pg_stat_clear_snapshot();
    END LOOP;
    IF EXISTS (SELECT FROM pg_prepared_xacts WHERE database = current_database()) THEN
        RAISE 'the database has prepared transactions: commit them or roll them back (see pg_prepared_xacts)';
    END IF;
END $$;"""
    reopen = f"SELECT {quote_literal(f'{alter_database} RESET session_preload_libraries')} WHERE {IS_FENCED} \\gexec"
    return Fence((source.sql(f"SET statement_timeout = '10s'; {close}"),), (source.sql(reopen),))
