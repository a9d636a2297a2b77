"""Fetch the past week from this host's Prometheus, for the judgement of `core/status/headroom.py`."""

import ssl
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import closing
from urllib.parse import urlencode

from holdfast.core.status.headroom import DAY_S, Curve, Server, find_usual_peak, judge_headroom
from holdfast.host import peers
from holdfast.host.waiting import FOREVER, polls

# A week of processor figures takes Prometheus seconds to read, and a peak grows slowly.
INTERVAL_S, RETRY_S, TIMEOUT_S = 3600.0, 120.0, 60.0
PERIOD_S, STEP_S = 7 * DAY_S, 600
RATES = f"max by (application) (avg_over_time(holdfast_application_admitted_per_second[{STEP_S}s]))"
# Crowds are rare, so they are remembered for longer.
SERVER_CAPACITIES = "max by (application) (max_over_time(holdfast_application_server_capacity[30d]))"
PROCESSORS = 'count by (host) (node_cpu_seconds_total{job="host",mode="idle"})'
BUSY_PROCESSORS = (
    f'sum by (host) (rate(node_cpu_seconds_total{{job="host",mode=~"user|nice|system|irq|softirq"}}[{STEP_S}s]))'
)


class HeadroomWatch:
    """Keeps ``warnings`` current, by application. ``servers`` has the hosts of each application that has several."""

    def __init__(
        self, endpoint: str, make_context: Callable[[], ssl.SSLContext], servers: Mapping[str, Sequence[str]]
    ) -> None:
        self._endpoint, self._make_context, self._servers = endpoint, make_context, servers
        self.warnings: Mapping[str, str] = {}

    def watch(self) -> None:
        """Renew the warnings for ever. While Prometheus does not answer, they stay as they are."""
        due_s = time.monotonic() + RETRY_S / 2
        for _ in polls(FOREVER, RETRY_S):
            if time.monotonic() < due_s:
                continue
            try:
                self.warnings, due_s = self.judge(time.time()), time.monotonic() + INTERVAL_S
            except peers.PEER_ERRORS as error:
                print(f"the usual peak cannot be judged without Prometheus: {error}")

    def judge(self, now_s: float) -> dict[str, str]:
        """Return the warnings at a Unix time. Raises one of `peers.PEER_ERRORS`."""
        # Whole steps give the same figures, and so the same text, from one hour to the next.
        end_s = now_s // STEP_S * STEP_S
        rates = self._query(RATES, end_s - PERIOD_S, end_s)
        names = [name for name in self._servers if find_usual_peak(rates.get(name, {}))]
        if not names:
            return {}
        busy, processors = (self._query(query, end_s - PERIOD_S, end_s) for query in (BUSY_PROCESSORS, PROCESSORS))
        capacities = self._query(SERVER_CAPACITIES, now_s, now_s)
        warnings = {}
        for name in names:
            servers = [Server(_last(processors.get(host, {})), busy.get(host, {})) for host in self._servers[name]]
            if warning := judge_headroom(rates[name], servers, _last(capacities.get(name, {}))):
                warnings[name] = warning
        return warnings

    def _query(self, expression: str, begin_s: float, end_s: float) -> dict[str, Curve]:
        """Return the curves of an expression, each by the value of its only label."""
        parameters = urlencode({"query": expression, "start": begin_s, "end": end_s, "step": STEP_S})
        with closing(peers.connect(self._endpoint, self._make_context(), TIMEOUT_S)) as connection:
            result = peers.request_json(connection, "GET", f"/api/v1/query_range?{parameters}")["data"]["result"]
        return {
            "".join(series["metric"].values()): {at_s: float(value) for at_s, value in series["values"]}
            for series in result
        }


def _last(curve: Curve) -> float:
    return curve[max(curve)] if curve else 0.0
