"""The load that follows from the answers, and the servers that carry it. Most constants are rules of thumb."""

from collections.abc import Iterator, Sequence
from math import ceil, inf, prod

from holdfast.design.planning.answers import Answers, Business, Counted, Traffic
from holdfast.design.planning.prices import Prices
from holdfast.design.planning.proposal import Load, Size
from holdfast.design.planning.units import DAY_S, HOUR_S, rounded

# The kinds of layers that take room on one server.
Duties = frozenset[str]

VISITS_PER_ORDER = 30
REQUESTS_PER_VISIT = {
    Business.SHOP: 8,
    Business.SITE: 4,
    Business.SERVICE: 40,
    Business.ASSOCIATION: 5,
    Business.RECORDS: 60,
}
# The busiest hour's share of a day, and its busiest minutes as a multiple of its average.
BUSY_HOUR, BUSY_MINUTES = 0.12, 2.0
# Processors that are busier than this let visitors wait.
FULL = 0.7
# Measured (`benchmarks/price.py`, `benchmarks/idle.py`): a page's processor time on a cluster as a multiple of that
# on one plain server, and the processors that a host with every layer keeps busy at rest.
CLUSTER_PRICE, AT_REST = 1.25, 0.15
# The database's share of the work for a request. It all falls on the leader, however many replicas there are.
DATABASE_SHARE = 0.2
# Disks are planned further ahead than processors: servers are easier to add than data is to move.
YEARS = 3
SYSTEM_MEMORY_GB, SYSTEM_DISK_GB, METRICS_GB, LEAST_LOGS_GB = 2.0, 20, 8, 10
LEAST_DISK_GB, LARGEST_DISK_GB = 40, 16_000
# The share of the data that is best kept in memory, and the most that is worth it.
HOT, MOST_HOT_GB = 0.1, 48
# Multiples of the data: with its log and with indexes being rebuilt; and two weeks of compressed backups.
WORKING, DATABASE_BACKUPS, UPLOAD_BACKUPS = 1.5, 1.5, 1.2
LINES_PER_REQUEST, QUIET_LINES_PER_DAY, LINE_GB = 3, 600_000, 50e-9


def load_of(answers: Answers) -> Load:
    """Return the load to plan for."""
    traffic = answers.traffic
    counting, timing = tuple(_to_requests(traffic, answers.business)), tuple(_to_busy_minutes(traffic.period_s))
    ahead = ((answers.peak, "on the busiest day"), (answers.growth, "in a year"))
    average_per_s = traffic.count / traffic.period_s * prod(each for each, _ in counting)
    today_per_s = busy_per_s(traffic, answers.business) * answers.peak
    per_day = average_per_s * (DAY_S if traffic.period_s >= DAY_S else HOUR_S / BUSY_HOUR) * answers.growth
    steps = ((f"× {round(each, 2):g}", why) for each, why in (*counting, *timing, *ahead))
    per_second = [(f"÷ {traffic.period_s:,.0f}", "seconds")] * (traffic.period_s > 1)
    lines = (per_day * LINES_PER_REQUEST + QUIET_LINES_PER_DAY) * answers.logs_s / DAY_S
    return Load(
        today_per_s,
        today_per_s * answers.growth,
        ((str(traffic), "usually"), *per_second, *steps),
        answers.data_gb + YEARS * answers.data_growth_gb,
        answers.uploads_gb + YEARS * answers.uploads_growth_gb,
        _up(lines * LINE_GB, LEAST_LOGS_GB),
    )


def busy_per_s(traffic: Traffic, business: Business) -> float:
    """Return the requests a second in the busiest minutes of a day with this traffic."""
    factors = (*_to_requests(traffic, business), *_to_busy_minutes(traffic.period_s))
    return traffic.count / traffic.period_s * prod(each for each, _ in factors)


def _to_requests(traffic: Traffic, business: Business) -> Iterator[tuple[float, str]]:
    if traffic.counted is Counted.ORDERS:
        yield VISITS_PER_ORDER, "visits per order"
    if traffic.counted in (Counted.ORDERS, Counted.VISITS):
        yield REQUESTS_PER_VISIT[business], "requests per visit"


def _to_busy_minutes(period_s: float) -> Iterator[tuple[float, str]]:
    if period_s >= DAY_S:
        yield BUSY_HOUR * 24, f"in the busiest hour ({BUSY_HOUR * 100:.0f} % of the day's traffic)"
    if period_s >= HOUR_S:
        yield BUSY_MINUTES, "in the busiest minutes"


def processors(answers: Answers, load: Load) -> float:
    """Return how many processors the application and its database need together."""
    return load.planned_per_s * answers.page_ms / 1000 / FULL


def hot_gb(load: Load) -> float:
    """Return the memory for the database's cache."""
    return min(HOT * load.data_gb, MOST_HOT_GB)


def backups_gb(load: Load, database: bool) -> float:
    """Return the size of one set of backups, with or without a database."""
    return DATABASE_BACKUPS * load.data_gb * database + UPLOAD_BACKUPS * load.uploads_gb


def sizes_of(answers: Answers, prices: Prices, hosts: Sequence[Duties], dead: int) -> tuple[Size, ...]:
    """Return a size for each role among the hosts of one place; () if no server is large enough.

    ``dead``: how many of them may be dead in the busiest minutes.
    """
    load, found = load_of(answers), []
    # A figure of the user's own comes from `holdfast load`, so from a cluster.
    needed = processors(answers, load) * (1 if "page_ms" in answers.given else CLUSTER_PRICE)
    serving = max(1, sum("app" in each for each in hosts) - dead)
    has_database = any("database" in each for each in hosts)
    roles = [_role(each, has_database) for each in hosts]
    for role in dict.fromkeys(roles):
        alike = [each for each, its in zip(hosts, roles, strict=True) if its == role]
        app, database = "app" in alike[0], "database" in alike[0]
        app_share = app * (1 - DATABASE_SHARE * has_database) / serving
        busy = needed * (app_share + database * DATABASE_SHARE)
        memory = {
            "the system": SYSTEM_MEMORY_GB,
            "the application": app * max(2, needed * app_share) * answers.software.worker_gb,
            "the database's cache": database * hot_gb(load),
        }
        disk = max((_disk(load, each, has_database) for each in alike), key=lambda each: sum(each.values()))
        least = busy + AT_REST
        able = [it for it in prices.servers if it.processors >= least and it.memory_gb >= sum(memory.values())]
        if not able or sum(disk.values()) > LARGEST_DISK_GB:
            return ()
        server = min(able, key=lambda each: each.price)
        spare = any(least <= each.processors < server.processors for each in prices.servers)
        why_more = "; the others come with the cheapest server that has enough memory" * spare
        reasons = (
            ("processors", _why_busy(busy and least, serving * app, database) + why_more),
            ("memory", _shares(memory)),
            ("disk", f"on the fullest server in {YEARS} years, {_shares(disk)}"),
        )
        disk_gb = max(LEAST_DISK_GB, _up(sum(disk.values()), 20))
        capacity_per_s = load.planned_per_s * (server.processors - AT_REST) / busy if busy else inf
        found.append(Size(len(alike), role, server, disk_gb, capacity_per_s, reasons))
    return tuple(found)


def fullest_disk_gb(load: Load, database: bool) -> float:
    """Return the largest disk of a cluster whose database has servers of its own."""
    roles = [frozenset({"files", "backup", "logs", "metrics"}), *[frozenset({"database"})] * database]
    return max(sum(_disk(load, each, database).values()) for each in roles)


def _role(duties: Duties, has_database: bool) -> str:
    """Return what a server is for. Those that do everything are all bought alike."""
    if "app" in duties and ("database" in duties or not has_database):
        return ""
    if "database" in duties:
        return "database"
    names = {"app": "application", "backup": "backup"}
    return " and ".join(name for kind, name in names.items() if kind in duties) or "auxiliary"


def _disk(load: Load, duties: Duties, has_database: bool) -> dict[str, float]:
    uses = (
        ("database", "the database with room to work", WORKING * load.data_gb),
        ("database", "a restore test", load.data_gb),
        ("files", "uploads", load.uploads_gb),
        ("backup", "backups", backups_gb(load, has_database)),
        ("logs", "logs", load.logs_gb),
        ("metrics", "metrics", METRICS_GB),
    )
    return {"the system": SYSTEM_DISK_GB, **{what: size for kind, what, size in uses if kind in duties}}


def _why_busy(busy: float, serving: int, database: bool) -> str:
    if not busy:
        return "neither the application nor the database runs here"
    sharing = f"{serving} servers share all requests" if serving > 1 else "one server takes all requests"
    work = [sharing] * bool(serving) + ["the leader alone does the database's work"] * database
    return f"{rounded(max(busy, 0.1))} needed to stay below {FULL * 100:.0f} % load when {' and '.join(work)}"


def _shares(sizes_gb: dict[str, float]) -> str:
    return ", ".join(f"{rounded(size)} GB for {what}" for what, size in sizes_gb.items() if size)


def _up(value: float, step: int) -> int:
    return ceil(value / step) * step
