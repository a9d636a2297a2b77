"""Applications without retry code lose no GET when a database or a cache changes its leader."""

import http.client
import ssl
import time
import uuid
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.support.lab.cluster import own_cluster

pytestmark = [pytest.mark.lab, pytest.mark.long]

NETWORK = "10.90.48"
# The edge host has no application, so it learns of a change only from the other hosts.
SPEC = f"""\
name: leaders
hosts: {{a: {NETWORK}.11, b: {NETWORK}.12, c: {NETWORK}.13, d: {NETWORK}.14}}
layers:
  edge: {{hosts: [d]}}
  backup: false
  database: {{hosts: [a, b, c]}}
  cache: {{hosts: [a, b, c]}}
  app: {{hosts: [a, b, c], source: plain, command: python3 plain.py, domains: [app.test],
        packages: [python3-psycopg, python3-redis]}}
  exits: {{kind: app, hosts: [a, b, c], source: plain, command: python3 plain.py exit, domains: [exits.test],
          packages: [python3-psycopg, python3-redis], cache: none}}
"""
# It keeps its connections. When one is lost, it answers 500 as Django does, or exits as Node does.
PLAIN = """
import os, sys, psycopg, redis
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
idle = []
def connect():
    url = os.environ.get("CACHE_URL")
    cache = url and redis.Redis.from_url(url)
    return psycopg.connect(os.environ["DATABASE_URL"], autocommit=True), cache
def work():
    try:
        database, cache = idle.pop()
    except IndexError:
        database, cache = connect()
    database.execute("SELECT 1")
    if cache:
        cache.incr("visits")
    idle.append((database, cache))
class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        status = 200
        if self.path.startswith(("/broken", "/crash")):
            # In one piece: the threads would mix their lines.
            os.write(1, f"received {self.path}\\n".encode())
            status = 500
        elif self.path != "/healthz":
            try:
                work()
            except Exception as error:
                os.write(1, f"failed with {error!r:.150}\\n".encode())
                if "exit" in sys.argv:
                    os._exit(1)
                status = 500
        if not self.path.startswith("/crash"):
            self.send_response(status)
            self.end_headers()
    do_POST = do_GET
    def log_message(self, *_):
        pass
ThreadingHTTPServer((os.environ["HOST"], int(os.environ["PORT"])), Handler).serve_forever()
"""
AFTERMATH_S = 30
TLS = ssl._create_unverified_context()


def write_source(folder):
    (folder / "plain").mkdir(exist_ok=True)
    (folder / "plain/plain.py").write_text(PLAIN)


def ask(app, path="/", method="GET"):
    """Return the status, and the time taken (s)."""
    link, begun = http.client.HTTPSConnection(f"{NETWORK}.14", context=TLS, timeout=40), time.monotonic()
    try:
        link.request(method, path, headers={"Host": f"{app}.test"})
        return link.getresponse().status, time.monotonic() - begun
    finally:
        link.close()


def visit_during(event, after_s, method="GET"):
    """Return what visitors of both applications get while ``event`` runs, and for ``after_s`` more."""
    with ThreadPoolExecutor(200) as pool:
        # These replace the connections that an earlier test has broken, too long ago for a repeat.
        list(pool.map(ask, ["app"] * 100))
        change = pool.submit(lambda: (time.sleep(2), event(), time.sleep(after_s)))
        visits = []
        while not change.done():
            visits += (pool.submit(ask, app, "/", method) for app in ("app", "exits"))
            time.sleep(0.1)
        change.result()
    return [visit.result() for visit in visits]


def deliveries(site, kind, method="GET", count=1):
    path = f"/{kind}/{uuid.uuid4().hex}"
    with ThreadPoolExecutor(20) as pool:
        statuses = {status for status, _ in pool.map(lambda _: ask("app", path, method), range(count))}
    assert statuses == {500 if kind == "broken" else 502}
    journals = (site.inside(host, "sh", "-c", "journalctl --sync; journalctl --since=-2min") for host in "abc")
    return sum(journal.count(f"received {path}") for journal in journals)


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    with own_cluster(tmp_path_factory, "leaders", SPEC, write_source=write_source) as made:
        made.holdfast("apply", "-y", timeout_s=500)
        made.ready()
        yield made


def test_without_a_change_errors_are_not_repeated_even_after_a_reload(site):
    time.sleep(AFTERMATH_S)
    for host in "abc":
        site.inside(host, "systemctl", "reload", "haproxy")
    assert (deliveries(site, "broken", count=30), deliveries(site, "crash")) == (30, 2)


@pytest.mark.parametrize("layer", ["database", "cache"])
def test_a_switchover_fails_no_get(site, layer, measured):
    site.ready()
    results = visit_during(lambda: site.holdfast("switchover", "--layer", layer, "-y"), after_s=2)
    slowest_s = max(seconds for _, seconds in results)
    measured(f"slowest GET in a switchover of the {layer} (s)", f"{slowest_s:.1f}")
    assert {status for status, _ in results} == {200}
    with measured.in_time():
        assert slowest_s <= 3


def test_a_switchover_of_the_cache_fails_no_post_of_a_client_that_reconnects(site):
    site.ready()
    results = visit_during(lambda: site.holdfast("switchover", "--layer", "cache", "-y"), after_s=2, method="POST")
    assert {status for status, _ in results} == {200}


def test_a_post_that_is_connecting_while_all_servers_fail_their_checks_waits_for_them(site):
    """A pause holds up the checks of all servers, and a busy host is slow with its handshakes."""
    site.ready()

    def stall(host):
        script = 'systemctl kill -s STOP "$@"; sleep 2; systemctl kill -s CONT "$@"'
        site.inside(host, "sh", "-c", script, "stall", "app", "tlsproxy")

    with ThreadPoolExecutor() as pool:
        results = visit_during(lambda: list(pool.map(stall, "abc")), after_s=2, method="POST")
    assert {status for status, _ in results} == {200}


def test_repeats_are_bounded(site):
    site.ready()
    time.sleep(10)
    site.holdfast("switchover", "--layer", "cache", "-y")
    assert (deliveries(site, "broken"), deliveries(site, "crash")) == (7, 4)
    assert (deliveries(site, "broken", "POST"), deliveries(site, "crash", "POST")) == (1, 1)
    # A hundred failed repeats, and those that were under way.
    assert deliveries(site, "broken", count=200) <= 200 + 140


def test_a_power_cut_fails_no_get(site):
    # The former test has used up the application's repeats.
    time.sleep(AFTERMATH_S)
    site.ready()
    leader = site.leader("postgres")
    results = visit_during(lambda: site.power("off", leader), after_s=15)
    for host in set("abcd") - {leader}:
        print(
            site.inside(host, "journalctl", "--since=-30s", "--output=short-precise", "--unit=app*", "--unit=haproxy")
        )
    print(site.inside("d", "tail", "--lines=400", "/var/log/nginx/access.log"))
    assert {status for status, _ in results} == {200}
