"""Servers with a public and a private interface: the floating address follows when either one passes nothing."""

import time
from collections.abc import Iterator
from contextlib import contextmanager
from functools import cache

import pytest

from holdfast.engines.edge.keepalived.service.gateway import UPLINK_SETTLE_S
from holdfast.testing.lab import topology
from holdfast.testing.lab.api.cloud import MOVE_DURATION_S
from holdfast.testing.lab.computer import run_unchecked
from holdfast.testing.lab.plan import Topology, find_machine
from tests.support.lab.edges import seconds_until
from tests.support.lab.measurements import Measured
from tests.support.lab.providers import RentedCluster, shop_of_page

pytestmark = [pytest.mark.lab, pytest.mark.long]

PUBLIC, PRIVATE = 0, 1
# Beyond the time to notice, and the provider's: the API may refuse once.
ROOM_S = 4.0
# The holder has asked its provider again by then, and a standby that is cut off has made up its mind.
WATCHED_S = 25.0
SILENCE = """table inet silence {{
    chain in {{ type filter hook prerouting priority raw; iifname {card} drop; }}
    chain out {{ type filter hook postrouting priority raw; oifname {card} drop; }}
}}"""


@pytest.fixture(scope="module", params=[Topology.ROUTED, Topology.ANCHOR, Topology.LAYER2])
def shop(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[RentedCluster]:
    with shop_of_page(tmp_path_factory.mktemp(request.param), request.param) as made:
        yield made


def card(shop: RentedCluster, host: str, which: int) -> str:
    return topology.machine_interfaces(shop.lab.plan, find_machine(shop.lab.plan, host))[which].name


@contextmanager
def silent(shop: RentedCluster, host: str, which: int) -> Iterator[None]:
    """Let an interface pass nothing, while it keeps its carrier."""
    shop.inside(host, "nft", SILENCE.format(card=card(shop, host, which)))
    try:
        yield
    finally:
        shop.inside(host, "nft", "delete", "table", "inet", "silence")


@cache
def host_keys(shop: RentedCluster) -> tuple[str, dict[str, str]]:
    """Return the floating address, and the hosts by their SSH keys. Asked anew, they would add to measured times."""
    path = "/etc/ssh/ssh_host_ed25519_key.pub"
    return shop.vip, {shop.inside(host, "cat", path).split()[1]: host for host in shop.hosts}


def reached(shop: RentedCluster) -> str:
    """Return the host that answers the outside at the floating address, by its SSH key; "" for none."""
    vip, hosts = host_keys(shop)
    with shop.lab.outside():
        shown = run_unchecked(("ssh-keyscan", "-T", "1", "-t", "ed25519", vip)).stdout.split()
    return next((hosts[word] for word in shown if word in hosts), "")


def settled_holder(shop: RentedCluster) -> str:
    shop.ready(180)
    holder: str = shop.healthy()["vip_holder"]
    seconds_until(lambda: reached(shop) == holder)
    # So long a gateway must have answered before its host counts as the better one.
    time.sleep(UPLINK_SETTLE_S)
    return holder


def test_the_address_lies_on_the_public_interface(shop: RentedCluster) -> None:
    holder = settled_holder(shop)
    shown = shop.inside(holder, "ip", "-oneline", "address", "show", "to", shop.vip)
    assert shown.split()[1] == card(shop, holder, PUBLIC)


@pytest.mark.parametrize(
    ("which", "noticed_s"), [(PUBLIC, UPLINK_SETTLE_S), (PRIVATE, 1.0)], ids=["public", "private"]
)
def test_a_holder_with_a_silent_interface_gives_way(
    shop: RentedCluster, measured: Measured, which: int, noticed_s: float
) -> None:
    holder = settled_holder(shop)
    with silent(shop, holder, which):
        took_s = seconds_until(lambda: reached(shop) not in ("", holder))
        measured("another host is reached after (s)", took_s)
        time.sleep(WATCHED_S)
        assert not shop.inside(holder, "ip", "address", "show", "to", shop.vip)
        assert reached(shop) not in ("", holder)
    with measured.in_time():
        assert took_s < noticed_s + MOVE_DURATION_S + ROOM_S


def test_a_standby_that_is_cut_off_does_not_keep_the_address(shop: RentedCluster) -> None:
    holder = settled_holder(shop)
    standby = next(host for host in shop.hosts if host != holder)
    with silent(shop, standby, PRIVATE):
        time.sleep(WATCHED_S)
        assert not shop.inside(standby, "ip", "address", "show", "to", shop.vip)
        assert reached(shop) == holder
