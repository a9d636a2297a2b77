"""The load that follows from the answers, and the servers that carry it. Most constants are rules of thumb."""

from collections.abc import Iterator, Sequence
from dataclasses import replace
from math import ceil, inf, prod

from holdfast.design.planning.answers import Answers, Business, Extra, SecondPlace, Storage
from holdfast.design.planning.parsers import Counted, Hardware, Traffic
from holdfast.design.planning.prices import Prices
from holdfast.design.planning.proposal import Load, Size
from holdfast.design.planning.units import DAY_S, HOUR_S, MINUTE_S, YEAR_S, months, rounded

# The kinds of layers that take room on one server.
Duties = frozenset[str]

# Most visitors of a shop only look. In a rush, and in any other business, people come in order to buy.
VISITS_PER_ORDER, VISITS_PER_SURE_ORDER = 30, 5
REQUESTS_PER_VISIT = {Business.SHOP: 8, Business.SITE: 4, Business.ASSOCIATION: 5, Business.WHOLESALE: 20}
REQUESTS_PER_VISIT |= {Business.SERVICE: 40, Business.RECORDS: 60, Business.OTHER: 20}
# Background jobs add to the work of requests. An idle application, worker or cache still takes memory.
WITH_JOBS, IDLE_GB = 1.25, 0.25
MOST_CONNECTIONS = 1000
# The busiest hour's share of a day, and its busiest minutes as a multiple of its average.
BUSY_HOUR, BUSY_MINUTES = 0.12, 2.0
# Processors that are busier than this let visitors wait.
FULL = 0.7
# A disk that is fuller than this should be enlarged.
DISK_FULL = 0.8
# Measured (`benchmarks/price.py`, `benchmarks/idle.py`): a page's processor time on a cluster as a multiple of that
# on one plain server, and the processors that a host with every layer keeps busy at rest.
CLUSTER_PRICE, AT_REST = 1.25, 0.15
# The database's share of the work for a request. It all falls on the leader, however many replicas there are.
DATABASE_SHARE = 0.2
SYSTEM_MEMORY_GB, SYSTEM_DISK_GB, METRICS_GB, LEAST_LOGS_GB = 2.0, 20, 8, 10
LEAST_DISK_GB, LARGEST_DISK_GB = 40, 30_000
# The share of the data that is best kept in memory, and the most that is worth it.
HOT, MOST_HOT_GB = 0.1, 48
# Multiples of the data: with its log and with indexes being rebuilt; and two weeks of compressed backups.
WORKING, DATABASE_BACKUPS, UPLOAD_BACKUPS = 1.5, 1.5, 1.2
LINES_PER_REQUEST, QUIET_LINES_PER_DAY, LINE_GB = 3, 600_000, 50e-9


def load_of(answers: Answers) -> Load:
    """Return the load to plan for."""
    traffic, usual = answers.rush or answers.traffic, answers.traffic
    growth, years = answers.growth ** (answers.traffic_horizon_s / YEAR_S), answers.horizon_s / YEAR_S
    ahead = [] if answers.rush else [(answers.peak, "on the busiest day")]
    ahead.append((growth, f"in {months(answers.traffic_horizon_s)}"))
    steps = ((f"× {round(each, 2):g}", why) for each, why in (*_factors(traffic, answers.business), *ahead))
    per_second = [(f"÷ {traffic.period_s:,.0f}", "seconds")] if traffic.period_s > 1 else []
    usual_per_s = busy_per_s(usual, answers.business)
    per_day = usual_per_s / BUSY_MINUTES * HOUR_S / BUSY_HOUR * growth
    lines = (per_day * LINES_PER_REQUEST + QUIET_LINES_PER_DAY) * answers.logs_s / DAY_S
    uploads_gb = answers.uploads_gb + years * answers.uploads_growth_gb
    return Load(
        usual_per_s * answers.peak,
        usual_per_s * answers.peak * growth,
        ((str(traffic), "at the peak" if answers.rush else "usually"), *per_second, *steps),
        answers.data_gb + years * answers.data_growth_gb,
        uploads_gb * answers.on_disk,
        uploads_gb if answers.storage is Storage.BUCKET else 0,
        _up(lines * LINE_GB, LEAST_LOGS_GB),
    )


def busy_per_s(traffic: Traffic, business: Business) -> float:
    """Return the requests a second in the busiest minutes of a day with this traffic."""
    return traffic.count / traffic.period_s * prod(each for each, _ in _factors(traffic, business))


def _factors(traffic: Traffic, business: Business) -> Iterator[tuple[float, str]]:
    if traffic.counted is Counted.ONLINE:
        yield 0.1, "requests a second from each"
    if traffic.counted is Counted.ORDERS:
        browsing = business in (Business.SHOP, Business.SITE) and traffic.period_s > HOUR_S
        yield VISITS_PER_ORDER if browsing else VISITS_PER_SURE_ORDER, "visits per order"
    if traffic.counted in (Counted.ORDERS, Counted.VISITS):
        yield REQUESTS_PER_VISIT[business], "requests per visit"
    if traffic.period_s >= DAY_S:
        yield BUSY_HOUR * 24, f"in the busiest hour ({BUSY_HOUR * 100:.0f} % of the day's traffic)"
    if traffic.period_s > MINUTE_S or (traffic.counted is Counted.ORDERS and traffic.period_s == MINUTE_S):
        yield BUSY_MINUTES, "in the busiest moments"


def processors(answers: Answers, load: Load) -> float:
    """Return how many processors the applications, their workers and their databases need together."""
    return load.planned_per_s * answers.page_ms / 1000 / FULL * (WITH_JOBS if Extra.QUEUE in answers.extras else 1)


def connections(answers: Answers) -> int:
    """Return how many connections a database must allow: four for each busy processor, ten for each application."""
    return _up(4 * processors(answers, load_of(answers)) + 10 * answers.app_count, 100)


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
    load, today, found = load_of(answers), load_of(replace(answers, horizon_s=0)), []
    needed = processors(answers, load) * CLUSTER_PRICE
    serving = max(1, sum("app" in each for each in hosts) - dead)
    has_database = any("database" in each for each in hosts)
    worker_gb = max(each.software.worker_gb for each in answers.apps)
    for role in dict.fromkeys(_role(each, has_database) for each in hosts):
        alike = [each for each in hosts if _role(each, has_database) == role]
        app, database = "app" in alike[0], "database" in alike[0]
        app_share = app * (1 - DATABASE_SHARE * has_database) / serving
        busy = needed * (app_share + database * DATABASE_SHARE)
        memory = {
            "the system": SYSTEM_MEMORY_GB,
            "applications": app * (2 * max(1, needed * app_share) * worker_gb + IDLE_GB * (answers.app_count - 1)),
            "workers": app * 2 * worker_gb * any("queue" in answers.caches(each) for each in answers.apps),
            "caches and queues": app * IDLE_GB * sum(len(answers.caches(it)) * it.count for it in answers.apps),
            "a staging copy": app * 2 * IDLE_GB * (Extra.STAGING in answers.extras),
            "the database's cache": database * max(hot_gb(load), IDLE_GB * len(answers.databases)),
        }
        disk = max((_disk(answers, load, it, has_database) for it in alike), key=lambda it: sum(it.values()))
        disk_gb = max(LEAST_DISK_GB, _up(sum(disk.values()) / DISK_FULL, 20))
        least = busy + AT_REST
        able = [it for it in prices.servers if it.processors >= least and it.memory_gb >= sum(memory.values())]
        if not able or disk_gb > LARGEST_DISK_GB:
            return ()
        server = min(able, key=lambda each: each.price)
        down = f", with {dead} of the servers down" if dead else ""
        fullest = "each can take over from the fullest, with" if alike[1:] else "up to"
        reasons = (
            (
                "processors",
                f"{ceil(10 * least) / 10:g} needed to stay below {FULL * 100:.0f} % load at the peak{down}",
            ),
            ("memory", _shares(memory)),
            ("disk", f"in {months(answers.horizon_s)}, {fullest} {_shares(disk)}; a fifth stays free"),
        )
        need, has = Hardware(ceil(least), ceil(sum(memory.values())), disk_gb), answers.existing_size
        if has and has.runs(need) and answers.existing >= len(hosts) and answers.second_place != SecondPlace.STANDBY:
            server = server.model_copy(update={"processors": int(has.processors), "memory_gb": int(has.memory_gb)})
        capacity_per_s = load.planned_per_s * (server.processors - AT_REST) / busy if busy else inf
        today_gb = max(sum(_disk(answers, today, each, has_database).values()) for each in alike)
        found.append(Size(len(alike), role, server, capacity_per_s, reasons, need, today_gb / DISK_FULL))
    return tuple(found)


def _role(duties: Duties, has_database: bool) -> str:
    """Return what a server is for. Those that do everything are all bought alike."""
    if "app" in duties and ("database" in duties or not has_database):
        return ""
    if "database" in duties:
        return "database"
    names = {"app": "application", "backup": "backup"}
    return " and ".join(name for kind, name in names.items() if kind in duties) or "auxiliary"


def _disk(answers: Answers, load: Load, duties: Duties, has_database: bool) -> dict[str, float]:
    # Any kind of application may hold nearly all of the data. Those of one kind share it evenly.
    alike = min((each.count for each in answers.apps if each.software.sample != "static"), default=1)
    staged, logs_copies = (Extra.STAGING in answers.extras) / alike, 2 if load.logs_gb > LEAST_LOGS_GB else 1
    uses = (
        ("database", "the database with room to work", WORKING * load.data_gb),
        ("database", "a restore test", load.data_gb),
        ("files", "working files" if load.bucket_gb else "uploads", load.uploads_gb),
        ("backup", "backups", backups_gb(load, has_database)),
        ("app", "releases", answers.app_count - 1),
        ("app", "a staging copy", staged * (load.data_gb + load.uploads_gb)),
        ("logs", "logs and their archive at full retention", load.logs_gb * logs_copies),
        ("metrics", "metrics", METRICS_GB),
    )
    return {"the system": SYSTEM_DISK_GB, **{what: size for kind, what, size in uses if kind in duties}}


def _shares(sizes_gb: dict[str, float]) -> str:
    return ", ".join(f"{rounded(size)} GB for {what}" for what, size in sizes_gb.items() if size)


def _up(value: float, step: int) -> int:
    return ceil(value / step) * step
