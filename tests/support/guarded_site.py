"""An application on the loopback address, whose redirects and scripts lead to what the edge closes."""

from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, HTTPServer
from threading import Thread
from types import SimpleNamespace

from tests.support.cluster_files import build_design, cluster_file

LAYERS = (
    "edge: {vip: 10.5.0.100, allow: {/admin: [10.0.0.0/8], inner.test: [10.0.0.0/8]}}, metrics: {}, "
    "app: {source: shop, command: shop, database: none, domains: [shop.test, inner.test], metrics: /metrics}"
)
CLOSED = ("/admin/users", "/%41dmin", "/metrics", "/post/7/delete", "/post?do=remove", "http://inner.test/report")
REDIRECTS = {f"/go/{number}": target for number, target in enumerate(CLOSED)} | {"/twice": "/go/0"}
OPEN_PATHS = ("/", *REDIRECTS)


class _Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        self.server.seen.add(self.path)
        self.send_response(302 if self.path in REDIRECTS else 200)
        self.send_header("Location", REDIRECTS.get(self.path, ""))
        self.send_header("Content-Type", "text/html")
        self.end_headers()
        if self.path == "/":
            self.wfile.write("".join(f'<script src="{url}"></script>' for url in (*CLOSED, "/open.js")).encode())

    def log_message(self, *_):
        pass


@contextmanager
def guarded_site():
    """Yield the cluster's ``design``, the ``port``, the paths to begin at (``entrances``), and those ``seen``."""
    design = build_design(cluster_file(LAYERS))
    with HTTPServer(("127.0.0.1", 0), _Handler) as server:
        server.seen = set()
        Thread(target=server.serve_forever, args=(0.01,)).start()
        try:
            entrances = (*OPEN_PATHS, "/admin/direct")
            yield SimpleNamespace(design=design, port=server.server_port, entrances=entrances, seen=server.seen)
        finally:
            server.shutdown()
