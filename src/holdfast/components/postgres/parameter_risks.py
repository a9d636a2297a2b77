"""Parameter values that PostgreSQL accepts, but that put data, uptime or secrets at risk.

Each `Risk` has a pattern for parameter names, a test for harmful values, the harm, and optionally a remedy. The
numbers in the tests are in the base unit of their parameter, such as milliseconds, kB or pages.
"""

from collections.abc import Iterator, Mapping

from holdfast.components.postgres import extensions
from holdfast.components.postgres.parameter_checks import catalogue, format_value, numeric_value
from holdfast.model.finding import Finding
from holdfast.model.parameters import Risk, Scalar, above, below, find_risky_parameters, one_of, other_than, outside
from holdfast.model.spec import Layer

_ON, _OFF = one_of("on"), one_of("off")
_PER_SESSION_REMEDY = "remove it, and set it in the sessions that need it"
RISKS = (
    Risk(
        "zero_damaged_pages|ignore_(checksum_failure|invalid_pages)|data_sync_retry",
        _ON,
        "PostgreSQL would continue with damaged data, and lose rows without an error",
    ),
    Risk(
        "allow_(system_table_mods|in_place_tablespaces)|ignore_system_indexes|exit_on_error|send_abort_for_.*"
        "|(pre|post)_auth_delay|debug_(discard_caches|io_direct|parallel_query)|wal_consistency_checking",
        other_than("off", "0", ""),
        "this is for debugging or repairing PostgreSQL, and harms a server in production",
    ),
    Risk("autovacuum|track_counts", _OFF, "without autovacuum, tables grow without limit and queries slow down"),
    Risk("autovacuum_naptime", above(3600), "autovacuum would hardly run: tables grow and queries slow down"),
    Risk("session_replication_role", one_of("replica"), "foreign keys and triggers are ignored", _PER_SESSION_REMEDY),
    Risk("standard_conforming_strings", _OFF, "backslashes in strings become escapes, which invites SQL injection"),
    Risk("lo_compat_privileges", _ON, "every user can read and change all large objects"),
    Risk("row_security", _OFF, "queries on tables with row security policies fail", _PER_SESSION_REMEDY),
    Risk("enable_(seqscan|indexscan)", _OFF, "this forces bad plans on all queries", _PER_SESSION_REMEDY),
    Risk("log_statement", one_of("all", "mod"), "the log gets every statement, with personal data and passwords"),
    Risk(
        "log_min_duration_statement",
        one_of("0"),
        "the log gets every statement",
        "write 500ms to log only slow statements",
    ),
    Risk("debug_print_.*|log_.*_stats", _ON, "every query floods the log"),
    Risk("log_min_messages", lambda level: level.startswith("debug"), "every query floods the log"),
    Risk("log_min_messages", one_of("fatal", "panic"), "errors no longer reach the log"),
    Risk("logging_collector", _ON, "the log goes to files that holdfast logs does not read and nobody deletes"),
    Risk(
        "(statement|lock|transaction|idle_session|idle_in_transaction_session)_timeout",
        below(1000),
        "a timeout of less than a second aborts ordinary work; a number without a unit means milliseconds",
        "give it a unit, such as 30s",
    ),
    Risk(
        "wal_(sender|receiver)_timeout",
        outside(2000, 60_000),
        "if too short, replication drops working connections; if too long, it keeps dead ones",
    ),
    Risk("tcp_user_timeout", below(1000), "a short delay in the network drops connections"),
    Risk(
        "wal_retrieve_retry_interval", above(30_000), "a replica stays behind for a long time after each interruption"
    ),
    Risk("max_standby_.*_delay", outside(0, 30_000), "one long query on a replica can hold up a failover"),
    Risk("max_slot_wal_keep_size", one_of("-1"), "a replica that is down makes the leader's disk fill with WAL"),
    Risk("temp_file_limit", one_of("-1"), "one query can fill the database's disk"),
    Risk("temp_file_limit", one_of("0"), "every query that needs a temporary file fails"),
    Risk("archive_timeout", outside(1, 900), "on a quiet day, commits may not reach the backups for a long time"),
    Risk(
        "archive_mode",
        other_than("off", "false", "no", "0"),
        "WAL fills the disk whenever archiving fails",
        "write `backup: {}` under `layers` instead",
    ),
    Risk("checkpoint_timeout", above(3600), "recovery after a crash may have hours of WAL to replay"),
    Risk("max_wal_size", below(64), "PostgreSQL would write checkpoints all the time"),
    Risk("wal_keep_size|(min|max)_wal_size", above(100 * 1024), "WAL may take over 100 GB of the database's disk"),
    Risk("search_path", one_of(""), "applications no longer find their tables", _PER_SESSION_REMEDY),
    Risk("commit_delay", above(10_000), "commits wait this long under load"),
    Risk(
        "shared_buffers",
        below(2048),
        "this value is less than 16MB; a number without a unit means pages of 8kB",
        "write 256MB or more",
    ),
    Risk("work_mem", above(512 * 1024), "each sort of each session may take this much memory", _PER_SESSION_REMEDY),
    Risk("max_connections", above(2000), "each connection is a process, and this many can exhaust the memory"),
    Risk("superuser_reserved_connections", one_of("0"), "applications can take all connections and lock Patroni out"),
    Risk("(superuser_)?reserved_connections", above(20), "applications cannot use these connections"),
    Risk("huge_pages", _ON, "PostgreSQL does not start unless the server has huge pages reserved", "write `try`"),
    Risk("unix_socket_(group|permissions)|dynamic_library_path", other_than(""), "Holdfast relies on the default"),
    Risk("default_tablespace|temp_tablespaces", other_than("", "pg_default"), "Holdfast creates no tablespaces"),
)
# Libraries that come with the server and are not extensions.
_BUNDLED_LIBRARIES = {"auth_delay", "auto_explain", "passwordcheck", "plpgsql"}


def parameter_risks(
    layer: Layer, parameters: Mapping[str, Scalar], extension_names: tuple[str, ...], version: int
) -> Iterator[Finding]:
    """Yield a finding for each harmful value among a layer's valid parameters."""
    values = {
        name.lower(): _normalise_value(name, value, version)
        for name, value in parameters.items()
        if name.lower() in catalogue(version)
    }
    yield from find_risky_parameters(layer, values, RISKS)
    # Report preloaded libraries that no package installs. pg_stat_statements comes in the server's own package, so
    # listing it here makes all libraries of that package count as installed.
    installed_extensions = extensions.resolve_dependencies(("pg_stat_statements", *extension_names), version)
    packages = {extension.package for extension in installed_extensions}
    installed_libraries = _BUNDLED_LIBRARIES | {
        name for name, extension in extensions.catalogue(version).items() if extension.package in packages
    }
    for name in (key for key in values if key.endswith("_preload_libraries")):
        for entry in values[name].replace(",", " ").split():
            # Reduce an entry such as "$libdir/postgis-3.so" to "postgis".
            library = entry.strip('"').removeprefix("$libdir/").removesuffix(".so").partition("-")[0]
            if library not in installed_libraries:
                remedy = (
                    "list it under `extensions` instead" if library in extensions.catalogue(version) else "remove it"
                )
                problem = f"nothing in the cluster file installs {library}, and PostgreSQL fails without it"
                yield Finding(problem, f"layers.{layer.name}.parameters.{name}", remedy)


def _normalise_value(name: str, value: Scalar, version: int) -> str:
    is_number = catalogue(version)[name.lower()].kind in ("integer", "real")
    return str(numeric_value(name, value, version)) if is_number else format_value(name, value, version).lower()
