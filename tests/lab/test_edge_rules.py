"""Options at the edge: sticky sessions, static sites, and rules for redirects, access and headers."""

import http.client
import ssl
import subprocess
import time
from base64 import b64encode

import pytest

from holdfast.engines.edge.nginx.access import GUESSES_AT_ONCE
from holdfast.engines.edge.nginx.build import KEPT_PORT, LOCAL_NAME
from tests.support.lab.cluster import own_cluster

pytestmark = [pytest.mark.lab, pytest.mark.long]

NETWORK = "10.90.47"
EDGES = (f"{NETWORK}.11", f"{NETWORK}.12")
# This computer is a trusted proxy, so that it can speak for any visitor.
SPEC = f"""\
name: rules
hosts: {{a: {NETWORK}.11, b: {NETWORK}.12}}
layers:
  edge:
    vip: {NETWORK}.100
    trusted_proxies: [{NETWORK}.1]
    redirects:
      www.app.test: app.test
      app.test/old: /new
    passwords:
      app.test/admin: team.htpasswd
      app.test/admin/hook: false
      docs.test/guide/secret.html: team.htpasswd
    allow:
      app.test/office: [203.0.113.0/24, "2001:db8::/32"]
      app.test/office/hook: anybody
      closed.test: [203.0.113.7]
    headers:
      app.test: {{X-Frame-Options: DENY, X-Powered-By: "", X-Odd: 'a "b" \\n $host @@c@@;'}}
      app.test/embed: {{x-frame-options: SAMEORIGIN, Cache-Control: "max-age=5"}}
  backup: false
  app:
    source: tiny
    command: python3 tiny.py
    domains: [app.test, alias.test, closed.test]
    page_cache_s: 600
  chat: {{kind: app, source: tiny, command: python3 tiny.py, domains: [chat.test], sticky: true, page_cache_s: 600}}
  spa: {{kind: app, source: spa, static: dist, fallback: index.html, domains: [spa.test]}}
  docs: {{kind: app, source: docs, static: ., domains: [docs.test], path: /guide}}
"""
TINY = """
import os, time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(404 if "missing" in self.path else 200)
        self.send_header("Content-Type", "text/javascript" if self.path.endswith(".js") else "text/html")
        self.send_header("Cache-Control", "public, max-age=600" if self.path.endswith(".js") else "must-revalidate")
        self.send_header("X-Frame-Options", "own")
        self.send_header("X-Powered-By", "tiny")
        self.send_header("X-Host", os.environ["HOST"])
        self.send_header("X-Authorization", self.headers.get("Authorization", "none"))
        if self.path == "/login":
            self.send_header("Set-Cookie", "session=1")
        self.end_headers()
        self.wfile.write(b"%d" % time.time_ns())
    do_POST = do_GET
    def log_message(self, *_):
        pass
ThreadingHTTPServer((os.environ["HOST"], int(os.environ["PORT"])), Handler).serve_forever()
"""
FILES = {
    "tiny/tiny.py": TINY,
    "spa/dist/index.html": "shell one",
    "spa/dist/assets/one.4f2a.js": "script one",
    "spa/secret.txt": "not in dist",
    **{f"docs/{name}": name for name in ("index.html", "404.html", "about.html", "blog.html", "blog/first.html")},
    **{f"docs/{name}": name for name in ("api/index.html", "a b.txt", "secret.html", ".well-known/security.txt")},
    **{f"docs/{name}": name for name in (".htaccess", "api/.hidden", "config.php", "dump.sql")},
}
PAGE = {"Accept": "text/html", "Sec-Fetch-Dest": "document"}
SCRIPT = {"Accept": "*/*", "Sec-Fetch-Dest": "script"}
OFFICE = {"X-Forwarded-For": "203.0.113.7"}
TLS = ssl._create_unverified_context()


def login(password="sesame"):
    return {"Authorization": "Basic " + b64encode(f"anna:{password}".encode()).decode()}


def write_sources(folder):
    for name, text in FILES.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(text)
    hashed = subprocess.check_output(("openssl", "passwd", "-6", "sesame"), text=True)
    (folder / "team.htpasswd").write_text(f"anna:{hashed}")


def ask(url, headers=None, method="GET", way=EDGES[0], tls=True):
    host, slash, path = url.partition("/")
    link = http.client.HTTPSConnection(way, context=TLS, timeout=20) if tls else http.client.HTTPConnection(way)
    try:
        link.request(method, slash + path or "/", headers={"Host": host, **(headers or {})})
        response = link.getresponse()
        response.text = response.read().decode()
        return response
    finally:
        link.close()


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    with own_cluster(tmp_path_factory, "rules", SPEC, write_source=write_sources) as made:
        made.holdfast("apply", "-y", timeout_s=500)
        made.ready()
        yield made


def server_of(number, cookie="", way=EDGES[0]):
    headers = {"X-Forwarded-For": f"198.51.100.{number}", **({"Cookie": cookie} if cookie else {})}
    return ask("chat.test/socket.io/", headers, "POST", way).headers["X-Host"]


def test_a_visitor_without_cookies_stays_with_one_server_on_every_edge_host(site):
    servers = [{server_of(number, way=way) for way in EDGES * 2} for number in range(1, 17)]
    assert {len(each) for each in servers} == {1}
    assert set.union(*servers) == set(EDGES)


def test_a_session_keeps_its_server_when_the_address_changes(site):
    response = ask("chat.test/login", PAGE, "POST")
    session, pin, _ = response.headers.get_all("Set-Cookie")
    assert (session, pin.partition("; HttpOnly")[2]) == ("session=1", "; SameSite=None; Secure")
    assert {server_of(number, pin.partition(";")[0]) for number in range(20, 30)} == {response.headers["X-Host"]}


def test_sticky_sessions_leave_caches_alone(site):
    stale_pin = {"Cookie": "holdfast-server-chat=gone"}
    for path, headers in (("/page", PAGE), ("/app.js", SCRIPT)):
        responses = [ask(f"chat.test{path}", headers | cookie) for cookie in (stale_pin, {}, stale_pin)]
        assert len({(response.text, response.headers["Set-Cookie"]) for response in responses}) == 1
        assert not responses[0].headers["Set-Cookie"]
    assert ask("chat.test/data", stale_pin).headers["Set-Cookie"].startswith("holdfast-server-chat=chat.")


def test_a_visitor_who_was_moved_is_not_moved_back(site):
    number = next(number for number in range(40, 80) if server_of(number) == EDGES[1])
    mark = "/run/holdfast-edge/drained/chat.b"
    site.inside("a", "install", "-D", "/dev/null", mark)
    try:
        time.sleep(1)
        assert server_of(number) == server_of(90, "holdfast-server-chat=chat.b") == EDGES[0]
    finally:
        site.inside("a", "rm", mark)
    time.sleep(1)
    assert (server_of(number), server_of(90, "holdfast-server-chat=chat.b")) == EDGES


@pytest.mark.parametrize(
    ("url", "headers", "status", "text"),
    [
        *((f"spa.test{path}", PAGE, 200, "shell one") for path in ("/", "/users/a.b", "/assets", "/a%2Fb%3F?c")),
        ("spa.test/users/1", {}, 200, "shell one"),
        ("spa.test/assets/one.4f2a.js", SCRIPT, 200, "script one"),
        ("spa.test/assets/none.js", SCRIPT, 404, "Not Found"),
        ("spa.test/secret.txt", {}, 404, "Not Found"),
        ("docs.test/guide/", {}, 200, "index.html"),
        *((f"docs.test/guide/{path}", {}, 200, "about.html") for path in ("about", "about/", "about.html")),
        ("docs.test/guide/blog", {}, 200, "blog.html"),
        ("docs.test/guide/blog/first", {}, 200, "blog/first.html"),
        ("docs.test/guide/api/", {}, 200, "api/index.html"),
        ("docs.test/guide/a%20b.txt", {}, 200, "a b.txt"),
        ("docs.test/guide/.well-known/security.txt", {}, 200, "security.txt"),
        *(
            (f"docs.test/guide/{path}", PAGE, 404, "404.html")
            for path in ("none", "about/more", ".htaccess", "api/%2ehidden", "config.php", "config.php/", "dump.sql")
        ),
    ],
)
def test_a_static_site_finds_its_files(site, url, headers, status, text):
    response = ask(url, headers)
    assert response.status == status
    assert text in response.text


def test_a_static_site_says_what_may_be_kept_and_takes_no_form(site):
    page, script = ask("spa.test/users/app.js", PAGE), ask("spa.test/assets/one.4f2a.js", SCRIPT)
    assert (page.headers["Cache-Control"], page.headers["Content-Type"]) == ("no-cache", "text/html")
    assert script.headers["Cache-Control"] == "public, max-age=60"
    assert script.headers["Content-Type"].startswith("text/javascript")
    assert ask("spa.test/", method="POST").status == 405
    for path in ("/guide", "/guide/api"):
        assert ask(f"docs.test{path}").headers["Location"] == f"https://docs.test{path}/"


def test_redirects(site):
    for url, location in (("WWW.app.test./a?b", "https://app.test/a?b"), ("app.test/old", "https://app.test/new")):
        response = ask(url, method="POST")
        assert (response.status, response.headers["Location"]) == (308, location)


@pytest.mark.parametrize(("word", "refusal", "key"), [("admin", 401, login()), ("office", 403, OFFICE)])
def test_a_closed_path_has_no_other_spelling(site, word, refusal, key):
    for path in (f"/{word}", f"/{word.upper()}/a?b", f"/{word}.json", f"/index.php/{word}"):
        assert (path, ask(f"app.test{path}").status) == (path, refusal)
    assert [ask(f"app.test{path}").status for path in (f"/a/../{word}", f"/{word};{'.php;' * 3000}")] == [400, 414]
    assert ask(f"app.test/{word}/hook", method="POST").status == 200
    assert {ask(f"{name}/{word}").status for name in ("alias.test", "APP.test.", "app.test:443")} == {refusal}
    assert ask(f"app.test/{word}", {"X-Forwarded-Proto": "https"}, tls=False).status == refusal
    open_urls = (f"app.test/{word}s", f"app.test/a/{word}", f"app.test/?a=/../{word}", f"chat.test/{word}")
    assert {ask(url).status for url in open_urls} == {200}

    for path, headers in ((f"/{word}/page", PAGE), (f"/{word}/app.js", SCRIPT)):
        admitted = ask(f"app.test{path}", headers | key)
        assert (admitted.status, admitted.headers["X-Authorization"]) == (200, "none")
        assert "private" in admitted.headers.get_all("Cache-Control")
        assert ask(f"app.test{path}", headers).status == refusal


@pytest.mark.parametrize("target", ["https://closed.test", "https://closed.test?a", "https://CLOSED.test.:443/a"])
def test_a_whole_url_in_the_request_line_opens_no_site(site, target):
    request = ("-H", "Host: app.test", "--http1.1", "--request-target", target, f"https://{EDGES[0]}/")
    assert site.inside("b", "curl", "-sko/dev/null", "-w%{http_code}", *request) == "403"


def test_logins_and_addresses(site):
    assert ask("app.test/admin", login("wrong")).status == 401
    assert ask("app.test/api", {"Authorization": "Bearer own"}).headers["X-Authorization"] == "Bearer own"
    assert [ask("docs.test/guide/secret", key).status for key in ({}, login())] == [401, 200]
    assert ask("app.test/office", {"X-Forwarded-For": "2001:db8::1"}).status == 200
    assert [ask("closed.test/", key).status for key in ({}, OFFICE)] == [403, 200]
    forged = ("-H", "Host: closed.test", "-H", "X-Forwarded-For: 203.0.113.7", "-H", "X-Real-IP: 203.0.113.7")
    assert site.inside("b", "curl", "-sko/dev/null", "-w%{http_code}", *forged, f"https://{EDGES[0]}/") == "403"


def test_an_address_that_guesses_is_locked_out(site):
    guesser = {"X-Forwarded-For": "198.51.100.99"}
    statuses = [ask("app.test/admin", guesser | login(str(number))).status for number in range(GUESSES_AT_ONCE + 1)]
    assert statuses == [401] * GUESSES_AT_ONCE + [429]
    assert [ask("app.test/admin", visitor | login()).status for visitor in (guesser, OFFICE)] == [429, 200]


def test_only_nginx_gets_the_assets_that_another_edge_has_cached(site):
    assert ask("app.test/office/a.4f2a.js", SCRIPT | OFFICE).status == 200
    key = "X-Kept-As: hashed |app https://app.test/office/a.4f2a.js"

    def fetch(user, port, scheme="https"):
        curl = ("curl", "-sko/dev/null", "-m3", "-w%{http_code}", "-H", key, "-H", f"Host: {LOCAL_NAME}")
        return site.inside("b", "runuser", "-u", user, "--", *curl, f"{scheme}://{EDGES[0]}:{port}/kept", check=False)

    assert [fetch("www-data", KEPT_PORT), fetch("app-chat", KEPT_PORT)] == ["200", "000"]
    assert fetch("app-chat", 80, "http") != "200"


@pytest.mark.parametrize("headers", [{}, PAGE, SCRIPT])
def test_headers_replace_the_applications_also_in_copies(site, headers):
    for _ in range(2):
        response = ask("app.test/a.js" if headers is SCRIPT else "app.test/a", headers)
        assert response.headers.get_all("X-Frame-Options") == ["DENY"]
        assert response.headers["X-Odd"] == 'a "b" \\n $host @@c@@;'
        assert not [name for name in response.headers if name.lower().startswith(("x-powered", "x-holdfast"))]
        embedded = ask("app.test/embed/a", headers).headers
        assert (embedded.get_all("X-Frame-Options"), embedded.get_all("Cache-Control")) == (
            ["SAMEORIGIN"],
            ["max-age=5"],
        )
        other = ask("chat.test/a", headers).headers
        assert (other.get_all("X-Frame-Options"), other.get_all("Cache-Control")) == (["own"], ["must-revalidate"])
    assert ask("app.test/embed/missing", headers).headers.get_all("Cache-Control") == ["must-revalidate"]


def test_a_static_site_is_released_and_rolled_back(site):
    def texts(path, headers):
        return {ask(f"spa.test{path}", headers, way=way).text for way in EDGES * 3}

    # The other edge will have to ask this one for its copy.
    assert ask("spa.test/assets/one.4f2a.js", SCRIPT).text == "script one"
    (site.folder / "spa/dist/index.html").write_text("shell two")
    (site.folder / "spa/dist/assets/one.4f2a.js").unlink()
    site.holdfast("release", "-y", "--app", "spa")
    assert texts("/a", PAGE) == {"shell two"}
    assert texts("/assets/one.4f2a.js", SCRIPT) == {"script one"}, "for open tabs"
    site.holdfast("release", "rollback", "-y", "--app", "spa")
    assert texts("/a", PAGE) == {"shell one"}
