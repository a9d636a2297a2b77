"""Real nginx in a rig. The test plays the balancers, so it sees the headers that a real one removes."""

import http.client
import json
import os
import socket
import ssl
import threading
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass, field
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from socketserver import BaseServer, ThreadingUnixStreamServer

from holdfast.core.contract.kinds import BalancerTerms
from holdfast.core.contract.member import Member
from holdfast.core.contract.parts import Certificate
from holdfast.core.design.design import make_design
from holdfast.engines.edge.nginx.build import ACCESS_LOG, HOST_CERTIFICATE
from holdfast.host.waiting import holds_within
from holdfast.state import authority
from tests.support.cluster_files import build_spec
from tests.support.edge_rig import ADDRESS, PACKAGES, Answer
from tests.support.rig import Rig, make_values, running_rig

OTHER_ADDRESS = "10.5.0.2"
SPEC = """\
name: shop
hosts: {a: 10.5.0.1, b: 10.5.0.2}
layers:
  edge: {OPTIONS}
  app: {source: web, command: x, page_cache_s: 1}
"""
PAGE = {"Content-Type": "text/html", "X-Holdfast-Server": "a"}


@dataclass
class Nginx:
    """``replies`` has the balancers' status and headers by path, and ``requests`` the headers that they got."""

    rig: Rig
    socket_path: str = ""
    replies: dict[str, tuple[int, dict[str, str]]] = field(default_factory=dict)
    requests: dict[str, list[http.client.HTTPMessage]] = field(default_factory=dict)

    def connect(self, source: str = "127.0.0.1", protocol: str = "http/1.1") -> ssl.SSLSocket:
        context = ssl._create_unverified_context()
        context.set_alpn_protocols([protocol])
        with self.rig.network():
            return context.wrap_socket(socket.create_connection((ADDRESS, 443), 60, (source, 0)))

    def ask(self, path: str, headers: dict[str, str] | None = None) -> Answer:
        with closing(http.client.HTTPConnection("shop.test")) as connection:
            connection.sock = self.connect()
            connection.request("GET", path, headers=headers or {})
            response = connection.getresponse()
            return Answer(response.status, response.headers, response.read().decode())

    def logged(self, path: str, count: int = 1) -> list[dict[str, str]]:
        """Return the access log's entries for a path, once there are ``count``. Each worker has its own buffer."""

        def read() -> list[dict[str, str]]:
            entries = map(json.loads, self.rig.read(ACCESS_LOG.path).splitlines())
            return [entry for entry in entries if entry["uri"] == path]

        assert holds_within(lambda: len(read()) >= count, 30), read()
        return read()


def _balancer_of(nginx: Nginx) -> type[BaseHTTPRequestHandler]:
    class Balancer(BaseHTTPRequestHandler):
        """Answers with the number of requests that it got for the path."""

        def do_GET(self) -> None:
            requests = nginx.requests.setdefault(self.path, [])
            requests.append(self.headers)
            status, headers = nginx.replies.get(self.path, (200, PAGE))
            body = str(len(requests)).encode()
            self.send_response(status)
            for name, text in {**headers, "Content-Length": str(len(body))}.items():
                self.send_header(name, text)
            self.end_headers()
            self.wfile.write(body)

        def do_POST(self) -> None:
            self.rfile.read(int(self.headers["Content-Length"]))
            self.do_GET()

        def log_message(self, *_: object) -> None:
            pass

    return Balancer


@contextmanager
def _serving(server: BaseServer) -> Iterator[None]:
    with server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield
        finally:
            server.shutdown()


def _local_balancer(nginx: Nginx) -> BaseServer:
    path = Path(f"{nginx.rig.root}{nginx.socket_path}")
    # The whole path is too long for a socket.
    folder = os.open(path.parent, os.O_RDONLY)
    server = ThreadingUnixStreamServer(f"/proc/self/fd/{folder}/{path.name}", _balancer_of(nginx))
    os.close(folder)
    server.socket.listen(1024)
    path.chmod(0o666)
    return server


def _other_balancer(nginx: Nginx, port: int) -> BaseServer:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(f"{nginx.rig.root}{HOST_CERTIFICATE}")
    with nginx.rig.network():
        server = ThreadingHTTPServer(("", port), _balancer_of(nginx))
    server.socket = context.wrap_socket(server.socket, server_side=True)
    return server


@contextmanager
def running_nginx(folder: Path, options: str = "") -> Iterator[Nginx]:
    """Yield the nginx of the first of two hosts, with these options of the edge."""
    design = make_design(build_spec(SPEC.replace("OPTIONS", options)))
    root = authority.new_authority("shop", authority.now())
    own = authority.issue_certificate(root, Certificate("a", "a", dns=("localhost",)), authority.now())
    balancer = design.contexts[Member("nginx", "a")].bindings_of(BalancerTerms)[0].offer
    with running_rig(folder / "rig", design, PACKAGES) as rig, ExitStack() as stack:
        nginx = Nginx(rig, f"{balancer.terms.sockets}-any.sock")
        rig.run("mkdir", "-p", str(Path(nginx.socket_path).parent), "/run/holdfast-edge")
        rig.start("address", "ip", "address", "add", f"{OTHER_ADDRESS}/32", "dev", "lo", outside=True)
        rig.install(design, Member("nginx", "a"), make_values(design, root, own))
        stack.enter_context(_serving(_local_balancer(nginx)))
        stack.enter_context(_serving(_other_balancer(nginx, balancer.port)))
        rig.run("/usr/sbin/nginx", "-t")
        rig.run("rm", "-f", "/run/nginx.pid")
        rig.start("nginx", "/usr/sbin/nginx", "-g", "daemon off;")
        assert holds_within(lambda: bool(rig.read("/run/nginx.pid")), 60, 0.05)
        yield nginx
