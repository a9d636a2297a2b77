"""Real syslog-ng and journald forward lines to a real OpenSearch and a real syslog server. Loki is only imitated."""

import json
import os
import re
import shutil
import signal
import subprocess
import tempfile
import time
from collections import Counter
from collections.abc import Iterator
from pathlib import Path

import pytest

from holdfast.core.contract.member import Member
from holdfast.core.contract.probes import Reading, State, reading_of
from holdfast.core.contract.warnings import Code
from holdfast.engines.logs.syslogng.probes import probes
from holdfast.engines.logs.victorialogs.service.upkeep import parse_timestamp
from holdfast.host.waiting import holds_within
from tests.support.exports import exporting_design, exporting_rig, request_json, start_gateway
from tests.support.rig import CACHE, Rig

pytestmark = [pytest.mark.long, pytest.mark.skipif(os.geteuid() != 0, reason="a rig needs root")]

OUTAGE_S, ARRIVED_WITHIN_S = 300, 600
ACCESS_LOG, INDEX = "/var/log/nginx/access.log", "http://127.0.0.1:9200/shop-logs"
ODD_LINES = ['trace "quoted" \\ $HOST `x` <b> ü', "trace same", "trace other", "trace same", "trace same"]
LOKI = """
from http.server import BaseHTTPRequestHandler, HTTPServer
class Push(BaseHTTPRequestHandler):
    def do_POST(self):
        assert (self.path, self.headers["X-Scope-OrgID"]) == ("/loki/api/v1/push", "team")
        with open("/far/pushes", "ab") as file:
            file.write(self.rfile.read(int(self.headers["Content-Length"])) + b"\\n")
        self.send_response(204)
        self.end_headers()
HTTPServer(("127.0.0.1", 3100), Push).serve_forever()
"""
REFUSING_INDEX = """
import os
from http.server import BaseHTTPRequestHandler, HTTPServer
class Create(BaseHTTPRequestHandler):
    def do_POST(self):
        document = self.rfile.read(int(self.headers["Content-Length"]))
        if is_open := os.path.exists("/far/documents"):
            with open("/far/documents", "ab") as file:
                file.write(document + b"\\n")
        self.send_response(201 if is_open else 400)
        self.end_headers()
HTTPServer(("127.0.0.1", 9200), Create).serve_forever()
"""
INTAKE = """
import gzip, ssl
from http.server import BaseHTTPRequestHandler, HTTPServer
class Intake(BaseHTTPRequestHandler):
    def do_POST(self):
        with open("/far/lines", "ab") as file:
            file.write(gzip.decompress(self.rfile.read(int(self.headers["Content-Length"]))) + b"\\n")
        self.send_response(204)
        self.end_headers()
server, tls = HTTPServer(("", 9429), Intake), ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
tls.load_cert_chain("/far/host.pem")
server.socket = tls.wrap_socket(server.socket, server_side=True)
server.serve_forever()
"""
TO_JOURNAL = """
import socket, sys
socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM).sendto(sys.stdin.buffer.read(), "/run/systemd/journal/socket")
"""
SYSLOG = """@version: 4.8
options { keep-hostname(yes); };
log {
    source {
        syslog(port(6514) transport(tls) tls(key-file("/far/host.pem") cert-file("/far/host.pem") peer-verify(no)));
    };
    destination { file("/far/lines" template("$HOST $PROGRAM $MESSAGE\\n")); };
};
"""


@pytest.fixture
def rig(tmp_path: Path) -> Iterator[Rig]:
    with exporting_rig(tmp_path, "syslogng") as rig:
        rig.write("/etc/machine-id", "0123456789abcdef0123456789abcdef\n")
        rig.write(ACCESS_LOG, "")
        rig.run("chmod", "644", ACCESS_LOG)
        rig.run("install", "-d", "-m", "2755", "-g", "systemd-journal", "/run/log/journal")
        rig.run("rm", "-rf", "/var/log/journal")
        # By default journald turns on the kernel's auditing, for the whole computer.
        rig.write("/etc/systemd/journald.conf", "[Journal]\nAudit=\nReadKMsg=no\n")
        rig.start(
            "journald", "setpriv", "--bounding-set=-audit_control,-audit_read", "/usr/lib/systemd/systemd-journald"
        )
        assert holds_within(lambda: not rig.run("systemd-cat", "echo", "up", check=False).returncode, 30, 0.5)
        rig.run("chgrp", "-R", "systemd-journal", "/run/log/journal")
        yield rig


@pytest.fixture
def opensearch_argv() -> Iterator[tuple[str, ...]]:
    """The command of conda-forge's OpenSearch, which refuses to run as root."""
    if not (prefix := CACHE / "opensearch").exists():
        subprocess.run(("micromamba", "create", "-qy", "-p", prefix, "-c", "conda-forge", "opensearch"), check=True)
    with tempfile.TemporaryDirectory() as folder:
        home = prefix / "libexec/opensearch"
        (home / "plugins").mkdir(exist_ok=True)
        shutil.copytree(home / "config", f"{folder}/config")
        options = Path(folder, "config/jvm.options")
        options.write_text(options.read_text().replace("logs/", f"{folder}/") + "\n-XX:TieredStopAtLevel=1\n")
        subprocess.run(("chown", "-R", "nobody", folder), check=True)
        yield (
            *("setpriv", "--reuid=nobody", "--regid=nogroup", "--clear-groups", "env"),
            *(f"OPENSEARCH_JAVA_HOME={prefix}/lib/jvm", f"OPENSEARCH_PATH_CONF={folder}/config"),
            *(f"{home}/bin/opensearch", f"-Epath.data={folder}/data", f"-Epath.logs={folder}/logs"),
            *("-Ediscovery.type=single-node", "-Ecluster.routing.allocation.disk.threshold_enabled=false"),
        )


def write_lines(rig: Rig, word: str, count: int = 20) -> list[str]:
    """Write lines into the journal and requests into the access log; return the messages that must arrive."""
    lines = [f"trace {word} {number}" for number in range(count)]
    rig.run("systemd-cat", "--identifier=trial", stdin="\n".join(lines) + "\n")
    request = {"at": f"{time.time():.3f}", "method": "GET", "status": "200", "seconds": "0.1", "client": "192.0.2.1"}
    requests = [request | {"host": "shop.example.org", "uri": f"/trace/{word}/{number}"} for number in range(count)]
    of_staging = request | {"host": "staging.example.org", "uri": "/trace/staging"}
    text = "".join(f"{json.dumps(fields)}\n" for fields in (of_staging, *requests))
    rig.run("tee", "--append", ACCESS_LOG, stdin=text)
    rig.run("logger", "--journald", stdin="MESSAGE=trace staging\nUNIT=app-staging_app.service\n")
    return lines + [f"GET shop.example.org{fields['uri']} 200 in 0.1 s for 192.0.2.1" for fields in requests]


def write_odd_lines(rig: Rig) -> list[str]:
    rig.run("systemd-cat", "--identifier=trial", stdin="\n".join(ODD_LINES) + "\n")
    rig.run("systemd-cat", "printf", "no UTF-8: \\377\\n")
    secrets = "trace postgresql://app:{0}@127.0.0.1/app DB_PASSWORD={0} {{'password': '{0}'}}"
    rig.run("systemd-cat", "--identifier=trial", stdin=secrets.format("hunter2") + "\n")
    return [*ODD_LINES, secrets.format("*")]


def read_probe(rig: Rig, name: str) -> Reading:
    context = exporting_design().contexts[Member("syslogng", "a")]
    (probe,) = (probe for probe in probes(context) if probe.name == f"forward.{name}")
    answer = {}
    for key, argv in probe.collect.options["outputs"].items():
        done = rig.run(*(re.sub(r"--unit=(.*)\.service", r"--identifier=\1", word) for word in argv), check=False)
        answer[key] = {"exit_code": done.returncode, "stdout": done.stdout, "stderr": done.stderr}
    return reading_of(probe, answer)


def warning_of(rig: Rig, name: str) -> str:
    return read_probe(rig, name).warnings.get(Code.EXPORT_FAILING, "")


def search(rig: Rig) -> list[dict]:
    answer = request_json(rig, f"{INDEX}/_search?size=10000&q=message:trace")
    return [hit["_source"] for hit in answer.get("hits", {}).get("hits", ())]


def assert_indexed(rig: Rig, messages: list[str]) -> None:
    count_url = f"{INDEX}/_count?q=message:trace"
    holds_within(lambda: request_json(rig, count_url).get("count", 0) >= len(messages), ARRIVED_WITHIN_S, 3)
    assert Counter(line["message"] for line in search(rig)) == Counter(messages)


def change_index(rig: Rig, **settings: object) -> None:
    assert request_json(rig, f"{INDEX}/_settings", "-X", "PUT", "--json", json.dumps(settings))["acknowledged"]


def test_opensearch_gets_each_line_once_whatever_happens(rig: Rig, opensearch_argv: tuple[str, ...]) -> None:
    unit = "syslogng-forward.search.service"
    rig.start("opensearch", *opensearch_argv, outside=True)
    assert holds_within(lambda: bool(request_json(rig, "http://127.0.0.1:9200/")), 900, 2)
    start_gateway(rig)
    rig.start_unit(unit)
    messages = write_lines(rig, "before") + write_odd_lines(rig)
    assert_indexed(rig, messages)
    (request,) = (line for line in search(rig) if "/trace/before/7 " in line["message"])
    assert (request["host"]["name"], request["holdfast"]["http"]["status"]) == ("a", "200")
    assert holds_within(lambda: read_probe(rig, "search") == Reading(State.OK), 10, 1)

    # A full disk makes an index read-only.
    change_index(rig, **{"index.blocks.write": True})
    messages += write_lines(rig, "blocked")
    assert holds_within(lambda: "403" in warning_of(rig, "search"), 60, 2), read_probe(rig, "search")
    change_index(rig, **{"index.blocks.write": False})
    assert_indexed(rig, messages)

    rig.stop("opensearch")
    rig.stop("gateway")
    # It starts slowly, and nobody reaches it without the gateway.
    rig.start("opensearch", *opensearch_argv, outside=True)
    for step in range(5):
        messages += write_lines(rig, f"down{step}", 200)
        time.sleep(OUTAGE_S / 5)
        assert "log lines wait" in warning_of(rig, "search")
        assert read_probe(rig, "search").state is State.OK
        rig.run("sh", "-c", 'mv "$0" "$0.1" && install -m 644 /dev/null "$0"', ACCESS_LOG)
        if step in (1, 3):
            time.sleep(3)
            rig.stop(unit, signal.SIGKILL if step == 1 else signal.SIGTERM)
            rig.start_unit(unit)
    start_gateway(rig)
    assert holds_within(lambda: bool(search(rig)), 900, 2)
    messages += write_lines(rig, "after")
    assert_indexed(rig, messages)
    assert holds_within(lambda: not warning_of(rig, "search"), 60, 2)

    # A power cut can take the line at which the sender had stopped. It then begins again with the first one.
    rig.stop(unit)
    rig.run("rm", "-r", "/var/lib/syslogng/forward.search.persist", "/var/lib/syslogng/forward.search")
    rig.start_unit(unit)
    messages += write_lines(rig, "again")
    assert_indexed(rig, messages)


def test_a_refused_line_is_tried_again_because_a_closed_index_answers_400_too(rig: Rig) -> None:
    rig.start("closed index", "python3", "-c", REFUSING_INDEX)
    start_gateway(rig)
    rig.start_unit("syslogng-forward.search.service")
    messages = write_lines(rig, "closed")
    assert holds_within(lambda: "400" in warning_of(rig, "search"), 60, 1), read_probe(rig, "search")
    time.sleep(15)
    rig.write("/far/documents", "")

    def stored() -> list[str]:
        return [json.loads(line)["message"] for line in rig.read("/far/documents").splitlines() if "trace" in line]

    holds_within(lambda: len(stored()) >= len(messages), 90, 1)
    assert sorted(stored()) == sorted(messages)


def test_loki_gets_lines_in_order_and_a_wrong_password_loses_none(rig: Rig) -> None:
    unit, login_file = "syslogng-forward.grafana.service", "/etc/syslogng/forward.grafana.password"
    login = rig.read(login_file)
    rig.write(login_file, "shop@example.org:wrong")
    rig.start("loki", "python3", "-c", LOKI)
    start_gateway(rig)
    rig.start_unit(unit)
    messages = write_lines(rig, "early") + write_odd_lines(rig)
    assert holds_within(lambda: "401" in warning_of(rig, "grafana"), 60, 1), read_probe(rig, "grafana")
    rig.stop(unit)
    rig.write(login_file, login)
    rig.start_unit(unit)

    def entries() -> list[tuple[int, str, dict]]:
        streams = [stream for push in rig.read("/far/pushes").splitlines() for stream in json.loads(push)["streams"]]
        found = [(int(at), text, stream["stream"]) for stream in streams for at, text in stream["values"]]
        return sorted((entry for entry in found if "trace" in entry[1]), key=lambda entry: entry[0])

    holds_within(lambda: len(entries()) >= len(messages), 60, 1)
    of_journal = [(at, text) for at, text, labels in entries() if "file" not in labels]
    assert [text for _, text in of_journal] == [text for text in messages if not text.startswith("GET")]
    assert len(dict(of_journal)) == len(of_journal), "Loki keeps only one of equal lines with the same time"
    assert all(abs(at / 1e9 - time.time()) < 600 and labels["host"] == "a" for at, _, labels in entries())
    requests = [json.loads(text)["message"] for _, text, labels in entries() if "file" in labels]
    assert sorted(requests) == sorted(text for text in messages if text.startswith("GET"))


def test_a_syslog_server_gets_what_was_written_before_it_started(rig: Rig) -> None:
    rig.start_unit("syslogng-forward.archive.service")
    messages = write_lines(rig, "early") + write_odd_lines(rig)
    assert holds_within(lambda: "refused" in warning_of(rig, "archive"), 60, 1), read_probe(rig, "archive")
    rig.write("/far/syslog.conf", SYSLOG)
    rig.start("syslog", "syslog-ng", "--foreground", "--no-caps", "--cfgfile=/far/syslog.conf")
    holds_within(
        lambda: rig.run("grep", "-c", "trace", "/far/lines", check=False).stdout == f"{len(messages)}\n", 60, 1
    )
    lines = [f"a {'nginx.service' if text.startswith('GET') else 'trial'} {text}" for text in messages]
    assert sorted(rig.run("grep", "-a", "trace", "/far/lines").stdout.splitlines()) == sorted(lines)
    assert holds_within(lambda: not warning_of(rig, "archive"), 30, 1)


def test_lines_written_at_once_reach_the_log_server_with_times_in_their_order(rig: Rig) -> None:
    rig.write("/far/lines", "")
    rig.start("intake", "python3", "-c", INTAKE)
    messages = write_lines(rig, "burst", 300)
    rig.run("systemd-cat", stdin="x\n" * 3000)
    messages += write_lines(rig, "burst after a flood", 1)
    rig.start_unit("syslogng-a.service")

    def stored() -> list[dict]:
        return [json.loads(line) for line in rig.read("/far/lines").splitlines() if "burst" in line]

    assert holds_within(lambda: len(stored()) == len(messages), 60, 1)
    times = [json.loads(line)["_time"] for line in rig.read("/far/lines").splitlines()]
    assert all(re.search(r":\d\d\.\d{9}[+-]", at) for at in times)
    assert all(abs(parse_timestamp(line["_time"]) - time.time()) < 600 for line in stored())
    of_journal = sorted((line["_time"], line["_msg"]) for line in stored() if not line.get("file"))
    assert [text for _, text in of_journal] == [text for text in messages if not text.startswith("GET")]
    assert len({parse_timestamp(at) for at, _ in of_journal}) < 300, "the journal gave some of them the same time"


def test_a_long_line_does_not_cost_a_syslog_server_the_following_ones(rig: Rig) -> None:
    rig.write("/far/syslog.conf", SYSLOG)
    rig.start("syslog", "syslog-ng", "--foreground", "--no-caps", "--cfgfile=/far/syslog.conf")
    rig.run("python3", "-c", TO_JOURNAL, stdin=f"MESSAGE=fits {'x' * 59_000} end\n")
    rig.run("python3", "-c", TO_JOURNAL, stdin=f"MESSAGE=long {'ü' * 50_000}\n")
    rig.run("python3", "-c", TO_JOURNAL, stdin=f"MESSAGE=long name\nSYSLOG_IDENTIFIER={'x' * 100_000}\n")
    rig.write(ACCESS_LOG, json.dumps({"at": f"{time.time():.3f}", "uri": "/" + "x" * 100_000}) + "\n")
    messages = write_lines(rig, "following", 200)
    rig.start_unit("syslogng-forward.archive.service")

    def count(pattern: str) -> int:
        return int(rig.run("grep", "-ac", pattern, "/far/lines", check=False).stdout or 0)

    holds_within(lambda: count("trace") >= len(messages), 30, 1)
    assert count("trace") == len(messages)
    assert count(" fits x* end$") == 1
    assert count("cut here: the line has 100005 bytes") == 1
    assert holds_within(lambda: read_probe(rig, "archive") == Reading(State.OK), 10, 1)
