"""Reasons why Holdfast does not fit the user's needs, and changes of the answers that might help.

These changes are only candidates. `propose` plans again with each of them, and suggests only those that work.
"""

from collections.abc import Iterator
from dataclasses import replace
from math import ceil, isinf

from holdfast.design.planning import software
from holdfast.design.planning.alternatives import minimum_price
from holdfast.design.planning.answers import Answers, Business, Hosting, SecondPlace, Staff
from holdfast.design.planning.prices import Prices
from holdfast.design.planning.proposal import Alternative, Change, Proposal, Refusal
from holdfast.design.planning.size import MAX_DISK_GB, processors_needed
from holdfast.design.planning.units import HOUR_S, MINUTE_S, MONTH_S, format_estimate
from holdfast.model.spec import Spec

# A cluster keeps five copies of its uploads, counting backups, which is expensive on cloud volumes. For more than
# LARGE_DATA_GB of uploads, object storage is much cheaper. For more than DEDICATED_GB of databases and uploads
# together, dedicated servers are much cheaper than cloud servers.
LARGE_DATA_GB, DEDICATED_GB = 100, 500
LARGE_LOGS_GB = 30
MAX_APPS = 60
# The hours a month that an agency would bill for looking after the servers.
AGENCY_HOURS = 5
# A peak of at least this multiple of the usual traffic is too rare to buy servers for.
RARE_PEAK = 10
_DOWNTIME = (
    "That figure includes one outage of the whole site a year. Holdfast never switches sites without a person."
)
_SINGLE_SERVER = Change(
    "do without failover (a dead server then costs hours, and the latest changes)", {"servers": "1"}
)
_ANY_SERVER_COUNT = Change("let Holdfast choose the number of servers", {"servers": "any"})
_UPLOADS_IN_BUCKET = Change("keep uploads in object storage, if your software supports that", {"storage": "S3"})
_NO_STANDBY = Change("keep off-site backups, without a standby site", {"second_place": "backups"})


def deal_breakers(answers: Answers, prices: Prices) -> Iterator[Refusal]:
    """Yield the refusals that rule out every cluster, regardless of the answers to later questions."""
    yield from _unsupported_software(answers)
    hosting_advice = (
        "Use a managed platform or the vendor's hosted version, where the provider runs servers and backups."
    )
    if answers.fits_web_host:
        hosting_advice = (
            f"Use a web host with daily backups: shared hosting, at about {prices.format_price(prices.shared)} "
            "a month for a small site, or managed hosting for a shop or a busy site. "
            "Keep a copy of the backups yourself."
        )
    if answers.shares_mysql and answers.trust == "no":
        separation_advice = (
            "Plan a separate server or cluster for each owner. Or give each owner a web hosting account."
        )
        accept = Change("have all owners accept the shared database", {"trust": "yes"})
        yield Refusal(
            "trust", "it cannot isolate applications that share MySQL from each other", separation_advice, (accept,)
        )
    budget = prices.convert(answers.budget) if answers.budget else float("inf")
    if answers.staff is Staff.NOBODY:
        wages = AGENCY_HOURS * prices.hour
        hire = Change(f"hire an agency, for about {prices.format_price(wages)} more a month", {"staff": "agency"})
        reason = "somebody must read alerts and replace dead servers, and you have nobody"
        yield Refusal("staff", reason, hosting_advice, (hire,) if budget >= wages else ())
    if answers.hosting is Hosting.SHARED:
        rent = Change("rent servers", {"hosting": "rented"})
        yield Refusal("hosting", "it needs whole servers with root access", hosting_advice, (rent,))
    elif answers.budget and budget < (min_price := minimum_price(answers, prices)):
        reason = f"even one small server costs about {prices.format_price(min_price)} a month, and your budget is "
        yield Refusal("budget", reason + prices.format_with_conversion(answers.budget), hosting_advice)
    if answers.has_uploads and all(app.software is software.CONTAINER for app in answers.apps):
        advice = "Keep uploads in object storage, or run the application without a container."
        yield Refusal("storage", "containers cannot share a folder of uploads", advice, (_UPLOADS_IN_BUCKET,))
    if answers.servers == 2:
        reason = "automatic failover needs three servers: two cannot tell which of them is cut off"
        add_third = Change("add a third server", {"servers": "3"})
        yield Refusal("servers", reason, "Use three servers, or one.", (add_third, _SINGLE_SERVER))


def _unsupported_software(answers: Answers) -> Iterator[Refusal]:
    supported_apps = [app for app in answers.apps if not app.software.unsupported_reason]
    unsupported_names = ", ".join(app.name for app in answers.apps if app.software.unsupported_reason)
    reduced_answers = {
        "software": f"{', '.join(map(str, supported_apps))} (only if this runs elsewhere: {unsupported_names})"
    }
    if "database" in answers.texts:
        reduced_answers["database"] = ", ".join(str(app.database) for app in supported_apps)
    for kind in dict.fromkeys(app.software for app in answers.apps if app.software.unsupported_reason):
        reason = kind.unsupported_reason.format(
            " and ".join(app.name for app in answers.apps if app.software is kind)
        )
        yield Refusal(
            "software",
            reason,
            kind.advice,
            (Change("plan only for the other applications", reduced_answers),) if supported_apps else (),
        )
    if answers.app_count > MAX_APPS:
        reason = f"it plans at most {MAX_APPS} applications for one cluster"
        yield Refusal(
            "software", reason, "Divide the applications into groups, and plan each group in a folder of its own."
        )
    for database in dict.fromkeys(app.database for app in supported_apps if app.database.alternative_protection):
        options = {software.DEFAULT_DATABASE: f"migrate from {database} to {software.DEFAULT_DATABASE} first"}
        if database is not software.SQLITE:
            options[software.EXTERNAL] = f"keep {database} outside the cluster"
        names_template = ", ".join(
            "{0}" if app.database.alternative_protection else str(app.database) for app in supported_apps
        )
        changes = [
            Change(action, {"database": f"{names_template.format(replacement)} (only if you {action})"})
            for replacement, action in options.items()
        ]
        reason = f"it runs {software.DEFAULT_DATABASE} and {software.MYSQL}, not {database}"
        yield Refusal(
            "database",
            reason,
            f"Keep your database and protect it with {database.alternative_protection}.",
            tuple(changes),
        )


def mismatches(answers: Answers, spec: Spec) -> Iterator[Refusal]:
    """Yield a refusal for each requirement in the answers that the cluster file does not meet."""
    engines = {layer.engine for layer in spec.of_kind("database")}
    for database in answers.databases:
        if "database" in answers.texts and database.engine not in engines:
            yield Refusal("database", f"the cluster file has no {database}", f"Add one: `engine: {database.engine}`.")
    if answers.app_count > len(spec.of_kind("app")):
        yield Refusal("software", "the cluster file lacks some of your applications", "Add a layer for each.")
    if (
        answers.uploads_gb * answers.uploads_share_on_disk
        and "uploads" in answers.texts
        and not spec.of_kind("files")
    ):
        reason = "the cluster file has no shared folder, so each upload would be on one server only"
        yield Refusal("uploads", reason, "Add `uploads: {kind: files}`, and list the folder under `files`.")


def missed_goals(proposal: Proposal) -> Iterator[Refusal]:
    """Yield a refusal for each goal that the best cluster misses."""
    if cluster := proposal.cluster:
        for key, reason in cluster.missed_goals:
            changes = (
                *_changes_for_goal(key, proposal, cluster),
                *([_ANY_SERVER_COUNT] if proposal.answers.servers else []),
            )
            yield Refusal(key, f"with a {cluster.name}, {reason}", _DOWNTIME if key == "downtime" else "", changes)
        return
    load, max_cpus = proposal.load, max(server.processors for server in proposal.prices.servers)
    needed_cpus = max(1, processors_needed(proposal.answers, load))
    yield Refusal(
        "traffic",
        f"a server would need more than the price table offers ({max_cpus} processors, {MAX_DISK_GB:,} GB of disk). "
        f"{format_estimate(load.planned_per_s)} requests a second take {format_estimate(needed_cpus)} processors. "
        f"Data and uploads reach {format_estimate(load.data_gb + load.uploads_gb)} GB",
        "First check the estimate of the load. If it is right, you need a specialist to design for this scale.",
        (_ANY_SERVER_COUNT, *savings(proposal), _NO_STANDBY),
    )


def _changes_for_goal(key: str, proposal: Proposal, cluster: Alternative) -> Iterator[Change]:
    """Yield changes that address a missed goal. The first one relaxes the goal."""
    match key:
        case "budget":
            currency = proposal.prices.currency if proposal.prices.currency in proposal.prices.rates else ""
            yield Change("raise the budget", {key: f"{cluster.monthly_price}{currency}"})
            has_standby = proposal.answers.second_place is SecondPlace.STANDBY
            yield from (*savings(proposal), *([_NO_STANDBY] if has_standby else []), _SINGLE_SERVER)
        case "loss" if cluster.data_loss:
            yield Change("accept the loss of the latest changes", {key: cluster.data_loss})
        case "loss" | "second_place":
            yield _NO_STANDBY
        case "outage" if not isinf(cluster.outage_s):
            yield Change("accept a longer outage", {key: _format_rounded_up(cluster.outage_s)})
            yield Change("rent servers behind a load balancer", {"hosting": "rented"})
        case "downtime":
            yield Change("accept more downtime", {key: _format_rounded_up(cluster.downtime_s)})
            yield Change("add a standby site", {"second_place": "standby"})
            yield Change("have a standby site and a team on call", {"second_place": "standby", "staff": "on-call"})


def _format_rounded_up(length_s: float) -> str:
    if length_s > 2 * HOUR_S:
        return f"{ceil(length_s / HOUR_S)}h"
    if length_s > MINUTE_S:
        return f"{ceil(length_s / MINUTE_S)}min"
    return f"{ceil(length_s)}s"


def savings(proposal: Proposal) -> Iterator[Change]:
    """Yield changes that may make the cluster cheaper.

    If a change works only under some condition, the changed answer ends in a remark "(only if ...)". The plan shows
    that remark to the user.
    """
    answers, is_shop = proposal.answers, proposal.answers.business is Business.SHOP
    grows_fast = answers.growth >= 2 or answers.data_growth_gb >= max(answers.data_gb, LARGE_DATA_GB)
    horizons_months = (12, 6, 3) if grows_fast else (12,)
    for count in horizons_months:
        if count * MONTH_S < answers.horizon_s:
            yield Change(f"buy for the next {count} months only, then plan again", {"horizon": f"{count}months"})
    if answers.peak >= RARE_PEAK and answers.peak_traffic and answers.peak_traffic.period_s <= HOUR_S and is_shop:
        description = "put a waiting room in front that admits a quarter of the rush at a time"
        admitted_traffic = replace(answers.peak_traffic, count=ceil(answers.peak_traffic.count / 4))
        yield Change(
            description,
            {"peak": f"{admitted_traffic} (only if a waiting room holds back the rest of {answers.peak_traffic})"},
        )
    is_cacheable = all(app.name in software.CACHEABLE or app.software.sample == "static" for app in answers.apps)
    if is_cacheable and answers.business is Business.SITE and "page_ms" not in answers.texts:
        description = "have a CDN serve four pages in five"
        yield Change(description, {"page_ms": f"{answers.page_ms / 4:.1f} (only if you {description})"})
    if proposal.load.uploads_gb > LARGE_DATA_GB:
        yield _UPLOADS_IN_BUCKET
    if proposal.load.data_gb + proposal.load.uploads_gb > DEDICATED_GB and answers.hosting is not Hosting.OWN:
        yield Change(
            "rent VPSes or dedicated servers, whose disks cost less than a cloud's", {"hosting": "dedicated"}
        )
    if answers.hosting is Hosting.HYPERSCALER:
        yield Change("rent from a smaller provider", {"hosting": "rented"})
    if answers.hosting is Hosting.DIGITALOCEAN and proposal.refusals:
        yield Change("rent from a cheaper provider", {"hosting": Hosting.HETZNER})
    if proposal.load.logs_gb > LARGE_LOGS_GB and answers.logs_s > 3 * MONTH_S:
        yield Change("keep logs for 90 days, if the law allows", {"logs": "90days"})
