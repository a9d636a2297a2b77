"""Real nginx and HAProxy in a rig, in front of Express, Django, and PHP with Symfony's reader of requests."""

import http.client
import socket
import ssl
from base64 import b64encode
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from holdfast.core.contract.member import Member
from holdfast.core.contract.parts import Certificate, File
from holdfast.core.design.design import Design, make_design
from holdfast.engines.app.build import port_of
from holdfast.engines.edge.nginx.access import password_path
from holdfast.engines.edge.nginx.build import CONFIG
from holdfast.host.waiting import holds_within
from holdfast.state import authority
from tests.support.cluster_files import build_spec
from tests.support.rig import Rig, make_values, running_rig

PACKAGES = (
    *("apache2", "haproxy", "libapache2-mod-php", "libnginx-mod-http-js", "nginx", "node-express"),
    *("php-symfony-http-foundation", "python3-django", "gunicorn"),
)
ADDRESS = "10.5.0.1"
FRAMEWORKS = ("express", "django", "php")
# The applications have a page for every path of up to three of these words, and answer with its path.
WORDS = ("admin", "shop", "hook", "café")
# Each of these files has one login, whose name and password are the name of the file.
PASSWORD_FILES = ("team", "boss")
SPEC = """\
name: shop
hosts: {a: 10.5.0.1}
layers:
  edge: {trusted_proxies: [10.5.0.1], RULES}
  express: {kind: app, source: web, command: x, domains: [express.test, alias.test], metrics: /metrics}
  django: {kind: app, source: web, command: x, domains: [django.test]}
  php: {kind: app, source: web, command: x, domains: [php.test]}
  metrics: {}
"""
EXPRESS = """
const fs = require("fs"), app = require("express")();
app.get("/assets/:name", (request, response) => {
    const status = Number(fs.readFileSync("/web/status", "utf8"));
    response.status(status).set({"WWW-Authenticate": "Basic", "Location": "/login"});
    response.set("Cache-Control", "public, max-age=" + (request.query.age || 1));
    response.type("js").send(status == 200 ? "script" : "for one visitor");
});
app.get("/etag", (request, response) => {
    response.set("ETag", request.query.tag).type(request.query.type).end("text ".repeat(1000));
});
const router = (page, depth) => {
    const made = require("express").Router();
    for (const word of depth ? WORDS : []) made.use("/" + encodeURI(word), router(page + "/" + word, depth - 1));
    return made.use((request, response) => response.status(Number(request.query.status || 200)).send("page " + page));
};
app.use((request, response, next) => { response.set({"X-Frame-Options": "own", "Expires": "own"}); next(); });
app.use(router("", 3));
require("http").createServer({maxHeaderSize: 65536}, app).listen(process.argv[2]);
"""
DJANGO = """
import itertools
from django.conf import settings
from django.core.wsgi import get_wsgi_application
from django.http import HttpResponse
from django.urls import re_path
settings.configure(ROOT_URLCONF="site_on_django", ALLOWED_HOSTS=["*"], SECRET_KEY="unused")
pages = ["/".join(words) for depth in (3, 2, 1) for words in itertools.product(WORDS, repeat=depth)]
answer = lambda request, page: HttpResponse("page " + page)
urlpatterns = [re_path(f"^{page}(?:/|$)", answer, {"page": "/" + page}) for page in pages]
urlpatterns.append(re_path("", answer, {"page": ""}))
application = get_wsgi_application()
"""
# It routes as Laravel does. The same script is in the folder /shop, and under the name app.php.
PHP = """<?php
require "Symfony/Component/HttpFoundation/autoload.php";
$path = rawurldecode(Symfony\\Component\\HttpFoundation\\Request::createFromGlobals()->getPathInfo());
$page = substr(__DIR__, strlen("/web/php"));
foreach (array_slice(explode("/", trim($path, "/")), 0, 3) as $word) {
    if (!in_array($word, WORDS)) break;
    $page .= "/$word";
}
echo "page $page";
"""
APACHE = """
Listen PORT
LimitRequestLine 65536
DocumentRoot /web/php
AllowEncodedSlashes NoDecode
<Directory /web/php>
    Require all granted
    FallbackResource /index.php
</Directory>
<Directory /web/php/shop>
    FallbackResource /shop/index.php
</Directory>
"""


def login(name: str, password: str = "") -> dict[str, str]:
    return {"Authorization": "Basic " + b64encode(f"{name}:{password or name}".encode()).decode()}


def design_with(rules: str) -> Design:
    return make_design(build_spec(SPEC.replace("RULES", rules)))


@dataclass(frozen=True)
class Answer:
    status: int
    headers: http.client.HTTPMessage
    text: str


class Edge:
    """The rig's edge. This computer is a trusted proxy, so that it can speak for any visitor."""

    def __init__(self, rig: Rig) -> None:
        self.rig = rig
        self._rules: str | None = None
        self._socket: ssl.SSLSocket | None = None

    def use_rules(self, rules: str) -> None:
        """Restart nginx with these options, unless it has them already."""
        if rules == self._rules:
            return
        self._rules = rules
        parts = design_with(rules).parts[Member("nginx", "a")]
        self.rig.write(CONFIG, next(part.content for part in parts if isinstance(part, File) and part.path == CONFIG))
        self.disconnect()
        if "nginx" in self.rig.processes:
            self.rig.stop("nginx")
        self.rig.run("/usr/sbin/nginx", "-t")
        self.rig.start("nginx", "/usr/sbin/nginx", "-g", "daemon off;")
        assert holds_within(lambda: self.is_up("express"), 60, 0.05)

    def is_up(self, framework: str) -> bool:
        try:
            return self.ask(f"{framework}.test/").status < 500
        except OSError:
            return False

    def disconnect(self) -> None:
        if self._socket:
            self._socket.close()
        self._socket = None

    def ask(self, url: str, headers: dict[str, str] | None = None, address: str = "198.51.100.1") -> Answer:
        """Send a GET with the path exactly as it is written, on a connection that is kept open."""
        if not self._socket:
            with self.rig.network():
                plain_socket = socket.create_connection((ADDRESS, 443), 60)
            self._socket = ssl._create_unverified_context().wrap_socket(plain_socket)
        host, slash, path = url.partition("/")
        fields = {"Host": host, "X-Forwarded-For": address, **(headers or {})}
        lines = (f"GET {slash + path or '/'} HTTP/1.1", *(f"{name}: {value}" for name, value in fields.items()))
        self._socket.sendall("".join(f"{line}\r\n" for line in (*lines, "")).encode())
        with http.client.HTTPResponse(self._socket, method="GET") as response:
            response.begin()
            answer = Answer(response.status, response.headers, response.read().decode(errors="replace"))
        if response.will_close:
            self.disconnect()
        return answer

    def processor_s(self) -> float:
        """Return the processor time that nginx's workers have used."""
        master = self.rig.processes["nginx"].pid
        workers = Path(f"/proc/{master}/task/{master}/children").read_text().split()
        return sum(int(Path(f"/proc/{pid}/schedstat").read_text().split()[0]) for pid in workers) / 1e9


def _start_applications(rig: Rig, design: Design) -> None:
    ports = {name: str(port_of(design.spec.layers[name])) for name in FRAMEWORKS}
    scripts = {"express.js": EXPRESS, "site_on_django.py": DJANGO}
    scripts |= dict.fromkeys(("php/index.php", "php/app.php", "php/shop/index.php"), PHP)
    for name, text in scripts.items():
        rig.write(f"/web/{name}", text.replace("WORDS", str(list(WORDS))))
    rig.write("/etc/apache2/ports.conf", APACHE.replace("PORT", ports["php"]))
    rig.write("/etc/apache2/sites-enabled/000-default.conf", "")
    rig.start("express", "env", "NODE_PATH=/usr/share/nodejs", "node", "/web/express.js", ports["express"])
    # `init` makes gunicorn trust the edge in this way.
    gunicorn = ("gunicorn", "--forwarded-allow-ips=*", "--limit-request-line=0", "--threads=4", "--chdir=/web")
    rig.start("django", *gunicorn, f"--bind={ADDRESS}:{ports['django']}", "site_on_django")
    rig.start("php", "/usr/sbin/apache2ctl", "-DFOREGROUND")


@contextmanager
def running_edge(folder: Path) -> Iterator[Edge]:
    """Yield an edge without rules, whose applications answer."""
    design = design_with(f"passwords: {{/admin: {PASSWORD_FILES[0]}}}")
    root = authority.new_authority("shop", authority.now())
    own = authority.issue_certificate(root, Certificate("a", "a", dns=("a",)), authority.now())
    with running_rig(folder / "rig", design, PACKAGES) as rig:
        rig.run("mkdir", "-p", "/run/haproxy", "/run/holdfast-edge", "/var/lib/haproxy/edge", "/etc/nginx/tls")
        for component in ("haproxy", "nginx"):
            rig.install(design, Member(component, "a"), make_values(design, root, own))
        for name in PASSWORD_FILES:
            rig.write(password_path(name), f"{name}:{{PLAIN}}{name}\n")
        _start_applications(rig, design)
        rig.start("haproxy", "haproxy", "-db", "-f", "/etc/haproxy/haproxy.cfg")
        edge = Edge(rig)
        edge.use_rules("")
        assert holds_within(lambda: all(map(edge.is_up, FRAMEWORKS)), 60)
        try:
            yield edge
        finally:
            edge.disconnect()
