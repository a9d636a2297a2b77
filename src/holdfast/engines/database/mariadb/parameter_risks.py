"""Variable values that MariaDB accepts but that endanger data, uptime or secrets. Numbers are in MariaDB's units."""

from collections.abc import Iterator, Mapping

from holdfast.common.finding import Finding
from holdfast.config.options.parameters import Risk, Scalar, above, below, find_risky_parameters, one_of, other_than
from holdfast.config.spec import Layer
from holdfast.engines.database.mariadb.parameters import format_value, normalize_name

_ON, _OFF, _ENABLED = one_of("on"), one_of("off"), other_than("", "off")
_MB = 2**20
_SET_PER_SESSION = "remove it, and set it in the sessions that need it"
_BINLOG_EXPIRES_EARLY = "the binlog may be deleted before it is in a backup"
RISKS = (
    Risk(
        "innodb_force_primary_key",
        _OFF,
        "a change to a large table without a primary key stalls all writes",
        "give every table a primary key, then remove this parameter",
    ),
    Risk("innodb_flush_method", one_of("nosync", "littlesync", "o_direct_no_fsync"), "a power cut can lose commits"),
    Risk("sync_frm", _OFF, "a power cut can lose the definition of a table"),
    Risk("innodb_fast_shutdown", one_of("2"), "every shutdown acts like a crash, so upgrades may fail"),
    Risk("innodb_file_per_table", _OFF, "dropped tables never give their disk space back"),
    Risk("innodb_strict_mode", _ON, "a schema change may succeed on one member and fail on the others"),
    Risk("ignore_builtin_innodb", _ON, "Galera replicates InnoDB tables only"),
    Risk(
        "innodb_encrypt_.*|encrypt_tmp_.*|aria_encrypt_tables",
        _ENABLED,
        "this needs a key plugin, and none is set up",
    ),
    Risk("slave_skip_errors", _ENABLED, "a replica skips changes that fail, so its data silently diverges"),
    Risk(
        "slave_exec_mode", one_of("idempotent"), "a replica reports no error when its rows differ from the source's"
    ),
    Risk("binlog_expire_logs_seconds", below(86_400), _BINLOG_EXPIRES_EARLY),
    Risk("expire_logs_days", below(1), _BINLOG_EXPIRES_EARLY),
    Risk("max_binlog_total_size|binlog_space_limit", below(256 * _MB), _BINLOG_EXPIRES_EARLY),
    Risk(
        "ignore_db_dirs|plugin_dir|relay_log|character_sets_dir|lc_messages_dir",
        _ENABLED,
        "Holdfast relies on the value that this parameter replaces",
    ),
    Risk("general_log", _ON, "every statement is logged, with personal data and passwords, until the disk is full"),
    Risk("long_query_time|log_slow_query_time", lambda value: float(value) == 0, "every statement counts as slow"),
    Risk(
        "(general_log|slow_query_log|log_slow_query)_file|(innodb_)?tmpdir",
        lambda path: path.startswith(("/etc", "/usr", "/root", "/home", "/boot")),
        "MariaDB is not allowed to write to this path",
    ),
    Risk("old_passwords|allow_suspicious_udfs", _ON, "this disables a security protection"),
    Risk("secure_auth", _OFF, "this allows password hashes that are easy to break"),
    Risk("secure_file_priv", one_of("", "/", "/etc"), "SQL statements may read and write the server's own files"),
    Risk("tls_version", lambda value: "v1.0" in value or "v1.1" in value, "TLS 1.0 and 1.1 are not safe"),
    Risk("proxy_protocol_networks", _ENABLED, "clients in these networks can forge their address"),
    Risk("default_password_lifetime", above(0), "the passwords of applications expire, and nothing renews them"),
    Risk("max_(password|connect)_errors", below(10), "a few failed logins lock an application out"),
    Risk(
        "init_connect",
        lambda value: bool(value) and not value.startswith(("set names", "set collation", "set time_zone")),
        "this runs at each login of an application: if it fails, no application can log in",
        _SET_PER_SESSION,
    ),
    Risk("sql_mode", one_of(""), "values that do not fit are cut off without an error", _SET_PER_SESSION),
    Risk("character_set_server", other_than("utf8mb4"), "this character set cannot store emoji or some names"),
    Risk("autocommit", _OFF, "programs that send no COMMIT lose their writes", _SET_PER_SESSION),
    Risk("sql_safe_updates", _ON, "updates and deletes that use no key fail, even in migrations", _SET_PER_SESSION),
    Risk(
        "completion_type", other_than("no_chain"), "this changes what COMMIT does for every program", _SET_PER_SESSION
    ),
    Risk(
        "transaction_isolation",
        one_of("read-uncommitted"),
        "queries see uncommitted changes, which may be rolled back later",
        _SET_PER_SESSION,
    ),
    Risk("query_cache_type", _ENABLED, "the query cache makes all queries wait for one lock"),
    Risk("thread_handling", one_of("no-threads"), "the server would serve one connection at a time"),
    Risk("max_connections", below(25), "a few busy applications take all connections"),
    Risk("max_connections", above(10_000), "so many connections can exhaust the server's memory"),
    Risk("max_user_connections", one_of("-1", "1", "2", "3", "4"), "applications cannot get enough connections"),
    Risk("max_prepared_stmt_count", one_of("0"), "every prepared statement fails"),
    Risk(
        "max_statement_time|(wait|net_read|net_write|idle_.*)_timeout",
        below(2),
        "such a short timeout aborts ordinary work",
        _SET_PER_SESSION,
    ),
    Risk(
        "max_allowed_packet|wsrep_max_ws_size|max_binlog_(stmt_)?cache_size|max_session_mem_used",
        below(_MB),
        "under 1M, ordinary writes fail; a number without a unit means bytes",
        "give it a unit, such as 64M",
    ),
    Risk(
        "wsrep_max_ws_rows|max_join_size", below(10_000), "statements on more rows than this fail, even in migrations"
    ),
    Risk(
        "(sort|join|read|read_rnd)_buffer_size",
        above(256 * _MB),
        "each session may take this much memory",
        _SET_PER_SESSION,
    ),
)
_STALE_READS = Risk("wsrep_sync_wait", one_of("0"), "with several writers, a read may miss what was just committed")


def parameter_risks(layer: Layer, parameters: Mapping[str, Scalar], all_write: bool) -> Iterator[Finding]:
    """Yield a finding for each harmful parameter value. The parameters must already be valid.

    ``all_write`` means that every member takes writes.
    """
    values = {
        normalize_name(name): (format_value(name, value) or "").strip("'").lower()
        for name, value in parameters.items()
    }
    return find_risky_parameters(layer, values, (*RISKS, _STALE_READS) if all_write else RISKS)
