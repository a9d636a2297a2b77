"""Log lines of every host are found, whichever server is left."""

import json
import time
from base64 import b64encode

import pytest

from holdfast.host.waiting import holds_within
from tests.support.lab.cluster import LabCluster
from tests.support.lab.measurements import Measured

pytestmark = [pytest.mark.lab, pytest.mark.long]

ARRIVED_WITHIN_S = 20.0
COMPLETE_WITHIN_S = 90.0


@pytest.fixture
def logging(cluster: LabCluster) -> LabCluster:
    if "logs" not in cluster.design.spec.layers:
        # The tests of alerts leave their layer behind.
        metrics = "" if "metrics" in cluster.design.spec.layers else "\n  metrics: {hosts: [b, c]}"
        cluster.edit("  cache: {}", "  cache: {}\n  logs: {hosts: [b, c]}" + metrics)
        # The server is built from its source.
        cluster.holdfast("apply", "-y", timeout_s=900)
    return cluster


def found(cluster: LabCluster, word: str, *options: str) -> set[tuple[str, str]]:
    return {(each["host"], each["text"]) for each in cluster.data("logs", word, "-n", "1000", *options)["lines"]}


def until_found(cluster: LabCluster, word: str, lines: set[tuple[str, str]], within_s: float, *options: str) -> float:
    """Wait until just these lines are found; return how long that took, in seconds."""
    begun_s = time.monotonic()
    while (seen := found(cluster, word, *options)) != lines:
        assert time.monotonic() - begun_s < within_s, f"{len(seen)} lines, {len(lines)} were written"
        time.sleep(0.5)
    return time.monotonic() - begun_s


def write(cluster: LabCluster, word: str, number: int) -> set[tuple[str, str]]:
    """Have every host write lines; return them."""
    for host in cluster.hosts:
        cluster.inside(host, "sh", "-c", f"seq -f '{word} %g' {number} | systemd-cat -t trial")
    return {(host, f"{word} {each}") for host in cluster.hosts for each in range(1, number + 1)}


def test_a_long_line_is_found_whole_or_says_that_it_was_cut(logging: LabCluster) -> None:
    for size in (100_000, 400_000):
        line = f"printf 'begin{size} %0{size}d end{size}' 0 | systemd-cat -t trial"
        logging.inside("a", "sh", "-c", line)
        begun_s = time.monotonic()
        while not (lines := found(logging, f"begin{size}")):
            assert time.monotonic() - begun_s < ARRIVED_WITHIN_S
            time.sleep(0.5)
        ((_, text),) = lines
        assert text.endswith(f" end{size}" if size < 300_000 else " bytes)")


RECEIVER = """
from http.server import BaseHTTPRequestHandler, HTTPServer
class Push(BaseHTTPRequestHandler):
    def do_POST(self):
        with open("/run/pushes", "ab") as file:
            file.write(self.headers["Authorization"].encode() + self.rfile.read(int(self.headers["Content-Length"])))
        self.send_response(204)
        self.end_headers()
HTTPServer(("127.0.0.1", 3100), Push).serve_forever()
"""


def test_lines_are_forwarded_and_an_application_is_scraped_under_systemd(logging: LabCluster) -> None:
    """What a rig cannot show: the units' sandboxes, the firewall, and an apply while the destination is dead."""
    before = logging.file.read_text()
    (logging.file.parent / "loki.key").write_text("open sesame\n")
    destination = "{kind: loki, url: 'http://127.0.0.1:3100/loki/api/v1/push', user: shop, password: loki.key}"
    logging.edit("logs: {hosts: [b, c]", f"logs: {{forward: {{far: {destination}}}, hosts: [b, c]")
    logging.edit("command: python3 -m shop,", "command: python3 -m shop, metrics: /api/products,")
    try:
        logging.holdfast("apply", "-y", timeout_s=600)
        write(logging, "wren", 1)

        def warned_hosts() -> set[str]:
            members = logging.data("status", expect=None)["members"]
            return {member["host"] for member in members if "EXPORT_FAILING" in member["warnings"]}

        assert holds_within(lambda: warned_hosts() == set(logging.hosts), 60, 2)
        logging.inside("a", "systemd-run", "--collect", "--unit=receiver", "python3", "-c", RECEIVER)
        assert holds_within(lambda: "wren 1" in logging.inside("a", "cat", "/run/pushes", check=False), 120, 2)
        assert logging.inside("a", "cat", "/run/pushes").startswith(
            f"Basic {b64encode(b'shop:open sesame').decode()}"
        )

        targets_file = "/var/lib/prometheus-targets/applications.json"
        assert holds_within(lambda: "app:app" in logging.inside("b", "cat", targets_file, check=False), 90, 2)
        curl = ("curl", "--silent", "--insecure", "--output", "/dev/null", "--write-out", "%{http_code}")
        identity = ("--cert", "/etc/prometheus/tls/client.crt", "--key", "/etc/prometheus/tls/client.key")
        for target in json.loads(logging.inside("b", "cat", targets_file)):
            assert logging.inside("b", *curl, *identity, f"https://{target['targets'][0]}/app/app") == "200"
        assert logging.inside("b", *curl, f"https://{logging.vip}/api/products") == "404"
    finally:
        logging.inside("a", "systemctl", "stop", "receiver", check=False)
        logging.file.write_text(before)
        logging.holdfast("apply", "-y", timeout_s=600)


def test_a_server_that_lost_all_lines_is_complete_again(logging: LabCluster, measured: Measured) -> None:
    lines = write(logging, "sparrow", 50)
    measured("lines of all hosts were found after (s)", until_found(logging, "sparrow", lines, ARRIVED_WITHIN_S))
    logging.inside("b", "sh", "-c", "systemctl stop victorialogs; rm -rf /var/lib/victorialogs/*")
    # Nobody notices: the other one has everything.
    later = write(logging, "swallow", 50)
    until_found(logging, "swallow", later, ARRIVED_WITHIN_S)
    assert found(logging, "sparrow") == lines
    logging.inside("b", "systemctl", "start", "victorialogs")
    begun_s = time.monotonic()
    alone = ("--without", "a", "--without", "c")
    until_found(logging, "swallow", later, COMPLETE_WITHIN_S, *alone)
    while found(logging, "sparrow", *alone) != lines:
        assert time.monotonic() - begun_s < COMPLETE_WITHIN_S
        # It fetches only what is 15 s older than a host's newest line, and a host at rest may write none.
        write(logging, "finch", 1)
        # By itself it begins every five minutes.
        logging.inside("b", "systemctl", "start", "victorialogs-upkeep")
        # systemd starts nothing more than five times in ten seconds.
        time.sleep(3)
    measured("an emptied log server was complete after (s)", time.monotonic() - begun_s)
