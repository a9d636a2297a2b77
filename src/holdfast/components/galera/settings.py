"""The parameters of a member: our defaults, and those of the user over them, by when a server reads them."""

import re
from collections.abc import Mapping

from holdfast.components.galera.parameters import catalogue, plain, written
from holdfast.components.galera.spec import GaleraOptions
from holdfast.model.parts import literal
from holdfast.model.thresholds import connection_limit

DEFAULTS: Mapping[str, str] = {
    "max_connections": "500",
    # A forgotten transaction keeps its locks, and old rows of all tables.
    "idle_transaction_timeout": "600",
    # Applications make triggers and functions in their own databases. Rows are copied, not statements: that is safe.
    "log_bin_trust_function_creators": "ON",
    # As MySQL has it: large rows that came from there must go in.
    "max_allowed_packet": "67108864",
    # Without a key, the other members read the whole table for each row that changes, and all writes wait for that.
    "innodb_force_primary_key": "ON",
    # Other members run a schema change with these two. If they were stricter than its session, they would refuse it.
    "innodb_strict_mode": "OFF",
    "system_versioning_alter_history": "KEEP",
    # Temporary tables are not replicated, and need no key.
    "default_tmp_storage_engine": "Aria",
    # Clients that leave without a word are no news.
    "log_warnings": "1",
    # What others wrote is written here by so many at a time.
    "wsrep_slave_threads": "4",
}
# With several writers a transaction first waits for what the others have committed, or it would miss a row that was
# just acknowledged. 7: before reads, updates and inserts. 0 is written too: a reload resets no variable of Galera's.
_SYNC_WAIT = {"one": "0", "all": "7"}
# What a replayed statement makes, or needs, beyond what its binlog event says. Not what only refuses statements, such
# as innodb_force_primary_key: it may have been off when they ran. Nor memory, logs and timeouts: a copy has its own.
_SHAPES_DATA = re.compile(
    r"aria_block_size|block_encryption_mode|(character_set|collation)_(server|collations)|column_compression_.*"
    r"|default_(regex_flags|week_format)|div_precision_increment|explicit_defaults_for_timestamp|ft_m.._word_len"
    r"|innodb_(compression_.*|default_row_format|file_per_table|ft_.*(stopword.*|token_size)|undo_tablespaces)"
    r"|(innodb_)?tmpdir|lc_time_names|max_sort_length|mhnsw_default_.*|mysql56_temporal_format|(new|old)_mode"
    r"|old|old_passwords|plugin_.*|slave_type_conversions|thread_stack"
)


def parameters(options: GaleraOptions) -> tuple[Mapping[str, str], Mapping[str, str]]:
    """Return what a server reads at its start only, and what it takes while it runs; sorted, as files have it."""
    derived = {"wsrep_sync_wait": _SYNC_WAIT[options.writers]}
    if options.sets_buffer_pool:
        derived["innodb_buffer_pool_size"] = options.buffer_pool_size
    wanted = {**DEFAULTS, **derived, **{plain(name): value for name, value in options.parameters.items()}}
    if options.mutual_trust:
        everybody = int(written("max_connections", wanted["max_connections"]) or 0)
        wanted.setdefault("max_user_connections", connection_limit(everybody))
    texts = {name: literal(written(name, value) or "") for name, value in sorted(wanted.items())}
    at_start = {name: text for name, text in texts.items() if catalogue()[name].at_start}
    return at_start, {name: text for name, text in texts.items() if name not in at_start}


def copy_options(options: GaleraOptions) -> tuple[str, ...]:
    """Return the parameters that a restored copy shares with the members, as options of its server."""
    every = (each for group in parameters(options) for each in group.items())
    return tuple(f"--{name}=" + text.strip("'") for name, text in every if _SHAPES_DATA.fullmatch(name))
