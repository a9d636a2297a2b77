"""A cache without copies: whatever becomes of its servers, they come back empty, and customers are served."""

import time

import pytest

from tests.support.lab.cluster import LabCluster
from tests.support.lab.measurements import Measured

pytestmark = [pytest.mark.lab, pytest.mark.long]

PAGES = "pages: {kind: cache, engine: memcached, maxmemory: 64mb, unencrypted: true}"
BACK_WITHIN_S = 10.0
ASK = 'exec 3<> "/dev/tcp/$1/11211"; printf "$2\\r\\nquit\\r\\n" >&3; cat <&3'


def test_a_server_that_was_killed_comes_back_empty_and_no_customer_waits(
    cluster: LabCluster, measured: Measured
) -> None:
    address = cluster.design.spec.host("b").address

    def asked(host: str, words: str) -> str:
        return cluster.inside(host, "bash", "-c", ASK, "ask", address, words, check=False)

    cluster.edit("  database: {", f"  {PAGES}\n  database: {{")
    cluster.holdfast("apply", "-y", timeout_s=400)
    assert asked("a", r"set page 0 0 4\r\nhtml") == "STORED\n"
    assert "html" in asked("c", "get page")
    cluster.inside("b", "systemctl", "kill", "--signal=KILL", "memcached.service")
    begun_s = time.monotonic()
    while "END" not in (found := asked("a", "get page")):
        assert time.monotonic() - begun_s < BACK_WITHIN_S, found
        time.sleep(0.1)
    measured("a killed server was back after (s)", time.monotonic() - begun_s)
    assert "html" not in found
    cluster.ready()
    record = cluster.data("drill", "run", "pages-flush", "-y")
    assert record["verdict"] == "kept", record["reason"]
    assert len(record["faults"][0]["evidence"]) == len(cluster.hosts)
    cluster.file.write_text(cluster.spec)
    cluster.holdfast("apply", "-y")
