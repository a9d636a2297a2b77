"""A real router reaches a service without HTTP through a real TLS proxy, as it would without one."""

import os
import random
import socket
from concurrent.futures import ThreadPoolExecutor

import pytest

from holdfast.core.contract.member import Member
from holdfast.core.contract.parts import Certificate
from holdfast.engines.edge.haproxy.services import route_port_of
from holdfast.host.waiting import holds_within
from holdfast.state import authority
from tests.support.cluster_files import build_design, cluster_file
from tests.support.project import ROOT
from tests.support.rig import make_values, running_rig

pytestmark = [pytest.mark.long, pytest.mark.skipif(os.geteuid() != 0, reason="a rig needs root")]

SERVICE = "echo: {kind: app, hosts: [b, c], source: echo, command: echo, port: 9000, health: tcp, clients: [app]}"
DESIGN = build_design(cluster_file(f"app: {{hosts: [a], source: web, command: web}}, {SERVICE}"))


@pytest.fixture
def rig(tmp_path):
    """The router of a, and the proxies of b and c. Only the certificate of b has the right name."""
    root = authority.new_authority("shop", authority.now())
    values = make_values(
        DESIGN, root, authority.issue_certificate(root, Certificate("b", "b", dns=("b",)), authority.now())
    )
    with running_rig(tmp_path / "rig", DESIGN) as made:
        made.run("mkdir", "-p", "/run/haproxy", "/run/tlsproxy-b", "/run/tlsproxy-c")
        made.start("addresses", "ip", "route", "add", "local", "10.5.0.0/24", "dev", "lo", outside=True)
        made.write("/srv/echo.py", (ROOT / "tests/data/echo/echo.py").read_text())
        for host in "bc":
            made.install(DESIGN, Member("tlsproxy", host), values)
            config = made.read("/etc/tlsproxy/proxy.cfg").replace("/run/tlsproxy", f"/run/tlsproxy-{host}")
            made.write(f"/srv/proxy-{host}.cfg", config)
            made.start(f"proxy-{host}", "haproxy", "-db", "-f", f"/srv/proxy-{host}.cfg")
            start_service(made, host)
        made.install(DESIGN, Member("haproxy", "a"), values)
        made.start("router", "haproxy", "-db", "-f", "/etc/haproxy/haproxy.cfg")
        assert holds_within(lambda: is_reachable(made), 30)
        yield made


def start_service(rig, host):
    address = DESIGN.spec.host(host).address
    rig.start(f"echo-{host}", "env", f"NAME={host}", f"HOST={address}", "PORT=9000", "python3", "/srv/echo.py")


def call(rig, data=b"hello"):
    """Return the service's greeting, and what it answers after the client has closed its own direction."""
    with rig.network():
        link = socket.create_connection(("127.0.0.1", route_port_of(DESIGN.spec.layers["echo"])), timeout=20)
    with link, link.makefile("rb") as answer:
        greeting = answer.readline()
        link.sendall(data)
        link.shutdown(socket.SHUT_WR)
        return greeting, answer.read()


def is_reachable(rig):
    try:
        return call(rig)[0]
    except OSError:
        return False


def test_bytes_of_any_size_pass_unchanged(rig):
    for size in (0, 1, 16384, 98304, 20_000_000):
        data = random.Random(size).randbytes(size)
        assert call(rig, data) == (b"b\n", data), size


def test_a_host_with_another_hosts_certificate_gets_nothing(rig):
    assert {call(rig) for _ in range(20)} == {(b"b\n", b"hello")}
    rig.stop("echo-b")
    assert not is_reachable(rig)


def test_a_connection_waits_for_a_server_that_restarts(rig):
    rig.stop("echo-b")
    with ThreadPoolExecutor(1) as pool:
        waiting = pool.submit(call, rig)
        assert not holds_within(waiting.done, 1)
        start_service(rig, "b")
    assert waiting.result() == (b"b\n", b"hello")


def test_a_burst_that_exceeds_the_servers_backlog_is_served(rig):
    with ThreadPoolExecutor(30) as pool:
        assert set(pool.map(lambda _: call(rig), range(300))) == {(b"b\n", b"hello")}
