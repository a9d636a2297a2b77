"""On the network of each kind of provider, the cluster file of its page works without a step by hand."""

import time
from collections.abc import Iterator

import pytest

from holdfast.features.audit import ports, tls
from holdfast.host.waiting import holds_within
from holdfast.testing.lab.api import server
from holdfast.testing.lab.processes import find_running_machines
from tests.support.lab.customers import Customers
from tests.support.lab.edges import seconds_until
from tests.support.lab.measurements import Measured
from tests.support.lab.providers import PAGES, RentedCluster, shop_of_page

pytestmark = [pytest.mark.lab, pytest.mark.long]

# Beyond the provider's time.
PAGES_BACK_S = 3.0
HEALTHY_WITHIN_S = 180.0
# A hook is asked every 60 s where the address is, and then it has to move.
ASKED_AGAIN_WITHIN_S = 80.0


@pytest.fixture(scope="module", params=PAGES)
def shop(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[RentedCluster]:
    with shop_of_page(tmp_path_factory.mktemp(request.param), request.param) as made:
        yield made


def customers(shop: RentedCluster, avoiding: str = "") -> Customers:
    """At the floating address. Without one, DNS names all hosts, and browsers stay with one that answers."""
    spec = shop.design.spec
    address = shop.vip or next(host.public for host in spec.hosts if host.name != avoiding)
    return Customers(f"https://{address}", shop.authority, 20.0, 5.0, domain=spec.domains[0])


def moves(shop: RentedCluster) -> list[server.Event]:
    return [each for each in server.read_events(shop.lab.plan.name) if each.outcome == server.MOVED]


def providers_time_s(shop: RentedCluster, since_s: float) -> float:
    """From the new holder's first request until the address has arrived, refusals included; 0 without an API."""
    events = [each for each in server.read_events(shop.lab.plan.name) if each.at_s > since_s]
    if not shop.design.spec.edge.moved_by_provider:
        return 0.0
    move = moves(shop)[-1]
    assert [each for each in moves(shop) if each in events] == [move], events
    print("the API saw:", *(f"{each.at_s - since_s:.1f} s: {each.host} {each.what}" for each in events), sep="\n")
    return move.at_s - min(each.at_s for each in events if each.host == move.host)


def test_all_servers_reboot(shop: RentedCluster, measured: Measured) -> None:
    shop.healthy()
    with shop.lab.outside(), customers(shop) as before:
        before.shop_calmly()
    for host in shop.hosts:
        shop.inside(host, "systemctl", "--no-block", "reboot", check=False)
    # A lab machine goes off where a server reboots.
    seconds_until(lambda: not find_running_machines(shop.lab.plan.name), HEALTHY_WITHIN_S)
    shop.lab.power_on(*shop.hosts)
    measured("healthy by itself after (s)", shop.ready(HEALTHY_WITHIN_S))
    with shop.lab.outside(), customers(shop) as after:
        after.shop_calmly()
    after.assert_nothing_lost()
    measured("acknowledged orders from before, none lost", before.assert_nothing_lost(after.orders))
    assert shop.inside("a", "getent", "hosts", "b").split()[0] == shop.design.spec.host("b").address


def test_the_host_with_leader_and_address_loses_its_power(shop: RentedCluster, measured: Measured) -> None:
    host = shop.healthy()["vip_holder"] or shop.leader("postgres")
    if shop.leader("postgres") != host:
        shop.holdfast("switchover", "--to", host, "-y")
    assert shop.leader("postgres", seen=shop.healthy()) == host
    with shop.lab.outside(), customers(shop, avoiding=host) as visitors:
        visitors.shop_calmly()
        if shop.design.spec.edge.moved_by_provider:
            # Under the customers' eyes: while the provider leads them to another host, they must be served there.
            arrived = holds_within(lambda: moves(shop)[-1].host == host, ASKED_AGAIN_WITHIN_S)
            assert arrived, server.read_events(shop.lab.plan.name)
        cut_s = time.monotonic()
        shop.lab.power_off(host)
        visitors.shop_calmly(within_s=90)
        providers_s = providers_time_s(shop, cut_s)
        shop.lab.power_on(host)
        measured("powered on, healthy again by itself after (s)", shop.ready(HEALTHY_WITHIN_S))
        visitors.shop_calmly(for_s=2)
    measured("the provider's time (s)", providers_s)
    measured("longest time without a page (s)", visitors.reads_gap_s())
    measured("longest time without an order (s)", visitors.writes_gap_s())
    measured("acknowledged orders, none lost", visitors.assert_nothing_lost())
    assert not [each for each in server.read_events(shop.lab.plan.name) if each.outcome == "429"], (
        "it asked too often"
    )
    with measured.in_time():
        visitors.assert_gaps(providers_s + PAGES_BACK_S, shop.design.spec.promises.rto_s)


def test_audit_and_prove_work_from_the_outside(shop: RentedCluster) -> None:
    shop.healthy()
    found = shop.data("check", "security", expect=None)
    said = (
        each
        for each in (*found["findings"], *found["unknown"])
        if each["check"] in (ports.CHECK_NAME, tls.CHECK_NAME)
    )
    assert [each for each in said if each.get("severity") != "low"] == []
    shop.holdfast("drill", "prove", "--only", "leader-power-off", "-y", timeout_s=400)
