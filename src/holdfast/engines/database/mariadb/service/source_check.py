"""Examine the old server of a live import, without changing it. This runs on the operator's computer.

In a live import, the cluster copies a running website's database, and then *follows* it: it replicates the old
server's binlog. A `Trap` is a problem that endangers the import, together with its remedy. The arguments ``old`` and
``new`` are shells on the old server and on a member of the cluster.
"""

import re
from collections.abc import Iterator, Mapping
from dataclasses import replace

from holdfast.core.contract.hooks.live_import import Command, Examination, FollowJob, Shell, SourceChange, Trap
from holdfast.core.contract.thresholds import DATA_TIMEOUT_S
from holdfast.engines.database.mariadb.dump_tables import ROW_ID_COLUMN
from holdfast.engines.database.mariadb.import_checks import ImportSource, find_refusals, format_names
from holdfast.host.errors import HostError

from .accounts import REPLICATION_ACCOUNT
from .layer_names import DOMAINS_PER_SITE
from .session import Session, identifier, quoted
from .source_changes import (
    BINLOG_NAME,
    BINLOG_RETENTION_S,
    account_change,
    fence_change,
    query_rows,
    settings_change,
)

# For each product: the oldest version that supports all our statements, and the first version that is too new for
# MariaDB 11.8 to replicate from.
VERSIONS = {"MariaDB": ((10, 4, 2), (12,)), "MySQL": ((8, 0, 29), (8, 1))}
MIN_FREE_BYTES, MIN_RETENTION_S = 10**9, 6 * 3600
# The old server gets this server_id if its own equals the cluster's.
OTHER_SERVER_ID = 1000001
USE_A_DUMP = "take the site offline and import a dump"
# With these values the binlog has every change as complete, uncompressed rows. No server has all of the variables.
_BINLOG_SETTINGS = {
    "binlog_format": "ROW",
    "binlog_row_image": "FULL",
    "log_bin_compress": "OFF",
    "binlog_transaction_compression": "OFF",
    "binlog_row_value_options": "",
}
_SYSTEM_DATABASES = re.compile(
    r"information_schema|performance_schema|mysql|sys|holdfast(_drill|_site|_[0-9a-f]{8})?"
)
# Other names are refused, because the old server's command-line client might misread them when it parses statements.
_PLAIN_NAME = re.compile(r"[\w-]+", re.ASCII)
_TABLES = """SELECT TABLE_NAME, TABLE_TYPE, ENGINE, IFNULL(DATA_LENGTH + INDEX_LENGTH, 0)
    FROM information_schema.TABLES WHERE TABLE_SCHEMA = {database}"""
# `_REFUSALS` and `_WARNINGS` map a query to the trap that is reported if the query finds any objects.
_REFUSALS = {
    """SELECT CONCAT(TABLE_NAME, '.', COLUMN_NAME) FROM information_schema.COLUMNS
    WHERE TABLE_SCHEMA = {database} AND DATA_TYPE = 'json'""": Trap(
        "MariaDB cannot replicate changes to MySQL's JSON columns",
        f"change their type to LONGTEXT on the old server, or {USE_A_DUMP}",
    ),
    """SELECT TABLE_NAME FROM information_schema.TABLES
    WHERE TABLE_SCHEMA = {database} AND TABLE_TYPE = 'SYSTEM VERSIONED'""": Trap(
        "the history of system-versioned tables cannot be replicated", USE_A_DUMP
    ),
}
_WARNINGS = {
    """SELECT TABLE_NAME FROM information_schema.TABLES WHERE TABLE_SCHEMA = {database} AND TABLE_TYPE = 'BASE TABLE'
    AND TABLE_NAME NOT IN (SELECT TABLE_NAME FROM information_schema.STATISTICS
        WHERE TABLE_SCHEMA = {database} AND INDEX_NAME = 'PRIMARY')""": Trap(
        f"tables without a primary key get one (their AUTO_INCREMENT column, or the invisible {ROW_ID_COLUMN})",
        "if the site updates or deletes many of their rows, add a key first: each change may read the whole table",
    ),
    "SELECT EVENT_NAME FROM information_schema.EVENTS WHERE EVENT_SCHEMA = {database}": Trap(
        "events are copied, but no scheduler runs them in the cluster", "give the application a job with `schedule`"
    ),
}
_COLLATIONS = """SELECT DISTINCT COLLATION_NAME FROM information_schema.COLUMNS
    WHERE TABLE_SCHEMA = {database} AND COLLATION_NAME IS NOT NULL"""
_KNOWN_COLLATIONS = "SELECT FULL_COLLATION_NAME FROM information_schema.COLLATION_CHARACTER_SET_APPLICABILITY"
# Prints the folder whose option files the server reads last. Prints nothing unless the systemd unit $1 is active.
_FIND_OPTION_FOLDER = """systemctl is-active --quiet "$1" || exit 0
cat /etc/my.cnf /etc/mysql/my.cnf 2>/dev/null | sed -n 's/^!includedir *//p' | tail -n 1"""


def find_wrong_settings(variables: Mapping[str, str]) -> dict[str, str]:
    """Return the required value of each binlog setting that has another value in ``variables``."""
    return {name: value for name, value in _BINLOG_SETTINGS.items() if variables.get(name, value) != value}


def require_followable(source: Session, database: str) -> None:
    """Raise HostError if the old server has changed since `examine`, in a way that prevents replication."""
    for table, table_type, engine, _ in source.rows(_TABLES.format(database=quoted(database)), 60.0):
        if table_type != "VIEW" and engine != "InnoDB":
            raise HostError(f"the old table {table} has the engine {engine}: convert it to InnoDB")
    variables = {row[0]: row[1] for row in source.rows("SHOW GLOBAL VARIABLES LIKE '%bin%'", 60.0)}
    for name, value in find_wrong_settings(variables).items():
        raise HostError(f"the old server has {name} = {variables[name]}: set it to '{value}', and restart the server")


def examine(job: FollowJob, old: Shell, new: Shell) -> Examination:
    """Find the old database, its traps, and the changes that its server needs. Raises HostError."""
    try:
        variables = {row[0]: row[1] for row in query_rows(old, "SHOW GLOBAL VARIABLES")}
    except HostError as error:
        hint = "if root needs a password there, put it into /root/.my.cnf"
        raise HostError(f"cannot log in to MariaDB or MySQL on the old server ({error}): {hint}") from error
    job = replace(job, source_database=_choose_database(old, job.source_database))
    product = "MariaDB" if "MariaDB" in variables["version"] else "MySQL"
    version = tuple(map(int, re.findall(r"\d+", variables["version"])[:3]))
    tables = query_rows(old, _TABLES.format(database=quoted(job.source_database)))
    refusals = [*_check_cluster(job, new), *_check_server(job, old, variables), *_check_tables(job, old, tables)]
    refusals += _check_meaning(job, old, new, variables)
    oldest_version, first_unsupported_version = VERSIONS[product]
    if not oldest_version <= version < first_unsupported_version:
        problem = "a live import supports only MariaDB 10.4 to 11.8 and MySQL 8.0 (from 8.0.29)"
        refusals.append(Trap(problem, USE_A_DUMP))
    (cluster_id,) = _query_cluster(job, new, "SELECT @@server_id")
    binlog_plan = tuple(_plan_binlog(job, old, variables, f"{product.lower()}.service", int(cluster_id)))
    return Examination(
        job.source_database,
        int(variables["port"]),
        f"{product} {'.'.join(map(str, version))}, {len(tables)} tables",
        sum(int(size_bytes) for *_, size_bytes in tables),
        refusals=(*refusals, *(item for item in binlog_plan if isinstance(item, Trap))),
        warnings=tuple(_find_warnings(job, old, variables)),
        changes=(
            *(item for item in binlog_plan if isinstance(item, SourceChange)),
            account_change(job, product),
            fence_change(job),
        ),
        facts={"product": product},
    )


def _query_cluster(job: FollowJob, new: Shell, query: str) -> list[str]:
    client = ("mariadb", "--no-defaults", f"--socket={job.settings['socket']}", "--skip-column-names")
    return new.run(Command(client, query, user=job.settings["user"])).split()


def _check_cluster(job: FollowJob, new: Shell) -> Iterator[Trap]:
    """Yield the properties of the cluster that prevent the import."""
    databases = set(_query_cluster(job, new, "SHOW DATABASES"))
    if REPLICATION_ACCOUNT in databases:
        yield Trap("the imported changes would not reach the cluster's second site", "add that site after the import")
    user_databases = {name for name in databases if not _SYSTEM_DATABASES.fullmatch(name)}
    if other_databases := {name for name in user_databases if name.partition("-")[0] != job.database}:
        yield Trap(
            "the old server's binlog is replayed with all privileges, and the layer has other databases: "
            f"{format_names(other_databases)}",
            f"give the application a database layer of its own, or {USE_A_DUMP}",
        )


def _choose_database(old: Shell, wanted: str) -> str:
    databases = [name for (name,) in query_rows(old, "SHOW DATABASES") if not _SYSTEM_DATABASES.fullmatch(name)]
    if wanted in databases:
        return wanted
    if not wanted and len(databases) == 1:
        return databases[0]
    choices = format_names(databases) or "it has none"
    raise HostError(f"choose one of the old server's databases with --database: {choices}")


def _find_traps(job: FollowJob, old: Shell, traps: Mapping[str, Trap]) -> Iterator[Trap]:
    for query, trap in traps.items():
        if rows := query_rows(old, query.format(database=quoted(job.source_database))):
            yield replace(trap, problem=f"{trap.problem}: {format_names(name for (name,) in rows)}")


def _check_server(job: FollowJob, old: Shell, variables: Mapping[str, str]) -> Iterator[Trap]:
    """Yield the properties of the server that prevent the import."""
    addresses = set(variables["bind_address"].split(","))
    if variables["skip_networking"] == "ON" or not addresses & {"", "*", "0.0.0.0", "::", "127.0.0.1", "localhost"}:  # noqa: S104
        yield Trap("the old database does not listen on 127.0.0.1", "change bind-address or skip-networking")
    if variables.get("require_secure_transport") == "ON":
        yield Trap("the old database demands TLS", "turn require_secure_transport off: the import uses SSH")
    if job.database != job.source_database and [job.database] in query_rows(old, "SHOW DATABASES"):
        yield Trap(
            f"the old server has another database, {job.database}, whose changes would also reach the imported one",
            f"rename the application's layer, or {USE_A_DUMP}",
        )
    if variables["lower_case_table_names"] != "0":
        yield Trap("the old server ignores the case of table names (lower_case_table_names)", USE_A_DUMP)
    # MariaDB executes only the first of the two SQL comments, and MySQL only the second.
    is_replica = query_rows(old, "SHOW /*M! ALL SLAVES */ /*!80022 REPLICA */ STATUS")
    if is_replica or variables.get("wsrep_on") == "ON" or variables.get("group_replication_group_name"):
        yield Trap(
            "the old server gets changes from other servers, and the cutover cannot block those",
            f"import from the only server that takes writes, after it has stopped replicating, or {USE_A_DUMP}",
        )
    for _, _, included, excluded, *_ in query_rows(old, "SHOW MASTER STATUS"):
        is_included = not included or job.source_database in included.split(",")
        if not is_included or job.source_database in excluded.split(","):
            yield Trap("the binlog leaves this database out", "remove binlog-do-db and binlog-ignore-db")


def _check_tables(job: FollowJob, old: Shell, tables: list[list[str]]) -> Iterator[Trap]:
    """Yield the properties of the database that prevent the import."""
    database, names = job.source_database, [name for name, *_ in tables]
    if not tables:
        yield Trap(f"the database {database} has no tables", "name the site's database with --database")
    if odd_names := [repr(name) for name in (database, *names) if not _PLAIN_NAME.fullmatch(name)]:
        yield Trap(f"names have unusual characters: {format_names(odd_names)}", f"rename them, or {USE_A_DUMP}")
    if non_innodb := [name for name, table_type, engine, _ in tables if table_type != "VIEW" and engine != "InnoDB"]:
        yield Trap(
            f"tables that are not InnoDB cannot be copied while the site writes: {format_names(non_innodb)}",
            f"on the old server, run ALTER TABLE {identifier(database, non_innodb[0])} ENGINE=InnoDB "
            "for each of them; writes to a table wait while it is converted",
        )
    yield from _find_traps(job, old, _REFUSALS)


def _check_meaning(job: FollowJob, old: Shell, new: Shell, variables: Mapping[str, str]) -> Iterator[Trap]:
    """Yield what would mean something else in the cluster. An import of a dump refuses the same."""
    known_collations = _query_cluster(job, new, _KNOWN_COLLATIONS)
    rows = query_rows(old, _COLLATIONS.format(database=quoted(job.source_database)))
    if unknown := {name.replace("utf8_", "utf8mb3_") for (name,) in rows}.difference(known_collations):
        yield Trap(
            f"the cluster lacks the collations {format_names(unknown)}",
            "convert those columns on the old server, for example to utf8mb4_0900_ai_ci",
        )
    zone = variables["system_time_zone" if variables["time_zone"] == "SYSTEM" else "time_zone"]
    settings, parameters = {**variables, "time_zone": zone}, job.settings.get("parameters", "").split()
    script = find_refusals(ImportSource(job.source_database, job.source_database, job.database, settings, parameters))
    try:
        query = next(script)
        # The old server's client may misread a backslash in a name.
        while b"\\" not in query.text:
            query = script.send(tuple(map(tuple, query_rows(old, query.text.decode(), DATA_TIMEOUT_S))))
        yield Trap("names have unusual characters: a backslash", f"rename them, or {USE_A_DUMP}")
    except StopIteration as stop:
        yield from stop.value


def _find_warnings(job: FollowJob, old: Shell, variables: Mapping[str, str]) -> Iterator[Trap]:
    yield Trap(
        "the old server gets full control of the database layer, because its binlog is replayed with all privileges",
        f"if that server may have been hacked, {USE_A_DUMP}",
    )
    yield from _find_traps(job, old, _WARNINGS)
    retention_s = int(variables.get("binlog_expire_logs_seconds", 0))
    if variables["log_bin"] == "ON" and 0 < retention_s < MIN_RETENTION_S:
        yield Trap(
            f"the old server keeps its binlog for only {retention_s} s; if copying takes longer, it must start over",
            "raise binlog_expire_logs_seconds there",
        )


def _plan_binlog(
    job: FollowJob, old: Shell, variables: Mapping[str, str], unit: str, cluster_id: int
) -> Iterator[SourceChange | Trap]:
    """Yield the change that the server's binlog needs, if any, and the traps that prevent that change."""
    settings, is_off = find_wrong_settings(variables), variables["log_bin"] == "OFF"
    # The two server ids must differ, because a replica skips the events that carry its own id.
    if int(variables["server_id"]) == cluster_id:
        settings["server_id"] = str(OTHER_SERVER_ID)
    # The cluster uses the GTID domains from ``cluster_id`` upwards, so the old server must not use one of them.
    if cluster_id <= int(variables.get("gtid_domain_id", 0)) < cluster_id + DOMAINS_PER_SITE:
        settings["gtid_domain_id"] = "0"
    needs_restart = is_off or bool(settings)
    # A binlog with our name was enabled by another import from this server, and would be disabled when that import
    # ends. So this import needs an option file of its own.
    if is_off or variables["log_bin_basename"].endswith(BINLOG_NAME):
        settings["server_id"] = settings.get("server_id", variables["server_id"])
        settings |= {name: value for name, value in _BINLOG_SETTINGS.items() if name in variables}
        settings |= {"log_bin": BINLOG_NAME, "max_binlog_size": "100M"}
        if "binlog_expire_logs_seconds" in variables:
            settings["binlog_expire_logs_seconds"] = str(BINLOG_RETENTION_S)
        else:
            settings["expire_logs_days"] = "1"
        # Once it has a binlog, the server would refuse the site's new triggers and functions.
        settings["log_bin_trust_function_creators"] = "ON"
    if not settings:
        return
    yield from _check_free_space(old, variables["datadir"])
    if folder := old.run(Command(("sh", "-c", _FIND_OPTION_FOLDER, "sh", unit))).strip().rstrip("/"):
        yield settings_change(job, settings, folder, unit, variables["datadir"], needs_restart=needs_restart)
    else:
        # Suggest another name for the binlog, because one called `BINLOG_NAME` is deleted when the import ends.
        lines = ", ".join(f"{name} = {value}" for name, value in settings.items()).replace(BINLOG_NAME, "binlog")
        yield Trap(
            f"Holdfast cannot change the binlog settings: {unit} is not running, or my.cnf has no !includedir line",
            f"set {lines}, and restart the server",
        )


def _check_free_space(old: Shell, datadir: str) -> Iterator[Trap]:
    """Yield a trap if the binlog could fill the disk. Its growth is estimated from that of InnoDB's redo log."""
    status = {row[0]: row[1] for row in query_rows(old, "SHOW GLOBAL STATUS")}
    retained_share = min(1.0, BINLOG_RETENTION_S / max(1, int(status["Uptime"])))
    needed_bytes = MIN_FREE_BYTES + 2 * int(status["Innodb_os_log_written"]) * retained_share
    free_bytes = int(old.run(Command(("df", "--block-size=1", "--output=avail", datadir))).split()[-1])
    if free_bytes < needed_bytes:
        yield Trap(
            f"the binlog may need {needed_bytes / 1e6:,.0f} MB, but {datadir} has {free_bytes / 1e6:,.0f} MB free",
            f"free some space on the old server, or {USE_A_DUMP}",
        )
