"""A floating address that only a provider can move. This computer plays the provider: it routes the address."""

import threading
import time
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, HTTPServer

import pytest

from holdfast.engines.edge.keepalived.service.gateway import TAKEOVER_S
from holdfast.testing.lab.computer import run
from tests.support.lab.cluster import LabCluster
from tests.support.lab.command_provider import API, HOSTS, PORT, SPEC, VIP
from tests.support.lab.edges import machines, seconds_until, visit
from tests.support.lab.measurements import Measured

pytestmark = [pytest.mark.lab, pytest.mark.long]

TOKEN = "a-token-of-the-provider"


class Provider(BaseHTTPRequestHandler):
    """``/ADDRESS/HOST`` routes an address to a host."""

    token = TOKEN

    def do_GET(self) -> None:
        known = self.headers["Token"] == self.token
        if known and self.path != "/":
            run(["ip", "route", "replace", VIP, "via", HOSTS[self.path.removeprefix(f"/{VIP}/")]])
        self.send_response(200 if known else 401)
        self.end_headers()


@pytest.fixture(scope="module")
def cloud(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LabCluster]:
    folder = tmp_path_factory.mktemp("cloud")
    (folder / "token").write_text(f"Token: {TOKEN}\n")
    with machines(folder, SPEC) as made, HTTPServer((API, PORT), Provider) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        made.holdfast("apply", "-y", timeout_s=400)
        yield made
        server.shutdown()


def routed_to(host: str) -> bool:
    return HOSTS[host] in run(["ip", "route", "show", VIP])


def holder_and_other(cloud: LabCluster) -> tuple[str, str]:
    holder = cloud.healthy()["vip_holder"]
    seconds_until(lambda: routed_to(holder))
    return holder, next(host for host in HOSTS if host != holder)


def test_customers_follow_when_the_holder_dies(cloud: LabCluster, measured: Measured) -> None:
    holder, other = holder_and_other(cloud)
    cloud.lab.power_off(holder)
    took_s = seconds_until(lambda: routed_to(other) and visit(cloud, VIP).get("server") == other)
    measured("customers follow a provider's address", f"{took_s:.1f} s")
    # The survivor must not take the provider's delay for a sign of another holder.
    time.sleep(TAKEOVER_S)
    assert visit(cloud, VIP).get("server") == other
    cloud.lab.power_on(holder)
    with measured.in_time():
        assert took_s < 10


def test_a_host_that_is_elected_just_as_its_announcer_ends_announces(cloud: LabCluster) -> None:
    """The end of a run is drawn out over the election, and no timer makes up for a missed one."""
    holder, other = holder_and_other(cloud)
    folder = "/run/systemd/system/holdfast-announce.service.d"
    linger = f"mkdir {folder} && printf '[Service]\\nExecStartPost=sleep 5\\n' > {folder}/linger.conf"
    begin = "systemctl stop holdfast-announce.timer && systemctl start --no-block holdfast-announce"
    cloud.inside(other, "sh", "-c", f"{linger} && systemctl daemon-reload && {begin}")
    try:
        seconds_until(lambda: "start-post" in cloud.inside(other, "systemctl", "show", "holdfast-announce"))
        cloud.lab.power_off(holder)
        seconds_until(lambda: routed_to(other))
    finally:
        cloud.inside(other, "sh", "-c", f"rm -r {folder}; systemctl daemon-reload")
        cloud.inside(other, "systemctl", "start", "holdfast-announce.timer")
        cloud.lab.power_on(holder)


def test_after_two_holders_the_address_leads_to_the_one_that_stays(cloud: LabCluster) -> None:
    holder, other = holder_and_other(cloud)
    # As if the last word of the one that gave way had come late.
    run(["ip", "route", "replace", VIP, "via", HOSTS[other]])
    seconds_until(lambda: routed_to(holder))
    assert "server" in visit(cloud, VIP)


def test_an_expired_key_is_reported_until_a_new_one_is_applied(cloud: LabCluster) -> None:
    holder, other = holder_and_other(cloud)
    Provider.token = f"{TOKEN}-2"
    cloud.inside(other, "systemctl", "start", "holdfast-announce-dry-run")
    cloud.inside(holder, "systemctl", "restart", "holdfast-announce", check=False)
    seconds_until(lambda: "traffic cannot be directed here" in str(cloud.status()))
    said = str(cloud.status())
    assert "the dry run failed, so traffic would not follow a failover: curl: (22)" in said
    assert "traffic cannot be directed here: curl: (22)" in said
    (cloud.folder / "token").write_text(f"Token: {Provider.token}\n")
    cloud.holdfast("apply", "-y")
    seconds_until(lambda: "curl" not in str(cloud.status()))
