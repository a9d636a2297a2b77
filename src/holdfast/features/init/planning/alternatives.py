"""Compare clusters of different sizes: failures survived, cost, labour, and goals missed.

A cluster's outage times are computed by `features/check/failures.py`. Those of a single server are rules of thumb.
The *entry* of a site routes visitors to its servers. It is a floating address, a load balancer, or DNS failover.
"""

from collections.abc import Iterator, Sequence
from dataclasses import replace
from functools import cache, lru_cache
from math import ceil, isinf

from holdfast.config.options.promises import Durability
from holdfast.config.options.storage import repositories
from holdfast.config.spec import Spec
from holdfast.core.design.design import Design, make_design
from holdfast.features.check.failures import Failure, cost_of
from holdfast.features.init.planning.answers import Answers, Hosting, Loss, Origin, SecondPlace, Staff
from holdfast.features.init.planning.first_file import LAB_VIP, MIN_SERVERS, Servers, first_file, lab_servers, spec_of
from holdfast.features.init.planning.parsers import Hardware
from holdfast.features.init.planning.prices import Prices
from holdfast.features.init.planning.proposal import Alternative, Costs, ServerGroup
from holdfast.features.init.planning.reading import interpret_answers
from holdfast.features.init.planning.size import (
    MIN_DISK_GB,
    Duties,
    backups_gb,
    estimate_load,
    processors_needed,
    size_servers,
)
from holdfast.features.init.planning.units import DAY_S, HOUR_S, MINUTE_S, format_rough_duration

# A server stops about once a year. In addition, its hardware fails with a probability of 8 % a year (Vishwanath and
# Nagappan, 2010).
FAILURES_PER_YEAR = 1.08
# Monthly updates interrupt a cluster for a switchover (docs/measured.md), and a single server for a reboot.
UPDATES_PER_YEAR, SWITCHOVER_S, REBOOT_S = 12, 0.7, 3 * MINUTE_S
# Assume that the data centre loses power or network once a year, for slightly less time than an SLA of 99.95 %
# allows. The time is shorter at a hyperscaler, which promises 99.99 % for servers in several zones.
SITE_DOWNTIME_S = dict.fromkeys(Hosting, 4 * HOUR_S) | {Hosting.HYPERSCALER: 45 * MINUTE_S}
# Time for a person to see the alert, decide, switch over, and redirect visitors.
MANUAL_RESPONSE_S = {
    Staff.TEAM: 20 * MINUTE_S,
    Staff.ADMINISTRATOR: HOUR_S,
    Staff.DEVELOPER: 2 * HOUR_S,
    Staff.PART_TIME: 12 * HOUR_S,
    Staff.NOBODY: DAY_S,
}
# The outage after a server fails, with failover by DNS.
DNS_OUTAGE_S = 3 * MINUTE_S
# Time to set up a new server, and to restore each GB of its backups.
REBUILD_S, RESTORE_S_PER_GB = 2 * HOUR_S, 40.0
# Migrating an existing website by replication pauses writes for LIVE_MOVE_S. A migration by dump closes the website
# for the time of the import, plus DNS_SWITCH_S.
LIVE_MOVE_S, DNS_SWITCH_S = 10.0, 15 * MINUTE_S
MAX_VPS_DISK_GB = 600
# Each application server gets at most this many processors, so that its failure removes little capacity.
MAX_APP_PROCESSORS = 16
MAX_APP_SERVERS = 24
DNS_FAILOVER = "DNS failover"


def sketch_design(answers: Answers, servers: Servers) -> Design:
    """Return a design that behaves like the planned one in failures, but has only one application of each kind."""
    single_apps = tuple(replace(app, count=1) for app in answers.apps)
    reduced_answers = replace(answers, apps=single_apps, logs_s=DAY_S, page_ms=0, data_gb=0, data_growth_gb=0)
    return _design_from_text(first_file("plan", servers, reduced_answers))


@lru_cache(maxsize=64)
def _design_from_text(text: str) -> Design:
    return make_design(spec_of(text))


def cluster_alternative(answers: Answers, prices: Prices, design: Design) -> Alternative | None:
    """Evaluate a design as an alternative; return None if no server class is large enough for it."""
    main_site, *standby_sites = design.spec.by_site
    host_count, response_s = len(main_site.hosts), MANUAL_RESPONSE_S[answers.staff]
    # None means that all data is lost.
    data_loss: Loss | None = Loss.SECONDS
    if host_count > 1:
        outage_s = _longest_outage_s(answers, design.at_main_site())
        if main_site.promises.durability is not Durability.PERFORMANCE and len(main_site.hosts_of("database")) != 1:
            data_loss = Loss.NEVER
        if answers.has_sqlite:
            data_loss = Loss.HOUR
    elif standby_sites:
        outage_s = response_s
    else:
        outage_s = response_s + _rebuild_s(answers)
        data_loss = None if answers.second_place is SecondPlace.NONE else Loss.HOUR
    has_failover = host_count > 1 and not isinf(outage_s)
    if not (sizes := size_servers(answers, prices, _host_duties(main_site), hosts_down=int(has_failover))):
        return None
    name = f"cluster of {host_count}" if host_count > 1 else "single server"
    site_downtime_s = SITE_DOWNTIME_S[answers.hosting]
    if standby_sites:
        if not (standby_sizes := size_servers(answers, prices, _host_duties(standby_sites[0]), hosts_down=0)):
            return None
        sizes += tuple(replace(size, role=f"standby {size.role}".strip()) for size in standby_sizes)
        name += " + second site"
        site_downtime_s = min(site_downtime_s, response_s)
    costs = _monthly_costs(
        answers, prices, sizes, entry_count=sum(len(site.hosts) > 1 for site in design.spec.by_site)
    )
    updates_s = UPDATES_PER_YEAR * (SWITCHOVER_S if has_failover else REBOOT_S)
    # An outage that lasts until the server is repaired is counted as one day.
    downtime_s = FAILURES_PER_YEAR * (DAY_S if isinf(outage_s) else outage_s) + updates_s + site_downtime_s
    # The monthly work is 2 hours, plus 1 hour for failover, 1 for every two servers, 3 for a standby site, and 1 for
    # every three applications.
    server_hours = ceil(sum(size.count for size in sizes) / 2)
    labour_hours = 2 + int(has_failover) + server_hours + 3 * len(standby_sites) + answers.app_count // 3
    alternative = Alternative(name, sizes, costs, outage_s, downtime_s, data_loss, labour_hours)
    return replace(alternative, missed_goals=tuple(_missed_goals(alternative, answers, prices)))


def _longest_outage_s(answers: Answers, design: Design) -> float:
    """Return the longest outage after any one server fails; infinite if it lasts until that server is back."""
    spec = design.spec
    # In two cases the design does not show how long visitors are routed to a failed server, so `entry_failover_s`
    # estimates that time. One case is failover by DNS, which a cluster file cannot describe. The other is a design
    # whose floating address is LAB_VIP, which is only a placeholder until the real servers are known.
    uses_dns_failover = answers.hosting is Hosting.VPS and not (spec.edge.vip or spec.edge.is_behind_balancer)
    is_entry_estimated = uses_dns_failover or spec.edge.vip == LAB_VIP
    ignored_edges = {layer.engine for layer in spec.of_kind("edge") if uses_dns_failover}
    longest_s = entry_failover_s(answers.hosting) if is_entry_estimated else 0.0
    for host in spec.hosts:
        cost = cost_of(design, Failure(host.name, frozenset({host.name})))
        outages = {name: outage for name, outage in cost.outages.items() if name not in ignored_edges}
        longest_s = max(longest_s, replace(cost, outages=outages).longest_impact_s)
    return longest_s


def _rebuild_s(answers: Answers) -> float:
    """Return the time to set up a new server and restore the off-site backups."""
    load = estimate_load(answers)
    return REBUILD_S + RESTORE_S_PER_GB * (load.data_gb + load.uploads_gb)


def move_outage_s(answers: Answers) -> float:
    """Return the outage while an existing website is migrated. Uploads add nothing, as they are copied beforehand."""
    if answers.origin is Origin.HOSTED and answers.databases:
        return DNS_SWITCH_S + answers.data_gb * max(database.dump_s_per_gb for database in answers.databases)
    return LIVE_MOVE_S if answers.origin is Origin.SERVER and answers.databases else 0


@cache
def entry_failover_s(hosting: Hosting) -> float:
    """Return how long visitors are still routed to a failed server."""
    if hosting is Hosting.OWN:
        return 0
    if hosting is Hosting.VPS:
        return DNS_OUTAGE_S
    # Simulate the failure of host "a" in a minimal cluster behind the provider's floating address or load balancer.
    servers = replace(lab_servers(MIN_SERVERS), vip="198.51.100.100" if hosting.provider else "")
    design = sketch_design(interpret_answers({"database": "none", "uploads": "none", "hosting": hosting}), servers)
    return cost_of(design, Failure("a", frozenset({"a"}))).longest_impact_s


def _host_duties(spec: Spec) -> list[Duties]:
    """Return, for each host of one site, the kinds of layers that run on it."""
    hosts_by_kind = {kind: spec.hosts_of(kind) for kind in ("app", "database")}
    hosts_by_kind["files"] = spec.hosts_of("files") or hosts_by_kind["app"]
    for kind in ("logs", "metrics"):
        # Only two of the layer's hosts store its data.
        if layer_hosts := spec.hosts_of(kind):
            hosts_by_kind[kind] = spec.choose_pair(layer_hosts)
    hosts_by_kind["backup"] = tuple(
        repository.host for layer in spec.of_kind("backup") if layer.hosts for repository in repositories(spec, layer)
    )
    return [frozenset(kind for kind, hosts in hosts_by_kind.items() if host.name in hosts) for host in spec.hosts]


def app_server_count(answers: Answers) -> int:
    """Return how many dedicated servers the applications need, including one spare."""
    return min(ceil(processors_needed(answers, estimate_load(answers)) / MAX_APP_PROCESSORS), MAX_APP_SERVERS) + 1


def minimum_price(answers: Answers, prices: Prices) -> int:
    """Return the monthly price of the cheapest server and its disk, without other costs such as off-site backups."""
    cheapest_server = min(prices.servers, key=lambda server: server.price)
    need = Hardware(processors=0, memory_gb=0, disk_gb=MIN_DISK_GB)
    group = ServerGroup(count=1, role="", server=cheapest_server, need=need)
    costs = _monthly_costs(answers, prices, [group], entry_count=0)
    return sum(price for item, price in costs if item in ("servers", "disks"))


def _monthly_costs(answers: Answers, prices: Prices, sizes: Sequence[ServerGroup], entry_count: int) -> Costs:
    """Return the monthly price of each item.

    ``entry_count`` is the number of sites that need a floating address or a load balancer.
    """
    hosting, is_self_hosted = answers.hosting, answers.hosting is Hosting.OWN
    provider_factors = {Hosting.HYPERSCALER: prices.hyperscaler, Hosting.DIGITALOCEAN: prices.digitalocean}
    provider_factor = provider_factors.get(hosting, 1)
    all_servers = [size for size in sizes for _ in range(size.count)]
    existing_size, load = answers.existing_size, estimate_load(answers)
    reused_servers, new_servers = all_servers[: answers.existing], all_servers[answers.existing :]
    servers_needing_disks = list(new_servers)
    for size in reused_servers:
        if existing_size and not existing_size.can_run(size.need):
            new_servers.append(size)
            servers_needing_disks.append(size)
        elif existing_size and size.need.disk_gb > existing_size.disk_gb:
            servers_needing_disks.append(size)
    # A disk that is too large for a VPS needs a dedicated server, whose price is then the minimum rent.
    dedicated_price = prices.dedicated if hosting is Hosting.VPS else 0
    rents = (
        max(size.server.price, dedicated_price if size.need.disk_gb > MAX_VPS_DISK_GB else 0) for size in new_servers
    )
    if hosting.provider:
        entry = "floating address"
    else:
        entry = DNS_FAILOVER if hosting is Hosting.VPS else "load balancer"
    entry_price = prices.floating_address if hosting.provider else prices.balancer
    off_site_gb = backups_gb(load, bool(answers.databases)) + load.bucket_gb
    price_per_gb = {Hosting.OWN: prices.own_disk_gb, Hosting.VPS: prices.local_disk_gb}.get(hosting, prices.disk_gb)
    items = {
        "servers": sum(rents) * (prices.own if is_self_hosted else 1),
        "disks": sum(size.need.disk_gb for size in servers_needing_disks) * price_per_gb,
        entry: 0 if is_self_hosted else entry_count * entry_price,
        "object storage": load.bucket_gb * prices.bucket_gb,
        "off-site backups": 0 if answers.second_place is SecondPlace.NONE else off_site_gb * prices.storage_gb,
    }
    return tuple((item, ceil(round(price * provider_factor, 2))) for item, price in items.items() if price)


def _missed_goals(alternative: Alternative, answers: Answers, prices: Prices) -> Iterator[tuple[str, str]]:
    """Yield the question's key and a reason for each of the user's goals that an alternative misses."""
    if alternative.outage_s > answers.outage_s:
        duration = "until that server is back"
        if not isinf(alternative.outage_s):
            duration = f"for up to {format_rough_duration(alternative.outage_s)}"
        limit_name = "your limit" if "outage" in answers.texts else "the assumed limit"
        limit = f"{limit_name} is {format_rough_duration(answers.outage_s)}"
        yield "outage", f"a dead server interrupts the service {duration}, and {limit}"
    move_s = move_outage_s(answers)
    if (downtime_s := alternative.downtime_s + move_s) > answers.downtime_s:
        downtime, limit = format_rough_duration(downtime_s), format_rough_duration(answers.downtime_s)
        period = "in the year of the move" if move_s > LIVE_MOVE_S else "a year"
        yield "downtime", f"it would be down for about {downtime} {period}, and your limit is {limit}"
    worst_first = [None, *Loss]
    if answers.has_data and worst_first.index(alternative.data_loss) < worst_first.index(answers.loss):
        yield (
            "loss",
            f"if a server dies, you may lose {'the latest changes' if alternative.data_loss else 'all data'}",
        )
    if answers.second_place is SecondPlace.STANDBY and not any("standby" in size.role for size in alternative.sizes):
        yield "second_place", "it has no second site that can take over"
    if (budget := answers.budget) and alternative.monthly_price > prices.convert(budget):
        price, budget_text = prices.format_price(alternative.monthly_price), prices.format_with_conversion(budget)
        yield "budget", f"it costs about {price} a month, and your budget is {budget_text}"
