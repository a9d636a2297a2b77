"""Why Holdfast does not fit, and which changes of the answers might help. `propose` tries each before it is named."""

from collections.abc import Iterator
from dataclasses import replace
from math import ceil, isinf

from holdfast.design.planning import software
from holdfast.design.planning.alternatives import APP_PROCESSORS, least_price
from holdfast.design.planning.answers import Answers, Business, Hosting, SecondPlace, Staff
from holdfast.design.planning.first_file import USUAL_RTO_S
from holdfast.design.planning.prices import Prices
from holdfast.design.planning.proposal import Alternative, Change, Proposal, Refusal
from holdfast.design.planning.size import LARGEST_DISK_GB, connections, load_of, processors
from holdfast.design.planning.units import HOUR_S, MINUTE_S, MONTH_S, months, rounded
from holdfast.model.spec import Spec
from holdfast.model.storage import BackupOptions
from holdfast.model.templates import render

# From these sizes on, object storage and dedicated servers are much cheaper than five copies on cloud volumes.
MUCH_DATA_GB, DEDICATED_GB = 100, 500
MUCH_LOGS_GB = 30
MOST_APPS, AGENCY_HOURS, RARE_PEAK = 60, 5, 10
_DOWNTIME = "That counts one outage of the whole site a year. Holdfast never switches sites without a person."
_ONE = Change("do without failover (a dead server then costs hours, and the latest changes)", {"servers": "1"})
_ANY = Change("let Holdfast choose the number of servers", {"servers": "any"})
_BUCKET = Change("keep uploads in object storage, if your software supports that", {"storage": "S3"})
_NO_STANDBY = Change("keep off-site backups, without a standby site", {"second_place": "backups"})


def deal_breakers(answers: Answers, prices: Prices) -> Iterator[Refusal]:
    """Yield what rules out every cluster, whatever the later questions bring."""
    yield from _unsupported(answers)
    hosted = "Take a managed platform or the maker's hosted version, where the provider runs servers and backups."
    if answers.hosted:
        hosted = (
            f"Use a web host with daily backups: shared hosting, at about {prices.money(prices.shared)} a month for "
            "a small site, or managed hosting for a shop or a busy site. Keep a copy of the backups yourself."
        )
    if answers.shares_mysql and answers.trust == "no":
        apart = "Plan a separate server or cluster for each owner. Or give each an account at a web host."
        accept = Change("have all owners accept the shared database", {"trust": "yes"})
        yield Refusal("trust", "it cannot isolate applications that share MySQL from each other", apart, (accept,))
    budget = prices.converted(answers.budget) if answers.budget else float("inf")
    if answers.staff is Staff.NOBODY:
        wages = AGENCY_HOURS * prices.hour
        hire = Change(f"hire an agency, for about {prices.money(wages)} a month on top", {"staff": "agency"})
        why = "somebody must read alerts and replace dead servers, and you have nobody"
        yield Refusal("staff", why, hosted, (hire,) if budget >= wages else ())
    if answers.hosting is Hosting.SHARED:
        rent = Change("rent servers", {"hosting": "rented"})
        yield Refusal("hosting", "it needs whole servers with root access", hosted, (rent,))
    elif answers.budget and budget < (least := least_price(answers, prices)):
        why = f"even one small server costs about {prices.money(least)} a month, and your budget is "
        yield Refusal("budget", why + prices.in_words(answers.budget), hosted)
    if answers.has_uploads and all(each.software is software.CONTAINER for each in answers.apps):
        instead = "Keep uploads in object storage, or run the application without a container."
        yield Refusal("storage", "containers cannot share a folder of uploads", instead, (_BUCKET,))
    if answers.servers == 2:
        why = "automatic failover takes three servers: two cannot tell which of them is cut off"
        three = Change("add a third server", {"servers": "3"})
        yield Refusal("servers", why, "Use three servers, or one.", (three, _ONE))


def _unsupported(answers: Answers) -> Iterator[Refusal]:
    rest = [each for each in answers.apps if not each.software.unfit]
    left = ", ".join(each.name for each in answers.apps if each.software.unfit)
    only = {"software": f"{', '.join(map(str, rest))} (only if this runs elsewhere: {left})"}
    if "database" in answers.given:
        only["database"] = ", ".join(str(each.database) for each in rest)
    for kind in dict.fromkeys(each.software for each in answers.apps if each.software.unfit):
        why = kind.unfit.format(" and ".join(each.name for each in answers.apps if each.software is kind))
        yield Refusal("software", why, kind.advice, (Change("plan for the rest only", only),) if rest else ())
    if answers.app_count > MOST_APPS:
        why = f"it plans at most {MOST_APPS} applications for one cluster"
        yield Refusal("software", why, "Divide them into groups, and plan each group in a folder of its own.")
    for database in dict.fromkeys(each.database for each in rest if each.database.instead):
        ways = {software.DEFAULT_DATABASE: f"migrate from {database} to {software.DEFAULT_DATABASE} first"}
        if database is not software.SQLITE:
            ways[software.EXTERNAL] = f"keep {database} outside the cluster"
        names = ", ".join("{0}" if it.database.instead else str(it.database) for it in rest)
        changes = [Change(way, {"database": f"{names.format(new)} (only if you {way})"}) for new, way in ways.items()]
        why = f"it runs {software.DEFAULT_DATABASE} and {software.MYSQL}, not {database}"
        yield Refusal("database", why, f"Keep your database and protect it with {database.instead}.", tuple(changes))


def mismatches(answers: Answers, spec: Spec) -> Iterator[Refusal]:
    """Yield what the answers need and a cluster file lacks."""
    engines = {each.engine for each in spec.of_kind("database")}
    for each in answers.databases if "database" in answers.given else ():
        if each.engine not in engines:
            yield Refusal("database", f"the cluster file has no {each}", f"Add one: `engine: {each.engine}`.")
    if answers.app_count > len(spec.of_kind("app")):
        yield Refusal("software", "the cluster file lacks some of your applications", "Add a layer for each.")
    if answers.uploads_gb * answers.on_disk and "uploads" in answers.given and not spec.of_kind("files"):
        why = "the cluster file has no shared folder, so each upload would be on one server only"
        yield Refusal("uploads", why, "Add `uploads: {kind: files}`, and list the folder under `files`.")


def missed_goals(found: Proposal) -> Iterator[Refusal]:
    """Yield the goals that the best cluster misses."""
    if cluster := found.cluster:
        for key, why in cluster.misses:
            changes = (*_ways_out(key, found, cluster), *([_ANY] if found.answers.servers else []))
            yield Refusal(key, f"with a {cluster.name}, {why}", _DOWNTIME if key == "downtime" else "", changes)
        return
    load, most = found.load, max(each.processors for each in found.prices.servers)
    yield Refusal(
        "traffic",
        f"a server would need more than the price table offers ({most} processors, {LARGEST_DISK_GB:,} GB of disk). "
        f"{rounded(load.planned_per_s)} requests a second take {rounded(max(1, processors(found.answers, load)))} "
        f"processors. Data and uploads reach {rounded(load.data_gb + load.uploads_gb)} GB",
        "Check the factors of the load first. If they hold, you need a specialist to design for this scale.",
        (_ANY, *savings(found), _NO_STANDBY),
    )


def _ways_out(key: str, found: Proposal, cluster: Alternative) -> Iterator[Change]:
    """Yield changes for a missed goal. The first one gives the goal up."""
    match key:
        case "budget":
            currency = found.prices.currency if found.prices.currency in found.prices.rates else ""
            yield Change("raise the budget", {key: f"{cluster.monthly}{currency}"})
            has_standby = found.answers.second_place is SecondPlace.STANDBY
            yield from (*savings(found), *([_NO_STANDBY] if has_standby else []), _ONE)
        case "loss" if cluster.loses:
            yield Change("accept the loss of the latest changes", {key: cluster.loses})
        case "loss" | "second_place":
            yield _NO_STANDBY
        case "outage" if not isinf(cluster.outage_s):
            yield Change("accept a longer outage", {key: _at_least(cluster.outage_s)})
            yield Change("rent servers behind a load balancer", {"hosting": "rented"})
        case "downtime":
            yield Change("accept more downtime", {key: _at_least(cluster.downtime_s)})
            yield Change("add a standby site", {"second_place": "standby"})
            yield Change("have a standby site and a team on call", {"second_place": "standby", "staff": "on-call"})


def _at_least(length_s: float) -> str:
    unit_s, unit = (HOUR_S, "h") if length_s > 2 * HOUR_S else (MINUTE_S, "min") if length_s > MINUTE_S else (1, "s")
    return f"{ceil(length_s / unit_s)}{unit}"


def savings(found: Proposal) -> Iterator[Change]:
    """Yield changes that may make the cluster cheaper. A remark "only if ..." carries a condition into the plan."""
    answers, shop = found.answers, found.answers.business is Business.SHOP
    doubling = answers.growth >= 2 or answers.data_growth_gb >= max(answers.data_gb, MUCH_DATA_GB)
    for count in (12, 6, 3) if doubling else (12,):
        if count * MONTH_S < answers.horizon_s:
            yield Change(f"buy for the next {count} months only, then plan again", {"horizon": f"{count}months"})
    if answers.peak >= RARE_PEAK and answers.rush and answers.rush.period_s <= HOUR_S and shop:
        words = "put a waiting room in front that admits a quarter of the rush at a time"
        admitted = replace(answers.rush, count=ceil(answers.rush.count / 4))
        yield Change(words, {"peak": f"{admitted} (only if a waiting room holds back the rest of {answers.rush})"})
    cacheable = all(each.name in software.CACHEABLE or each.software.sample == "static" for each in answers.apps)
    if cacheable and answers.business is Business.SITE and "page_ms" not in answers.given:
        words = "have a CDN serve four pages in five"
        yield Change(words, {"page_ms": f"{answers.page_ms / 4:.1f} (only if you {words})"})
    if found.load.uploads_gb > MUCH_DATA_GB:
        yield _BUCKET
    if found.load.data_gb + found.load.uploads_gb > DEDICATED_GB and answers.hosting is not Hosting.OWN:
        yield Change(
            "rent VPSes or dedicated servers, whose disks cost less than a cloud's", {"hosting": "dedicated"}
        )
    if answers.hosting is Hosting.HYPERSCALER:
        yield Change("rent from a smaller provider", {"hosting": "rented"})
    if answers.hosting is Hosting.DIGITALOCEAN and found.refusals:
        yield Change("rent from a cheaper provider", {"hosting": Hosting.HETZNER})
    if found.load.logs_gb > MUCH_LOGS_GB and answers.logs_s > 3 * MONTH_S:
        yield Change("keep logs for 90 days, if the law allows", {"logs": "90days"})


def advice(answers: Answers, spec: Spec) -> tuple[str, ...]:
    """Return what the buyer of a cluster should know, the weightiest first."""
    facts = {
        "off_site": any(each.elsewhere for it in spec.of_kind("backup") for each in BackupOptions.of(it).to),
        "early_failover": software.DEFAULT_DATABASE in answers.databases and answers.outage_s < USUAL_RTO_S,
        "busy": processors(answers, load_of(answers)) > APP_PROCESSORS,
        "connections": connections(answers),
        "horizon": months(answers.horizon_s),
    }
    text = render(__package__, "advice.txt.j2", answers=answers, spec=spec, software=software, **facts)
    return tuple(filter(None, text.splitlines()))
