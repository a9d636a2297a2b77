"""Estimate the load from the answers, and size the servers for it. Most constants are rules of thumb."""

from collections.abc import Sequence
from math import ceil

from holdfast.common.grouping import group_by_key
from holdfast.features.init.planning.answers import Answers, Business, Extra, SecondPlace, Storage
from holdfast.features.init.planning.parsers import Hardware, Traffic, TrafficUnit
from holdfast.features.init.planning.prices import Prices
from holdfast.features.init.planning.proposal import Load, ServerGroup
from holdfast.features.init.planning.units import DAY_S, HOUR_S, MINUTE_S, YEAR_S

# The duties of a server: the kinds of the layers that run on it, such as "app" and "database".
Duties = frozenset[str]

# Most visitors of a shop only browse, so an order takes many visits. MIN_VISITS_PER_ORDER applies where most
# visitors come to buy: during a rush of at most an hour, and in any business other than a shop or a content website.
VISITS_PER_ORDER, MIN_VISITS_PER_ORDER = 30, 5
REQUESTS_PER_VISIT = {Business.SHOP: 8, Business.SITE: 4, Business.ASSOCIATION: 5, Business.WHOLESALE: 20}
REQUESTS_PER_VISIT |= {Business.SERVICE: 40, Business.RECORDS: 60, Business.OTHER: 20}
# The requests per second of one user who is online.
REQUESTS_PER_USER_S = 0.1
# With background jobs, the processors have JOBS_FACTOR times as much work as with requests alone.
# An idle application, worker or cache takes IDLE_MEMORY_GB of memory.
JOBS_FACTOR, IDLE_MEMORY_GB = 1.25, 0.25
MAX_PLANNED_CONNECTIONS = 1000
# The share of a day's traffic that falls in its busiest hour.
BUSY_HOUR_SHARE = 0.12
# The rate in the busiest minutes of an hour, as a multiple of the hour's average.
BURST_FACTOR = 2.0
# Above this processor utilization, requests start to queue.
MAX_CPU_LOAD = 0.7
# A disk that is fuller than this should be enlarged.
MAX_DISK_USAGE = 0.8
# A page needs CLUSTER_OVERHEAD times as much processor time on a cluster as on a standalone server
# (`benchmarks/price.py`). An idle host that runs every layer uses IDLE_PROCESSORS (`benchmarks/idle.py`).
CLUSTER_OVERHEAD, IDLE_PROCESSORS = 1.25, 0.15
# The database's share of the work for a request. It all falls on the leader, however many replicas there are.
DATABASE_SHARE = 0.2
SYSTEM_MEMORY_GB, SYSTEM_DISK_GB, METRICS_GB, MIN_LOGS_GB = 2.0, 20, 8, 10
MIN_DISK_GB, MAX_DISK_GB = 40, 30_000
# The share of the data that should be cached in memory, and the largest useful cache.
HOT_DATA_SHARE, MAX_HOT_GB = 0.1, 48
# Disk space as a multiple of the data's size. DATABASE_DISK_FACTOR includes room for the transaction log and for
# rebuilding indexes. The two backup factors each cover two weeks of compressed backups.
DATABASE_DISK_FACTOR, DATABASE_BACKUP_FACTOR, UPLOAD_BACKUP_FACTOR = 1.5, 1.5, 1.2
# The log lines of one request, the lines that an idle cluster logs in a day, and the size of a stored line.
LINES_PER_REQUEST, QUIET_LINES_PER_DAY, LINE_GB = 3, 600_000, 50e-9


def estimate_load(answers: Answers) -> Load:
    """Return the load to plan for."""
    growth = answers.growth ** (answers.traffic_horizon_s / YEAR_S)
    years = answers.horizon_s / YEAR_S
    usual_per_s = busy_requests_per_s(answers.traffic, answers.business)
    busy_hour_requests = usual_per_s / BURST_FACTOR * HOUR_S
    requests_per_day = busy_hour_requests / BUSY_HOUR_SHARE * growth
    log_lines = (requests_per_day * LINES_PER_REQUEST + QUIET_LINES_PER_DAY) * answers.logs_s / DAY_S
    uploads_gb = answers.uploads_gb + years * answers.uploads_growth_gb
    data_gb = answers.data_gb + years * answers.data_growth_gb
    # Without a database layer, the data is in files of SQLite.
    sqlite_gb = 0 if answers.databases else data_gb
    return Load(
        planned_per_s=usual_per_s * answers.peak * growth * (1 - answers.cdn_share),
        data_gb=data_gb - sqlite_gb,
        uploads_gb=uploads_gb * answers.uploads_share_on_disk + sqlite_gb,
        bucket_gb=uploads_gb if answers.storage is Storage.BUCKET else 0,
        logs_gb=_round_up(log_lines * LINE_GB, MIN_LOGS_GB),
    )


def busy_requests_per_s(traffic: Traffic, business: Business) -> float:
    """Return the requests per second in the busiest minutes of a day with this traffic."""
    per_s = traffic.count / traffic.period_s
    if traffic.unit is TrafficUnit.ONLINE:
        per_s *= REQUESTS_PER_USER_S
    if traffic.unit is TrafficUnit.ORDERS:
        are_most_browsing = business in (Business.SHOP, Business.SITE) and traffic.period_s > HOUR_S
        per_s *= VISITS_PER_ORDER if are_most_browsing else MIN_VISITS_PER_ORDER
    if traffic.unit in (TrafficUnit.ORDERS, TrafficUnit.VISITS):
        per_s *= REQUESTS_PER_VISIT[business]
    if traffic.period_s >= DAY_S:
        # Convert the average over 24 hours to the rate in the busiest hour.
        per_s *= BUSY_HOUR_SHARE * 24
    # A rate over a minute or less is already a peak. Orders per minute are an exception, as they come in bursts.
    if traffic.period_s > MINUTE_S or (traffic.unit is TrafficUnit.ORDERS and traffic.period_s == MINUTE_S):
        per_s *= BURST_FACTOR
    return per_s


def processors_needed(answers: Answers, load: Load) -> float:
    """Return how many processors the applications, their workers and their databases need together."""
    busy_processors = load.planned_per_s * answers.page_ms / 1000
    return busy_processors / MAX_CPU_LOAD * (JOBS_FACTOR if Extra.QUEUE in answers.extras else 1)


def connections_needed(answers: Answers) -> int:
    """Return how many connections a database must allow: four for each busy processor, ten for each application."""
    return _round_up(4 * processors_needed(answers, estimate_load(answers)) + 10 * answers.app_count, 100)


def backups_gb(load: Load, has_database: bool) -> float:
    """Return the size of one repository's backups: those of the uploads, and of the database if there is one."""
    return (DATABASE_BACKUP_FACTOR * load.data_gb if has_database else 0) + UPLOAD_BACKUP_FACTOR * load.uploads_gb


def size_servers(
    answers: Answers, prices: Prices, hosts: Sequence[Duties], hosts_down: int
) -> tuple[ServerGroup, ...]:
    """Return a size for each role among the hosts of one site; () if no server class is large enough.

    ``hosts_down`` is the number of hosts that may be down at peak load.
    """
    load = estimate_load(answers)
    cpus = processors_needed(answers, load) * CLUSTER_OVERHEAD
    working_app_hosts = max(1, sum("app" in duties for duties in hosts) - hosts_down)
    has_database = any("database" in duties for duties in hosts)
    database_cpus = cpus * DATABASE_SHARE if has_database else 0
    hosts_by_role = group_by_key((_role(duties, has_database), duties) for duties in hosts)
    sizes = []
    for role, role_hosts in hosts_by_role.items():
        busy_cpus, memory_gb = 0.0, SYSTEM_MEMORY_GB
        if "app" in role_hosts[0]:
            busy_cpus = (cpus - database_cpus) / working_app_hosts
            memory_gb += _app_memory_gb(answers, busy_cpus)
        if "database" in role_hosts[0]:
            busy_cpus += database_cpus
            cache_gb = min(HOT_DATA_SHARE * load.data_gb, MAX_HOT_GB)
            memory_gb += max(cache_gb, IDLE_MEMORY_GB * len(answers.databases))
            memory_gb += IDLE_MEMORY_GB * answers.extra_mysql_layers
        used_gb = max(_disk_usage_gb(answers, load, duties, has_database) for duties in role_hosts)
        disk_gb = max(MIN_DISK_GB, _round_up(used_gb / MAX_DISK_USAGE, 20))
        min_cpus = busy_cpus + IDLE_PROCESSORS
        adequate_servers = [
            candidate
            for candidate in prices.servers
            if candidate.processors >= min_cpus and candidate.memory_gb >= memory_gb
        ]
        if not adequate_servers or disk_gb > MAX_DISK_GB:
            return ()
        server = min(adequate_servers, key=lambda candidate: candidate.price)
        need, existing_size = Hardware(ceil(min_cpus), ceil(memory_gb), disk_gb), answers.existing_size
        has_enough_servers = answers.existing >= len(hosts) and answers.second_place != SecondPlace.STANDBY
        if existing_size and existing_size.can_run(need) and has_enough_servers:
            server = server.model_copy(
                update={"processors": int(existing_size.processors), "memory_gb": int(existing_size.memory_gb)}
            )
        sizes.append(ServerGroup(len(role_hosts), role, server, need))
    return tuple(sizes)


def _app_memory_gb(answers: Answers, busy_cpus: float) -> float:
    """Return the memory that the applications need on one server, with their workers, caches and staging copy."""
    # Assume two processes for each busy processor, two for background jobs, and two for a staging copy. In addition,
    # each cache and each application after the first has one idle process.
    busy_processes = 2 * max(1, busy_cpus)
    if any("queue" in answers.caches(app) for app in answers.apps):
        busy_processes += 2
    idle_processes = answers.app_count - 1 + sum(len(answers.caches(app)) * app.count for app in answers.apps)
    if Extra.STAGING in answers.extras:
        idle_processes += 2
    return busy_processes * max(app.software.worker_gb for app in answers.apps) + idle_processes * IDLE_MEMORY_GB


def _role(duties: Duties, has_database: bool) -> str:
    """Return a server's role, or "" for servers that run everything and are therefore sized alike."""
    if "app" in duties and ("database" in duties or not has_database):
        return ""
    if "database" in duties:
        return "database"
    names = {"app": "application", "backup": "backup"}
    return " and ".join(name for kind, name in names.items() if kind in duties) or "auxiliary"


def _disk_usage_gb(answers: Answers, load: Load, duties: Duties, has_database: bool) -> float:
    """Return the disk space that a server with these duties uses."""
    # A staging copy needs room for the data of one application, whose share is unknown. Assume the largest plausible
    # share: with 2 Drupal and 10 WordPress sites, each Drupal site might hold half of all data.
    smallest_app_count = min((app.count for app in answers.apps if app.software.sample != "static"), default=1)
    staged_share = 1 / smallest_app_count if Extra.STAGING in answers.extras else 0.0
    # The log archive may take as much space as the logs themselves. It is ignored if they have the minimum size.
    logs_copies = 2 if load.logs_gb > MIN_LOGS_GB else 1
    gb_by_duty = {
        # A restore test needs a second copy of the data.
        "database": DATABASE_DISK_FACTOR * load.data_gb + load.data_gb,
        "files": load.uploads_gb,
        "backup": backups_gb(load, has_database),
        # 1 GB for the releases of each application after the first, plus the staging copy.
        "app": answers.app_count - 1 + staged_share * (load.data_gb + load.uploads_gb),
        "logs": load.logs_gb * logs_copies,
        "metrics": METRICS_GB,
    }
    return SYSTEM_DISK_GB + sum(size_gb for duty, size_gb in gb_by_duty.items() if duty in duties)


def _round_up(value: float, step: int) -> int:
    return ceil(value / step) * step
