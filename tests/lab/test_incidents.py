"""What outlasts a power cut and a move: a logout, each log line once, and all metrics; but no acknowledgement."""

import json
import time
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass
from itertools import pairwise
from typing import Any

import pytest

from holdfast.engines.backup.pgbackrest.build import PROGRAM
from holdfast.engines.metrics.prometheus.alert_commands import CURL_WITH_CERTIFICATE
from holdfast.host.waiting import wait_until
from holdfast.testing.lab.plan import gateway
from tests.support.lab.alert_receivers import Messages, web_server
from tests.support.lab.checkout import POSTGRES
from tests.support.lab.cluster import LabCluster, own_cluster
from tests.support.lab.history import CURL
from tests.support.lab.host_changes import APPLY_S, cut_apply

pytestmark = [pytest.mark.lab, pytest.mark.long, pytest.mark.sequential]

SPEC = f"""\
name: incidents
hosts: {{a: 10.85.9.1, b: 10.85.9.2, c: 10.85.9.3}}
layers:
  edge: {{hosts: [b], vip: 10.85.9.10}}
{POSTGRES.layer().replace("kind: app", "kind: app, hosts: [a]")}\
  dcs: {{hosts: [a]}}
  database: {{hosts: [a]}}
  backup: {{to: [{{hosts: [c]}}]}}
  logs: {{hosts: [b, c]}}
  metrics: {{hosts: [b, c]}}
"""
CONSOLE = "http://127.0.0.1:8442"


@dataclass(frozen=True)
class Watched:
    """A cluster, and the alerts that it has delivered."""

    cluster: LabCluster
    messages: Messages

    def evidence(self) -> str:
        journal = ("journalctl", "--lines=25", "--unit=victorialogs-intake", "--unit=syslogng-*")
        return "\n".join(self.cluster.inside(host, *journal, check=False) for host in "bc")

    def ask(self, host: str, path: str, session: str, *options: str) -> str:
        return self.cluster.inside(host, "curl", "-s", "--oauth2-bearer", session, *options, f"{CONSOLE}/{path}")

    def status_for(self, host: str, session: str) -> str:
        return self.ask(host, "topology.svg", session, "-o", "/dev/null", "-w", "%{http_code}")

    def log_in(self, host: str) -> str:
        password = json.loads(self.cluster.inside(host, "cat", "/etc/dashboard/settings.json"))["users"]["admin"]
        argv = ("curl", "-s", "-d", "user=admin", "--data-urlencode", "password@-", f"{CONSOLE}/login")
        return str(json.loads(self.cluster.inside(host, *argv, stdin=password))["token"])

    def outage(self, session: str) -> Any:
        alerts = json.loads(self.ask("c", "api/alerts", session))
        return next((alert for alert in alerts if alert["labels"]["alertname"] == "HostDown"), None)

    def told_of_outages(self) -> list[str]:
        messages = self.messages.by("/hook")
        return [message["status"] for message in messages if message["groupLabels"]["alertname"] == "HostDown"]


@pytest.fixture(scope="module")
def watched(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Watched]:
    with (
        own_cluster(tmp_path_factory, "incidents", SPEC, "till") as cluster,
        web_server(gateway(cluster.lab.plan)) as messages,
    ):
        (cluster.folder / "hook").write_text(f"{messages.url}/hook\n")
        cluster.edit("metrics: {", "metrics: {alerts: [{webhook: hook}], ")
        cluster.holdfast("apply", "-y", timeout_s=APPLY_S)
        yield Watched(cluster, messages)


def stored_lines(cluster: LabCluster, server: str, query: str) -> list[str]:
    url = f"https://{server}:9428/select/logsql/query"
    lines = cluster.inside(server, *CURL, "--data-urlencode", f"query={query}", url).split("\n")
    return [json.dumps(json.loads(line), sort_keys=True) for line in lines if line]


def leave_traces(cluster: LabCluster, word: str) -> None:
    """Write 20 lines into the journal of the edge and 20 into its access log, and wait for them on both servers."""
    cluster.inside("b", "sh", "-c", f"seq -f 'trace {word} %g' 20 | systemd-cat")
    cluster.inside("b", "curl", "-sk", "-H", f"Host: {POSTGRES.domain}", f"https://{cluster.vip}/trace/{word}/[1-20]")
    for server in "bc":
        wait_until("the lines", lambda at=server: len(stored_lines(cluster, at, f"trace {word}")) >= 40, 60, 1)


def test_a_logout_ends_its_session_on_every_console(watched: Watched) -> None:
    ended, other = watched.log_in("b"), watched.log_in("b")
    assert watched.status_for("c", ended) == "200"
    watched.ask("b", "logout", ended, "-d", "")
    assert [watched.status_for(host, ended) for host in "cb"] == ["401", "401"]
    assert watched.status_for("c", other) == "200"


def test_the_outage_after_an_acknowledged_one_wakes_somebody(watched: Watched) -> None:
    cluster, session, ended = watched.cluster, watched.log_in("c"), watched.log_in("b")
    leave_traces(cluster, "flushed")
    cluster.inside("b", "sync")
    leave_traces(cluster, "unflushed")
    # The sender's position reaches the disk, and the lines before it do not.
    cluster.inside("b", "sh", "-c", "sync --data /var/lib/syslogng/*.persist")
    watched.messages.came.clear()
    cluster.lab.power_off("b")
    labels = wait_until("the alert", lambda: watched.outage(session), 60, 1)["labels"]
    wait_until("its message", watched.told_of_outages, 60, 1)
    watched.ask("c", "api/acknowledge", session, "--json", json.dumps(labels))
    watched.ask("c", "logout", ended, "-d", "")
    assert watched.outage(session)["acknowledged_by"] == "admin"
    assert "acknowledged by admin" in cluster.holdfast("alert", "list", "--without", "b").stdout
    cluster.power("on", "b")
    wait_until("the end of the outage", lambda: watched.told_of_outages()[-1] == "resolved", 120, 1)
    cluster.lab.power_off("b")
    try:
        wait_until("the second message", lambda: watched.told_of_outages()[-1] == "firing", 90, 1)
        assert not watched.outage(session)["acknowledged_by"]
        assert "acknowledged" not in cluster.holdfast("alert", "list", "--without", "b").stdout
    finally:
        cluster.power("on", "b")
    assert wait_until("the console", lambda: watched.status_for("b", session) == "200", 60, 1)
    assert watched.status_for("b", ended) == "401"


def test_no_line_is_stored_twice_after_power_cuts_or_a_lost_position(watched: Watched) -> None:
    cluster = watched.cluster
    cluster.ready()
    cluster.inside("b", "sh", "-c", "rm /var/lib/syslogng/c.persist; systemctl restart syslogng-c")
    leave_traces(cluster, "later")
    traces = Counter(stored_lines(cluster, "c", "trace (flushed or unflushed or later)"))
    assert (len(traces), [line for line, count in traces.items() if count > 1]) == (120, [])
    for server in "bc":
        counts = Counter(stored_lines(cluster, server, "host:=b (file:=http or unit:*.service program:=systemd)"))
        assert [line for line, count in counts.items() if count > 1] == []


def test_a_move_leaves_no_gap_in_metrics_and_no_backup_behind(watched: Watched) -> None:
    cluster, ended = watched.cluster, watched.log_in("c")
    watched.ask("c", "logout", ended, "-d", "")
    cluster.edit("to: [{hosts: [c]}]", "to: [{hosts: [b]}]")
    cluster.edit("hook}], hosts: [b, c]", "hook}], hosts: [a]")
    begun_s = time.time()
    # The new hosts are seeded, and all still write to the old ones.
    cut_apply(cluster, at="changing ")
    cluster.inside("c", PROGRAM, "run", timeout_s=180)
    stranded_s = time.time()
    print(cluster.holdfast("apply", "-y", timeout_s=APPLY_S).stderr)
    query = f"query=up{{job='host',host='a'}}[{time.time() - begun_s + 10:.0f}s]"
    answer = cluster.inside("a", *CURL_WITH_CERTIFICATE, "--data-urlencode", query, "https://a:9090/api/v1/query")
    times_s = [time_s for time_s, _ in json.loads(answer)["data"]["result"][0]["values"]]
    gap_s = max(later - earlier for earlier, later in pairwise(times_s))
    print(f"the longest gap between two samples: {gap_s:.0f} s")
    assert times_s[0] < begun_s
    assert gap_s < 30
    assert watched.status_for("a", ended) == "401"
    newest = cluster.inside("b", "sh", "-c", "stat -c %Y /var/lib/pgbackrest/backup/*/*/backup.manifest").split()
    assert max(map(int, newest)) > stranded_s
    cluster.holdfast("backup", "check")
    cluster.holdfast("plan", "--exit-code")
