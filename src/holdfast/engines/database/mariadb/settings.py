"""A member's parameters: our defaults overridden by the user's, split into start-up and dynamic ones."""

import re
from collections.abc import Mapping

from holdfast.core.contract.parts import escape_marks
from holdfast.core.contract.thresholds import connection_limit
from holdfast.engines.database.mariadb.parameters import format_value, load_catalogue, normalize_name
from holdfast.engines.database.mariadb.spec import GaleraOptions

DEFAULTS: Mapping[str, str] = {
    "max_connections": "500",
    # End forgotten transactions, because they hold their locks and keep old row versions from being purged.
    "idle_transaction_timeout": "600",
    # Applications create triggers and functions in their own databases. Row-based replication makes that safe.
    "log_bin_trust_function_creators": "ON",
    # Match MySQL's default, so that large rows can be imported from MySQL.
    "max_allowed_packet": "67108864",
    # Without a primary key, the other members scan the whole table for each row that changes, and all writes wait for
    # those scans.
    "innodb_force_primary_key": "ON",
    # The other members apply a schema change with their own values of the next two variables, not with those of the
    # client's session. With stricter values, a change that succeeded for the client could fail on those members.
    "innodb_strict_mode": "OFF",
    "system_versioning_alter_history": "KEEP",
    # Temporary tables are not replicated, and so need no primary key. With InnoDB, innodb_force_primary_key would
    # require one.
    "default_tmp_storage_engine": "Aria",
    # Do not log clients that disconnect without closing their session.
    "log_warnings": "1",
    # Threads that apply the writes of other members.
    "wsrep_slave_threads": "4",
}
# `wsrep_sync_wait` for each value of the option `writers`. With several writers, a statement must first wait for the
# commits of the other members, or it could miss a row that was just acknowledged. 7 means: wait before reads, updates
# and inserts. The default 0 is written explicitly, because a reload does not reset Galera's variables.
_SYNC_WAIT = {"one": "0", "all": "7"}
# The parameters that must be the same on a server that replays the binlog. They affect the outcome of a
# statement, but the binlog does not record them. Two groups are left out on purpose:
# - Parameters that only reject statements, such as innodb_force_primary_key. They may have been off when the
#   statement first ran.
# - Memory, logs and timeouts, for which the replaying server has its own values.
_AFFECTS_REPLAY = re.compile(
    r"aria_block_size|block_encryption_mode|(character_set|collation)_(server|collations)|column_compression_.*"
    r"|default_(regex_flags|week_format)|div_precision_increment|explicit_defaults_for_timestamp|ft_m.._word_len"
    r"|innodb_(compression_.*|default_row_format|file_per_table|ft_.*(stopword.*|token_size)|undo_tablespaces)"
    r"|(innodb_)?tmpdir|lc_time_names|max_sort_length|mhnsw_default_.*|mysql56_temporal_format|(new|old)_mode"
    r"|old|old_passwords|plugin_.*|slave_type_conversions|thread_stack"
)


def split_parameters(options: GaleraOptions) -> tuple[Mapping[str, str], Mapping[str, str]]:
    """Return the start-up parameters and the dynamic ones, each sorted and formatted for an option file."""
    derived = {"wsrep_sync_wait": _SYNC_WAIT[options.writers]}
    if options.sets_buffer_pool:
        derived["innodb_buffer_pool_size"] = options.buffer_pool_size
    merged = {**DEFAULTS, **derived, **{normalize_name(name): value for name, value in options.parameters.items()}}
    if options.mutual_trust:
        max_connections = int(format_value("max_connections", merged["max_connections"]) or 0)
        merged.setdefault("max_user_connections", connection_limit(max_connections))
    formatted = {name: escape_marks(format_value(name, value) or "") for name, value in sorted(merged.items())}
    startup_parameters = {name: text for name, text in formatted.items() if load_catalogue()[name].needs_restart}
    return startup_parameters, {name: text for name, text in formatted.items() if name not in startup_parameters}


def copy_options(options: GaleraOptions) -> tuple[str, ...]:
    """Return the command-line options for a restored copy, the temporary server that replays the binlog."""
    startup_parameters, dynamic_parameters = split_parameters(options)
    all_parameters = (*startup_parameters.items(), *dynamic_parameters.items())
    return tuple(f"--{name}=" + text.strip("'") for name, text in all_parameters if _AFFECTS_REPLAY.fullmatch(name))
