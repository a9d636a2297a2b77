"""Ways to run the application: what each survives, costs and asks of people, and which goals it misses.

A cluster's outages come from the failure model. Those of the other ways are rules of thumb.
"""

from collections.abc import Iterator, Sequence
from dataclasses import replace
from functools import cache
from itertools import combinations
from math import ceil, isinf

from holdfast.design.design import Design, make_design
from holdfast.design.failures import Failure, cost_of
from holdfast.design.planning.answers import Answers, Business, Hosting, Loss, Money, SecondPlace, Staff
from holdfast.design.planning.first_file import FEWEST, FOR_TWO, LAB_VIP, first_file, lab_servers, spec_of
from holdfast.design.planning.prices import Prices
from holdfast.design.planning.proposal import Alternative, Kind, Size
from holdfast.design.planning.questions import understood
from holdfast.design.planning.size import Duties, backups_gb, load_of, processors, sizes_of
from holdfast.design.planning.units import DAY_S, HOUR_S, MINUTE_S, amount
from holdfast.model.spec import Durability, Spec
from holdfast.model.storage import repositories

# A server stops about once a year. In 8 % of the years its hardware fails, too (Vishwanath and Nagappan, 2010).
DEATHS = 1.08
# Each month's updates cost a cluster a switchover (docs/measured.md), and a single server a reboot.
UPDATES, SWITCHOVER_S, REBOOT_S = 12, 0.7, 3 * MINUTE_S
# Once a year the place loses power or network, for a little less than a promise of 99.95 % allows. A hyperscaler
# promises 99.99 % for servers in several zones.
PLACE_S = {Hosting.OWN: 4 * HOUR_S, Hosting.RENTED: 4 * HOUR_S, Hosting.HYPERSCALER: 45 * MINUTE_S}
# Until a person has seen the alert, decided, switched over, and led visitors there.
BY_HAND_S = {Staff.TEAM: 20 * MINUTE_S, Staff.ADMINISTRATOR: HOUR_S, Staff.DEVELOPER: 2 * HOUR_S, Staff.NOBODY: DAY_S}
HOSTER_S, MANAGED_S = 2 * HOUR_S, 2 * MINUTE_S
# Application servers are kept this small, so that a dead one takes little away.
APP_PROCESSORS = 16


def cluster(answers: Answers, prices: Prices, design: Design) -> Alternative | None:
    """Return a design as an alternative; None if no server is large enough for it."""
    main, *second = design.spec.by_site
    design = design.at(main.site.name) if main.site else design
    names = [host.name for host in main.hosts]
    outage_s = max(_outage_s(design, each) for each in names)
    if answers.hosting is not Hosting.OWN and main.entry.vip == LAB_VIP:
        # The lab's floating address only stands in for the provider's load balancer.
        outage_s = max(outage_s, balancer_s())
    dead, survives = (0, "The death of some servers only.") if isinf(outage_s) else _tolerance(design, main)
    sizes = sizes_of(answers, prices, _duties(main), dead)
    standby = sizes_of(answers, prices, _duties(second[0]), 0) if second else ()
    if not sizes or (second and not standby):
        return None
    sizes += tuple(replace(each, role=f"standby {each.role}".strip()) for each in standby)
    place_s, name = PLACE_S[answers.hosting], f"cluster of {len(names)}"
    if second:
        place_s, name = min(place_s, BY_HAND_S[answers.staff]), f"{name} + second site"
        survives += (
            f" Also the loss of the main site: a person switches over, in about {amount(BY_HAND_S[answers.staff])}."
            + " The latest changes may then be lost." * answers.has_data
        )
    balancers = 0 if answers.hosting is Hosting.OWN else 1 + sum(len(each.hosts) > 1 for each in second)
    found = Alternative(
        Kind.TWO_SITES if second else Kind.CLUSTER,
        name,
        sizes,
        _costs(answers, prices, sizes, balancers),
        outage_s,
        DEATHS * min(outage_s, DAY_S) + UPDATES * SWITCHOVER_S + place_s,
        main.promises.durability is Durability.PERFORMANCE or len(main.hosts_of("database")) == 1,
        survives,
        "Somebody who knows Linux reads alerts, installs updates and replaces dead servers.",
        3 + ceil(sum(each.count for each in sizes) / 2) + 3 * len(second),
    )
    return _judged(found, answers, prices)


@cache
def balancer_s() -> float:
    """Return the outage that a load balancer alone causes when a server dies, by the failure model."""
    servers, bare = replace(lab_servers(FEWEST), vip=""), understood({"database": "none", "uploads": "none"})
    return _outage_s(make_design(spec_of(first_file("plan", servers, bare))), next(iter(servers.hosts)))


def _outage_s(design: Design, *hosts: str) -> float:
    return cost_of(design, Failure(" and ".join(hosts), frozenset(hosts))).noticed_s


def _tolerance(design: Design, main: Spec) -> tuple[int, str]:
    """Return for how many dead servers a cluster is sized, and that in words."""
    if len(main.hosts_of("database")) < FOR_TWO:
        return 1, "The death of any one server, with automatic failover."
    pairs = [not isinf(_outage_s(design, one.name, other.name)) for one, other in combinations(main.hosts, 2)]
    two = "any two at once" if all(pairs) else f"two at once in {sum(pairs)} of {len(pairs)} cases"
    return 1 + any(pairs), f"The death of any one server, and of {two}, with automatic failover."


def _duties(spec: Spec) -> list[Duties]:
    """Return what takes room on each host of one place."""
    where = {kind: spec.hosts_of(kind) for kind in ("app", "database")}
    where["files"] = spec.hosts_of("files") or where["app"]
    where |= {kind: spec.pair(hosts) for kind in ("logs", "metrics") if (hosts := spec.hosts_of(kind))}
    where["backup"] = tuple(each.host for it in spec.of_kind("backup") if it.hosts for each in repositories(spec, it))
    return [frozenset(kind for kind, hosts in where.items() if host.name in hosts) for host in spec.hosts]


def without_holdfast(answers: Answers, prices: Prices) -> Iterator[Alternative]:
    """Yield the ways that Holdfast does not build, if servers are large enough for them."""
    custom = answers.business in (Business.SERVICE, Business.RECORDS) and not answers.software.hosted
    for each in (_hosted(answers, prices), _spare(answers, prices), _managed(answers, prices)):
        if each.sizes and (each.kind is not Kind.HOSTED or not custom or answers.staff is Staff.NOBODY):
            yield _judged(each, answers, prices)


def _everything(answers: Answers) -> Duties:
    return frozenset({"app", "files", "logs", *["database"] * answers.database.in_cluster})


def _hosted(answers: Answers, prices: Prices) -> Alternative:
    sizes = sizes_of(answers, prices, [_everything(answers)], 0)
    return Alternative(
        Kind.HOSTED,
        "managed hosting",
        sizes,
        _costs(replace(answers, hosting=Hosting.RENTED), prices, sizes, managed=True),
        HOSTER_S,
        DEATHS * HOSTER_S + UPDATES * REBOOT_S + PLACE_S[Hosting.RENTED],
        True,
        "A dead server, once the provider has repaired it."
        + " Changes since the last backup may be lost." * answers.has_data,
        "A hosting company runs the server and its backups. You keep the application up to date.",
        1,
    )


def _spare(answers: Answers, prices: Prices) -> Alternative:
    """The spare stands in the second site, if one is wanted."""
    sizes = sizes_of(answers, prices, [_everything(answers) | {"backup"}] * 2, 1)
    by_hand_s, place_s = BY_HAND_S[answers.staff], PLACE_S[answers.hosting]
    apart = answers.second_place is SecondPlace.STANDBY
    return Alternative(
        Kind.SPARE,
        "server + warm spare" + " elsewhere" * apart,
        sizes,
        _costs(answers, prices, sizes),
        by_hand_s,
        DEATHS * by_hand_s + UPDATES * REBOOT_S + (min(place_s, by_hand_s) if apart else place_s),
        True,
        f"A dead server{' or a lost site' * apart}, once a person has switched over."
        + " The latest changes may be lost." * answers.has_data,
        "Somebody sets up replication and backups, installs updates, and switches over, also at night.",
        4,
    )


def _managed(answers: Answers, prices: Prices) -> Alternative:
    hosts = [frozenset({"app", "files"})] * app_servers(answers)
    sizes = sizes_of(
        answers, prices, hosts + [frozenset({"database", "backup"})] * 2 * answers.database.in_cluster, 1
    )
    hosting = Hosting.RENTED if answers.hosting is Hosting.OWN else answers.hosting
    return Alternative(
        Kind.MANAGED,
        "managed platform" + " + database" * answers.database.in_cluster,
        sizes,
        _costs(replace(answers, hosting=hosting), prices, sizes, balancers=1, managed=True),
        MANAGED_S,
        DEATHS * MANAGED_S + UPDATES * MINUTE_S + PLACE_S[hosting],
        False,
        "The death of any one server, with the provider's automatic failover.",
        "A cloud provider runs the servers. A developer adapts the application and releases it.",
        2,
    )


def app_servers(answers: Answers) -> int:
    """Return how many servers the application needs if it has them to itself, with one in reserve."""
    return min(ceil(processors(answers, load_of(answers)) / APP_PROCESSORS), 24) + 1


def _costs(
    answers: Answers, prices: Prices, sizes: Sequence[Size], balancers: int = 0, managed: bool = False
) -> tuple[tuple[str, int], ...]:
    level = {Hosting.OWN: prices.own, Hosting.RENTED: 1, Hosting.HYPERSCALER: prices.hyperscaler}[answers.hosting]
    care = prices.managed if managed else 1
    outside_gb = backups_gb(load_of(answers), answers.database.in_cluster)
    items = {
        "servers": care * sum(each.count * each.server.price for each in sizes),
        "disks": care * sum(each.count * each.disk_gb for each in sizes) * prices.disk_gb,
        "load balancer": balancers * prices.balancer,
        "off-site backups": (answers.second_place is not SecondPlace.NONE) * outside_gb * prices.storage_gb,
    }
    return tuple((item, ceil(round(price * level, 2))) for item, price in items.items() if price)


def _judged(each: Alternative, answers: Answers, prices: Prices) -> Alternative:
    return replace(each, misses=tuple(_misses(each, answers, prices)))


def _misses(each: Alternative, answers: Answers, prices: Prices) -> Iterator[tuple[str, str]]:
    if answers.staff is Staff.NOBODY and each.kind is not Kind.HOSTED:
        yield "staff", "it needs somebody to look after it, and you have nobody"
    if each.outage_s > answers.outage_s:
        lasts = "until it is back" if isinf(each.outage_s) else f"for up to {amount(each.outage_s)}"
        whose = "your" if "outage" in answers.given else "the assumed"
        yield "outage", f"a dead server interrupts it {lasts}, and {whose} limit is {amount(answers.outage_s)}"
    if each.downtime_s > answers.downtime_s:
        limit = amount(answers.downtime_s)
        yield "downtime", f"it would be down for about {amount(each.downtime_s)} a year, and your limit is {limit}"
    if each.loses_data and answers.has_data and answers.loss is not Loss.SECONDS:
        yield "loss", "a dead server may take the latest changes with it"
    if answers.second_place is SecondPlace.STANDBY and each.kind not in (Kind.TWO_SITES, Kind.SPARE):
        yield "second_place", "it has no second site that can take over"
    if answers.hosting is Hosting.OWN and each.kind in (Kind.HOSTED, Kind.MANAGED):
        yield "hosting", "it does not run on your own servers"
    if (budget := answers.budget) and each.monthly > prices.converted(budget).amount:
        price, most = Money(each.monthly, prices.currency), prices.in_words(budget)
        yield "budget", f"it costs about {price} a month, and your budget is {most}"
