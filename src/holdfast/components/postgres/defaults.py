"""The defaults of PostgreSQL's parameters, of initdb and of Patroni, each with its reason."""

from collections.abc import Mapping
from typing import Any

from holdfast.components.postgres.extensions import CRON, PRELOAD, parameters_for
from holdfast.components.postgres.parameter_checks import needs_restart, text_of
from holdfast.components.postgres.spec import FOLLOWING_HOSTS, SHARED_BUFFERS, PostgresOptions
from holdfast.model.parts import literal
from holdfast.model.spec import Durability
from holdfast.model.terms import ArchiveTerms

# Seconds. Patroni does not let ttl go under 20. loop_wait 1: a killed postgres is noticed within a second, and
# commits flow again a second after a promotion. retry_timeout 5: the dcs may hold an election (1 to 2 s, twice
# when votes split) without the leader giving up, and a leader that is cut off still stops writing
# loop_wait + retry_timeout = 6 s after the cut, long before its key ends at 19 s and another one may lead.
TTL_S, LOOP_WAIT_S, RETRY_TIMEOUT_S = 20, 1, 5

# A new leader begins a new WAL segment (postgres-promoted), and the first commit waits until the rest of the
# old one is on a replica. Of the usual 16 MB that took a second.
SEGMENT_MB = 2
# How the files of a new database are made.
FORMAT = (
    "encoding=UTF8",
    # Sorting that no update of the C library changes.
    "locale-provider=builtin",
    "builtin-locale=C.UTF-8",
    "locale=C.UTF-8",
    "data-checksums",
    f"wal-segsize={SEGMENT_MB}",
)
INITDB = (*FORMAT, "auth-local=peer", "auth-host=scram-sha-256")

SLOT_LIMIT = "max_slot_wal_keep_size"
_MEASURED = (
    SLOT_LIMIT,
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
    # Dead peers: a client's host that vanished frees its session and locks within about 15 s.
    "tcp_keepalives_idle": "5",
    "tcp_keepalives_interval": "3",
    "tcp_keepalives_count": "3",
    "tcp_user_timeout": "10s",
    "client_connection_check_interval": "5s",
    # Replication: a dead link is noticed in 5 s instead of 60. A replica asks a leader that is away again after 1 s
    # instead of 5. Not sooner: each time starts a process, 27 ms of processor time, just when others hold an election
    # (at 0.1 s a quarter of a core on every replica). A new leader is asked at once, whatever this says.
    "wal_level": "replica",
    "hot_standby": "on",
    "wal_sender_timeout": "5s",
    "wal_receiver_timeout": "5s",
    "wal_receiver_status_interval": "1s",
    "wal_retrieve_retry_interval": "1s",
    "wal_keep_size": "512MB",
    # A replica that is away may hold this much WAL on the leader's disk, until postgres-upkeep has seen the disk.
    SLOT_LIMIT: "1GB",
    "wal_log_hints": "on",
    # Reads on replicas are not cancelled by the vacuum of the leader.
    "hot_standby_feedback": "on",
    # A read on a replica that is in the way of a change (its table was altered) holds replay up for so long, then it
    # is cancelled. Others read old rows meanwhile, and a replica is promoted only when it has replayed all: with the
    # default of 30 s a forgotten transaction made a failover of 1 s one of 25 s.
    "max_standby_streaming_delay": "3s",
    "max_standby_archive_delay": "3s",
    # A forgotten transaction keeps its locks, and dead rows in all tables. pg_dump switches this off for itself.
    "idle_in_transaction_session_timeout": "10min",
    # One query must not fill the disk. postgres-upkeep adapts this and max_wal_size to the free space.
    "temp_file_limit": "5GB",
    # Short crash recovery.
    "checkpoint_timeout": "5min",
    "checkpoint_completion_target": "0.9",
    "max_wal_size": "2GB",
    # For the smallest hosts. Each member overrides them from its own memory (service/sizing.py).
    "shared_buffers": SHARED_BUFFERS,
    "effective_cache_size": "1GB",
    "random_page_cost": "1.1",
    # To the journal of patroni.service, which adds the time. Statements are not logged: they hold user data.
    "logging_collector": "off",
    "log_destination": "stderr",
    "log_line_prefix": "[%p] %q%u@%d %h ",
    "log_lock_waits": "on",
    "log_timezone": "UTC",
    "timezone": "UTC",
    "unix_socket_directories": "/var/run/postgresql",
}


def dynamic(
    durability: Durability,
    options: PostgresOptions,
    hosts: int,
    tls: str = "/etc/patroni/tls",
    archive: ArchiveTerms | None = None,
) -> dict[str, Any]:
    """Return the whole dynamic configuration of a cluster with so many database hosts.

    ``tls``: its certificates; ``archive``: the terms of its WAL archive, if it has one.
    """
    return {
        "ttl": TTL_S,
        "loop_wait": LOOP_WAIT_S,
        "retry_timeout": RETRY_TIMEOUT_S,
        # A dead postgres on a living host: fail over at once instead of restarting it in place.
        "primary_start_timeout": 0,
        # A fast stop that hangs (a stuck archive, a client that does not read) must not hold up a demotion.
        "primary_stop_timeout": 10,
        # The dcs lost, all members alive: the leader goes on when every other member confirms it.
        "failsafe_mode": True,
        "maximum_lag_on_failover": 1048576,
        **_synchronous(durability, options),
        "postgresql": {
            "use_pg_rewind": True,
            "use_slots": True,
            # Patroni would keep nothing. postgres-rewind moves such data into the quarantine instead.
            "remove_data_directory_on_rewind_failure": False,
            "remove_data_directory_on_diverged_timelines": False,
            "parameters": _parameters(options, hosts, tls, archive),
            # A replica that was away for long finds there what the leader no longer has.
            **({"recovery_conf": {"restore_command": archive.fetch}} if archive else {}),
        },
    }


def _parameters(options: PostgresOptions, hosts: int, tls: str, archive: ArchiveTerms | None) -> dict[str, str]:
    """Return the user's parameters over the defaults; all names in small letters, as PostgreSQL minds no case."""
    following = dict.fromkeys(FOLLOWING_HOSTS, str(max(16, 2 * hosts)))
    given = {name.lower(): literal(text_of(name, each)) for name, each in options.parameters.items()}
    certificate = {"ssl_cert_file": f"{tls}/host.crt", "ssl_key_file": f"{tls}/host.key"}
    # A segment that is not full is archived after 30 s: so much is lost at most when all servers are.
    kept = {"archive_mode": "on", "archive_command": archive.push, "archive_timeout": "30s"} if archive else {}
    needed = parameters_for(options.extensions, given)
    return {**_PARAMETERS, **certificate, **following, **kept, **given, **needed}


def measured_limits(options: PostgresOptions) -> list[str]:
    """Return the parameters that follow each member's disk and memory, because the cluster file does not set them."""
    given = {name.lower() for name in options.parameters}
    return [name for name in _MEASURED if name not in given]


def max_connections(options: PostgresOptions) -> int:
    """Return how many sessions a server takes at a time."""
    return int(_parameters(options, 0, "", None)["max_connections"])


def for_staging(options: PostgresOptions) -> list[str]:
    """Return the settings that a staging copy shares: those that a dump needs, or that change what a query means."""
    names = ("timezone", "datestyle", "search_path", "default_text_search_config", "max_locks_per_transaction")
    every = _parameters(options, 0, "", None)
    libraries = ",".join(each for each in every.get(PRELOAD, "").split(",") if each.strip() != CRON)
    return [f"{PRELOAD}={libraries}", *(f"{name}={every[name]}" for name in names if name in every)]


def by_effect(shared: Mapping[str, Any]) -> tuple[dict[str, Any], dict[str, Any]]:
    """Divide the dynamic configuration: the parameters that only a restart brings into force, and all the rest."""
    parameters = shared["postgresql"]["parameters"]
    waiting = {name: each for name, each in parameters.items() if needs_restart(name)}
    rest = {name: each for name, each in parameters.items() if name not in waiting}
    others = shared["postgresql"] | {"parameters": rest}
    return {"postgresql": {"parameters": waiting}}, {**shared, "postgresql": others}


def _synchronous(durability: Durability, options: PostgresOptions) -> dict[str, Any]:
    """``quorum``: a commit waits for any so many of the replicas, and only one that has it may take over.

    ``strict``: it waits also when no replica is left (protection); otherwise writes go on alone (availability).
    """
    if durability is Durability.PERFORMANCE:
        return {"synchronous_mode": False}
    return {
        "synchronous_mode": "quorum",
        "synchronous_node_count": options.sync_replicas,
        "synchronous_mode_strict": durability is Durability.PROTECTION,
    }
