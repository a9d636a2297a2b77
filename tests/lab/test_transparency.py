"""An application behaves behind the edge as it does without it, except as docs/reference/http.md says."""

import gzip
import hashlib
import json
import subprocess
import time
import uuid
from base64 import b64decode
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, replace

import pytest

from holdfast.core.contract.kinds import EDGE_CACHE_PROGRAM
from holdfast.core.contract.member import Member
from holdfast.engines.app.spec import port_of
from holdfast.engines.edge.nginx.build import drain_host
from tests.support.http_cases import CASES, HTML, JSON, PUBLIC, STRONG, TEXT, Case, answering, asking
from tests.support.lab.cluster import own_cluster

pytestmark = [pytest.mark.lab, pytest.mark.long]

NETWORK = "10.90.41"
EDGES = (f"{NETWORK}.11", f"{NETWORK}.12")
SPEC = f"""\
name: transparent
hosts: {{a: {NETWORK}.11, b: {NETWORK}.12, c: {NETWORK}.13}}
layers:
  edge: {{hosts: [a, b], vip: {NETWORK}.100}}
  backup: false
  app: {{source: reflector, command: python3 reflector.py, domains: [app.test]}}
  paged: {{kind: app, hosts: [a], source: paged, command: python3 reflector.py, domains: [paged.test],
          page_cache_s: 600}}
  php: {{kind: app, hosts: [a, b], source: reflector-php, php: ., domains: [php.test]}}
  box: {{kind: app, hosts: [a], source: box, image: Containerfile, domains: [box.test]}}
"""
APPLICATIONS = ("app", "php", "box")
PYTHON_FILES = """
python=$(realpath /usr/bin/python3)
libraries=$(ldd "$python" | grep -o '/[^ ]*')
tar --create --dereference --exclude=__pycache__ --exclude='config-*' /usr/bin/python3 /usr/lib/python3.* $libraries
"""
# Runs on a server, where root may reach applications directly. Prints each response, and when its pieces came.
CLIENT = """
import base64, json, os, subprocess, sys, tempfile, time
def ask(argv, body_bytes):
    with tempfile.NamedTemporaryFile() as body, tempfile.NamedTemporaryFile() as head:
        body.write(b"b" * (body_bytes or 0))
        body.flush()
        sending = () if body_bytes is None else ("--data-binary", "@" + body.name)
        options = ("-sSkgN", "--path-as-is", "--max-time", "20", "--dump-header", head.name, *sending)
        pieces, begun = [], time.monotonic()
        with subprocess.Popen(("curl", *options, *argv), stdout=subprocess.PIPE) as curl:
            while piece := os.read(curl.stdout.fileno(), 2**20):
                pieces.append((time.monotonic() - begun, piece))
        content = base64.b64encode(b"".join(piece for _, piece in pieces)).decode()
        return head.read().decode("latin-1"), content, [at for at, _ in pieces]
json.dump([ask(*request) for request in json.load(sys.stdin)], sys.stdout)
"""
OF_ONE_CONNECTION = {"connection", "keep-alive", "transfer-encoding", "expect", "content-length"}
SET_BY_THE_EDGE = {"x-forwarded-for", "x-forwarded-host", "x-forwarded-proto", "x-real-ip", "x-request-id"}


@dataclass(frozen=True)
class Response:
    status: int
    headers: dict
    body: bytes
    arrivals_s: list

    @classmethod
    def parse(cls, head, content, arrivals_s):
        first, *lines = head.strip().split("\r\n\r\n")[-1].split("\r\n")
        headers = {}
        for name, _, value in (line.partition(":") for line in lines):
            if not value.strip().startswith("holdfast_pass="):
                headers.setdefault(name.lower(), []).append(value.strip())
        return cls(int(first.split()[1]) if first else 0, headers, b64decode(content), arrivals_s)

    def header(self, name):
        return ", ".join(self.headers.get(name, ()))

    @property
    def content(self):
        return gzip.decompress(self.body) if self.header("content-encoding") == "gzip" else self.body

    @property
    def saw(self):
        return json.loads(b64decode(self.header("x-saw")) or "{}")


def ask(site, app, cases, *, client="browser", way=EDGES[0], salt=""):
    """Send the cases to an edge host's address; or, if ``way`` is None, to the application's server on a."""
    requests = []
    for number, case in enumerate(cases):
        headers = [f"Host: {app}.test", "Accept-Encoding: gzip", *case.headers]
        if client == "browser":
            accept = "text/html" if case.destination == "document" else "*/*"
            headers += (f"Accept: {accept}", f"Sec-Fetch-Dest: {case.destination}", "Sec-Fetch-Mode: no-cors")
        origin = f"https://{way}" if way else f"http://{EDGES[0]}:{port_of(site.design.spec.layers[app])}"
        argv = ["--http2" if client == "browser" and way else "--http1.1"]
        argv += ("--head", "--output", "/dev/null") if case.method == "HEAD" else ("--request", case.method)
        argv += (word for header in headers for word in ("--header", header))
        requests.append(([*argv, origin + case.target(salt and f"{salt}{number}")], case.body_bytes))
    output = site.inside("a", "python3", "-c", CLIENT, stdin=json.dumps(requests), timeout_s=200)
    return [Response.parse(*each) for each in json.loads(output)]


def one(site, app, case, **options):
    return ask(site, app, [case], **options)[0]


def digest(text):
    return hashlib.md5(text.encode()).hexdigest()[:8]


def meaning(response, app, case, client):
    """Return all about an exchange but the documented differences."""
    saw = response.saw
    unseen = OF_ONE_CONNECTION | (SET_BY_THE_EDGE - {line.partition(":")[0].lower() for line in case.headers})
    if client == "browser" and case.destination not in ("document", "empty"):
        unseen |= {"accept-encoding"}
    if app == "php":
        # Without the edge, Apache drops these; and it cannot pass on a body of unknown length.
        unseen |= {"api-key", "x-trace"}
        saw.pop("body" if "Transfer-Encoding: chunked" in case.headers else "", None)
    found = {f"request {name}": value for name, value in saw.pop("headers", {}).items() if name not in unseen}
    unsaid = OF_ONE_CONNECTION | {"server", "date", "x-saw", "x-accel-expires"}
    found |= {name: values for name, values in response.headers.items() if name not in unsaid}
    if response.status == 204:
        found.pop("content-type", None)
    found["vary"] = set(response.header("vary").split(", ")) - {"Accept-Encoding", ""}
    return found | saw | {"status": response.status, "content": hashlib.md5(response.content).hexdigest()}


def differences(direct, edge, app, case, client):
    expected, found = meaning(direct, app, case, client), meaning(edge, app, case, client)
    if edge.header("content-encoding") == "gzip":
        is_asset = case.path.endswith((".css", ".js")) or (client == "browser" and case.destination != "empty")
        is_exact = "no-transform" in direct.header("cache-control") or "content-digest" in direct.headers
        if not is_exact:
            expected["content-encoding"] = ["gzip"]
            expected.pop("accept-ranges", None)
        if is_asset and direct.header("etag").startswith('"'):
            expected["etag"] = [f"W/{direct.header('etag')}"]
    return {
        name: (expected.get(name), found.get(name))
        for name in expected | found
        if expected.get(name) != found.get(name)
    }


def write_sources(folder):
    for name in ("reflector", "reflector-php"):
        (folder / name / "static").mkdir()
        (folder / name / "static/site.css").write_text("a { color: red }\n" * 500)
        (folder / name / "static/logo.svg").write_text("<svg></svg>\n" * 500)
    for name in ("app.js", "immutable.js", "old.4f2a.js", "leak.4f2a.js"):
        (folder / "reflector/static" / name).write_text("one")
    for name in ("box", "paged"):
        subprocess.run(("cp", "--recursive", folder / "reflector", folder / name), check=True)


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    sources = ("reflector", "reflector-php")
    with own_cluster(tmp_path_factory, "transparent", SPEC, *sources, write_source=write_sources) as made:
        (made.folder / "box/root").mkdir()
        python = subprocess.check_output(made.lab.shell_argv("a", ("sh", "-ec", PYTHON_FILES)))
        subprocess.run(("tar", "--extract", "--directory", made.folder / "box/root"), input=python, check=True)
        made.holdfast("apply", "-y", timeout_s=500)
        made.ready()
        yield made


@pytest.mark.parametrize("client", ["browser", "program"])
@pytest.mark.parametrize("app", APPLICATIONS)
def test_only_the_documented_differences(site, app, client):
    assert len(CASES) >= 100
    salt = uuid.uuid4().hex
    direct, edge = (ask(site, app, CASES, client=client, way=way, salt=salt) for way in (None, EDGES[0]))
    assert all(response.status for response in direct)
    assert sum(bool(response.saw) for response in edge) >= 100
    found = [
        f"{repr(case)[:250]}: {different}"
        for case, *responses in zip(CASES, direct, edge, strict=True)
        if (different := differences(*responses, app, case, client))
    ]
    assert not found, "\n".join(found)


@pytest.mark.parametrize("app", APPLICATIONS)
def test_odd_header_names_arrive_unless_they_look_like_the_edges_own(site, app):
    forged = ("X_Forwarded_For", "X-Forwarded_Proto", "X.Real.IP", "X_Original_URL", "Content_Length", "Odd@Name")
    case = asking("api_key: sesame", *(f"{name}: forged" for name in forged))
    headers = one(site, app, case, client="program").saw["headers"]
    assert headers["api-key" if app == "php" else "api_key"] == digest("sesame")
    assert headers["x-real-ip"] == digest(EDGES[0])
    assert digest("forged") not in headers.values()


@pytest.mark.parametrize("app", APPLICATIONS)
@pytest.mark.parametrize(("path", "destination"), [("/static/logo.svg", "image"), ("/static/site.css", "style")])
def test_every_host_knows_that_a_file_is_unchanged(site, app, path, destination):
    case = Case(path, destination=destination)
    first = one(site, app, case)
    assert first.header("content-encoding") == "gzip"
    validator = ("If-None-Match", "etag") if app == "php" else ("If-Modified-Since", "last-modified")
    again = replace(case, headers=(f"{validator[0]}: {first.header(validator[1])}",))
    assert {response.status for way in EDGES for response in ask(site, app, [again] * 12, way=way)} == {304}


@pytest.mark.parametrize("app", APPLICATIONS)
def test_validators_survive_compression(site, app):
    page, item = answering(HTML, STRONG), answering(JSON, STRONG, destination="empty")
    first = one(site, app, page)
    assert (first.header("content-encoding"), first.header("etag")) == ("gzip", 'W/"v1"')
    for etag, status in (('W/"v1"', 304), ('W/"v0"', 200)):
        assert one(site, app, replace(page, headers=(f"If-None-Match: {etag}",))).status == status
    change = replace(item, method="PUT", body_bytes=1, headers=(f"If-Match: {one(site, app, item).header('etag')}",))
    assert one(site, app, change).status == 200
    assert one(site, app, answering(JSON, destination="empty")).header("content-encoding") == "gzip"


@pytest.mark.parametrize("app", APPLICATIONS)
def test_each_piece_of_a_stream_comes_at_once(site, app):
    kinds = {"empty": "text/event-stream", "document": "text/html", "image": "multipart/x-mixed-replace; boundary=a"}
    cases = [
        Case(answer={"headers": [("Content-Type", kind)], "pieces": [0, 1, 1]}, destination=destination)
        for destination, kind in kinds.items()
    ]
    for response in ask(site, app, cases):
        assert {int(at_s + 0.2) for at_s in response.arrivals_s} == {0, 1, 2}, response


@pytest.mark.parametrize(
    ("app", "method", "destination", "answer", "status", "deliveries"),
    [
        *(("app", "GET", each, {"crash": 1}, 502, 2) for each in ("document", "empty", "script", "image")),
        ("paged", "GET", "document", {"crash": 1}, 502, 2),
        *(("app", each, "empty", {"crash": 1}, 502, 1) for each in ("POST", "PUT", "DELETE", "MOVE")),
        *(("app", "GET", each, {"status": 404}, 404, 1) for each in ("document", "empty", "image")),
        *(("app", "GET", each, {"status": 502}, 502, 1) for each in ("document", "empty", "image")),
    ],
)
def test_a_request_is_repeated_once_at_most(site, app, method, destination, answer, status, deliveries):
    mark = uuid.uuid4().hex
    assert (
        one(site, app, Case(method=method, destination=destination, answer=answer | {"mark": mark})).status == status
    )
    journals = (site.inside(host, "sh", "-c", "journalctl --sync; journalctl --since=-1min") for host in site.hosts)
    assert sum(journal.count(f"received {mark}") for journal in journals) == deliveries


def test_an_unknown_header_cannot_poison_the_cache(site):
    for destination in ("script", "image"):
        case = Case(answer={"headers": [TEXT, PUBLIC], "clock": 1, "for": destination}, destination=destination)
        stranger, first, second = ask(site, "app", [replace(case, headers=("X-Any: evil",)), case, case])
        assert stranger.saw["headers"]["x-any"] == digest("evil")
        assert stranger.content != first.content == second.content


def test_a_forced_reload_renews_the_copy(site):
    case = Case(answer={"headers": [TEXT, PUBLIC], "clock": "reload"}, destination="image")
    reload, private = (replace(case, headers=(f"Cache-Control: {each}",)) for each in ("no-cache", "no-store"))
    first, reloaded, unkept, last = (each.content for each in ask(site, "app", [case, reload, private, case]))
    assert len({first, reloaded, unkept}) == 3
    assert last == reloaded


def test_a_release_ends_what_is_cached_but_open_tabs_keep_their_scripts(site):
    def script(name, *headers, way=EDGES[0]):
        return one(site, "app", Case(f"/static/{name}", headers=headers, destination="script"), way=way)

    def contents(*names):
        return {script(name, way=way).content for name in names for way in EDGES}

    assert contents("app.js", "immutable.js", "leak.4f2a.js") == {b"one"}
    # Only one edge host sees this file.
    old_time = script("old.4f2a.js").header("last-modified")
    for name in ("app.js", "immutable.js"):
        (site.folder / "reflector/static" / name).write_text("two")
    for name in ("old.4f2a.js", "leak.4f2a.js"):
        (site.folder / "reflector/static" / name).unlink()
    site.holdfast("release", "-y", "--app", "app")
    assert contents("app.js", "immutable.js") == {b"two"}
    assert contents("old.4f2a.js", "leak.4f2a.js") == {b"one"}
    assert script("old.4f2a.js", f"If-Modified-Since: {old_time}").status == 304
    assert script("old.4f2a.js", "Cache-Control: no-cache").content == b"one"

    assert "withdrawn: 2" in site.holdfast("app", "purge", "--app", "app", "/static/leak.4f2a.js").stderr
    assert {script("leak.4f2a.js", way=way).status for way in EDGES} == {404}
    assert contents("old.4f2a.js") == {b"one"}

    new_time = script("app.js").header("last-modified")
    site.holdfast("release", "rollback", "-y", "--app", "app")
    assert contents("app.js", "immutable.js") == {b"one"}
    assert {script("app.js", f"If-Modified-Since: {new_time}").status for _ in range(9)} == {200}


def test_a_copy_stands_in_only_if_no_way_leads_to_the_application(site):
    # Only a copy whose name has a hash outlasts `expire`.
    case = Case("/logo.4f2a.png", answer={"headers": [TEXT, PUBLIC], "clock": "stand-in"}, destination="image")
    old = one(site, "app", case).content
    site.inside("a", EDGE_CACHE_PROGRAM, "expire", "app")
    try:
        site.inside("a", "systemctl", "stop", "haproxy")
        assert one(site, "app", case).content != old
        assert (
            one(site, "app", Case(method="POST", body_bytes=100_000)).saw["body"]
            == hashlib.md5(b"b" * 100_000).hexdigest()
        )
        site.inside("b", "systemctl", "stop", "haproxy")
        revalidation = replace(case, headers=('If-None-Match: "other"',))
        assert [response.content for response in ask(site, "app", [case, revalidation])] == [old, old]
        assert one(site, "app", Case(destination="image")).status == 502
    finally:
        for host in "ab":
            site.inside(host, "systemctl", "start", "haproxy")
        site.ready()


def test_an_edge_host_that_leaves_service_waits_for_its_requests(site):
    drain = drain_host(site.design.contexts[Member("nginx", "a")])
    with ThreadPoolExecutor() as pool:
        slow = pool.submit(one, site, "app", Case(answer={"pieces": [0, 8]}))
        time.sleep(3)
        try:
            assert site.inside("a", *drain.drain_argv).strip() == ""
            assert slow.result(timeout=2).content == b"0123456789" * 2
        finally:
            site.inside("a", *drain.undrain_argv)


def test_a_release_or_a_purge_ends_cached_pages(site):
    def page():
        return one(site, "paged", Case(answer={"headers": [HTML], "clock": 1})).content

    first = page()
    assert page() == first
    site.holdfast("app", "purge", "--app", "app")
    assert page() == first, "that was another application"
    site.holdfast("app", "purge", "--app", "paged", "https://paged.test/")
    second = page()
    assert first != second == page()
    (site.folder / "paged/version").write_text(str(time.time()))
    site.holdfast("release", "-y", "--app", "paged")
    assert page() != second


def test_an_edge_host_that_boots_has_no_copies(site):
    case = Case(answer={"headers": [TEXT, PUBLIC], "clock": 1}, destination="script")
    before = one(site, "app", case, way=EDGES[1]).content
    assert one(site, "app", case, way=EDGES[1]).content == before
    site.inside("b", "sync")
    site.power("off", "b")
    assert "b may still have copies" in site.holdfast("app", "purge", "--app", "app", expect=None).stderr
    site.power("on", "b")
    site.ready()
    assert one(site, "app", case, way=EDGES[1]).content != before
