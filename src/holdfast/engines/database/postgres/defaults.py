"""The defaults of PostgreSQL's parameters, of initdb and of Patroni, each with its reason."""

from collections.abc import Mapping
from typing import Any

from holdfast.config.options.promises import Durability
from holdfast.core.contract.kinds import ArchiveTerms
from holdfast.core.contract.parts import escape_marks
from holdfast.engines.database.postgres.extensions import (
    CRON,
    PRELOAD,
    STATEMENTS,
    parameters_for,
    resolve_dependencies,
)
from holdfast.engines.database.postgres.parameters import format_value, needs_restart
from holdfast.engines.database.postgres.spec import PER_HOST_PARAMETERS, SHARED_BUFFERS, PostgresOptions

# Three settings of Patroni:
# - `ttl` is the lifetime of the leader key. 20 s is the lowest value that Patroni accepts.
# - With a `loop_wait` of 1 s, Patroni detects a killed server within a second, and commits resume a second after a
#   promotion.
# - A `retry_timeout` of 5 s lets the dcs hold an election (1 to 2 s, or twice that on a split vote) without the
#   database's leader stepping down.
# A leader that is cut off stops writing after loop_wait + retry_timeout = 6 s. Its key expires after
# ttl - loop_wait = 19 s at the earliest, and only then can another member lead.
TTL_S, LOOP_WAIT_S, RETRY_TIMEOUT_S = 20, 1, 5

# Small WAL segments shorten a failover. A new leader starts a new segment (see templates/promoted.sh.j2), and its
# first commit waits until a replica has the rest of the old segment. With the usual 16 MB, that took a second.
SEGMENT_MB = 2
# The on-disk format of a new database.
INITDB_FORMAT = (
    "encoding=UTF8",
    # A sort order that no update of the C library can change.
    "locale-provider=builtin",
    "builtin-locale=C.UTF-8",
    "locale=C.UTF-8",
    "data-checksums",
    f"wal-segsize={SEGMENT_MB}",
)
INITDB = (*INITDB_FORMAT, "auth-local=peer", "auth-host=scram-sha-256")

SLOT_WAL_LIMIT = "max_slot_wal_keep_size"
# Each member derives these parameters from its own disk and memory (service/sizing.py).
_MEASURED_PARAMETERS = (
    SLOT_WAL_LIMIT,
    "temp_file_limit",
    "max_wal_size",
    "effective_cache_size",
    "work_mem",
    "maintenance_work_mem",
)
_PARAMETERS: Mapping[str, str] = {
    # Connections: TLS only (see pg_hba), SCRAM only.
    "ssl": "on",
    "ssl_min_protocol_version": "TLSv1.2",
    "password_encryption": "scram-sha-256",
    "max_connections": "200",
    # If a client's host vanishes, its sessions and their locks are freed within about 15 s.
    "tcp_keepalives_idle": "5",
    "tcp_keepalives_interval": "3",
    "tcp_keepalives_count": "3",
    "tcp_user_timeout": "10s",
    "client_connection_check_interval": "5s",
    # A dead replication link is detected in 5 s instead of 60. A replica retries an unreachable leader after 1 s
    # instead of 5. A shorter interval would slow elections down: each retry starts a process (27 ms of CPU time), so
    # an interval of 0.1 s would take a quarter of a core. A new leader is contacted at once in any case.
    "wal_level": "replica",
    "hot_standby": "on",
    "wal_sender_timeout": "5s",
    "wal_receiver_timeout": "5s",
    "wal_receiver_status_interval": "1s",
    "wal_retrieve_retry_interval": "1s",
    "wal_keep_size": "512MB",
    # The leader retains at most this much WAL for an absent replica. The timer postgres-upkeep later replaces this
    # value with one that suits the disk.
    SLOT_WAL_LIMIT: "1GB",
    "wal_log_hints": "on",
    # This keeps a vacuum on the leader from cancelling queries on the replicas.
    "hot_standby_feedback": "on",
    # If a query on a replica conflicts with a change such as ALTER TABLE, replay waits this long and then cancels
    # the query. Meanwhile other sessions read stale rows, and a promotion waits for replay to finish. With the
    # default of 30 s, a forgotten transaction stretched a failover from 1 s to 25 s.
    "max_standby_streaming_delay": "3s",
    "max_standby_archive_delay": "3s",
    # A forgotten transaction keeps its locks, and prevents the removal of dead rows in all tables. pg_dump switches
    # this timeout off for itself.
    "idle_in_transaction_session_timeout": "10min",
    # One query must not fill the disk. postgres-upkeep adapts this and max_wal_size to the free space.
    "temp_file_limit": "5GB",
    # Frequent checkpoints keep crash recovery short.
    "checkpoint_timeout": "5min",
    "checkpoint_completion_target": "0.9",
    "max_wal_size": "2GB",
    # These values suit the smallest hosts. Each member overrides them according to its memory (service/sizing.py).
    "shared_buffers": SHARED_BUFFERS,
    "effective_cache_size": "1GB",
    "random_page_cost": "1.1",
    # The log goes to the journal of patroni.service, which adds the time. Statements are not logged, because they
    # hold user data.
    "logging_collector": "off",
    "log_destination": "stderr",
    "log_line_prefix": "[%p] %q%u@%d %h ",
    "log_lock_waits": "on",
    "log_timezone": "UTC",
    "timezone": "UTC",
    "unix_socket_directories": "/var/run/postgresql",
}


def dynamic_configuration(
    durability: Durability,
    options: PostgresOptions,
    host_count: int,
    tls_dir: str = "/etc/patroni/tls",
    archive: ArchiveTerms | None = None,
) -> dict[str, Any]:
    """Return Patroni's complete dynamic configuration for a cluster with ``host_count`` database hosts.

    ``tls_dir`` is the folder of the certificates. ``archive`` describes the WAL archive, if there is one.
    """
    return {
        "ttl": TTL_S,
        "loop_wait": LOOP_WAIT_S,
        "retry_timeout": RETRY_TIMEOUT_S,
        # If postgres dies but its host is up, fail over at once instead of restarting it in place.
        "primary_start_timeout": 0,
        # A fast stop that hangs (a stuck archive, a client that does not read) must not hold up a demotion.
        "primary_stop_timeout": 10,
        # If the dcs is lost, the leader stays leader as long as every other member answers it.
        "failsafe_mode": True,
        "maximum_lag_on_failover": 1048576,
        **_synchronous_settings(durability, options),
        # Patroni drops unknown replication slots, so it must be told to keep those of logical replication.
        **({"ignore_slots": [{"type": "logical", "plugin": "pgoutput"}]} if can_be_followed(options) else {}),
        "postgresql": {
            "use_pg_rewind": True,
            "use_slots": True,
            # Patroni would delete a data directory that cannot be rewound. Holdfast's script postgres-rewind moves
            # it into quarantine instead.
            "remove_data_directory_on_rewind_failure": False,
            "remove_data_directory_on_diverged_timelines": False,
            "parameters": _merge_parameters(options, host_count, tls_dir, archive),
            # After a long absence, a replica may need WAL that the leader no longer has, but the archive does.
            **({"recovery_conf": {"restore_command": archive.fetch}} if archive else {}),
        },
    }


def _merge_parameters(
    options: PostgresOptions, host_count: int, tls_dir: str, archive: ArchiveTerms | None
) -> dict[str, str]:
    """Merge the user's parameters over the defaults. Names are lowercased, as they are case-insensitive."""
    replication_limits = dict.fromkeys(PER_HOST_PARAMETERS, str(max(16, 2 * host_count)))
    user_parameters = {
        name.lower(): escape_marks(format_value(name, value, options.version))
        for name, value in options.parameters.items()
    }
    tls_parameters = {"ssl_cert_file": f"{tls_dir}/host.crt", "ssl_key_file": f"{tls_dir}/host.key"}
    # A partly filled segment is archived after 30 s, which bounds the data loss if all servers are lost.
    archive_parameters = (
        {"archive_mode": "on", "archive_command": archive.push, "archive_timeout": "30s"} if archive else {}
    )
    extension_parameters = parameters_for(options.extensions, user_parameters, options.version)
    return {
        **_PARAMETERS,
        **tls_parameters,
        **replication_limits,
        **archive_parameters,
        **user_parameters,
        **extension_parameters,
    }


def list_measured_parameters(options: PostgresOptions) -> list[str]:
    """Return the parameters that each member sizes from its disk and memory, except those set in the cluster file."""
    configured_names = {name.lower() for name in options.parameters}
    return [name for name in _MEASURED_PARAMETERS if name not in configured_names]


def can_be_followed(options: PostgresOptions) -> bool:
    """Return whether another cluster can import this database by logical replication, which depends on wal_level."""
    return _merge_parameters(options, host_count=0, tls_dir="", archive=None)["wal_level"].lower() == "logical"


def has_statement_totals(options: PostgresOptions) -> bool:
    """Return whether the servers keep the total time of each kind of statement."""
    return STATEMENTS in _merge_parameters(options, host_count=0, tls_dir="", archive=None)[PRELOAD]


def max_connections(options: PostgresOptions) -> int:
    """Return the effective value of `max_connections`."""
    return int(_merge_parameters(options, host_count=0, tls_dir="", archive=None)["max_connections"])


def list_staging_settings(options: PostgresOptions) -> list[str]:
    """Return the settings that a staging copy takes from production, as NAME=VALUE.

    These are the settings that are needed to load a dump, or that change the meaning of a query.
    """
    names = ("timezone", "datestyle", "search_path", "default_text_search_config", "max_locks_per_transaction")
    parameters = _merge_parameters(options, host_count=0, tls_dir="", archive=None)
    extensions = {extension.name for extension in resolve_dependencies(options.extensions, options.version)}
    unused = {CRON} if STATEMENTS in extensions else {CRON, STATEMENTS}
    libraries = ",".join(library for library in parameters[PRELOAD].split(",") if library.strip() not in unused)
    return [f"{PRELOAD}={libraries}", *(f"{name}={parameters[name]}" for name in names if name in parameters)]


def split_by_restart(config: Mapping[str, Any], version: int) -> tuple[dict[str, Any], dict[str, Any]]:
    """Split the dynamic configuration in two: the parameters that need a restart, and everything else."""
    parameters = config["postgresql"]["parameters"]
    restart_parameters = {name: value for name, value in parameters.items() if needs_restart(name, version)}
    reload_parameters = {name: value for name, value in parameters.items() if name not in restart_parameters}
    reload_section = config["postgresql"] | {"parameters": reload_parameters}
    return {"postgresql": {"parameters": restart_parameters}}, {**config, "postgresql": reload_section}


def _synchronous_settings(durability: Durability, options: PostgresOptions) -> dict[str, Any]:
    """Return Patroni's settings for synchronous replication.

    In quorum mode a commit waits for any ``sync_replicas`` replicas, and only a replica that has every commit is
    promoted. If no replica is left, commits wait under ``durability: protection`` (strict mode), and continue under
    ``durability: availability``.
    """
    if durability is Durability.PERFORMANCE:
        return {"synchronous_mode": False}
    return {
        "synchronous_mode": "quorum",
        "synchronous_node_count": options.sync_replicas,
        "synchronous_mode_strict": durability is Durability.PROTECTION,
    }
