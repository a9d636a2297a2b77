"""Writing logs and metrics, and checking that they have moved to another host."""

import json
import time
from datetime import UTC, datetime, timedelta

from holdfast.engines.logs.victorialogs.service.upkeep import INSERT_PATH
from holdfast.engines.metrics.prometheus.alert_commands import CURL_WITH_CERTIFICATE
from holdfast.engines.metrics.prometheus.build import TSDB
from tests.support.lab.cluster import LabCluster

CURL = ("curl", "--config", "/etc/victorialogs/curl")


def write_lines(cluster: LabCluster, writer: str, keeper: str) -> None:
    """Write one line that a journal has, and two that only the log server has."""
    cluster.inside(writer, "systemd-cat", "echo", "farewell")
    at = f"{datetime.now(UTC) - timedelta(hours=5):%FT%TZ}"
    lines = "".join(json.dumps({"_time": at, "_msg": "farewell", "host": host}) + "\n" for host in (writer, "gone"))
    kind = "Content-Type: application/stream+json"
    cluster.inside(
        keeper, *CURL, "-H", kind, "--data-binary", "@-", f"https://{keeper}:9428{INSERT_PATH}", stdin=lines
    )


def write_block(cluster: LabCluster, keeper: str) -> None:
    """Write a sample of yesterday: the server makes its first block only after three hours."""
    cluster.inside(keeper, "tee", "/run/samples", stdin=f"yesterday 1 {int(time.time()) - 86400}\n# EOF\n")
    create = ("promtool", "tsdb", "create-blocks-from", "openmetrics", "/run/samples", TSDB)
    cluster.inside(keeper, "runuser", "-u", "prometheus", "--", *create)


def writers(cluster: LabCluster, host: str, word: str) -> list[str]:
    """Return who wrote each line with a word, as the log server on a host has it."""
    found = cluster.inside(host, *CURL, "--data", f"query={word}", f"https://{host}:9428/select/logsql/query")
    return sorted(json.loads(line)["host"] for line in found.splitlines())


def assert_metrics(cluster: LabCluster, host: str, measured: str, before: datetime) -> None:
    """``measured``: a letter for each host whose samples must be there."""
    for query, series in ((f'node_load1{{host=~"[{measured}]"}}', len(measured)), ("yesterday[2d]", 1)):
        asked = ("--data", f"query={query}&time={before.timestamp()}", f"https://{host}:9090/api/v1/query")
        assert len(json.loads(cluster.inside(host, *CURL_WITH_CERTIFICATE, *asked))["data"]["result"]) == series
