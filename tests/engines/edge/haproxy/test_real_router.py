"""Real HAProxy routes to imitated members of PostgreSQL, which are too busy for a quick handshake."""

import csv
import os
import socket
import time
from contextlib import suppress

import pytest

from holdfast.core.contract.member import Member
from holdfast.core.contract.parts import Certificate
from holdfast.core.design.design import make_design
from holdfast.host.waiting import holds_within
from holdfast.state import authority
from tests.support.cluster_files import build_spec
from tests.support.rig import make_values, running_rig

pytestmark = [pytest.mark.long, pytest.mark.skipif(os.geteuid() != 0, reason="a rig needs root")]

SPEC = """\
name: shop
hosts: {a: 10.5.0.1, b: 10.5.0.2, c: 10.5.0.3}
layers: {edge: {}, app: {source: shop, command: shop}, database: {}}
"""
# /far/ADDRESS has the member's role, and the delay of its handshakes.
PATRONI = """
import ssl, time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
context.load_cert_chain("/far/host.pem")
class Api(BaseHTTPRequestHandler):
    def setup(self):
        self.role, delay_s = open("/far/" + self.request.getsockname()[0]).read().split()
        time.sleep(float(delay_s))
        self.request = context.wrap_socket(self.request, server_side=True)
        super().setup()
    def do_GET(self):
        self.send_response(200 if self.path.startswith("/" + self.role) else 503)
        self.end_headers()
        self.wfile.write(b'{"xlog": {"location": 1}}')
    do_OPTIONS = do_GET
    def log_message(self, *_):
        pass
ThreadingHTTPServer.request_queue_size = 100
ThreadingHTTPServer.handle_error = lambda *_: None
ThreadingHTTPServer(("", 8008), Api).serve_forever()
"""
LATE_S = 0.6


@pytest.fixture
def rig(tmp_path):
    design, root = make_design(build_spec(SPEC)), authority.new_authority("shop", authority.now())
    own = authority.issue_certificate(root, Certificate("a", "a", dns=("a", "b", "c")), authority.now())
    with running_rig(tmp_path / "rig", design) as made:
        made.install(design, Member("haproxy", "a"), make_values(design, root, own))
        made.write("/far/host.pem", f"{own.certificate}\n{own.key}\n")
        made.run("mkdir", "-p", "/run/haproxy", "/run/holdfast-edge", "/var/lib/haproxy/edge")
        made.start("addresses", "ip", "route", "add", "local", "10.5.0.0/24", "dev", "lo", outside=True)
        set_members(made, "primary 0", "replica 0", "replica 0")
        made.start("patroni", "python3", "-c", PATRONI)
        made.start("haproxy", "haproxy", "-db", "-f", "/etc/haproxy/haproxy.cfg")
        yield made


def set_members(rig, *members):
    for number, member in enumerate(members, 1):
        rig.write(f"/far/10.5.0.{number}", member)


def servers_in_use(rig, backend):
    text = rig.run("curl", "-s", "--unix-socket", "/run/haproxy/statistics.sock", "http://-/;csv", check=False).stdout
    rows = (row for row in csv.DictReader(text.removeprefix("# ").splitlines()) if row["pxname"] == backend)
    return "".join(row["svname"] for row in rows if len(row["svname"]) == 1 and row["status"] != "DOWN")


def test_busy_members_come_into_use_in_their_own_roles_only(rig):
    assert holds_within(lambda: servers_in_use(rig, "sql_leader") == "a", 20)
    for members, leader in (("stopped 0", f"primary {LATE_S}"), "b"), ((f"primary {LATE_S}", "stopped 0"), "a"):
        set_members(rig, *["stopped 0"] * 3)
        assert holds_within(lambda: not servers_in_use(rig, "sql_leader") + servers_in_use(rig, "sql_replicas"), 20)
        set_members(rig, *members, f"replica {LATE_S}")
        assert holds_within(lambda: servers_in_use(rig, "sql_leader"), 5)
        assert holds_within(lambda: servers_in_use(rig, "sql_replicas") == "c", 10)
        time.sleep(3)
        assert servers_in_use(rig, "sql_leader") == leader


def test_a_session_from_before_a_reload_ends_with_its_leader(rig):
    # At first all servers count as up.
    time.sleep(3)
    assert holds_within(lambda: servers_in_use(rig, "sql_leader") == "a", 20)
    with (
        rig.network(),
        socket.create_server(("10.5.0.1", 5432)) as database,
        socket.create_connection(("127.0.0.1", 5000), 5) as session,
        database.accept()[0] as other_end,
    ):
        former = str(rig.processes["haproxy"].pid)
        rig.start("successor", "haproxy", "-db", "-f", "/etc/haproxy/haproxy.cfg", "-sf", former)
        time.sleep(4)
        other_end.sendall(b"still there")
        assert session.recv(100) == b"still there"
        set_members(rig, "stopped 0", "primary 0", "replica 0")
        with suppress(ConnectionResetError):
            assert session.recv(100) == b""
