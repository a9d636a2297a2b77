"""Releases while customers shop: not one request may fail."""

import re

import pytest

from tests.support.lab.cluster import LabCluster
from tests.support.lab.customers import Customers
from tests.support.lab.measurements import Measured

pytestmark = pytest.mark.lab

BANNER = "examples/shop/shop/templates/base.html"
READS_PER_S, WRITES_PER_S = 40.0, 10.0


def paint(cluster: LabCluster, mark: str) -> None:
    """Give the pages of the shop's source a new mark."""
    page = cluster.folder / BANNER
    text = re.sub(r"<!-- release \w+ -->\n", "", page.read_text())
    page.write_text(text + f"<!-- release {mark} -->\n")


def shown(cluster: LabCluster) -> set[str]:
    """Return the marks that the shop shows on every host, asked there without the edge."""
    ask = "import os,urllib.request as u;print(u.urlopen(f'http://{os.environ[\"AT\"]}:8000/',timeout=5).read().decode())"
    addresses = {host.name: host.address for host in cluster.design.spec.hosts}
    pages = [cluster.inside(host, "env", f"AT={at}", "python3", "-c", ask) for host, at in addresses.items()]
    return {mark for page in pages for mark in re.findall(r"<!-- release (\w+) -->", page) or ["none"]}


def assert_no_request_failed(shop: Customers, measured: Measured) -> None:
    """Note the count of requests; none may have failed, and no order may be lost."""
    measured("failed requests", shop.failures())
    measured("longest gap between reads (s)", shop.reads_gap_s())
    measured("longest gap between acknowledged orders (s)", shop.writes_gap_s())
    shop.assert_nothing_lost()
    with measured.in_time():
        assert shop.failed_requests() == {}


def test_a_release_and_its_rollback_fail_no_request(cluster: LabCluster, measured: Measured) -> None:
    before = shown(cluster)
    paint(cluster, "painted")
    with cluster.customers(READS_PER_S, WRITES_PER_S) as shop:
        shop.shop_calmly()
        cluster.holdfast("release", "-y")
        assert shown(cluster) == {"painted"}
        cluster.holdfast("release", "rollback", "-y")
        assert shown(cluster) == before
        shop.shop_calmly()
    assert_no_request_failed(shop, measured)
    assert cluster.data("plan")["changes"] == []


@pytest.mark.long
def test_a_release_is_rolled_back_while_a_host_is_down(cluster: LabCluster) -> None:
    before = shown(cluster)
    paint(cluster, "bad")
    cluster.holdfast("release", "-y")
    cluster.power("off", "c")
    try:
        done = cluster.holdfast("release", "rollback", "--without", "c", "-y")
    finally:
        cluster.power("on", "c")
    assert "c was not rolled back" in done.stderr
    cluster.healthy()
    assert shown(cluster) == {*before, "bad"}
    cluster.holdfast("apply", "-y")
    assert shown(cluster) == before


@pytest.mark.long
def test_a_sick_release_goes_back_by_itself(cluster: LabCluster, measured: Measured) -> None:
    before = shown(cluster)
    paint(cluster, "sick")
    main = cluster.folder / "examples/shop/shop/__main__.py"
    sound = main.read_text()
    main.write_text("raise SystemExit('this release cannot start')\n")
    with cluster.customers(READS_PER_S, WRITES_PER_S) as shop:
        shop.shop_calmly()
        refused = cluster.holdfast("release", "-y", "--timeout", "8", expect=1)
        shop.shop_calmly()
    main.write_text(sound)
    assert "this release cannot start" in refused.stderr
    assert "going back to" in refused.stderr
    assert shown(cluster) == before
    assert_no_request_failed(shop, measured)
    assert cluster.data("plan")["changes"] == []
    assert cluster.drained() == ""


@pytest.mark.long
def test_a_damaged_release_is_noticed_and_mended(cluster: LabCluster) -> None:
    host, current = cluster.hosts[-1], "/opt/holdfast/app/current/"
    sums = ("sh", "-c", 'cd "$0" && find . -name "*.py" -type f -exec sha256sum {} + | sort', current)
    started = ("systemctl", "show", "--property=InvocationID", "app.service")
    sound, before = cluster.inside(host, *sums), {each: cluster.inside(each, *started) for each in cluster.hosts}
    # As a power cut leaves them. The running application has read them already, so no probe notices.
    cluster.inside(host, "find", current, "-name", "*.py", "-type", "f", "-exec", "truncate", "--size=0", "{}", "+")
    try:
        sick = {each["name"]: each["reason"] for each in cluster.status()["members"] if each["component"] == "app"}
        assert [name for name, reason in sick.items() if "damaged or missing" in reason] == [f"app@{host}"]
        (change,) = cluster.data("plan", expect=None)["changes"]
        assert (change["member"], change["effect"]) == (f"app@{host}", "restart")
        assert "damaged or missing" in change["what"]
    finally:
        cluster.holdfast("apply", "-y")
    assert cluster.inside(host, *sums) == sound
    assert [each for each in cluster.hosts if cluster.inside(each, *started) != before[each]] == [host]
    assert cluster.data("plan")["changes"] == []
    cluster.healthy()
