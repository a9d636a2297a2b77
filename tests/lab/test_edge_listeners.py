"""Visitors come through a TCP balancer, or by IPv6. This computer is the balancer."""

import json
import socket
import ssl
import subprocess
import time
from collections.abc import Iterator
from http.client import HTTPResponse

import pytest

from holdfast.engines.edge.nginx.build import LOCAL_NAME
from tests.support.lab.cluster import LabCluster
from tests.support.lab.edges import APP, NAME, machines, seconds_until, visit

pytestmark = [pytest.mark.lab, pytest.mark.long]

NETWORK = "10.90.46"
A, VISITOR = f"{NETWORK}.11", "192.0.2.7"
SPEC = f"""
name: listeners
hosts: {{a: {A}, b: {NETWORK}.12}}
layers:
  edge: {{proxy_protocol: true, trusted_proxies: [{NETWORK}.1], requests_per_minute: {{/login: 1}}}}
  app: {APP}
"""
CODE = ("curl", "-sk", "--noproxy", "*", "--max-time", "3", "-o", "/dev/null", "-w", "%{http_code}")
HOST = ("-H", f"Host: {NAME}")


@pytest.fixture(scope="module")
def edges(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LabCluster]:
    with machines(tmp_path_factory.mktemp("listeners"), SPEC) as made:
        made.holdfast("apply", "-y", timeout_s=400)
        made.healthy()
        yield made


def through_balancer(edges: LabCluster, port: int) -> tuple[int, bytes]:
    """Return status and body for a visitor who lies in headers. Not by curl: that of Debian 12 names no visitor."""
    lies = "X-Forwarded-For: 192.0.2.1\r\nX-Forwarded-Proto: https\r\n"
    with socket.create_connection((A, port), 10) as plain:
        plain.sendall(f"PROXY TCP4 {VISITOR} {A} 50000 {port}\r\n".encode())
        trust = ssl.create_default_context(cafile=edges.authority)
        with trust.wrap_socket(plain, server_hostname=NAME) if port == 7443 else plain as line:
            line.sendall(f"GET / HTTP/1.1\r\nHost: {NAME}\r\n{lies}\r\n".encode())
            with HTTPResponse(line) as answer:
                answer.begin()
                return answer.status, answer.read()


def test_only_the_balancer_can_say_who_the_visitor_is(edges: LabCluster) -> None:
    seen = json.loads(through_balancer(edges, 7443)[1])
    assert (seen["x-forwarded-for"], seen["x-forwarded-proto"]) == (VISITOR, "https")
    assert through_balancer(edges, 7080)[0] == 308
    assert visit(edges, A, "-H", f"X-Forwarded-For: {VISITOR}")["x-forwarded-for"] == f"{NETWORK}.1"
    assert edges.inside("b", *CODE, *HOST, "--haproxy-protocol", f"https://{A}:7443/", check=False) == "000"


def test_a_network_of_64_bits_is_one_client(edges: LabCluster) -> None:
    sources = ("fd45:0:0:1::1", "fd45:0:0:1::2", "fd45:0:0:1::3", "fd45:0:0:2::1")
    for host, addresses in (("a", ("fd45::a",)), ("b", sources)):
        card = edges.inside(host, "ip", "-oneline", "address", "show", "to", f"{NETWORK}.0/24").split()[1]
        for each in addresses:
            edges.inside(host, "ip", "address", "add", f"{each}/48", "dev", card, "nodad")
    codes = [edges.inside("b", *CODE, *HOST, "--interface", each, "https://[fd45::a]/login") for each in sources]
    assert codes == ["200", "200", "429", "200"]


def test_the_edge_starts_on_a_host_with_ipv6_switched_off(edges: LabCluster) -> None:
    switch = "echo $0 > /proc/sys/net/ipv6/conf/all/disable_ipv6"
    edges.inside("a", "sh", "-c", switch, "1")
    try:
        edges.inside("a", "systemctl", "restart", "nginx")
        seconds_until(lambda: "server" in visit(edges, A), within_s=10)
    finally:
        edges.inside("a", "sh", "-c", switch, "0")


def test_a_restart_refuses_no_connection(edges: LabCluster) -> None:
    for port in (443, 80, 7443, 7080):
        with subprocess.Popen(edges.lab.shell_argv("a", ("systemctl", "restart", "nginx"))) as restart:
            while restart.poll() is None:
                socket.create_connection((A, port), 10).close()
                time.sleep(0.005)
        assert restart.returncode == 0


def test_health_checks_pass_while_a_restart_waits_for_a_request(edges: LabCluster) -> None:
    """Else a floating address would move, and cut the request off."""
    held = "until nft list table inet holdfast_restart >/dev/null 2>&1; do sleep 0.05; done"
    script = f'systemctl restart --no-block nginx; {held}; sleep 1; "$@"'
    live = (*CODE, "-H", f"Host: {LOCAL_NAME}", "http://127.0.0.1/live")
    trust = ssl.create_default_context(cafile=edges.authority)
    with socket.create_connection((A, 443), 10) as plain, trust.wrap_socket(plain, server_hostname=NAME) as line:
        line.sendall(f"POST / HTTP/1.1\r\nHost: {NAME}\r\nContent-Length: 1\r\n\r\n".encode())
        checked = edges.inside("a", "sh", "-c", script, "sh", *live, check=False)
        line.sendall(b"x")
        status = line.recv(4096).split()[1:2]
    # Waits for the restart.
    edges.inside("a", "systemctl", "start", "nginx")
    assert (checked, status) == ("200", [b"200"])


def test_an_edge_that_stays_down_refuses_connections(edges: LabCluster) -> None:
    edges.inside("a", "systemctl", "stop", "nginx")
    try:
        with pytest.raises(ConnectionRefusedError):
            socket.create_connection((A, 443), 5).close()
        assert {"holdfast_restart", "holdfast_visitors"}.isdisjoint(
            edges.inside("a", "nft", "list", "tables").split()
        )
    finally:
        edges.inside("a", "systemctl", "start", "nginx")
