"""Ways to run the application: what each survives, costs and asks of people, and which goals it misses.

A cluster's outages come from the failure model. Those of the other ways are rules of thumb.
"""

from collections.abc import Iterator, Sequence
from dataclasses import replace
from functools import cache, lru_cache
from itertools import combinations
from math import ceil, isinf

from holdfast.design.design import Design, make_design
from holdfast.design.failures import Failure, cost_of
from holdfast.design.planning.answers import Answers, Business, Hosting, Loss, SecondPlace, Staff
from holdfast.design.planning.first_file import FEWEST, FOR_TWO, LAB_VIP, Servers, first_file, lab_servers, spec_of
from holdfast.design.planning.parsers import Hardware
from holdfast.design.planning.prices import Prices
from holdfast.design.planning.proposal import Alternative, Costs, Size
from holdfast.design.planning.reading import understood
from holdfast.design.planning.size import LEAST_DISK_GB, Duties, backups_gb, load_of, processors, sizes_of
from holdfast.design.planning.units import DAY_S, HOUR_S, MINUTE_S, amount
from holdfast.model.spec import Durability, Spec
from holdfast.model.storage import repositories

# A server stops about once a year. In 8 % of the years its hardware fails, too (Vishwanath and Nagappan, 2010).
DEATHS = 1.08
# Each month's updates cost a cluster a switchover (docs/measured.md), and a single server a reboot.
UPDATES, SWITCHOVER_S, REBOOT_S = 12, 0.7, 3 * MINUTE_S
# Once a year the place loses power or network, for a little less than a promise of 99.95 % allows. A hyperscaler
# promises 99.99 % for servers in several zones.
PLACE_S = dict.fromkeys(Hosting, 4 * HOUR_S) | {Hosting.HYPERSCALER: 45 * MINUTE_S}
# Until a person has seen the alert, decided, switched over, and led visitors there.
BY_HAND_S = {Staff.TEAM: 20 * MINUTE_S, Staff.ADMINISTRATOR: HOUR_S, Staff.DEVELOPER: 2 * HOUR_S, Staff.NOBODY: DAY_S}
BY_HAND_S[Staff.PART_TIME] = 12 * HOUR_S
HOSTER_S, MANAGED_S, DNS_S = 2 * HOUR_S, 2 * MINUTE_S, 3 * MINUTE_S
# Setting up a new server, and fetching each GB of its backups.
REBUILD_S, RESTORE_GB_S = 2 * HOUR_S, 40.0
_REBUILT = (
    "A dead server, once a person has restored off-site backups on another one. That assumes {} until somebody "
    f"starts, even at night, {{}} to set up a spare server, and {{}} to restore at {1000 / RESTORE_GB_S:g} MB/s."
)
# The most that shared hosting gives to one site, and the largest disk of a VPS.
SHARED_PROCESSORS, SHARED_GB, VPS_GB = 2, 50, 600
# Application servers are kept this small, so that a dead one takes little away.
APP_PROCESSORS = 16
DNS_FAILOVER = "DNS failover"


def sketch(answers: Answers, servers: Servers) -> Design:
    """Return a design that fails as the planned one does. One application of each kind is enough for that."""
    few = tuple(replace(each, count=1) for each in answers.apps)
    small = replace(answers, apps=few, logs_s=DAY_S, page_ms=0, data_gb=0, data_growth_gb=0)
    return _design(first_file("plan", servers, small))


@lru_cache(maxsize=16)
def _design(text: str) -> Design:
    return make_design(spec_of(text))


def cluster(answers: Answers, prices: Prices, design: Design) -> Alternative | None:
    """Return a design as an alternative; None if no server is large enough for it."""
    main, *second = design.spec.by_site
    count, by_hand_s = len(main.hosts), BY_HAND_S[answers.staff]
    design = design.at(main.site.name) if main.site else design
    dead, outage_s, loses, survives = _failover(answers, design) if count > 1 else _alone(answers, bool(second))
    sizes = sizes_of(answers, prices, _duties(main), min(dead, 1))
    standby = sizes_of(answers, prices, _duties(second[0]), 0) if second else ()
    if not sizes or (second and not standby):
        return None
    sizes += tuple(replace(each, role=f"standby {each.role}".strip()) for each in standby)
    place_s, name = PLACE_S[answers.hosting], f"cluster of {count}" if count > 1 else "single server"
    if second:
        place_s, name = min(place_s, by_hand_s), f"{name} + second site"
        survives += f" Also the loss of the main site: a person switches over, in about {amount(by_hand_s)}."
        survives += " The latest changes may then be lost." if answers.has_data else ""
    costs = _costs(answers, prices, sizes, sum(len(each.hosts) > 1 for each in (main, *second)))
    updates_s = UPDATES * (SWITCHOVER_S if dead else REBOOT_S)
    downtime_s = DEATHS * (DAY_S if isinf(outage_s) else outage_s) + updates_s + place_s
    work = "Somebody who knows Linux reads alerts, checks updates and replaces dead servers."
    hours = 2 + bool(dead) + ceil(sum(each.count for each in sizes) / 2) + 3 * len(second) + answers.app_count // 3
    found = Alternative(name, sizes, costs, outage_s, downtime_s, loses, survives, work, hours, by_holdfast=True)
    return replace(found, misses=tuple(_misses(found, answers, prices)))


def _failover(answers: Answers, design: Design) -> tuple[int, float, Loss | None, str]:
    """Return how many servers may die, the outage and the loss when one does, and that in words."""
    spec, names = design.spec, [host.name for host in design.spec.hosts]
    # The lab's floating address stands in for the real way in, and no cluster file knows of health checks in DNS.
    by_dns = answers.hosting is Hosting.VPS and not (spec.entry.vip or spec.entry.balanced)
    outside, edges = by_dns or spec.entry.vip == LAB_VIP, {each.engine for each in spec.of_kind("edge") if by_dns}

    def outage_s(*hosts: str) -> float:
        cost = cost_of(design, Failure("", frozenset(hosts)))
        return replace(cost, outages={name: it for name, it in cost.outages.items() if name not in edges}).noticed_s

    longest_s = max(*map(outage_s, names), entry_s(answers.hosting) if outside else 0)
    copies = len(spec.hosts_of("database"))
    loses = Loss.SECONDS if spec.promises.durability is Durability.PERFORMANCE or copies == 1 else Loss.NEVER
    if isinf(longest_s):
        return 0, longest_s, loses, "The death of some servers only."
    if copies < FOR_TWO or any(isinf(outage_s(*pair)) for pair in combinations(names, 2)):
        return 1, longest_s, loses, "The death of any one server, with automatic failover."
    return 2, longest_s, loses, "The death of any two servers, with automatic failover; it is sized for one."


def _alone(answers: Answers, standby: bool) -> tuple[int, float, Loss | None, str]:
    """Return the same for a single server."""
    if standby:
        return 0, BY_HAND_S[answers.staff], Loss.SECONDS, "A dead server, by a switch of sites."
    times_s = rebuild_s(answers)
    loses = None if answers.second_place is SecondPlace.NONE else Loss.HOUR
    return 0, sum(times_s), loses, _REBUILT.format(*map(amount, times_s))


def rebuild_s(answers: Answers) -> tuple[float, float, float]:
    """Return how long it takes until a person starts, to set up servers, and to restore off-site backups."""
    load = load_of(answers)
    return BY_HAND_S[answers.staff], REBUILD_S, RESTORE_GB_S * (load.data_gb + load.uploads_gb)


@cache
def entry_s(hosting: Hosting) -> float:
    """Return how long visitors are still sent to a dead server."""
    servers = replace(lab_servers(FEWEST), vip="198.51.100.100" if hosting.provider else "")
    design = sketch(understood({"database": "none", "uploads": "none", "hosting": hosting}), servers)
    return {Hosting.OWN: 0, Hosting.VPS: DNS_S}.get(hosting, cost_of(design, Failure("", frozenset("a"))).noticed_s)


def _duties(spec: Spec) -> list[Duties]:
    """Return what takes room on each host of one place."""
    where = {kind: spec.hosts_of(kind) for kind in ("app", "database")}
    where["files"] = spec.hosts_of("files") or where["app"]
    where |= {kind: spec.pair(hosts) for kind in ("logs", "metrics") if (hosts := spec.hosts_of(kind))}
    where["backup"] = tuple(each.host for it in spec.of_kind("backup") if it.hosts for each in repositories(spec, it))
    return [frozenset(kind for kind, hosts in where.items() if host.name in hosts) for host in spec.hosts]


def without_holdfast(answers: Answers, prices: Prices) -> Iterator[Alternative]:
    """Yield the ways that Holdfast does not build, if servers are large enough for them."""
    load, database = load_of(answers), bool(answers.databases)
    rented = replace(answers, existing=0, hosting=Hosting.RENTED)
    if answers.hosted and (sizes := sizes_of(answers, prices, [frozenset({"app", "files", "database"})], 0)):
        name, costs = "managed hosting", _costs(rented, prices, sizes, 0, prices.managed)
        small = processors(answers, load) < SHARED_PROCESSORS and load.data_gb + load.uploads_gb < SHARED_GB
        if small and answers.business in (Business.SITE, Business.ASSOCIATION, Business.OTHER):
            name, costs = "shared hosting", (("web space", ceil(prices.shared * answers.app_count)),)
        downtime_s = DEATHS * HOSTER_S + UPDATES * REBOOT_S + PLACE_S[Hosting.RENTED]
        survives = "A dead server, once the provider has repaired it."
        work = "A hosting company runs the server and its daily backups. You keep the application up to date."
        hours = 1 + answers.app_count // 4
        found = Alternative(name, sizes, costs, HOSTER_S, downtime_s, Loss.DAY, survives, work, hours)
        yield replace(found, misses=tuple(_misses(found, answers, prices)))
    hosts = [frozenset({"app", "files"})] * app_servers(answers) + [frozenset({"database", "backup"})] * 2 * database
    if sizes := sizes_of(answers, prices, hosts, 1):
        cloud = replace(rented, hosting=answers.hosting) if answers.hosting is Hosting.HYPERSCALER else rented
        name, costs = "managed cloud hosting", _costs(cloud, prices, sizes, 1, prices.managed)
        downtime_s = DEATHS * MANAGED_S + UPDATES * MINUTE_S + PLACE_S[cloud.hosting]
        survives = "The death of any one server, with the provider's automatic failover."
        work = "A cloud provider runs the platform and any database. A developer adapts the application to them."
        hours = 3 + answers.app_count // 2
        found = Alternative(name, sizes, costs, MANAGED_S, downtime_s, Loss.NEVER, survives, work, hours)
        yield replace(found, misses=tuple(_misses(found, answers, prices)))


def app_servers(answers: Answers) -> int:
    """Return how many servers the application needs if it has them to itself, with one in reserve."""
    return min(ceil(processors(answers, load_of(answers)) / APP_PROCESSORS), 24) + 1


def least_price(answers: Answers, prices: Prices) -> int:
    """Return the price of the smallest server, without anything that later answers add."""
    size = Size(1, "", min(prices.servers, key=lambda each: each.price), 0, (), Hardware(0, 0, LEAST_DISK_GB), 0)
    return sum(price for item, price in _costs(answers, prices, [size], 0) if item in ("servers", "disks"))


def _costs(answers: Answers, prices: Prices, sizes: Sequence[Size], entries: int, care: float = 1) -> Costs:
    """``entries``: how many sites have several servers to lead visitors to. ``care``: the factor for managed ones."""
    hosting, own = answers.hosting, answers.hosting is Hosting.OWN
    level = {Hosting.HYPERSCALER: prices.hyperscaler, Hosting.DIGITALOCEAN: prices.digitalocean}.get(hosting, 1)
    every, has, load = [each for each in sizes for _ in range(each.count)], answers.existing_size, load_of(answers)
    kept, new = every[: answers.existing], every[answers.existing :]
    new += [each for each in kept if has and not has.runs(each.need)]
    disks = new + [each for each in kept if has and has.runs(each.need) and each.need.disk_gb > has.disk_gb]
    large = prices.dedicated if hosting is Hosting.VPS else 0
    rents = (max(each.server.price, large if each.need.disk_gb > VPS_GB else 0) for each in new)
    entry = "floating address" if hosting.provider else DNS_FAILOVER if hosting is Hosting.VPS else "load balancer"
    outside_gb = backups_gb(load, bool(answers.databases)) + load.bucket_gb
    per_gb = {Hosting.OWN: prices.own_disk_gb, Hosting.VPS: prices.local_disk_gb}.get(hosting, prices.disk_gb)
    items = {
        "servers": care * sum(rents) * (prices.own if own else 1),
        "disks": care * sum(each.need.disk_gb for each in disks) * per_gb,
        entry: 0 if own else entries * (prices.floating_address if hosting.provider else prices.balancer),
        "object storage": load.bucket_gb * prices.bucket_gb,
        "off-site backups": 0 if answers.second_place is SecondPlace.NONE else outside_gb * prices.storage_gb,
    }
    return tuple((item, ceil(round(price * level, 2))) for item, price in items.items() if price)


def _misses(each: Alternative, answers: Answers, prices: Prices) -> Iterator[tuple[str, str]]:
    if each.outage_s > answers.outage_s:
        lasts = "until it is back" if isinf(each.outage_s) else f"for up to {amount(each.outage_s)}"
        limit = f"{'your' if 'outage' in answers.given else 'the assumed'} limit is {amount(answers.outage_s)}"
        yield "outage", f"a dead server interrupts the service {lasts}, and {limit}"
    if each.downtime_s > answers.downtime_s:
        limit = amount(answers.downtime_s)
        yield "downtime", f"it would be down for about {amount(each.downtime_s)} a year, and your limit is {limit}"
    if answers.has_data and (not each.loses or list(Loss).index(each.loses) < list(Loss).index(answers.loss)):
        yield "loss", f"a dead server may take {'the latest changes' if each.loses else 'all data'} with it"
    if answers.second_place is SecondPlace.STANDBY and not any("standby" in size.role for size in each.sizes):
        yield "second_place", "it has no second site that can take over"
    if answers.hosting is Hosting.OWN and not each.by_holdfast:
        yield "hosting", "it does not run on your own servers"
    if (budget := answers.budget) and each.monthly > prices.converted(budget):
        price, most = prices.money(each.monthly), prices.in_words(budget)
        yield "budget", f"it costs about {price} a month, and your budget is {most}"
