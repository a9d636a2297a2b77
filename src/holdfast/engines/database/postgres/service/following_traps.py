"""Check whether an old database can be imported by logical replication. Nothing is changed.

The traps that a dump has too are in `import_traps.py`.

A `Trap` is a property of the old database that endangers the import, together with its remedy. The *cutover* is the
end of the import, when the application switches to the cluster. The old database is then *fenced*: it refuses logins.
"""
# ruff: noqa: S608

import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass

from holdfast.core.contract.hooks.live_import import Command, Examination, FollowJob, Shell, SourceChange, Trap
from holdfast.engines.database.postgres import import_traps
from holdfast.engines.database.postgres.database_settings import (
    CODE_POINT_ORDER,
    PORTABLE_SETTINGS,
    STORED_SETTINGS,
    VALUE_AS_SQL,
)
from holdfast.engines.database.postgres.dump_schemas import NAME_PREFIX, RELATIONS
from holdfast.host import records
from holdfast.host.errors import HostError

from .following_source import (
    IDENTITY_IS_GENERATED,
    IS_FENCED,
    KEY_COLUMNS,
    Source,
    build_fence_bypass_sql,
    build_publication_change,
    build_setting_undo,
    import_name,
)
from .following_target import Target
from .sessions import CONNECTABLE, NO_TEMPLATE

# Older versions lack pg_read_all_data, and cannot stream a large transaction.
OLDEST_VERSION = 14
# The import needs one replication slot for the stream of changes, and two for the tables that are being copied. A
# fourth may still be occupied by the cluster's former leader after a failover.
NEEDED_SLOTS = 4
LOOPBACK = "127.0.0.1"
USE_DUMP_REMEDY = "import a dump instead"
_ADD_KEY_REMEDY = "add a primary key, such as: ALTER TABLE … ADD id bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY"
_TABLES = f"SELECT name FROM {RELATIONS} WHERE relkind = 'r'"

# The following dicts map each trap to a query that returns the names of the affected objects. A trap applies if its
# query returns any rows. The names then replace the {} in the trap's text.
UNREPLICATED_DATA = {
    Trap("replication omits {}", f"store them in bytea columns or in files, or {USE_DUMP_REMEDY}"):
        "SELECT 'large objects' FROM pg_largeobject_metadata LIMIT 1",
    Trap("replication omits the rows of unlogged tables: {}", "run ALTER TABLE … SET LOGGED"):
        f"{_TABLES} AND relpersistence = 'u'",
    Trap("replication omits the rows of extensions' tables: {}", f"move those rows by hand, or {USE_DUMP_REMEDY}"): (
        """SELECT relid::regclass::text FROM pg_extension, unnest(extconfig, extcondition) AS config (relid, filter)
        WHERE CASE WHEN (SELECT relkind FROM pg_class WHERE oid = relid) = 'r' THEN query_to_xml(
            format('SELECT FROM %s %s LIMIT 1', relid::regclass, filter), false, true, '')::text <> '' END"""
    ),
}  # fmt: skip
_REFUSALS = {
    Trap("tables without a key have a column that cannot be compared, such as json: {}", _ADD_KEY_REMEDY):
        "SELECT unnest(current_setting('holdfast.incomparable')::text[])",
    Trap("replication cannot use a generated column to identify the rows of: {}", _ADD_KEY_REMEDY):
        f"{_TABLES} AND {IDENTITY_IS_GENERATED}",
    Trap("triggers or rules of these tables would fire again in the cluster: {}",
         "enable them without ALWAYS or REPLICA"):
        f"""{_TABLES} AND oid IN (SELECT tgrelid FROM pg_trigger WHERE tgenabled IN ('A', 'R')
            UNION SELECT ev_class FROM pg_rewrite WHERE ev_enabled IN ('A', 'R'))""",
    Trap("the application's account cannot create foreign servers: {}", f"drop them, or {USE_DUMP_REMEDY}"):
        "SELECT srvname FROM pg_foreign_server",
    Trap("subscriptions would write to the database after the cutover: {}", "disable them"): (
        """SELECT subname FROM pg_subscription JOIN pg_database ON pg_database.oid = subdbid
        WHERE subenabled AND datname = current_database()"""
    ),
    Trap("{} is a standby", "import from its primary"): "SELECT 'the server' WHERE pg_is_in_recovery()",
    Trap("{} is fenced by a cutover", "to use it again, run ALTER DATABASE … RESET session_preload_libraries"):
        f"SELECT current_database() WHERE {IS_FENCED}",
    Trap("with synchronous_standby_names = {}, commits could wait for the new cluster",
         "replace * with the names of the standbys"):
        "SELECT setting FROM current_setting('synchronous_standby_names') AS setting WHERE strpos(setting, '*') > 0",
    **UNREPLICATED_DATA,
}  # fmt: skip
_WARNINGS = {
    Trap("these tables have no key, so each replicated UPDATE or DELETE needs a full scan: {}", _ADD_KEY_REMEDY):
        f"{_TABLES} AND {KEY_COLUMNS} IS NULL AND reltuples > 10000",
    Trap("event triggers are left out: {}", "check that the application works without them"):
        f"SELECT evtname FROM pg_event_trigger WHERE NOT evtname ^@ '{NAME_PREFIX}'",
    Trap("the encoding {} allows text that is not UTF-8, which would stop the copy", "correct such text first"):
        "SELECT getdatabaseencoding() WHERE getdatabaseencoding() = 'SQL_ASCII'",
    Trap("materialized views are refreshed shortly before the cutover, not copied: {}", "refresh them again later"):
        f"SELECT name FROM {RELATIONS} WHERE relkind = 'm' AND relispopulated",
}  # fmt: skip
# Finds the tables without a key whose rows cannot be compared, because a column's type has no equality operator.
# Types can be nested in arrays, domains and records, so the script lets the parser decide: it prepares a SELECT
# DISTINCT on each table. That statement is never planned, because planning could run the application's functions.
_FIND_INCOMPARABLE_SQL = f"""
DO $$ DECLARE table_name text; tables text[] := ARRAY[]::text[]; BEGIN
    FOR table_name IN {_TABLES} AND {KEY_COLUMNS} IS NULL AND NOT EXISTS (
        SELECT FROM pg_index WHERE indrelid = relation.oid AND indisprimary AND indimmediate)
    LOOP
        BEGIN
            EXECUTE format('PREPARE parsed AS SELECT DISTINCT *, 1 FROM ONLY %s; DEALLOCATE parsed', table_name);
        EXCEPTION WHEN undefined_function THEN
            tables := tables || table_name;
        END;
    END LOOP;
    PERFORM set_config('holdfast.incomparable', tables::text, false);
END $$;
"""
_SERVER_SQL = f"""SELECT json_build_object(
    'version', current_setting('server_version_num')::int / 10000,
    'bin_dir', (SELECT setting FROM pg_config WHERE name = 'BINDIR'),
    'databases', ARRAY(SELECT datname FROM pg_database WHERE {CONNECTABLE} AND {NO_TEMPLATE} ORDER BY 1),
    'settings', (SELECT json_object_agg(name, setting) FROM pg_settings WHERE name IN
        ('port', 'data_directory', 'listen_addresses', 'config_file', 'wal_level', 'max_slot_wal_keep_size')),
    'altered_settings', (SELECT coalesce(json_object_agg(name, setting), '{{}}') FROM pg_file_settings
        WHERE sourcefile LIKE '%/postgresql.auto.conf' AND name IN ('wal_level', 'max_slot_wal_keep_size')));"""
_CONTENTS_SQL = f"""SELECT json_build_object(
    'size_bytes', pg_database_size(current_database()), 'table_count', (SELECT count(*) FROM ({_TABLES}) AS tables),
    'extensions', (SELECT json_object_agg(extname, extnamespace::regnamespace) FROM pg_extension));"""
# Returns an `Origin`. In ``settings``, a later row overrides an earlier one. The values that initdb usually writes
# into postgresql.conf are left out, because the cluster has them too.
_ORIGIN_SQL = f"""WITH holders (oid) AS (
    SELECT relowner FROM {RELATIONS} WHERE relkind IN ('r', 'p', 'v', 'm')
    UNION SELECT (aclexplode(relacl)).grantee FROM {RELATIONS}
    UNION SELECT (aclexplode(attacl)).grantee FROM {RELATIONS} JOIN pg_attribute ON attrelid = oid
    UNION SELECT setrole FROM {STORED_SETTINGS} WHERE setrole <> 0 AND setdatabase <> 0
        AND name ~* '^({PORTABLE_SETTINGS})$'),
settings (role, name, value) AS (
    (SELECT '', name, setting FROM pg_file_settings WHERE applied AND name ~* '^({PORTABLE_SETTINGS})$'
        AND lower(setting) NOT IN ('iso, mdy', 'etc/utc', 'utc', 'pg_catalog.english'))
    UNION ALL (SELECT CASE WHEN setrole = 0 THEN '' ELSE pg_get_userbyid(setrole) END, name, value
        FROM {STORED_SETTINGS} ORDER BY setdatabase))
SELECT json_build_object('has_all_roles', true, 'encoding', getdatabaseencoding(),
    'roles', ARRAY(SELECT 'public' FROM holders WHERE oid = 0 UNION SELECT rolname FROM pg_roles
        WHERE oid IN (TABLE holders) OR rolcanlogin AND NOT rolsuper AND NOT rolname ^@ '{NAME_PREFIX}'
        AND (pg_has_role(oid, 'pg_read_all_data', 'MEMBER')
            OR EXISTS (SELECT FROM holders WHERE oid <> 0 AND pg_has_role(pg_roles.oid, oid, 'MEMBER')))),
    'function_owners', ARRAY(SELECT DISTINCT pg_get_userbyid(proowner) FROM pg_proc
        WHERE prosecdef AND NOT pronamespace::regnamespace::text ^@ '{NAME_PREFIX}'),
    'schemas', ARRAY(SELECT nspname FROM pg_namespace WHERE nspname <> 'public'),
    'locale', (SELECT coalesce(row ->> 'datlocale', row ->> 'daticulocale', datcollate)
        FROM pg_database, to_jsonb(pg_database) AS row WHERE datname = current_database()),
    'settings', (SELECT coalesce(json_object_agg(role, by_name), '{{}}') FROM (
        SELECT role, json_object_agg(lower(name), {VALUE_AS_SQL} ORDER BY position) AS by_name
        FROM (SELECT *, row_number() OVER () AS position FROM settings) AS numbered GROUP BY role) AS by_role));"""
_CLUSTER_SQL = """SELECT json_build_object(
    'version', current_setting('server_version_num')::int / 10000,
    'system_identifier', (SELECT system_identifier::text FROM pg_control_system()),
    'extensions', (SELECT json_object_agg(extname, extnamespace::regnamespace) FROM pg_extension),
    'creatable_extensions', ARRAY(
        SELECT name FROM pg_available_extension_versions WHERE trusted OR NOT superuser));"""


@dataclass(frozen=True, slots=True)
class OldServer:
    """The old PostgreSQL server. ``altered_settings`` are those that ALTER SYSTEM has set."""

    version: int
    bin_dir: str
    databases: Sequence[str]
    settings: Mapping[str, str]
    altered_settings: Mapping[str, str]

    @property
    def address(self) -> str:
        """An IPv4 address on which the server listens, if possible `LOOPBACK`; "" if there is none."""
        addresses = self.settings["listen_addresses"].replace(",", " ").split()
        if {"*", "0.0.0.0", "localhost", LOOPBACK} & set(addresses):  # noqa: S104
            return LOOPBACK
        return next((address for address in addresses if re.fullmatch(r"[0-9.]+", address)), "")

    @property
    def debian_cluster(self) -> str:
        """The name by which pg_ctlcluster can restart the server, such as 15/main; "" if there is none."""
        match = re.search(rf"/({self.version}/[\w.-]+)/postgresql\.conf$", self.settings["config_file"])
        return match[1] if match else ""


@dataclass(frozen=True, slots=True)
class OldContents:
    """A summary of the old database. ``extensions`` maps each extension to its schema."""

    size_bytes: int
    table_count: int
    extensions: Mapping[str, str]


@dataclass(frozen=True, slots=True)
class NewCluster:
    """The cluster that receives the import.

    - ``extensions``: the schema of each extension that the application's database already has.
    - ``creatable_extensions``: the extensions that the database's owner can create without a superuser.
    """

    version: int
    system_identifier: str
    extensions: Mapping[str, str]
    creatable_extensions: Sequence[str]


def examine(job: FollowJob, old: Shell, target: Target) -> Examination:
    """Return the traps of the old database, and the changes that it needs. Raises HostError."""
    server = records.parse(OldServer, old.run(Source("postgres", job.source_port).sql(_SERVER_SQL)))
    cluster = records.parse(NewCluster, target.run_as_superuser(_CLUSTER_SQL))
    source = Source(_choose_database(job, server), int(server.settings["port"]), server.bin_dir)
    summary = f"PostgreSQL {server.version}"
    if not OLDEST_VERSION <= server.version <= cluster.version:
        trap = Trap(f"a live import supports only PostgreSQL {OLDEST_VERSION} to {cluster.version}", USE_DUMP_REMEDY)
        return Examination(source.database, source.port, summary, 0, refusals=(trap,))
    contents = records.parse(OldContents, old.run(source.sql(_CONTENTS_SQL)))
    origin = read_origin(old, source)
    refusals = _REFUSALS | _build_job_refusals(job, server, cluster) | import_traps.build_schema_traps(origin)
    return Examination(
        source.database,
        source.port,
        f"{summary}, {contents.table_count} tables",
        contents.size_bytes,
        refusals=(
            *find_traps(old, source, refusals, _FIND_INCOMPARABLE_SQL),
            *_check_extensions(contents, cluster),
            *_check_cluster(origin, target),
        ),
        warnings=(*find_traps(old, source, _WARNINGS), *_check_settings(origin)),
        changes=(
            *_plan_settings(old, source, server),
            build_publication_change(source, job, cluster.system_identifier),
        ),
        facts={"bin_dir": server.bin_dir},
        address=server.address,
    )


def find_traps(old: Shell, source: Source, queries: Mapping[Trap, str], preparation: str = "") -> tuple[Trap, ...]:
    """Return the traps whose queries find objects, with the names of those objects. Raises HostError."""
    script = f"SET default_transaction_read_only = on; {preparation} {import_traps.build_traps_query(queries)}"
    return import_traps.select_traps(queries, records.parse(list[list[str]], old.run(source.sql(script))))


def read_origin(old: Shell, source: Source) -> import_traps.Origin:
    """Return the roles, settings and locale of the old database. Raises HostError."""
    return records.parse(import_traps.Origin, old.run(source.sql(_ORIGIN_SQL)))


def _check_cluster(origin: import_traps.Origin, target: Target) -> tuple[Trap, ...]:
    accepts_code_points = target.job.settings.get("collation") == CODE_POINT_ORDER
    queries = import_traps.build_cluster_traps(origin, accepts_code_points=accepts_code_points)
    output = target.run_as_owner(import_traps.build_traps_query(queries))
    return import_traps.select_traps(queries, records.parse(list[list[str]], output))


def _check_settings(origin: import_traps.Origin) -> Iterator[Trap]:
    if names := [name for name in origin.find_values(".*") if not import_traps.is_setting_kept(name)]:
        problem = f"settings of the database and of roles are left out: {', '.join(names)}"
        yield Trap(problem, "set them under the layer's `parameters`")


def _choose_database(job: FollowJob, server: OldServer) -> str:
    if job.source_database in server.databases:
        return job.source_database
    candidates = [name for name in server.databases if name != "postgres"] or ["postgres"]
    if job.source_database or len(candidates) > 1:
        raise HostError(f"the old server has the databases {', '.join(candidates)}: choose one with --database")
    return candidates[0]


def _build_job_refusals(job: FollowJob, server: OldServer, cluster: NewCluster) -> dict[Trap, str]:
    """Return more entries like those of `_REFUSALS`, whose queries contain values of this particular import."""
    name, address = import_name(job), server.address or LOOPBACK
    return {
        Trap("the cutover blocks logins with session_preload_libraries, but that setting is overridden for: {}",
             "set it in postgresql.conf instead"):
            build_fence_bypass_sql(name),
        Trap("{} does not listen on an IPv4 address", "add localhost to listen_addresses"):
            f"SELECT 'the server' WHERE {not server.address}",
        Trap("{} would not let the import's role log in", f"add the line: host all all {address}/32 scram-sha-256"):
            f"""SELECT current_setting('hba_file') WHERE NOT EXISTS (SELECT FROM pg_hba_file_rules
            WHERE type ^@ 'host' AND database && ARRAY['all', current_database()::text]
            AND user_name && '{{all,/^{NAME_PREFIX}}}'
            AND auth_method IN ('scram-sha-256', 'md5', 'password', 'trust')
            AND CASE WHEN netmask IS NULL THEN address IN ('all', 'localhost', 'samehost', 'samenet')
                WHEN family(netmask::inet) = 4 THEN '{address}' & netmask::inet = address::inet END)""",
        Trap(f"{{}} is too low: the import needs {NEEDED_SLOTS} more than are now in use",
             "raise it, and restart PostgreSQL"):
            f"""SELECT name FROM pg_settings WHERE setting::bigint - {NEEDED_SLOTS} < CASE name
                WHEN 'max_wal_senders' THEN (SELECT count(*) FROM pg_stat_replication WHERE usename <> '{name}')
                ELSE (SELECT count(*) FROM pg_replication_slots
                    WHERE slot_name !~ '^{name}$|_{int(cluster.system_identifier)}$') END
            AND name IN ('max_wal_senders', 'max_replication_slots')""",
        Trap("wal_level is {}, and the import cannot restart this server",
             "set it to logical and restart; in a Holdfast cluster, set it under `parameters` and apply"):
            f"""SELECT setting FROM pg_settings WHERE name = 'wal_level' AND setting <> 'logical'
            AND (source = 'command line' OR {not server.debian_cluster})""",
    }  # fmt: skip


def _check_extensions(contents: OldContents, cluster: NewCluster) -> Iterator[Trap]:
    for name, schema in contents.extensions.items():
        if name not in cluster.extensions and name not in cluster.creatable_extensions:
            remedy = "add it to the database layer's `extensions` and run holdfast apply, or drop it"
            yield Trap(f"the cluster lacks the extension {name}", remedy)
        elif (new_schema := cluster.extensions.get(name, schema)) != schema:
            problem = f"the extension {name} is in schema {schema}, but the cluster has it in {new_schema}"
            yield Trap(problem, f"run ALTER EXTENSION … SET SCHEMA {new_schema}")


def _plan_settings(old: Shell, source: Source, server: OldServer) -> Iterator[SourceChange]:
    def undo(parameter: str) -> tuple[Command, ...]:
        return (build_setting_undo(source, parameter, server.altered_settings.get(parameter)),)

    df_command = Command(("df", "--block-size=1M", "--output=avail", f"{server.settings['data_directory']}/pg_wal/"))
    free_mb = records.parse(int, old.run(df_command).strip().rpartition("\n")[2])
    # A negative value means no limit.
    slot_limit_mb = int(server.settings["max_slot_wal_keep_size"])
    if slot_limit_mb < 0 or slot_limit_mb > free_mb // 2:
        statements = f"ALTER SYSTEM SET max_slot_wal_keep_size = '{free_mb // 3}MB'; SELECT pg_reload_conf();"
        description = "limit the WAL that replication slots keep to a third of the free disk (max_slot_wal_keep_size)"
        yield SourceChange(description, (source.sql(statements),), undo("max_slot_wal_keep_size"))
    if server.settings["wal_level"] != "logical":
        # The checkpoint shortens the shutdown.
        alter = source.sql("ALTER SYSTEM SET wal_level = logical; CHECKPOINT;", timeout_s=600.0)
        restart = Command(("pg_ctlcluster", server.debian_cluster, "restart"), timeout_s=600.0)
        interruption = "PostgreSQL restarts, which ends all its sessions and takes a few seconds"
        yield SourceChange("set wal_level to logical", (alter, restart), undo("wal_level"), interruption)
