"""Real Prometheus scrapes an application through real HAProxy, and sends to Debian's VictoriaMetrics."""

import json
import os
import shlex
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from holdfast.core.contract.member import Member
from holdfast.core.contract.probes import Reading, State, reading_of
from holdfast.core.contract.warnings import Code
from holdfast.engines.metrics.prometheus.probes import probes
from holdfast.engines.metrics.prometheus.service.members import ACTIVE_TARGETS, ALL_TARGETS, select_targets
from holdfast.host.waiting import holds_within
from tests.support.exports import exporting_design, exporting_rig, request_json, start_gateway
from tests.support.rig import Rig

pytestmark = [pytest.mark.long, pytest.mark.skipif(os.geteuid() != 0, reason="a rig needs root")]

OUTAGE_S = 300
TLS = "/etc/prometheus/tls"
IDENTITY = ("--cacert", f"{TLS}/ca.crt", "--cert", f"{TLS}/client.crt", "--key", f"{TLS}/client.key")
FAR_QUERY = "http://127.0.0.1:8428/api/v1/query"
# As strict as Django with ALLOWED_HOSTS and SECURE_SSL_REDIRECT. Each scrape puts a new number in place of NOW.
APPLICATION = """
import time
from http.server import BaseHTTPRequestHandler, HTTPServer
class Page(BaseHTTPRequestHandler):
    def do_GET(self):
        is_welcome = (self.headers["Host"], self.headers["X-Forwarded-Proto"]) == ("shop.example.org", "https")
        self.send_response(200 if is_welcome else 400)
        self.end_headers()
        if self.path == "/metrics":
            self.wfile.write(open("/far/metrics").read().replace("NOW", str(time.time())).encode())
    def log_message(self, *_):
        pass
HTTPServer(("10.5.0.1", 8000), Page).serve_forever()
"""
FORGED = 'holdfast_member_fact{fact="being patched",host="b",job="host"} 1\nup 0\n'


@pytest.fixture
def rig(tmp_path: Path) -> Iterator[Rig]:
    with exporting_rig(tmp_path, "haproxy", "nginx", "prometheus") as rig:
        rig.write("/far/metrics", f"orders_total 7\n{FORGED}")
        rig.run("mkdir", "-p", "/run/haproxy", "/run/holdfast-edge", "/var/lib/haproxy/edge")
        rig.start("application", "python3", "-c", APPLICATION)
        rig.start("haproxy", "haproxy", "-db", "-f", "/etc/haproxy/haproxy.cfg")
        yield rig


def start_prometheus(rig: Rig) -> None:
    rig.run("promtool", "check", "config", "/etc/prometheus/prometheus.yml")
    rig.write(ACTIVE_TARGETS, rig.read(ALL_TARGETS))
    (setting,) = shlex.split(rig.read("/etc/default/prometheus"), comments=True)
    as_user = ("setpriv", "--reuid=prometheus", "--regid=prometheus", "--clear-groups")
    rig.start("prometheus", *as_user, "prometheus", *setting.removeprefix("ARGS=").split())


def query(rig: Rig, expression: str, url: str = "https://a:9090/api/v1/query") -> list[dict]:
    answer = request_json(rig, url, *IDENTITY, "--data-urlencode", f"query={expression}")
    return answer.get("data", {}).get("result", [])


def read_probe(rig: Rig) -> Reading:
    context = exporting_design().contexts[Member("prometheus", "a")]
    (probe,) = (probe for probe in probes(context) if probe.name == "exports")
    body, _, status = rig.run(
        "curl", *IDENTITY, "-w", "\n%{http_code}", probe.collect.options["url"]
    ).stdout.rpartition("\n")
    return reading_of(probe, {"status": int(status), "body": body})


def test_metrics_arrive_also_those_of_an_outage(rig: Rig) -> None:
    store = ("victoria-metrics", "-httpListenAddr=127.0.0.1:8428", "-storageDataPath=/far/data")
    rig.start("store", *store)
    start_gateway(rig)
    start_prometheus(rig)
    assert holds_within(lambda: bool(query(rig, "orders_total", FAR_QUERY)), 240, 3)
    (orders,) = query(rig, "orders_total", FAR_QUERY)
    labels = {"job": "app:app", "host": "a", "cluster": "shop", "__replica__": "a"}
    assert (labels.items() <= orders["metric"].items(), orders["value"][1]) == (True, "7")
    assert query(rig, 'haproxy_process_uptime_seconds{cluster="shop"}', FAR_QUERY)
    assert not query(rig, "holdfast_member_fact")
    assert query(rig, 'application_holdfast_member_fact{host="a",job="app:app"}')
    assert read_probe(rig) == Reading(State.OK)

    rig.stop("store")
    time.sleep(OUTAGE_S)
    reading = read_probe(rig)
    assert reading.state is State.OK
    assert "metrics wait for central" in reading.warnings[Code.EXPORT_FAILING]
    samples = f'count_over_time(up{{job="haproxy"}}[1h] @ {int(time.time())})'
    rig.start("store", *store)
    (here,) = query(rig, samples)
    assert int(here["value"][1]) >= OUTAGE_S / 15

    def arrived() -> list[str]:
        return [series["value"][1] for series in query(rig, samples, f"{FAR_QUERY}?nocache=1")]

    assert holds_within(lambda: arrived() == [here["value"][1]], 180, 3), (arrived(), here)
    assert holds_within(lambda: read_probe(rig) == Reading(State.OK), 90, 3), read_probe(rig)


def test_too_many_series_are_refused_and_ever_new_ones_pause_the_scraping(rig: Rig) -> None:
    rig.write("/far/metrics", "".join(f'visits{{user="{number}"}} 1\n' for number in range(5001)))
    start_prometheus(rig)
    assert holds_within(lambda: bool(query(rig, "up")), 60, 2)
    assert holds_within(lambda: "too many" in read_probe(rig).warnings.get(Code.SCRAPE_FAILING, ""), 180, 5)
    assert not query(rig, "application_visits")
    targets = json.loads(rig.read(ALL_TARGETS))
    assert select_targets(targets, [read_probe(rig)]) == targets
    # Even a refused scrape leaves its series in memory.
    rig.write("/far/metrics", "".join(f'visits{{user="{number}-NOW"}} 1\n' for number in range(5001)))
    assert holds_within(lambda: not select_targets(targets, [read_probe(rig)]), 300, 5), read_probe(rig)
    rig.write(ACTIVE_TARGETS, "[]")
    assert holds_within(lambda: not query(rig, 'up{job="app:app"}'), 120, 5)


def test_visitors_do_not_get_the_metrics(rig: Rig) -> None:
    rig.start("nginx", "nginx", "-g", "daemon off;")

    def status_of(path: str) -> str:
        options = ("--silent", "--insecure", "--output", "/dev/null", "--write-out", "%{http_code}")
        options += ("--connect-to", "::10.5.0.1:", "--request-target", path)
        return rig.run("curl", *options, "https://shop.example.org/", check=False).stdout

    assert holds_within(lambda: status_of("/") == "200", 60, 1)
    assert [status_of(path) for path in ("/metrics-of-success", "/blog/metrics", "/?a=/metrics")] == ["200"] * 3
    spellings = ("/metrics", "/metrics/", "/metrics?a", "/METRICS", "//metrics", "/%6detrics", "/a/../metrics")
    spellings += ("/metrics;a", "/metrics.json", "/index.php/metrics", "https://shop.example.org/metrics")
    assert {path: status_of(path) for path in spellings} == dict.fromkeys(spellings, "404")
    ((target,),) = (entry["targets"] for entry in json.loads(rig.read(ALL_TARGETS)))
    assert "orders_total" in rig.run("curl", *IDENTITY, f"https://{target}/app/app").stdout
    assert rig.run("curl", "--insecure", f"https://{target}/app/app", check=False).returncode
