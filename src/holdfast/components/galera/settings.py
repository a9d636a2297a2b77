"""The parameters of a member: our defaults, and those of the user over them, by when a server reads them."""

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
    # Other members run a schema change with this value. If they were stricter than its session, they would refuse it.
    "innodb_strict_mode": "OFF",
    # Temporary tables are not replicated, and need no key.
    "default_tmp_storage_engine": "Aria",
    # Clients that leave without a word are no news.
    "log_warnings": "1",
    # What others wrote is written here by so many at a time.
    "wsrep_slave_threads": "4",
}


def parameters(options: GaleraOptions) -> tuple[Mapping[str, str], Mapping[str, str]]:
    """Return what a server reads at its start only, and what it takes while it runs; sorted, as files have it."""
    memory = {"innodb_buffer_pool_size": options.buffer_pool_size}
    wanted = {**DEFAULTS, **memory, **{plain(name): value for name, value in options.parameters.items()}}
    if options.mutual_trust:
        everybody = int(written("max_connections", wanted["max_connections"]) or 0)
        wanted.setdefault("max_user_connections", connection_limit(everybody))
    texts = {name: literal(written(name, value) or "") for name, value in sorted(wanted.items())}
    at_start = {name: text for name, text in texts.items() if catalogue()[name].at_start}
    return at_start, {name: text for name, text in texts.items() if name not in at_start}
