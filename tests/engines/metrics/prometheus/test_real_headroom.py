"""The warning about the usual peak, from a simulated week in a real Prometheus with its generated settings."""

import math
import os
import shlex
import time
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import pytest

from holdfast.engines.metrics.prometheus.build import TLS, TSDB
from holdfast.engines.metrics.prometheus.service.headroom import HeadroomWatch
from holdfast.engines.metrics.prometheus.service.requests import _client_context
from holdfast.host import peers
from holdfast.host.waiting import polls
from tests.support.exports import exporting_rig

pytestmark = [pytest.mark.long, pytest.mark.skipif(os.geteuid() != 0, reason="a rig needs root")]


def write_week(now_s: int) -> Iterator[str]:
    """Each host has two processors. A page of the shop takes 0.1 s of them, and the blog has met a crowd."""
    times_s = range(now_s - 7 * 86400, now_s - 4 * 3600, 120)
    rates = {at_s: 42 * math.sin(math.pi * at_s / 86400) ** 4 for at_s in times_s}
    for name, scale in (("shop", 1), ("blog", 0.1), ("wiki", 0.1)):
        series = f'holdfast_application_admitted_per_second{{application="{name}",host="a"}}'
        yield from (f"{series} {rate * scale} {at_s}\n" for at_s, rate in rates.items())
    yield f'holdfast_application_server_capacity{{application="blog",host="a"}} 3 {now_s - 20 * 86400}\n'
    for host, cpu, mode in ((host, cpu, mode) for host in "abcde" for cpu in "01" for mode in ("user", "idle")):
        total_s = 0.0
        for at_s, rate in rates.items():
            busy = 0.05 + rate * 0.1 / 6 * (host in "abc")
            total_s += 120 * (busy if mode == "user" else 1 - busy)
            yield f'node_cpu_seconds_total{{job="host",host="{host}",cpu="{cpu}",mode="{mode}"}} {total_s} {at_s}\n'
    yield "# EOF\n"


def test_both_kinds_of_evidence_are_read_from_prometheus(tmp_path: Path) -> None:
    with exporting_rig(tmp_path, "prometheus") as rig:
        rig.write("/far/week", "".join(write_week(int(time.time()))))
        rig.run(
            "promtool", "tsdb", "create-blocks-from", "openmetrics", "--max-block-duration=200h", "/far/week", TSDB
        )
        (setting,) = shlex.split(rig.read("/etc/default/prometheus"), comments=True)
        rig.start("prometheus", "prometheus", *setting.removeprefix("ARGS=").split())
        servers = {"shop": ("a", "b", "c"), "blog": ("d", "e"), "wiki": ("d", "e")}
        watch = HeadroomWatch("10.5.0.1:9090", lambda: _client_context(Path(f"{rig.root}{TLS}")), servers)
        warnings = None
        with rig.network():
            for _ in polls(120, 1):
                with suppress(*peers.PEER_ERRORS):
                    warnings = watch.judge(time.time())
                    break
    assert warnings is not None, "Prometheus did not answer"
    assert sorted(warnings) == ["blog", "shop"]
    assert "peak of 42 pages" in warnings["shop"]
    assert "about 38, judging by how processor use" in warnings["shop"]
    assert "about 3, judging by what each server" in warnings["blog"]
